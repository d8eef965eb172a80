"""Fetches the next window of a backlog while Spark and the sinks work on the current one.

This is the same as planning a little earlier. The rows lie within limits that were already safe,
and a row that changes afterwards gets a greater cursor, so a later window reads it again. Nothing
is recorded until a plan takes the rows.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING

import pyarrow

from windowed_base.model.width import WindowLimits
from windowed_base.retries.threads import ThreadPool

from .settings import Limit

if TYPE_CHECKING:
    from .databases.base import Source

# A smaller window is fetched so quickly that fresh rows are worth more than the time.
_WINDOW_BYTES_MIN = 2**21


class ReadAhead:
    """The windows of one run. Call `wait` before any other use of the source's connection."""

    def __init__(self, source: Source) -> None:
        self._source = source
        # Where the window after the last one starts, and its ends until it is being fetched.
        self._start: list[Limit] = []
        self._ends: Sequence[Limit] = ()
        self._fetching: Future[pyarrow.Table | None] | None = None

    def set_limits(self, limits: WindowLimits) -> None:
        """Limit the next windows, and forget the rows that were fetched within wider limits."""
        before = self._source.rows.window_limits
        if limits.size_bytes < before.size_bytes or limits.count < before.count:
            self.cancel()
        self._source.rows.window_limits = limits

    def window(self, start: list[Limit], ends: Sequence[Limit]) -> pyarrow.Table | None:
        """Return the rows fetched ahead from `start`, or fetch those within the limits now."""
        fetched, self._fetching, self._ends = self._fetching, None, ()
        rows = None
        # After an error the rows are fetched again, since its cause may have passed.
        if fetched is not None and fetched.exception() is None and start == self._start:
            rows = fetched.result()
        if rows is None:
            rows = self._source.rows.window(start, ends)
        if (
            rows is not None
            and rows.nbytes >= _WINDOW_BYTES_MIN
            and self._source.session.reads_ahead
        ):
            last = self._source.rows.position_of(rows)
            if Limit("<=", last) not in ends:
                self._start, self._ends = [Limit(">", last)], ends
        return rows

    def begin(self) -> None:
        """Start to fetch the next window, if the last one was large and left rows behind."""
        ends, self._ends = self._ends, ()
        if ends:
            thread = ThreadPool(1, "table-read-ahead")
            self._fetching = thread.submit(self._source.rows.window, self._start, ends)
            thread.shutdown(wait=False)

    def wait(self) -> None:
        """Return once the connection is free."""
        if self._fetching is not None:
            wait([self._fetching])

    def cancel(self) -> None:
        """Stop fetching after the current statement, and forget the rows."""
        with self._source.link.cancelling():
            self.wait()
        self._fetching, self._ends = None, ()
