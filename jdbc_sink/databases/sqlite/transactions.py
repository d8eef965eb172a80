"""The sink's transactions and locks in SQLite."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from jdbc_sink.databases.guard import Guard
from jdbc_sink.databases.parts.transactions import Transactions
from windowed_base.clients.sql.watching.engines import hook_dialect
from windowed_base.clients.urls import redacted
from windowed_base.retries.waiting import pause, waiting_for

if TYPE_CHECKING:
    from sqlalchemy import Connection

_COMMIT_WAIT = "windowed_commit_wait"
_READER_POLL_S = 0.01


class SqliteTransactions(Transactions):
    """Locks the whole file for each transaction."""

    def begin(self, connection: Connection, lock_wait_s: float) -> None:
        """Take the write lock with BEGIN IMMEDIATE.

        Python's driver would begin only at the first INSERT or UPDATE, so an earlier CREATE TABLE
        could not be rolled back.
        """
        driver: Any = connection.connection.driver_connection
        if driver.in_transaction:
            # The engine's own BEGIN, which locks nothing. Nothing was done in it yet.
            driver.execute("ROLLBACK")
        driver.execute("PRAGMA busy_timeout = 0")
        driver.execute("BEGIN IMMEDIATE")
        connection.info[_COMMIT_WAIT] = redacted(connection.engine.url.database), lock_wait_s
        hook_dialect(connection.dialect, "do_commit", _commit_after_readers)

    @contextmanager
    def guard(self, connection: Connection) -> Iterator[None]:
        """Use SQLite's authorizer, which also blocks a direct use of the driver."""
        driver: Any = connection.connection.driver_connection
        guard = Guard(connection, ends=lambda _: False, lasts=lambda: _in_transaction(driver))

        def permit(action: int, *_: Any) -> int:
            if action == sqlite3.SQLITE_TRANSACTION:
                guard.tried = True
            elif driver.in_transaction:
                return sqlite3.SQLITE_OK
            return sqlite3.SQLITE_DENY

        driver.set_authorizer(permit)
        try:
            with guard.around():
                yield
        finally:
            with suppress(sqlite3.ProgrammingError):  # closed
                driver.set_authorizer(None)


def _commit_after_readers(commit: Callable[[Any], None], pooled: Any) -> None:
    """Wait for readers, as a COMMIT must unless the journal is wal.

    SQLite's own waiting cannot be interrupted. A COMMIT that fails as busy leaves its transaction
    open, and keeps new readers out.
    """
    if _COMMIT_WAIT not in pooled.info:
        commit(pooled)
        return
    file, limit_s = pooled.info[_COMMIT_WAIT]
    with waiting_for(file, "the commit is waiting for the file's readers") as wait:
        while True:
            try:
                commit(pooled)
                return
            except sqlite3.OperationalError as error:
                is_busy = "database is locked" in str(error) and pooled.in_transaction
                if not is_busy or wait.elapsed_s >= limit_s:
                    raise
            pause(_READER_POLL_S)


def _in_transaction(driver: Any) -> bool:
    try:
        return bool(driver.in_transaction)
    except sqlite3.ProgrammingError:
        return False  # closed
