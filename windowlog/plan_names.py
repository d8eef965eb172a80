"""Which records of plans exist, and which of them lie below the low-water mark and can go."""

from __future__ import annotations

from collections import deque

from windowed_base.contracts import Storage
from windowlog.notes import Notes
from windowlog.records import parse_record_name


class PlanNames:
    """Tracks the names in `windows`. Those below the mark are ignored, and deleted lazily (I8)."""

    def __init__(self, windows: Storage, notes: Notes) -> None:
        self._windows = windows
        self._notes = notes
        self._kept: set[str] = set()
        self._expired: deque[str] = deque()
        self._mark = 0

    def refresh(self) -> set[str]:
        """List the folder again. This also finds what an interrupted purge left."""
        self._kept = set(self._windows.list())
        self._expired.clear()
        return set(self._kept)

    def add(self, name: str) -> None:
        """Note a record that this driver created."""
        self._kept.add(name)

    def expire(self, mark: int) -> None:
        """Queue the records below `mark` for deletion."""
        below = {name for name in self._kept if _is_plan_below(name, mark)}
        self._kept -= below
        self._expired.extend(sorted(below))
        self._mark = mark

    def sweep(self, at_once: int | None) -> int:
        """Delete at most `at_once` queued records (None: all), oldest first. Return the count."""
        count = len(self._expired)
        if at_once is not None:
            count = min(count, at_once)
        for _ in range(count):
            self._windows.delete(self._expired[0], durable=False)
            self._expired.popleft()
        # Notes are deleted after their plans, so that a readable plan always has its skips.
        if count and not self._expired:
            self._notes.purge(self._mark)
        return count


def _is_plan_below(name: str, mark: int) -> bool:
    parsed = parse_record_name(name)
    if parsed is None:
        return False
    window_id, _ = parsed
    return window_id < mark
