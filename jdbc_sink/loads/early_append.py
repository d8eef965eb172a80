"""Appends a window's first rows to a server while Spark or the input still delivers the others.

The rows go into the transaction that `hold` later completes with the ledger's move, so nobody sees
them before. After any trouble it rolls back, and the window is written in the ordinary way, which
also reports the error. For that, the sink keeps the rows from Spark, and an input is read again.

The transaction must not wait long, for rows or for a lock. Their source may read the same table,
behind a migration that waits for this transaction, and the server cannot see that deadlock.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterable
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Protocol

import pyarrow
import sqlalchemy as sql

from windowed_base.messages.caller import with_caller, words
from windowed_base.messages.errors import KitError
from windowed_base.retries.retry import Backoff
from windowed_base.rows.pieces import piece_bytes
from windowed_base.rows.spill import Spill

if TYPE_CHECKING:
    from jdbc_sink.connections import Begun, Connections
    from jdbc_sink.databases.base import Database
    from jdbc_sink.writing.rows import Rows
    from windowed_base.model.window import Window

logger = logging.getLogger(__name__)

# How long the open transaction waits for more rows. If Spark is slower than that, writing early
# saves little of the window's time.
IDLE_S = 5.0
# How long it waits for a lock. The commit can wait longer, since Spark has finished by then.
LOCK_WAIT_S = 1.0
# How many of the batches are being written, or wait for that.
BATCHES_AHEAD = 2
# A guess, by which deleting a table's old rows is not at once reported as a wait for a lock.
_ROWS_DELETED = 1_000_000


class Appendable(Protocol):
    """The one table of a sink that may append early."""

    def recheck(self, connection: sql.Connection) -> None:
        """Check the table again if it was altered."""

    def clear(self, connection: sql.Connection, window: Window) -> None:
        """Delete the rows that the window replaces."""

    def append(
        self, connection: sql.Connection, rows: Rows, window: Window, *, checks: bool
    ) -> None:
        """Convert the rows and add them to the table. With `checks`, check their values first."""


class EarlyAppend:
    """One attempt to write a window early. It does nothing unless `wanted`.

    A thread does the writing, so that the next rows are decoded meanwhile.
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
        self._database: Database | None = None
        self._thread: threading.Thread | None = None
        # None ends the thread.
        self._pieces: SimpleQueue[Rows | None] = SimpleQueue()
        self._room = threading.Semaphore(BATCHES_AHEAD)
        # The caller checks the rows that it keeps.
        self._checks = False

    def add_all(self, database: Database, batches: Iterable[pyarrow.RecordBatch]) -> int | None:
        """Check and write rows that nobody keeps. Return their number, or None after trouble."""
        self._checks, count = True, 0
        for batch in batches if self._wanted else ():
            self._add(database, pyarrow.Table.from_batches([batch]))
            count += batch.num_rows
            if not self._wanted:
                break
        self.wait()
        return count if self._wanted else None

    def keep_all(self, database: Database, batches: Iterable[pyarrow.RecordBatch]) -> Spill:
        """Return the rows. Write them in pieces as they arrive, unless they are less than one."""
        if self._database is not None:
            self.cancel()  # Spark has lost a partition, and delivers all rows again.
        kept = Spill()
        piece: list[pyarrow.RecordBatch] = []
        sent_bytes = 0
        for batch in batches:
            kept.add(pyarrow.Table.from_batches([batch]))
            piece.append(batch)
            if kept.size_bytes - sent_bytes >= piece_bytes() // 2:
                self._add(database, pyarrow.Table.from_batches(piece))
                piece = []
                sent_bytes = kept.size_bytes
        if piece and sent_bytes:
            self._add(database, pyarrow.Table.from_batches(piece))
        return kept

    def _add(self, database: Database, rows: Rows) -> None:
        """Queue the next rows once there is room. The first call begins the transaction."""
        if self._wanted and self._database is None:
            self._begin(database)
        if self._wanted:
            self._room.acquire()
            self._pieces.put(rows)

    def _begin(self, database: Database) -> None:
        self._database = database
        try:
            self._begun = connection, _ = self._connections.begin()
            database.transactions.begin(connection, min(LOCK_WAIT_S, self._usual_wait_s()))
            self._tables.recheck(connection)
        except (KitError, sql.exc.DBAPIError) as error:
            self._give_up(type(error).__name__)
            return
        self._thread = threading.Thread(
            target=with_caller(self._write), args=(connection,), name="windowed-append", daemon=True
        )
        self._thread.start()

    def _usual_wait_s(self) -> float:
        return Backoff(self._connections.lock_wait_s).timeout_s

    def _write(self, connection: sql.Connection) -> None:
        try:
            with self._connections.watching(_ROWS_DELETED):
                self._tables.clear(connection, self._window)
            while (rows := self._pieces.get(timeout=IDLE_S)) is not None and self._wanted:
                with self._connections.watching(rows.num_rows):
                    self._tables.append(connection, rows, self._window, checks=self._checks)
                self._room.release()
        except Empty:
            self._give_up(f"no rows for {IDLE_S:g} seconds")
        except BaseException as error:  # noqa: BLE001 (the commit reports it)
            # The error's text may contain a row.
            self._give_up(type(error).__name__)

    def wait(self) -> None:
        """Wait until all rows are written, or rolled back."""
        self._join()
        if self._begun is not None and self._database is not None:
            try:
                self._database.transactions.begin(self._begun[0], self._usual_wait_s())
            except sql.exc.DBAPIError as error:
                self._give_up(type(error).__name__)

    def _join(self) -> None:
        if self._thread is not None:
            self._pieces.put(None)
            self._thread.join()
            self._thread = None

    def _give_up(self, reason: str) -> None:
        """Release the locks at once, even if Spark's job goes on."""
        self._wanted, self._begun = False, None
        self._room.release()
        self._connections.drop()
        message = "The early append of %s ended with %s. The commit will write the rows."
        logger.info(message, words().numbered(self._window.id), reason)

    def take(self) -> Begun | None:
        """Hand over the transaction that has all rows, if there is one. Call `wait` first."""
        begun, self._begun = self._begun, None
        # Any other use of the sink's connection has rolled it back.
        return begun if begun is not None and begun[1].is_active else None

    def cancel(self) -> None:
        """Stop writing and roll back."""
        self._wanted = False
        self._join()
        if self.take() is not None:
            self._connections.drop()
