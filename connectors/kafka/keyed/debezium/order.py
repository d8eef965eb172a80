"""Puts the events of a topic in the source's order, and recognises those that add nothing."""

from __future__ import annotations

import heapq
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from hashlib import sha256
from typing import Any, Literal

from .events import TOMBSTONE, Event, Place
from .sources import BINLOG, SQL_SERVER, LogPosition


def digest(*values: object) -> str:
    """Return a short hash, so that positions keep no values of rows."""
    return sha256(" ".join(map(repr, values)).encode()).hexdigest()[:16]


def merged(partitions: Iterable[Iterable[Event]]) -> Iterable[Event]:
    """Interleave partitions. Each keeps its own order, whatever Debezium's clock has done."""
    return heapq.merge(
        *partitions, key=lambda one: (one.seen_us, one.place or (), one.operation != "delete")
    )


def is_move(first: Event | None, second: Event) -> bool:
    """Tell whether these are the delete and the insert of one changed key."""
    if first is None or (first.operation, second.operation) != ("delete", "insert"):
        return False
    lsns = {one.place and one.place.lsn for one in (first, second)}
    return first.moves and second.moves and len(lsns) == 1


@dataclass(slots=True)
class Progress:
    """How far one partition has come in the log of a source other than PostgreSQL.

    A position does not prove the order within a commit, and the last commit may be incomplete. So
    its changes only pass for repeats when they follow a certain repeat.

    Attributes:
        offset: The next offset.
        first: The commit and the digest of the change since which none can be missing.
        last: The `LogPosition` of the last change that was kept.
        ends: The digests of the first and the last change of that commit.
        count: How many of its changes were kept.
        repeats: How many of them may still come again.
        committed_us: The latest commit time.
    """

    offset: int = 0
    first: list[Any] | None = None
    last: list[Any] | None = None
    ends: list[str] = field(default_factory=list)
    count: int = 0
    repeats: int = 0
    committed_us: int = 0

    def judge(self, event: Event, *, adds_nothing: bool) -> Literal["new", "repeat", "doubtful"]:
        """Note an event. After a doubtful one, all that follow it are applied again too."""
        at, last = event.position, LogPosition(*self.last) if self.last else None
        if event.offset != self.offset or (at is None and not adds_nothing):
            self.first = None
        self.offset = event.offset + 1
        if at is None:
            return "repeat" if adds_nothing else "new"
        change = digest(event.operation, event.row, event.transaction, at)
        if last and self._is_repeat(event, at, last, change):
            return "repeat"
        goes_back = last is not None and (at[1:] < last[1:] or change in self.ends)
        if goes_back or self.first is None or last is None or at.log != last.log:
            self.first, self.count = [at.commit, change], 0
        elif at.commit != last.commit:
            self.count = 0
        self.ends = [self.ends[0] if self.count else change, change]
        self.last, self.count, self.repeats = list(at), self.count + 1, 0
        self.committed_us = max(self.committed_us, event.committed_us)
        return "doubtful" if goes_back else "new"

    def _is_repeat(self, event: Event, at: LogPosition, last: LogPosition, change: str) -> bool:
        # A restored server uses earlier positions again, but at a later time.
        if self.first is None or at.log != last.log or event.committed_us > self.committed_us:
            return False
        # A replica may log GTIDs in another order than that of their numbers.
        is_further = event.connector in BINLOG and at.within[:2] > last.within[:2]
        if is_further or not self.first[0] <= at.commit <= last.commit:
            return False
        if at.commit < last.commit:
            if self.repeats or at.commit > self.first[0] or change == self.first[1]:
                self.repeats = self.count
            return self.repeats > 0
        # Only SQL Server gives each change a position of its own.
        if event.connector == SQL_SERVER and change in self.ends:
            self.repeats = self.count
        if not self.repeats:
            return False
        self.repeats = 0 if change == self.ends[1] else self.repeats - 1
        return True


@dataclass
class Seen:
    """What one partition has delivered. Positions keep these attributes.

    After a crash, Debezium sends its latest changes again. A repeated update could ask for a large
    value of a row that is gone by now, so PostgreSQL's repeats are dropped. In doubt an event is
    kept, and then so are all that follow it, which leads to the same rows.

    Attributes:
        offset: The next offset. After a gap, compaction may have removed a repeat's original.
        first: The `Place` of the first change since such a gap.
        last: That of the last change that was kept.
        changes: The digests of the changes at `last`. The rows of a COPY share their place.
        deleted: The digest of the key that the last record has deleted.
        committed_us: The latest commit time. Concurrent commits are not logged in that order.
    """

    offset: int = 0
    first: list[Any] | None = None
    last: list[Any] | None = None
    changes: list[str] = field(default_factory=list)
    deleted: str | None = None
    committed_us: int = 0

    def __post_init__(self) -> None:
        # The last change that was kept, until `changes` has it. Few digests are ever needed.
        self._pending: Event | None = None

    def state(self) -> dict[str, Any]:
        """Return the attributes."""
        self._settle()
        return asdict(self)

    def _settle(self) -> None:
        if self._pending is not None:
            self.changes, self._pending = [*self.changes, _change(self._pending)], None

    def is_new(self, event: Event) -> bool:
        """Note an event. Return False for a repeat, and for the tombstone after a delete."""
        if event.offset != self.offset:
            self.first = self.last = None
        self.offset, deleted = event.offset + 1, self.deleted
        self.deleted = digest(event.key) if event.operation == "delete" else None
        if event.operation == TOMBSTONE and digest(event.key) == deleted:
            return False
        if event.place is None:
            self.first = self.last = None
            return True
        if self._is_repeat(event, event.place):
            return False
        if (place := list(event.place)) == self.last:
            self._settle()
        else:
            self.changes = []
        self._pending = event
        self.first, self.last = self.first or place, place
        self.committed_us = max(self.committed_us, event.committed_us)
        return True

    def _is_repeat(self, event: Event, place: Place) -> bool:
        if self.first is None or self.last is None:
            return False
        if place.after_lsn >= self.last[0] and place.lsn > self.last[1]:  # as nearly all are
            return False
        last = Place(*self.last)
        if place < Place(*self.first) or place.database != last.database:
            return False
        if (place.transaction, place.committed_us) == (last.transaction, last.committed_us):
            self._settle()
            is_known = place.lsn == last.lsn and _change(event) in self.changes
            return place.lsn < last.lsn or is_known
        # A restored or upgraded server uses earlier places again, but at a later time.
        return place.after_lsn < last.after_lsn and place.committed_us <= self.committed_us


def _change(event: Event) -> str:
    return f"{event.operation} {digest(event.key)}"
