"""Refuses two sinks of one run whose folders overlap.

In the manifests, two sinks on one folder look like one renamed sink. The mistake shows only in both
being open in the same run, so open sinks are tracked here.
"""

from __future__ import annotations

import threading
from weakref import WeakKeyDictionary

from file_sink.errors import FolderTaken
from file_sink.layout import Places
from windowed_base.contracts import SinkContext
from windowed_base.messages.caller import words

# A run never spans processes, so a registry in this process is enough.
_open: WeakKeyDictionary[object, tuple[Places, SinkContext]] = WeakKeyDictionary()
_lock = threading.Lock()


def remember_open(sink: object, places: Places, context: SinkContext) -> None:
    """Remember that a sink is open."""
    with _lock:
        _open[sink] = places, context


def forget_open(sink: object) -> None:
    """Forget a sink that is closed."""
    with _lock:
        _open.pop(sink, None)


def check_not_shared(sink: object) -> None:
    """Raise FolderTaken if the folders of another sink in the same run overlap this sink's."""
    with _lock:
        places, context = _open[sink]
        others = [(p, c) for each, (p, c) in _open.items() if each is not sink]
    for other, theirs in others:
        ours = (context.log_id, context.run_id)
        if (theirs.log_id, theirs.run_id) != ours or theirs.sink == context.sink:
            continue
        if places.overlaps(other):
            where = "the same folder" if other.path == places.path else other.path
            raise FolderTaken(
                sink=context.sink,
                path=places.path,
                reason=f"sink {theirs.sink} of this {words().pipeline} writes to {where}",
                remedy="Give each sink a folder of its own, and do not nest them.",
            )
