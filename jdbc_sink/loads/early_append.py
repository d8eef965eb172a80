"""Appends a window's first rows to a server while Spark still delivers the others.

The rows go into the transaction that `hold` later completes with the ledger's move, so nobody sees
them before. This only saves time: the sink keeps all rows, and after any trouble it rolls back and
writes the window in the ordinary way, which also reports the error.
"""

from __future__ import annotations

import logging
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING, Protocol

import sqlalchemy as sql

from windowlog.errors import KitError

if TYPE_CHECKING:
    from jdbc_sink.connections import Begun, Connections
    from jdbc_sink.rows import Rows
    from windowlog.window import Window

logger = logging.getLogger(__name__)


class Appendable(Protocol):
    """The one table of a sink that may append early."""

    def recheck(self, connection: sql.Connection) -> None:
        """Check the table again if it was altered."""

    def append(self, connection: sql.Connection, rows: Rows, window: Window) -> None:
        """Convert the rows and add them to the table."""


class EarlyAppend:
    """One attempt to write a window early. It does nothing unless `wanted`.

    A thread does the writing, because Spark's scheduler stalls while its results are not read.
    That thread alone uses the connection until `wait` or `cancel` returns.
    """

    def __init__(
        self, connections: Connections, tables: Appendable, window: Window, *, wanted: bool
    ) -> None:
        self._connections = connections
        self._tables = tables
        self._window = window
        self._wanted = wanted
        self._begun: Begun | None = None
        self._thread = ThreadPoolExecutor(1, "windowed-append")
        self._writes: list[Future[None]] = []

    def add(self, rows: Rows) -> None:
        """Queue the next rows. The first call begins the transaction."""
        if self._wanted and self._begun is None:
            try:
                self._begun = self._connections.begin()
                self._tables.recheck(self._begun[0])
            except (KitError, sql.exc.DBAPIError) as error:
                self._give_up(error)
        if self._begun is not None:
            before = self._writes[-1] if self._writes else None
            self._writes.append(self._thread.submit(self._write, self._begun[0], rows, before))

    def _write(self, connection: sql.Connection, rows: Rows, before: Future[None] | None) -> None:
        if before is not None:
            before.result()  # One failure fails all later writes.
        with self._connections.watching(rows.num_rows):
            self._tables.append(connection, rows, self._window)

    def wait(self) -> None:
        """Wait until all rows are written, and roll back if any were not."""
        self._thread.shutdown()
        if self._writes and (error := self._writes[-1].exception()) is not None:
            self._give_up(error)

    def _give_up(self, error: BaseException) -> None:
        # The error's text may contain a row.
        message = "The early append of window %d ended with %s. The commit will write the rows."
        logger.info(message, self._window.id, type(error).__name__)
        self.cancel()

    def take(self) -> Begun | None:
        """Hand over the transaction that has all rows, if there is one. Call `wait` first."""
        begun, self._begun = self._begun, None
        # Any other use of the sink's connection has rolled it back.
        return begun if begun is not None and begun[1].is_active else None

    def cancel(self) -> None:
        """Stop writing and roll back."""
        self._thread.shutdown(cancel_futures=True)
        self._wanted, self._writes = False, []
        if self.take() is not None:
            self._connections.drop()
