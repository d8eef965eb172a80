"""The keys that a sink's table was given during a copy, kept among the log's recordings.

    rows/000000000042.seen-SINK-TABLE.TOKEN        a piece of the keys in window 42
    rows/000000000042.seen-SINK-TABLE_on.TOKEN     the note of window 42, which names all pieces
    rows/000000000043.seen-SINK-TABLE_end.TOKEN    the note of the copy's last window
    rows/000000000043.seen-SINK-TABLE_kept.TOKEN   the same if other rows were kept; this one stays
    rows/000000000043.seen-skipped-FRAME.TOKEN     window 43 of a copy was skipped; this stays too

A window's pieces and note are durable before the sink commits it. Each attempt writes its own, and
all of them count, because a key too many only keeps a row. So the target needs no table for this.

After a skip, the notes prove nothing: a failed attempt may have noted the copy's end, or no attempt
may have reached the sink. So the skip is recorded too, and outweighs the notes up to its window.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, fields, replace
from functools import cached_property

import pyarrow

from windowed_base.contracts import Storage
from windowed_base.messages.errors import RecordingLost
from windowlog.recordings import Recordings
from windowlog.records import ROWS

_NAME = re.compile(r"(?P<window>\d+)\.(?P<label>seen-\w+-[0-9a-f]+)(?P<kind>_on|_end|_kept)?\.\w+")
_FACTS = b"windowed.copy"
_SKIPPED = "seen-skipped-"


@dataclass(frozen=True, slots=True)
class Note:
    """What is known of one table's copy after a window.

    Attributes:
        position: That of the `TableCopy`.
        is_sure: Whatever the copy does not see is known to have left the source.
        times: One row, with the columns that say when such rows are taken to have left.
        pieces: The recordings of the keys so far, or None if some window's keys are unknown.
    """

    table: str
    position: int
    is_sure: bool
    times: pyarrow.Table
    pieces: Sequence[Sequence[str]] | None = ()


class SeenKeys:
    """The notes of one sink, as they were before one attempt at a window."""

    def __init__(self, storage: Storage, sink: str, window_id: int) -> None:
        self._storage, self._recordings = storage, Recordings(storage)
        self._prefix, self._window_id = f"seen-{_hashed(sink)}-", window_id

    @cached_property
    def _newest(self) -> dict[str, list[re.Match[str]]]:
        """The notes of each table's latest window before this one."""
        found: dict[str, list[re.Match[str]]] = {}
        for name in _ours(self._storage.within(ROWS).list()):
            label = name["label"]
            if name["kind"] and label.startswith(self._prefix) and _window(name) < self._window_id:
                same = (each for each in found.get(label, ()) if _window(each) == _window(name))
                found[label] = [*same, name]
        return found

    def unfinished(self, table: str) -> Note | None:
        """Return the note of the table's latest copy, unless that has removed the other rows."""
        return self._note(self._prefix + _hashed(table), ("_on", "_kept"))

    def has_note_after(self, table: str, window_id: int) -> bool:
        """Tell whether a copy has reached the table since this window."""
        names = self._newest.get(self._prefix + _hashed(table), ())
        return any(_window(name) > window_id for name in names)

    def under_way(self, but: Iterable[str]) -> list[Note]:
        """Return the notes of the copies that have not ended, for all tables but these."""
        labels = self._newest.keys() - {self._prefix + _hashed(table) for table in but}
        return [note for label in sorted(labels) if (note := self._note(label, ("_on",)))]

    def _note(self, label: str, kinds: Sequence[str]) -> Note | None:
        names = [name for name in self._newest.get(label, ()) if name["kind"] in kinds]
        notes = []
        for name in names:
            with suppress(RecordingLost):  # An attempt that a power cut has torn was repeated.
                notes.append(_decoded(self._recordings.read([name.string])))
        if not notes:
            return None
        if _window(names[0]) < self._window_id - 1 or any(each.pieces is None for each in notes):
            return replace(notes[0], pieces=None)
        pieces = (tuple(some) for each in notes for some in each.pieces or ())
        return replace(notes[0], pieces=list(dict.fromkeys(pieces)))

    def go_on(self, note: Note, keys: pyarrow.Table | None = None) -> None:
        """Store the note for this window, with further keys."""
        if note.pieces is not None and keys is not None and len(keys):
            note = replace(note, pieces=[*note.pieces, self._write(note, "", keys)])
        self._write(note, "_on", _encoded(note))

    def end(self, note: Note, *, keeps_rows: bool) -> None:
        """Note that this window ends the copy, so that its keys can be purged."""
        ended = replace(note, pieces=None, is_sure=note.is_sure and not keeps_rows)
        self._write(note, "_kept" if keeps_rows else "_end", _encoded(ended))

    def _write(self, note: Note, kind: str, rows: pyarrow.Table) -> list[str]:
        label = self._prefix + _hashed(note.table) + kind
        return self._recordings.write(self._window_id, label, rows)

    def keys(self, note: Note) -> Iterator[pyarrow.Table]:
        """Yield the keys of each window, in the types that they had. Raises RecordingLost."""
        return (self._recordings.read(list(some)) for some in note.pieces or ())


def record_skipped_copy(storage: Storage, source: str, frame: str, window_id: int) -> None:
    """Record that the copy of an input's frame lacks this window."""
    about = pyarrow.table({"input": [source], "frame": [frame]})
    Recordings(storage).write(window_id, _label_of_skip(source, frame), about)


def find_skipped_copy(storage: Storage, source: str, frame: str, until: int) -> int | None:
    """Return the latest window up to this one that was skipped during a copy of the frame."""
    label = _label_of_skip(source, frame)
    names = (name for name in _ours(storage.within(ROWS).list()) if name["label"] == label)
    return max((_window(name) for name in names if _window(name) <= until), default=None)


def _label_of_skip(source: str, frame: str) -> str:
    return _SKIPPED + _hashed(ascii([source, frame]))


def still_needed(names: Sequence[str], mark: int) -> set[str]:
    """Return the skips, and the recordings of copies that have not ended below the low-water mark.

    The note of an end stays if it says that rows were kept, or if it may outweigh a skip.
    """
    found = _ours(names)
    # A replay leaves a copy open if the window's rows are gone, whatever its first attempt noted.
    left_open = {(name["label"], _window(name)) for name in found if name["kind"] == "_on"}
    ends = ((name["label"], _window(name)) for name in found if name["kind"] in ("_end", "_kept"))
    ended = {label: at for label, at in ends if at < mark and (label, at) not in left_open}
    has_skips = any(name["label"].startswith(_SKIPPED) for name in found)
    lasting = ("_kept", "_end") if has_skips else ("_kept",)
    return {
        name.string
        for name in found
        if _window(name) + (name["kind"] in lasting) > ended.get(name["label"], 0)
    }


def _ours(names: Iterable[str]) -> list[re.Match[str]]:
    return list(filter(None, map(_NAME.fullmatch, sorted(names))))


def _window(name: re.Match[str]) -> int:
    return int(name["window"])


def _hashed(name: str) -> str:
    return hashlib.sha256(name.encode(errors="surrogatepass")).hexdigest()[:16]


def _encoded(note: Note) -> pyarrow.Table:
    facts = {each.name: getattr(note, each.name) for each in fields(note) if each.name != "times"}
    return note.times.replace_schema_metadata({_FACTS: json.dumps(facts)})


def _decoded(stored: pyarrow.Table) -> Note:
    facts = json.loads(stored.schema.metadata[_FACTS])
    return Note(times=stored.replace_schema_metadata(None), **facts)
