"""Keeps one background run for each log in this process, so that an edited cell takes over."""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Hashable
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from windowed_base.messages.errors import tell

if TYPE_CHECKING:
    from windowed.engine.run import Run
    from windowlog.log import WindowLog

logger = logging.getLogger(__name__)

_lock = threading.Lock()
# A run's thread keeps it alive, also after the user has overwritten its variable.
_runs: WeakValueDictionary[Hashable, Run] = WeakValueDictionary()


def start_in_place_of_earlier(run: Run, pipeline: str, log: WindowLog) -> None:
    """Stop the pipeline's earlier run on this log, wait for its end, and start the new one."""
    # A pipeline of another name will be refused, so it must not stop the log's owner.
    key = pipeline, _identify_log(log)
    while True:
        with _lock:
            earlier = _runs.get(key)
            if earlier is None or not earlier.runs_in_another_thread():
                _runs[key] = run
                run.start()
                return
        text = (
            f"{pipeline}: stopping the earlier run on the log {log.describe()}. The new run starts"
            " when that one has finished its current window."
        )
        earlier.stop()
        tell(text, logger, logging.WARNING)
        earlier.wait_for_end()


def _identify_log(log: WindowLog) -> Hashable:
    place = log.describe()
    if os.path.isabs(place):
        return os.path.realpath(place)
    # All logs in memory have the same description.
    return id(log.storage) if "memory:" in place else place
