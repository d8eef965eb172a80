"""End a window at a common time in all partitions, so that no later window has an older record.

That matters once a key has records in two partitions, as after partitions were added. Three things
could leave an older record behind: a window's limit, an open transaction, and a record that arrives
while the partitions' ends are being looked up. Times are compared as in `order.py`.

The brokers' lookup by timestamp is only a first guess. It gives the first offset at or after a
time, so one timestamp in the future is its answer to every later question.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol, TypeAlias

from ..cluster.columns import integers
from ..cluster.fetch import Range
from ..cluster.offsets import (
    PartitionSnapshot,
    Position,
    Snapshot,
    share_limit,
    with_new_partitions,
)
from .order import FOLLOWERS, steady_times

# Topic and partition.
Place: TypeAlias = tuple[str, int]
# A record's offset and its timestamp in milliseconds.
Stamp: TypeAlias = tuple[int, int]
# Records are ordered by their time and then their place.
_Moment: TypeAlias = tuple[int, Place]
_Offsets: TypeAlias = dict[Place, int]

# A record's time is judged together with this many offsets before it, and FOLLOWERS after it.
_BEHIND = 3
_NEAR_RECORDS = _BEHIND + 1 + FOLLOWERS
# Each pass takes a few requests. A window that is half full gets no further one.
_PASSES_MAX = 4
# A timestamp this far ahead of the driver's clock is in the future.
_SKEW_MS = 60_000


class Timestamps(Protocol):
    """What a cut asks the brokers. Records of open and aborted transactions count too."""

    def read(self, ranges: Sequence[Range], count: int) -> list[list[Stamp]]:
        """Return the first records of each range: at least `count`, or all that it has."""

    def first_at(self, times_ms: Mapping[Place, int]) -> Mapping[Place, int]:
        """Return each partition's first offset at or after its time, if it has one."""


@dataclass(frozen=True, slots=True)
class TimeCut:
    """Cuts all topics of a snapshot at one time, or with `by_topic` each at its own."""

    timestamps: Timestamps
    by_topic: bool
    now_ms: int

    def at_one_time(self, second: Snapshot, first: Snapshot) -> Snapshot:
        """Return all of `first`, and those records of the later snapshot that are no newer.

        The ends of partitions are not read at one instant. But whatever was written before a record
        of the first snapshot is in the second.
        """
        seen = {(name, number): one.stable for name, number, one in first.partitions()}
        found: dict[Place, PartitionSnapshot] = {}
        for group in self._groups(second):
            ends = {place: one.stable for place, one in group.items()}
            starts = {
                place: min(max(seen.get(place, 0), one.earliest), one.stable)
                for place, one in group.items()
            }
            if starts == ends or len(group) == 1:
                continue
            finder = _Finder(self.timestamps, group, {}, self.now_ms + _SKEW_MS)
            earlier = {place: replace(one, latest=starts[place]) for place, one in group.items()}
            if (newest_ms := replace(finder, partitions=earlier).newest_ms()) is not None:
                for place, end in finder.ends_before(_after(newest_ms), starts, ends).items():
                    if end < ends[place]:
                        found[place] = replace(group[place], stable=end, latest=end)
        return _with(second, found)

    def until(self, snapshot: Snapshot, time_ms: int) -> Snapshot:
        """Move caps from the brokers' lookup of this time past a timestamp that is out of line."""
        every = {(name, number): one for name, number, one in snapshot.partitions()}
        starts = {place: one.cap for place, one in every.items() if one.cap is not None}
        ends = {place: every[place].latest for place in starts}
        caps = _Finder(self.timestamps, every, {}).ends_before(_after(time_ms - 1), starts, ends)
        found = {p: replace(every[p], cap=cap) for p, cap in caps.items() if cap > starts[p]}
        return _with(snapshot, found)

    def before_transactions(self, snapshot: Snapshot, position: Position) -> Snapshot:
        """Cap the snapshot before the records that are newer than one behind an open transaction.

        Those in the future are not held back, because some transaction may always be open.
        """
        found: dict[Place, PartitionSnapshot] = {}
        for group in self._groups(snapshot):
            starts, ends = _unread(position, snapshot, group)
            held = {
                place: one.stable
                for place, one in group.items()
                if one.held_back and (one.cap is None or one.cap > one.stable)
            }
            if not held or starts == ends or len(group) == 1:
                continue
            finder = _Finder(self.timestamps, group, starts)
            latest = {place: one.latest for place, one in group.items()}
            if oldest := finder.oldest(held, latest):
                time_ms, place = oldest
                if time_ms <= self.now_ms + _SKEW_MS:
                    finder = replace(finder, future_ms=self.now_ms + _SKEW_MS)
                ends = finder.ends_before(_after(time_ms), starts | {place: ends[place]}, ends)
                found |= {place: replace(group[place], cap=end) for place, end in ends.items()}
        return _with(snapshot, found)

    def within(self, snapshot: Snapshot, position: Position, limit: int) -> Snapshot:
        """Cap the snapshot after its oldest unread records, with at most `limit` offsets in all."""
        groups = self._groups(snapshot)
        unread = [_unread(position, snapshot, group) for group in groups]
        lags = [_count(starts, ends) for starts, ends in unread]
        shares = share_limit(lags, limit, turn=sum(sum(starts.values()) for starts, _ in unread))
        found: dict[Place, PartitionSnapshot] = {}
        for group, (starts, ends), share in zip(groups, unread, shares, strict=True):
            caps = _oldest_within(_Finder(self.timestamps, group, starts), starts, ends, share)
            found |= {place: replace(group[place], cap=cap) for place, cap in caps.items()}
        return _with(snapshot, found)

    def _groups(self, snapshot: Snapshot) -> list[dict[Place, PartitionSnapshot]]:
        found: dict[str | None, dict[Place, PartitionSnapshot]] = {}
        for name, number, partition in snapshot.partitions():
            found.setdefault(name if self.by_topic else None, {})[name, number] = partition
        return list(found.values())


def _unread(
    position: Position, snapshot: Snapshot, group: Mapping[Place, PartitionSnapshot]
) -> tuple[_Offsets, _Offsets]:
    """Return where the unread offsets of these partitions start and end."""
    topics = {name: snapshot.topics[name] for name, _ in group}
    known = with_new_partitions(position, replace(snapshot, topics=topics)).topics
    starts = {(name, number): known[name].offsets[number] for name, number in group}
    return starts, {place: max(starts[place], one.readable) for place, one in group.items()}


def _count(starts: _Offsets, ends: _Offsets) -> int:
    return sum(ends.values()) - sum(starts.values())


def _after(time_ms: int) -> _Moment:
    """Return the moment after all records of this time."""
    return time_ms + 1, ("", 0)


def _with(snapshot: Snapshot, changed: Mapping[Place, PartitionSnapshot]) -> Snapshot:
    topics = dict(snapshot.topics)
    for name in {name for name, _ in changed}:
        own = (changed.get((name, n), one) for n, one in enumerate(topics[name].partitions))
        topics[name] = replace(topics[name], partitions=tuple(own))
    return replace(snapshot, topics=topics)


def _oldest_within(finder: _Finder, starts: _Offsets, ends: _Offsets, limit: int) -> _Offsets:
    """Give each partition a share of the limit, and stop at the oldest record beyond any share."""
    if _count(starts, ends) <= limit:
        return ends
    at, oldest = starts, None
    busy = {place for place in starts if starts[place] < ends[place]}
    if len(busy) == 1:
        return starts | {place: starts[place] + limit for place in busy}
    for _ in range(_PASSES_MAX):
        if 2 * _count(starts, at) >= limit:
            break
        reach = _shared(at, ends, limit - _count(starts, at), busy)
        oldest = finder.oldest(reach, ends)
        if oldest is None:
            return reach
        _, full = oldest
        before, at = at, finder.ends_before(oldest, at | {full: reach[full]}, reach)
        busy = {full, *(place for place in at if at[place] > before[place])}
    if at == starts and oldest is not None:
        # Timestamps can be so confused that no record is the oldest, but a window must move on.
        return starts | {oldest[1]: starts[oldest[1]] + 1}
    return at


def _shared(starts: _Offsets, ends: _Offsets, limit: int, busy: set[Place]) -> _Offsets:
    """Share half of the limit equally among the busy partitions, and the rest by lag."""
    half = -(-limit // 2)
    each = -(-half // len(busy))
    wanted = [min(each, ends[place] - at) if place in busy else 0 for place, at in starts.items()]
    reach = _advanced(starts, share_limit(wanted, half, turn=0))
    lags = [ends[place] - at for place, at in reach.items()]
    return _advanced(reach, share_limit(lags, limit - _count(starts, reach), turn=0))


def _advanced(starts: _Offsets, counts: Iterable[int]) -> _Offsets:
    return {place: starts[place] + count for place, count in zip(starts, counts, strict=True)}


@dataclass(frozen=True, slots=True)
class _Near:
    """The steady times of the records from offset `start` on. If `is_all`, no others follow."""

    start: int
    stamps: list[Stamp]
    is_all: bool


@dataclass(slots=True)
class _Search:
    """A bisection. Records before `low` are older, and from `high` to `end` there are none."""

    low: int
    high: int
    end: int

    def narrow(self, near: _Near, newer_ms: int) -> None:
        """Learn from these records where those at or after `newer_ms` begin."""
        stamps = [one for one in near.stamps if one[0] >= self.low]
        older = [offset for offset, time_ms in stamps if time_ms < newer_ms]
        if has_newer := len(older) < len(stamps):
            self.end = min(self.end, stamps[len(older)][0])
        if not older:
            self.high = near.start
        else:
            self.low = self.high if has_newer or near.is_all else older[-1] + 1


@dataclass(frozen=True, slots=True)
class _Finder:
    """Finds times and offsets in some partitions, with each request for all of them at once.

    Nothing before `floors` is read, because it may be a damaged record that the user has skipped.
    Timestamps after `future_ms` count as missing.
    """

    timestamps: Timestamps
    partitions: Mapping[Place, PartitionSnapshot]
    floors: Mapping[Place, int]
    future_ms: float = math.inf

    def oldest(self, starts: _Offsets, ends: _Offsets) -> _Moment | None:
        """Return the oldest among the first records of these ranges."""
        found = self._near({place: at for place, at in starts.items() if at < ends[place]})
        moments = [
            (time_ms, place)
            for place, near in found.items()
            for offset, time_ms in near.stamps
            if starts[place] <= offset < ends[place]
        ]
        return min(moments, default=None)

    def newest_ms(self) -> int | None:
        """Return the time of the newest record."""
        lasts = {
            p: one.latest - 1 for p, one in self.partitions.items() if one.latest > one.earliest
        }
        found = self._near(lasts).values()
        return max((time_ms for near in found for _, time_ms in near.stamps), default=None)

    def ends_before(self, moment: _Moment, starts: _Offsets, ends: _Offsets) -> _Offsets:
        """Return the ends of those parts of the ranges that are older than the moment."""
        time_ms, last = moment
        searches = {place: _Search(starts[place], end, end) for place, end in ends.items()}
        newer_ms = {p: time_ms + (p < last) for p in ends if starts[p] < ends[p]}
        guesses = self.timestamps.first_at(newer_ms) if newer_ms else {}
        probes = {p: max(starts[p], min(guesses.get(p, ends[p]), ends[p] - 1)) for p in newer_ms}
        while probes:
            for place, near in self._near(probes).items():
                searches[place].narrow(near, newer_ms[place])
            probes = {p: (s.low + s.high) // 2 for p, s in searches.items() if s.low < s.high}
        return {place: search.end for place, search in searches.items()}

    def _near(self, offsets: _Offsets) -> dict[Place, _Near]:
        ranges = []
        for place, offset in offsets.items():
            partition = self.partitions[place]
            floor = max(partition.earliest, self.floors.get(place, 0))
            ranges.append((*place, min(offset, max(floor, offset - _BEHIND)), partition.latest))
        found = self.timestamps.read(ranges, _NEAR_RECORDS) if ranges else []
        return {
            (topic, number): self._steady(start, end, stamps)
            for (topic, number, start, end), stamps in zip(ranges, found, strict=True)
        }

    def _steady(self, start: int, end: int, stamps: list[Stamp]) -> _Near:
        is_all = len(stamps) < _NEAR_RECORDS or stamps[-1][0] == end - 1
        times = steady_times(integers(ms if ms <= self.future_ms else -1 for _, ms in stamps))
        steady = [(one[0], ms) for one, ms in zip(stamps, times.to_pylist(), strict=True) if ms]
        return _Near(start, steady if is_all else steady[:-FOLLOWERS], is_all)
