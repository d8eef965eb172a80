"""Measures how much of a table is still unread."""

from __future__ import annotations

import time
from itertools import islice

from windowed_base.model.values import Lag

from .position import Position
from .spans import Listing, count_rows
from .table import Commit, Head, Piece, Table, Version, VersionGone

# Of a longer backlog, only the age is reported.
_COMMITS_MAX = 1000


class LagMeter:
    """Remembers the unread commits, so that a backlog is not listed again after each window."""

    def __init__(self, table: Table, listing: Listing) -> None:
        self._table = table
        self._listing = listing
        self._after: int | None = None
        self._commits: list[Commit] = []

    def measure(self, position: Position, head: Head) -> Lag | None:
        """Return what lies between a position and the head, or None if versions were lost."""
        try:
            if position.copy and position.copy.position is None:
                return _add_up(list(self._listing.between(None, head.version)), head.version)
            return self._measure(position, head) if position.table_id == head.table_id else None
        except VersionGone:
            self._commits = []
            return None

    def _measure(self, position: Position, head: Head) -> Lag:
        unread: list[Piece | Commit] = []
        version = position.unfinished or position.version
        if position.files_read:
            after = position.version if position.unfinished else None
            unread += self._listing.between(after, version)[position.files_read :]
        self._list_commits(version, head.version)
        commits = [commit for commit in self._commits if commit.kind != "none"]
        oldest = commits[0].version if commits and not unread else version
        lag = _add_up([*unread, *commits], oldest)
        if len(self._commits) == _COMMITS_MAX:
            return Lag(seconds=lag.seconds)
        if any(commit.kind != "append" for commit in commits):
            # Only a comparison could tell how many rows of the rewritten files have changed.
            return Lag(bytes=lag.bytes, seconds=lag.seconds)
        return lag

    def _list_commits(self, after: Version, until: Version) -> None:
        numbers = [self._after, *(commit.version.number for commit in self._commits)]
        read_count = numbers.index(after.number) if after.number in numbers else len(numbers)
        del self._commits[:read_count]
        self._after = after.number
        last = self._commits[-1].version if self._commits else after
        if last != until:
            room = _COMMITS_MAX - len(self._commits)
            self._commits += islice(self._table.commits(last, until), room)


def _add_up(unread: list[Piece | Commit], oldest: Version) -> Lag:
    age_s = max(0.0, time.time() - oldest.committed_at_us / 1e6) if unread else 0.0
    return Lag(count_rows(unread), sum(item.size_bytes for item in unread), age_s)
