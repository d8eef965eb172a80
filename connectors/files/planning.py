"""What a window reads: which files, in which order, up to where; and where a reset leads."""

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
from connectors.files.filesystems import NEVER_AGAIN, FileId, Gone, OpenFile, Seen, Tree, head_of
from connectors.files.formats.lines import (
    Read,
    begins_a_line,
    count_lines,
    cut_at_line_ends,
    last_line_end,
    next_line_end,
    tail_digest,
)
from connectors.files.index import Entry, FileRange, Index, Locator, entries_to_json, printable
from windowlog.errors import BadArgument
from windowlog.values import Json, Seek

# ----------------------------------------------------------------------------
# How far a window reads in one file: always to a line's end, within limits, and never past a bound
# but for that.


class TooLong(Exception):
    """The line that begins where reading goes on is longer than allowed. `end` is where the next
    line begins.
    """

    def __init__(self, end: int) -> None:
        super().__init__(end)
        self.end = end


@dataclass(frozen=True, slots=True)
class Reach:
    """The limits for one file: read from `start`, of what existed at `bound` (the file has `size`
    bytes now).

    `room` is what is left of the window, `alone` is True when nothing else is in it yet,
    `take_rest()` says whether an unterminated last line counts as a line now.
    """

    start: int
    bound: int
    size: int
    room: int
    alone: bool
    line_bytes_max: int
    take_rest: Callable[[], bool]


def choose_end(read: Read, reach: Reach) -> int | None:
    """Where this window stops reading; None if there is only an unterminated line that is not to be
    taken now, `start` if there is a line for which this window has no room.

    A line that crosses the bound or the room is taken to its end: past the bound always, past the
    room only by a window that holds nothing else. Raises TooLong.
    """
    limit = min(reach.bound, reach.start + reach.room)
    whole = last_line_end(read, reach.start, limit)
    if whole == limit or (whole is not None and limit < reach.bound):
        return whole
    line_start = reach.start if whole is None else whole
    line_end = _line_end(read, line_start, limit, reach)
    if line_end is None:
        return whole
    if line_end - line_start > reach.line_bytes_max and whole is None:
        raise TooLong(line_end)
    fits = line_end - reach.start <= reach.room or (whole is None and reach.alone)
    return line_end if fits and line_end - line_start <= reach.line_bytes_max else line_start


def _line_end(read: Read, line_start: int, at: int, reach: Reach) -> int | None:
    """The end of the line that crosses `at`: behind its line end, or the file's end if the rest is
    taken.
    """
    found = next_line_end(read, at, reach.size)
    if found is not None:
        return found
    endless = reach.size - line_start > reach.line_bytes_max
    return reach.size if reach.size > line_start and (endless or reach.take_rest()) else None


# ----------------------------------------------------------------------------
# Unterminated last lines: whether one is quiet, and which files need not be looked at again until
# they change.

_State = tuple[int, int, int]


class Tails:
    """Remembers, for this process only, which files have nothing but an unterminated line after
    `start`.

    Nothing here decides what is read, only when: a new process begins with an empty memory.
    """

    def __init__(self, quiet_s: float, *, take: bool, clock: Callable[[], datetime]) -> None:
        self._quiet_s = quiet_s
        self._take = take
        self._clock = clock
        self._since: dict[FileId, tuple[_State, float]] = {}

    @property
    def take(self) -> bool:
        """True when a quiet unterminated line counts as a line."""
        return self._take

    def settled(self, file_id: FileId, start: int, size: int, mtime_ns: int) -> bool:
        """True when a look at the file can give nothing: as it was when its tail was not to be
        taken.
        """
        known = self._since.get(file_id)
        if known is None or known[0] != (start, size, mtime_ns):
            return False
        return not (self._take and self.quiet(file_id, start, size, mtime_ns))

    def unready(self, file_id: FileId, start: int, size: int, mtime_ns: int) -> None:
        """Remember that nothing but an unterminated line lies between `start` and `size`."""
        state = start, size, mtime_ns
        if self._since.get(file_id, (None,))[0] != state:
            self._since[file_id] = state, self._now_s()

    def quiet(self, file_id: FileId, start: int, size: int, mtime_ns: int) -> bool:
        """True when nobody has written for `quiet_s`: by the file's time, or as long as this
        process has watched.

        The latter because a clock that was set back, or a time in the future, would never let a
        file be quiet."""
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
# A path that leads to another file than before: the same text copied (an editor, `rsync`, a
# restored backup), or a new file (rotation)?
#
# Only content can tell, and only two digests of it are kept: of the first 4 KiB, and of the last 4
# KiB before the place where reading goes on. If either agrees, a person has to say what it is: to
# go on would pass over what a new file has, to begin anew would read a copy twice.


@dataclass(frozen=True, slots=True)
class Replacement:
    """File `new` stands where `old` stood, of which `entry` is known, and agrees with it. `follows`
    is True if it does so up to the place where reading goes on."""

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
        return  # it is no more than the old one
    # Of several the one of which most was read: all that is less would be read twice.
    yield from sorted(found, key=lambda r: r.entry.offset)[-1:]


def _follows(file: OpenFile, entry: Entry) -> bool:
    return tail_digest(file.read, entry.offset) == entry.tail


def _begins_alike(file: OpenFile, entry: Entry) -> bool:
    head = entry.head
    return head is not None and head_of(file.read, file.status.size, head.length) == head


# ----------------------------------------------------------------------------
# What comes next: which files, in which order, and up to where. Reads tails of files; changes
# nothing.
#
# Order: a file that waits longest comes first. It waits since it was written last before it was
# planned last (known files) or since it came into being (new ones: birth or modification, whichever
# is older), never since "now"; so a file that keeps growing cannot push others back, and is not
# pushed back by others. Ties go by path.

# Big ranges are cut into parts of this size, from which tasks of equal size are made.
PART_BYTES = 4 * 2**20

# One line is one value: an Arrow array holds 2 GiB, and a task holds its line several times.
LINE_BYTES_MAX = 256 * 2**20


@dataclass(frozen=True, slots=True)
class Candidate:
    """A file with something unread: `entry` and `was` are what the index knows of it."""

    id: FileId
    seen: Seen
    entry: Entry | None
    was: FileId | None

    @property
    def start(self) -> int:
        """Where reading goes on."""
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
    index: Index
    tree: Tree
    locator: Locator
    tails: Tails

    def plan(self, max_bytes: int, max_files: int) -> list[FileRange]:
        """The ranges of the next window. The last one may go past `max_bytes` if it is a single
        line.
        """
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
        """Paths of files inside the tree with an unterminated line that will be taken once it is
        quiet.

        One that has become quiet since the plan is still named: it has not been planned."""
        if not self.tails.take:
            return []
        unread = (c for c in self.candidates() if c.seen.size > c.start)
        return sorted(printable(c.seen.path) for c in unread if self._has_rest(c))

    def candidates(self) -> Iterator[Candidate]:
        """Files that may have something new: another size, or another time, than when they were
        planned last.
        """
        renumbered = self.index.known(self.tree)
        for file_id, seen in self.tree.files.items():
            was = renumbered.get(file_id)
            entry = self.index.entries.get(was or file_id)
            if entry is None:
                if seen.size:
                    yield Candidate(file_id, seen, None, None)
            elif (seen.size, seen.mtime_ns) != (entry.offset, entry.mtime_ns):
                yield Candidate(file_id, seen, entry, was)

    def _take(self, candidate: Candidate, room: int, *, alone: bool) -> list[FileRange]:
        if self._settled(candidate):
            return []
        start = candidate.start
        with self._open(candidate) as file:
            if file is None:
                self._refuse_vanished(candidate)
                return []
            candidate = self._checked(candidate, file)
            end = self._end(candidate, file, room, alone=alone)
            if end is None:
                self.tails.unready(candidate.id, start, file.status.size, file.status.mtime_ns)
                return []
            if end == candidate.start:
                return []
            return _pieces(candidate, file, end, rest_counts=self.tails.take)

    def _settled(self, candidate: Candidate) -> bool:
        """True when the file is as it was when it had nothing to take: by its state now, because
        bounds may be those of a run's start.
        """
        now = self.locator.status(candidate.seen.path)
        if now is None or now.id != candidate.id:
            return False
        return self.tails.settled(candidate.id, candidate.start, now.size, now.mtime_ns)

    def _end(self, candidate: Candidate, file: OpenFile, room: int, *, alone: bool) -> int | None:
        start, found = candidate.start, file.status
        bound = min(candidate.seen.size, found.size)
        if bound <= start:
            # What lies past the bound is there for the next bounds.
            return start if found.size > start else None

        def take_rest() -> bool:
            tail = candidate.id, start, found.size, found.mtime_ns
            return self.tails.take and self.tails.quiet(*tail) and not file.is_written()

        reach = Reach(start, bound, found.size, room, alone, LINE_BYTES_MAX, take_rest)
        try:
            return choose_end(file.read, reach)
        except TooLong as error:
            raise LineTooLong(
                input=self.name,
                path=printable(file.path),
                start=start,
                limit=LINE_BYTES_MAX,
                choices=[
                    ("exclude the file with pattern=, or move it out of the folder", ""),
                    ("skip this record", self._reset(file.path, error.end)),
                ],
            ) from None

    def _checked(self, candidate: Candidate, file: OpenFile) -> Candidate:
        """The candidate, if what was read of it is still there; as a new file if its first bytes
        are another's.
        """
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
        if another or tail_digest(file.read, entry.offset) != entry.tail:
            raise FileRewritten(choices=choices, **values)
        return candidate

    def _reset(self, path: str, at: int | str) -> str:
        return reset_to(self.name, f"{printable(path)}@{at}")

    def _has_rest(self, candidate: Candidate) -> bool:
        # What a writer has not finished is no line yet: it is not waited for either.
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
            place, words, agreement = "end", "its current end", "that starts the same way"
            if found.follows:
                place, words = str(known), f"byte {known}"
                agreement = "with the same bytes before that offset"
            raise FileReplaced(
                input=self.name,
                path=printable(found.path),
                known=known,
                agreement=agreement,
                choices=[
                    (f"it is a copy: continue at {words}", self._reset(found.path, place)),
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
    candidate: Candidate, file: OpenFile, end: int, *, rest_counts: bool
) -> list[FileRange]:
    start, found = candidate.start, file.status
    # Where an unterminated line is never a line, nobody shall miss it when its file goes away.
    size = found.size if rest_counts or _more_lines(file, end) else end
    head = head_of(file.read, found.size)
    pieces: list[FileRange] = []
    before = tail_digest(file.read, start)
    for piece_end in cut_at_line_ends(file.read, start, end, PART_BYTES):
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


def _more_lines(file: OpenFile, end: int) -> bool:
    return next_line_end(file.read, end, file.status.size) is not None


# ----------------------------------------------------------------------------
# Where a reset leads, and what it costs in lines. Everything is fixed when it is asked: files that
# come later are new.

_ALLOWED = "Pass 'beginning' or 'end', or for one file PATH@OFFSET, PATH@beginning or PATH@end"


@dataclass(frozen=True)
class Seeker:
    """Answers `seek` for one state of index and folder."""

    index: Index
    tree: Tree
    locator: Locator

    def seek(self, to: str) -> Seek:
        """As windowlog.contracts.Input.seek says. BadArgument for a place that is none."""
        if to == "beginning":
            again = sum(self._lines_read(file_id) for file_id in self.tree.files)
            return self._answer(to, {}, again=again, clear=True)
        if to == "end":
            return self._to_end()
        path, _, place = to.rpartition("@")
        file_id = self._lost(path) if place == "end" else None
        file_id = file_id or self._find(path)
        if not (path and (place in ("beginning", "end") or _is_number(place))):
            raise BadArgument(argument="to", value=to, allowed=_ALLOWED)
        if file_id is None:
            allowed = f"The input knows no file {path}. Pass a path relative to its folder"
            raise BadArgument(argument="to", value=to, allowed=allowed)
        if file_id not in self.tree.files:
            return self._give_up(to, file_id, place)
        return self._to_place(to, file_id, place)

    @cached_property
    def _old(self) -> dict[FileId, FileId]:
        """New file -> the file that it looks like, and whose place it has taken."""
        found = replacements(self.index, self.tree, self.locator)
        return {r.new: r.old for r in found}

    def _lost(self, path: str) -> FileId | None:
        """A file that is gone with an unread rest: it stands in the way of all others of its
        path."""
        gone = self.index.gone(self.tree) - set(self._old.values())
        entries = ((i, self.index.entries[i]) for i in gone)
        names = ((i, e.path) for i, e in entries if e.offset < e.size)
        return next((i for i, p in names if path in (p, printable(p))), None)

    def _find(self, path: str) -> FileId | None:
        """A file by its path, plain or as messages print it: one that is there, else one that
        was.
        """
        seen = ((i, s.path) for i, s in self.tree.files.items())
        gone = ((i, e.path) for i, e in self.index.entries.items())
        return next((i for i, p in chain(seen, gone) if path in (p, printable(p))), None)

    def _entry(self, file_id: FileId) -> Entry | None:
        return self.index.entry(self._old.get(file_id, file_id), self.tree)

    def _lines_read(self, file_id: FileId) -> int:
        entry = self._entry(file_id)
        if entry is None:
            return 0
        with self._open(file_id) as file:
            if file is None:
                return 0
            return count_lines(file.read, 0, min(entry.offset, file.status.size))

    def _to_end(self) -> Seek:
        """All files with the end of their last whole line: a line that goes on is then read
        whole.
        """
        entries: dict[FileId, Entry] = {}
        passed_over = 0
        for file_id in self.tree.files:
            with self._open(file_id) as file:
                if file is not None and file.status.size:
                    known = self._entry(file_id)
                    start = known.offset if known is not None else 0
                    end = _whole_lines(file, start)
                    entries[file_id] = _entry_at(file, end)
                    passed_over += count_lines(file.read, min(start, end), end)
        return self._answer("end", entries, passed_over=passed_over, clear=True)

    def _to_place(self, to: str, file_id: FileId, place: str) -> Seek:
        with self._open(file_id) as file:
            if file is None:
                raise BadArgument(argument="to", value=to, allowed=_ALLOWED)
            known = self._entry(file_id)
            start = min(known.offset if known is not None else 0, file.status.size)
            offset = _offset(file, place, start)
            if offset > file.status.size or not _fits(file, offset):
                size = file.status.size
                allowed = f"Pass an offset where a record begins, from 0 to {size}"
                raise BadArgument(argument="to", value=to, allowed=allowed)
            again = count_lines(file.read, min(offset, start), start)
            passed_over = count_lines(file.read, min(offset, start), offset)
            entries = {file_id: _entry_at(file, offset)}
            if offset < start:
                passed_over = 0
            return self._answer(
                to, entries, again=again if offset < start else 0, passed_over=passed_over
            )

    def _give_up(self, to: str, file_id: FileId, place: str) -> Seek:
        """The unread rest of a file that is gone."""
        if place != "end":
            allowed = "This file no longer exists. Pass PATH@end to skip its unread bytes"
            raise BadArgument(argument="to", value=to, allowed=allowed)
        entry = self.index.entries[file_id]
        return self._answer(to, {file_id: replace(entry, offset=entry.size)}, passed_over=None)

    def _answer(
        self,
        to: str,
        entries: dict[FileId, Entry],
        *,
        again: int = 0,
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


def _is_number(place: str) -> bool:
    return place.isascii() and place.isdecimal() and len(place) < 19


def _offset(file: OpenFile, place: str, start: int) -> int:
    if place == "beginning":
        return 0
    if place == "end":
        # An unterminated line that is all the rest: to pass over it is what was asked for.
        end = _whole_lines(file, start)
        return end if end > start else file.status.size
    return int(place)


def _fits(file: OpenFile, offset: int) -> bool:
    return offset == file.status.size or begins_a_line(file.read, offset)


def _whole_lines(file: OpenFile, start: int) -> int:
    """The end of the last whole line; what was read already (an unterminated line, too) stays
    read.
    """
    size = file.status.size
    if start > size:
        start = 0
    return last_line_end(file.read, start, size) or start


def _entry_at(file: OpenFile, offset: int) -> Entry:
    found = file.status
    head = head_of(file.read, found.size)
    tail = tail_digest(file.read, offset)
    return Entry(file.path, offset, found.size, found.mtime_ns, tail, head)
