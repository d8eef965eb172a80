"""Holds the fetched rows until they are planned, and finds out where the source ends."""

from __future__ import annotations

from bisect import bisect_left

from windowed_base.messages.errors import KitError

from .pages import Page, Pages
from .positions import Position
from .rows import Row


class Backlog:
    """The rows after a position, up to the place where the source is first seen to end.

    Nothing is fetched beyond that place, so a run ends although its source keeps growing.

    Attributes:
        failure: Why no more can be fetched. It is raised only after the rows in hand are used, or
            a source that allows each run a few requests would never be loaded.
    """

    def __init__(self, pages: Pages, after: Position) -> None:
        self._pages = pages
        self._order = pages.order
        self._restart(after)

    def _restart(self, after: Position) -> None:
        self.failure: KitError | None = None
        self._start = after
        self._rows: list[Row] = []  # What was fetched after `_start`.
        self._end = after
        self._has_ended = False
        self._last_page: Page | None = None
        self._full_sizes: set[int] = set()

    def peek(self, after: Position, count: int) -> list[Row]:
        """Return the first `count` rows after a position, or all that are left or in hand."""
        passed = self._count_up_to(after)
        if passed is None:
            self._restart(after)
        else:
            del self._rows[:passed]
            self._start = after
        while len(self._rows) < count and not self._has_ended:
            if self.failure is None:
                self._fetch_page()
            elif self._rows:
                break
            else:
                failure = self.failure
                self.failure = None
                if not self._pages.will_wait:
                    raise failure
        return self._rows[:count]

    def count_after(self, after: Position) -> int | None:
        """Count the rows after a position without fetching, or return None if that is unknown."""
        passed = self._count_up_to(after)
        return len(self._rows) - passed if self._has_ended and passed is not None else None

    def _count_up_to(self, position: Position) -> int | None:
        """Count the fetched rows up to a position, or return None if it lies outside of them."""
        count = bisect_left(self._rows, True, key=lambda row: self._order.is_new(row, position))
        return count if self._order.advance(self._start, self._rows[:count]) == position else None

    def _fetch_page(self) -> None:
        page = self._pages.fetch(self._end, rows_wait=bool(self._rows))
        self.failure = page.failure
        if page.failure is None:
            if page.is_full and not page.rows:
                self.failure = self._pages.too_many_ties(page)
            elif not page.rows or self._has_last_page_grown():
                self._has_ended = True
                return
        elif not page.rows:
            return
        self._rows += page.rows
        self._end = self._order.advance(self._end, page.rows)
        self._last_page = page if self.failure is None else None

    def _has_last_page_grown(self) -> bool:
        """Tell whether the newest page was the source's end when it was fetched.

        A busy source never gives an empty page, and a short page need not be the last one. But if
        the same request now reaches further, then it had lacked rows and not room.
        """
        last = self._last_page
        if last is None or last.is_full or last.size in self._full_sizes:
            return False
        again = self._pages.fetch(last.after)
        if again.failure is not None:
            self.failure = again.failure
            return False
        if any(self._order.is_new(row, self._end) for row in again.rows):
            return True
        self._full_sizes.add(last.size)
        return False
