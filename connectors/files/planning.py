"""Chooses the byte ranges of the next window, and resolves resets. Changes no stored state."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property
from itertools import chain
from typing import NoReturn

from connectors.files.errors import (
    FileReplaced,
    FileRewritten,
    FileTruncated,
    LineTooLong,
    UnreadVanished,
    reset_to,
)
from connectors.files.file_readers import Read, tail_digest
from connectors.files.filesystems import NEVER_AGAIN, FileId, Gone, OpenFile, Seen, Tree, head_of
from connectors.files.formats import Format
from connectors.files.index import Entry, FileRange, Index, Locator, entries_to_json, printable
from windowlog.errors import BadArgument
from windowlog.values import Json, Seek

# Large ranges are cut into parts of this size, so that they can be spread evenly over tasks.
PART_BYTES = 4 * 2**20
# An Arrow array holds at most 2 GiB, and a task keeps several copies of a record.
RECORD_BYTES_MAX = 256 * 2**20

# ----------------------------------------------------------------------------
# How far a window reads in one file


class TooLong(Exception):
    """The next record exceeds the size limit. `end` is where the record after it begins."""

    def __init__(self, end: int) -> None:
        super().__init__(end)
        self.end = end


@dataclass(frozen=True, slots=True)
class Limits:
    """What limits a window's range in one file.

    Attributes:
        start: The first unread byte.
        bound: The file's size when the folder was listed.
        size: The file's size now.
        bytes_left: How many more bytes fit into the window.
        alone: Whether the window is still empty.
        record_bytes_max: The size of the longest allowed record.
        take_tail: Tells whether the end of the file now counts as the end of a record.
    """

    start: int
    bound: int
    size: int
    bytes_left: int
    alone: bool
    record_bytes_max: int
    take_tail: Callable[[], bool]


def choose_end(file_format: Format, read: Read, limits: Limits) -> int | None:
    """Return where the window stops reading a file, or raise TooLong.

    The result is None if no record is ready, and `limits.start` if the next one does not fit. A
    record that crosses the bound is read to its end. One that exceeds `bytes_left` is read only if
    the window is still empty.
    """
    if file_format.read_whole:
        if not limits.take_tail():
            return None
        return limits.size if limits.size <= limits.bytes_left or limits.alone else limits.start
    limit = min(limits.bound, limits.start + limits.bytes_left)
    whole = file_format.last_record_end(read, limits.start, limit)
    if whole == limit or (whole is not None and limit < limits.bound):
        return whole
    record_start = limits.start if whole is None else whole
    record_end = _record_end(file_format, read, record_start, limit, limits)
    if record_end is None:
        return whole
    if record_end - record_start > limits.record_bytes_max and whole is None:
        raise TooLong(record_end)
    fits = record_end - limits.start <= limits.bytes_left or (whole is None and limits.alone)
    return (
        record_end
        if fits and record_end - record_start <= limits.record_bytes_max
        else record_start
    )


def _record_end(
    file_format: Format, read: Read, record_start: int, at: int, limits: Limits
) -> int | None:
    """Return the end of the record that crosses `at`, or None if it is not complete yet."""
    found = file_format.next_record_end(read, record_start, at, limits.size)
    if found is not None:
        return found
    endless = limits.size - record_start > limits.record_bytes_max
    return limits.size if limits.size > record_start and (endless or limits.take_tail()) else None


def part_ends(file_format: Format, read: Read, start: int, end: int) -> list[int]:
    """Cut [start, end) at record ends into parts of about PART_BYTES, and return their ends."""
    ends: list[int] = []
    at = start
    while not file_format.read_whole and end - at > PART_BYTES + PART_BYTES // 2:
        cut = file_format.last_record_end(read, at, at + PART_BYTES)
        cut = cut or file_format.next_record_end(read, at, at + PART_BYTES, end)
        if cut is None or cut == end:
            break
        ends.append(cut)
        at = cut
    return [*ends, end]


# ----------------------------------------------------------------------------
# Unterminated last records

_State = tuple[int, int, int]


class Tails:
    """Tracks files whose unread bytes are only a tail: an unterminated record.

    For a format that reads files whole, the tail is the entire file. This decides only when a tail
    is read, so nothing here needs to survive a restart.
    """

    def __init__(self, quiet_s: float, *, take: bool, clock: Callable[[], datetime]) -> None:
        self._quiet_s = quiet_s
        self._take = take
        self._clock = clock
        self._since: dict[FileId, tuple[_State, float]] = {}

    @property
    def take(self) -> bool:
        """Whether a tail is read once its file is quiet."""
        return self._take

    def settled(self, file_id: FileId, start: int, size: int, mtime_ns: int) -> bool:
        """Tell whether the file is unchanged and its tail still not ready to be read."""
        known = self._since.get(file_id)
        if known is None or known[0] != (start, size, mtime_ns):
            return False
        return not (self._take and self.quiet(file_id, start, size, mtime_ns))

    def unready(self, file_id: FileId, start: int, size: int, mtime_ns: int) -> None:
        """Record that only a tail lies between `start` and `size`."""
        state = start, size, mtime_ns
        if self._since.get(file_id, (None,))[0] != state:
            self._since[file_id] = state, self._now_s()

    def quiet(self, file_id: FileId, start: int, size: int, mtime_ns: int) -> bool:
        """Tell whether the file has been unchanged for `quiet_s`, by its mtime or by observation.

        Observation is needed because an mtime in the future would keep the file from being quiet.
        """
        now_s = self._now_s()
        if now_s - mtime_ns / 1e9 >= self._quiet_s:
            return True
        known = self._since.get(file_id)
        if known is None or known[0] != (start, size, mtime_ns):
            return self._quiet_s <= 0
        if now_s < known[1]:
            self._since[file_id] = known[0], now_s
            return False
        return now_s - known[1] >= self._quiet_s

    def keep(self, ids: set[FileId]) -> None:
        """Forget all files but these."""
        self._since = {i: since for i, since in self._since.items() if i in ids}

    def _now_s(self) -> float:
        return self._clock().timestamp()


# ----------------------------------------------------------------------------
# Replaced files
#
# Another file at a known path is either a copy (an editor, `rsync`, a backup) or new (rotation). If
# it matches one of the two stored digests, the user must decide: continuing would skip records of a
# new file, and starting over would read a copy twice.


@dataclass(frozen=True, slots=True)
class Replacement:
    """File `new` has the path of `old` and resembles it; at the read offset if `follows`."""

    path: str
    old: FileId
    new: FileId
    entry: Entry
    follows: bool


def replacements(index: Index, tree: Tree, locator: Locator) -> Iterator[Replacement]:
    """Files of the tree that were never begun, and look like one that was read under their path and
    is nowhere any more."""
    gone: dict[str, list[FileId]] = defaultdict(list)
    for file_id in index.gone(tree):
        if index.entries[file_id].offset:
            gone[index.entries[file_id].path].append(file_id)
    if not gone:
        return
    renumbered = index.known(tree)
    for new, seen in tree.files.items():
        if seen.path in gone and new not in index.entries and new not in renumbered:
            olds = gone[seen.path]
            yield from _replacement(index, locator, new, seen.path, olds)


def _replacement(
    index: Index, locator: Locator, new: FileId, path: str, olds: list[FileId]
) -> Iterator[Replacement]:
    found: list[Replacement] = []
    try:
        with locator.open(path, new, None) as file:
            for old in olds if file is not None else ():
                entry = index.entries[old]
                assert file is not None
                follows = _follows(file, entry)
                if (follows or _begins_alike(file, entry)) and locator.find(old) is None:
                    found.append(Replacement(path, old, new, entry, follows))
    except Gone:
        return  # the new file was deleted too
    # Choose the match that was read furthest, or some records would be read twice.
    yield from sorted(found, key=lambda r: r.entry.offset)[-1:]


def _follows(file: OpenFile, entry: Entry) -> bool:
    return tail_digest(file.read, entry.offset) == entry.tail


def _begins_alike(file: OpenFile, entry: Entry) -> bool:
    head = entry.head
    return head is not None and head_of(file.read, file.status.size, head.length) == head


# ----------------------------------------------------------------------------
# Planning a window
#
# The file that has waited longest comes first, and ties go by path. A known file waits since the
# modification time it had when last planned, a new one since its birth or modification, whichever
# is older. A file that keeps growing thus neither starves others nor is starved.


@dataclass(frozen=True, slots=True)
class Candidate:
    """A file with something unread: `entry` and `was` are what the index knows of it."""

    id: FileId
    seen: Seen
    entry: Entry | None
    was: FileId | None

    @property
    def start(self) -> int:
        """The first unread byte."""
        return self.entry.offset if self.entry is not None else 0

    def order(self) -> tuple[int, str]:
        """First come, first served."""
        if self.entry is not None:
            return self.entry.mtime_ns, self.seen.path
        kept = self.id.born_ns > NEVER_AGAIN
        born_ns = self.id.born_ns if kept else self.seen.mtime_ns
        return min(self.seen.mtime_ns, born_ns), self.seen.path


@dataclass(frozen=True, slots=True)
class Planner:
    """Plans one window. `name` is the input's, for messages."""

    name: str
    format: Format
    index: Index
    tree: Tree
    locator: Locator
    tails: Tails

    def plan(self, max_bytes: int, max_files: int) -> list[FileRange]:
        """Return the next ranges. Only a single record or whole file exceeds `max_bytes`."""
        self._refuse_replaced(self.tree)
        self._refuse_lost()
        pieces: list[FileRange] = []
        files, used = 0, 0
        for candidate in sorted(self.candidates(), key=Candidate.order):
            if files >= max_files or used >= max_bytes:
                break
            try:
                found = self._take(candidate, max_bytes - used, alone=not pieces)
            except Gone:
                self._refuse_vanished(candidate)
                found = []
            if found:
                pieces += found
                files += 1
                used += sum(piece.length for piece in found)
        return pieces

    def waiting(self) -> list[str]:
        """Return the paths whose tail will be read once quiet, including those now quiet."""
        if not self.tails.take:
            return []
        unread = (c for c in self.candidates() if c.seen.size > c.start)
        return sorted(printable(c.seen.path) for c in unread if self._has_tail(c))

    def candidates(self) -> Iterator[Candidate]:
        """Yield the files that are new, or whose size or mtime changed since they were planned."""
        renumbered = self.index.known(self.tree)
        for file_id, seen in self.tree.files.items():
            was = renumbered.get(file_id)
            entry = self.index.entries.get(was or file_id)
            if entry is None:
                if seen.size:
                    yield Candidate(file_id, seen, None, None)
            elif (seen.size, seen.mtime_ns) != (entry.offset, entry.mtime_ns):
                yield Candidate(file_id, seen, entry, was)

    def _take(self, candidate: Candidate, bytes_left: int, *, alone: bool) -> list[FileRange]:
        if self._settled(candidate):
            return []
        start = candidate.start
        with self._open(candidate) as file:
            if file is None:
                self._refuse_vanished(candidate)
                return []
            candidate = self._checked(candidate, file)
            end = self._end(candidate, file, bytes_left, alone=alone)
            if end is None:
                self.tails.unready(candidate.id, start, file.status.size, file.status.mtime_ns)
                return []
            if end == candidate.start:
                return []
            return _pieces(self.format, candidate, file, end, tail_counts=self.tails.take)

    def _settled(self, candidate: Candidate) -> bool:
        """Ask `Tails.settled` with the current status, as the listing may be as old as the run."""
        now = self.locator.status(candidate.seen.path)
        if now is None or now.id != candidate.id:
            return False
        return self.tails.settled(candidate.id, candidate.start, now.size, now.mtime_ns)

    def _end(
        self, candidate: Candidate, file: OpenFile, bytes_left: int, *, alone: bool
    ) -> int | None:
        start, found = candidate.start, file.status
        bound = min(candidate.seen.size, found.size)
        if bound <= start:
            # Bytes beyond the bound wait for the next listing.
            return start if found.size > start else None

        def take_tail() -> bool:
            tail = candidate.id, start, found.size, found.mtime_ns
            return self.tails.take and self.tails.quiet(*tail) and not file.is_written()

        limits = Limits(start, bound, found.size, bytes_left, alone, RECORD_BYTES_MAX, take_tail)
        try:
            return choose_end(self.format, file.read, limits)
        except TooLong as error:
            raise LineTooLong(
                input=self.name,
                path=printable(file.path),
                start=start,
                limit=RECORD_BYTES_MAX,
                choices=[
                    ("exclude the file with pattern=, or move it out of the folder", ""),
                    ("skip this record", self._reset(file.path, error.end)),
                ],
            ) from None

    def _checked(self, candidate: Candidate, file: OpenFile) -> Candidate:
        """Check that what was read is unchanged. A reused inode is returned as a new file."""
        entry = candidate.entry
        if entry is None:
            return candidate
        another = False
        if entry.head is not None and file.status.id.born_ns == 0:
            found = head_of(file.read, file.status.size, entry.head.length)
            another = found.length == entry.head.length and found != entry.head
        # The inode of a file that was read to its end may be used again. An unread rest is missed.
        if another and entry.offset >= entry.size:
            return replace(candidate, entry=None)
        values = {
            "input": self.name,
            "path": printable(file.path),
            "known": entry.offset,
        }
        choices = [
            ("read the file again from its beginning", self._reset(file.path, 0)),
            ("skip the file's current content", self._reset(file.path, "end")),
        ]
        if file.status.size < entry.offset:
            raise FileTruncated(choices=choices, size=file.status.size, **values)
        grown = self.format.read_whole and 0 < entry.offset < file.status.size
        if another or grown or tail_digest(file.read, entry.offset) != entry.tail:
            raise FileRewritten(choices=choices, **values)
        return candidate

    def _reset(self, path: str, at: int | str) -> str:
        return reset_to(self.name, f"{printable(path)}@{at}")

    def _has_tail(self, candidate: Candidate) -> bool:
        # A writer may keep its file open for days, so its last record is not waited for.
        try:
            with self._open(candidate) as file:
                more = file is not None and file.status.size > candidate.start
                return file is not None and more and not file.is_written()
        except Gone:
            return False

    def _open(self, candidate: Candidate) -> AbstractContextManager[OpenFile | None]:
        return self.locator.open(candidate.seen.path, candidate.id, None)

    def _refuse_replaced(self, tree: Tree) -> None:
        """A copy would be read again from its beginning, silently."""
        for found in replacements(self.index, tree, self.locator):
            known = found.entry.offset
            target, words, agreement = "end", "its current end", "that starts the same way"
            if found.follows and not self.format.read_whole:
                target, words = str(known), f"byte {known}"
                agreement = "with the same bytes before that offset"
            raise FileReplaced(
                input=self.name,
                path=printable(found.path),
                known=known,
                agreement=agreement,
                choices=[
                    (f"it is a copy: continue at {words}", self._reset(found.path, target)),
                    ("it is a new file: read all of it", self._reset(found.path, "beginning")),
                ],
            )

    def _refuse_lost(self) -> None:
        """A file that was read in part must not disappear silently. One that was never begun
        may.
        """
        for file_id in self.index.gone(self.tree):
            entry = self.index.entries[file_id]
            if entry.offset < entry.size and self.locator.find(file_id) is None:
                self._vanished(entry.path, entry.offset, entry.size)

    def _refuse_vanished(self, candidate: Candidate) -> None:
        entry = candidate.entry
        if entry is not None and candidate.seen.size > entry.offset:
            self._refuse_replaced(self.locator.now())
            self._vanished(entry.path, entry.offset, max(candidate.seen.size, entry.size))

    def _vanished(self, path: str, known: int, size: int) -> NoReturn:
        choices = [
            ("move the original file back, under any name", ""),
            ("restore a copy under the same name (the next run asks where to continue)", ""),
            ("skip the unread bytes", self._reset(path, "end")),
        ]
        raise UnreadVanished(
            choices=choices, input=self.name, path=printable(path), known=known, size=size
        )


def _pieces(
    file_format: Format, candidate: Candidate, file: OpenFile, end: int, *, tail_counts: bool
) -> list[FileRange]:
    start, found = candidate.start, file.status
    # An unterminated record that would never be read is not missed when its file is deleted.
    more = tail_counts or file_format.next_record_end(file.read, end, end, found.size) is not None
    size = found.size if more else end
    head = head_of(file.read, found.size)
    pieces: list[FileRange] = []
    before = tail_digest(file.read, start)
    for piece_end in part_ends(file_format, file.read, start, end):
        piece_start = pieces[-1].end if pieces else start
        after = tail_digest(file.read, piece_end)
        pieces.append(
            FileRange(
                path=file.path,
                file=found.id,
                size=size,
                mtime_ns=found.mtime_ns,
                start=piece_start,
                end=piece_end,
                before_start=before,
                before_end=after,
                head=head,
                was=candidate.was,
            )
        )
        before = after
    return pieces


# ----------------------------------------------------------------------------
# Resets

_ALLOWED = "Pass 'beginning' or 'end', or for one file PATH@OFFSET, PATH@beginning or PATH@end"


@dataclass(frozen=True)
class Seeker:
    """Resolves a reset against one listing of the folder. Files that arrive later count as new."""

    format: Format
    index: Index
    tree: Tree
    locator: Locator

    def seek(self, to: str) -> Seek:
        """Return the new position and its cost in records, or raise BadArgument."""
        if to == "beginning":
            again = _total([self._records_read(file_id) for file_id in self.tree.files])
            return self._answer(to, {}, again=again, clear=True)
        if to == "end":
            return self._to_end()
        path, _, target = to.rpartition("@")
        file_id = self._lost(path) if target == "end" else None
        file_id = file_id or self._find(path)
        if not (path and (target in ("beginning", "end") or _is_number(target))):
            raise BadArgument(argument="to", value=to, allowed=_ALLOWED)
        if file_id is None:
            allowed = f"The input knows no file {path}. Pass a path relative to its folder"
            raise BadArgument(argument="to", value=to, allowed=allowed)
        if file_id not in self.tree.files:
            return self._give_up(to, file_id, target)
        return self._to_offset(to, file_id, target)

    @cached_property
    def _old(self) -> dict[FileId, FileId]:
        """Map each replacing file to the file that it replaced."""
        found = replacements(self.index, self.tree, self.locator)
        return {r.new: r.old for r in found}

    def _lost(self, path: str) -> FileId | None:
        """Find a deleted file with unread bytes at this path. It has to be resolved first."""
        gone = self.index.gone(self.tree) - set(self._old.values())
        entries = ((i, self.index.entries[i]) for i in gone)
        names = ((i, e.path) for i, e in entries if e.offset < e.size)
        return next((i for i, p in names if path in (p, printable(p))), None)

    def _find(self, path: str) -> FileId | None:
        """Find a file by its raw or escaped path, preferring one that still exists."""
        seen = ((i, s.path) for i, s in self.tree.files.items())
        gone = ((i, e.path) for i, e in self.index.entries.items())
        return next((i for i, p in chain(seen, gone) if path in (p, printable(p))), None)

    def _entry(self, file_id: FileId) -> Entry | None:
        return self.index.entry(self._old.get(file_id, file_id), self.tree)

    def _records_read(self, file_id: FileId) -> int | None:
        entry = self._entry(file_id)
        if entry is None:
            return 0
        with self._open(file_id) as file:
            if file is None:
                return 0
            return self._count(file, 0, min(entry.offset, file.status.size))

    def _to_end(self) -> Seek:
        """Move each file past its last complete record, so that a growing one is not cut in two."""
        entries: dict[FileId, Entry] = {}
        counts: list[int | None] = []
        for file_id in self.tree.files:
            with self._open(file_id) as file:
                if file is not None and file.status.size:
                    known = self._entry(file_id)
                    start = known.offset if known is not None else 0
                    end = self._complete_end(file, start)
                    entries[file_id] = _entry_at(file, end)
                    counts.append(self._count(file, start, end))
        return self._answer("end", entries, passed_over=_total(counts), clear=True)

    def _to_offset(self, to: str, file_id: FileId, target: str) -> Seek:
        with self._open(file_id) as file:
            if file is None:
                raise BadArgument(argument="to", value=to, allowed=_ALLOWED)
            known = self._entry(file_id)
            start = min(known.offset if known is not None else 0, file.status.size)
            offset = self._offset(file, target, start)
            if not self._is_boundary(file, offset):
                size = file.status.size
                allowed = f"Pass an offset where a record begins, from 0 to {size}"
                if self.format.read_whole:
                    allowed = "This format reads files whole. Pass PATH@beginning or PATH@end"
                raise BadArgument(argument="to", value=to, allowed=allowed)
            again, passed_over = self._count(file, offset, start), self._count(file, start, offset)
            entries = {file_id: _entry_at(file, offset)}
            return self._answer(to, entries, again=again, passed_over=passed_over)

    def _offset(self, file: OpenFile, target: str, start: int) -> int:
        if target == "beginning":
            return 0
        if target == "end":
            # If only an unterminated record is left, that is what the user wants to skip.
            end = self._complete_end(file, start)
            return end if end > start else file.status.size
        return int(target)

    def _is_boundary(self, file: OpenFile, offset: int) -> bool:
        if offset in (0, file.status.size):
            return True
        if self.format.read_whole or offset > file.status.size:
            return False
        return self.format.next_record_end(file.read, 0, offset - 1, offset) == offset

    def _complete_end(self, file: OpenFile, start: int) -> int:
        """Return the end of the last complete record, but never go back before `start`."""
        size = file.status.size
        if self.format.read_whole:
            return size
        if start > size:  # the file was truncated
            start = 0
        return self.format.last_record_end(file.read, start, size) or start

    def _count(self, file: OpenFile, start: int, end: int) -> int | None:
        return self.format.count_records(file.read, start, end) if start < end else 0

    def _give_up(self, to: str, file_id: FileId, target: str) -> Seek:
        """Skip the unread bytes of a deleted file."""
        if target != "end":
            allowed = "This file no longer exists. Pass PATH@end to skip its unread bytes"
            raise BadArgument(argument="to", value=to, allowed=allowed)
        entry = self.index.entries[file_id]
        return self._answer(to, {file_id: replace(entry, offset=entry.size)}, passed_over=None)

    def _answer(
        self,
        to: str,
        entries: dict[FileId, Entry],
        *,
        again: int | None = 0,
        passed_over: int | None = 0,
        clear: bool = False,
    ) -> Seek:
        before = self.index.known(self.tree) | self._old
        reset: dict[str, Json] = {
            "to": to,
            "clear": clear,
            "drop": [str(before[i]) for i in entries if i in before],
            "files": entries_to_json(entries.items()),
        }
        return Seek({**self.index.end(), "reset": reset}, again, passed_over)

    def _open(self, file_id: FileId) -> AbstractContextManager[OpenFile | None]:
        return self.locator.open(self.tree.files[file_id].path, file_id, None)


def _is_number(target: str) -> bool:
    return target.isascii() and target.isdecimal() and len(target) < 19


def _total(counts: list[int | None]) -> int | None:
    return None if None in counts else sum(count or 0 for count in counts)


def _entry_at(file: OpenFile, offset: int) -> Entry:
    found = file.status
    head = head_of(file.read, found.size)
    tail = tail_digest(file.read, offset)
    return Entry(file.path, offset, found.size, found.mtime_ns, tail, head)
