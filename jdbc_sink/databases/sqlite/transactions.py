"""The sink's transactions and locks in SQLite."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from jdbc_sink.databases.guard import Guard
from jdbc_sink.databases.parts.transactions import Transactions

if TYPE_CHECKING:
    from sqlalchemy import Connection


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
        # COMMIT has to wait for readers, unless the journal is wal.
        driver.execute(f"PRAGMA busy_timeout = {int(lock_wait_s * 1000)}")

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


def _in_transaction(driver: Any) -> bool:
    try:
        return bool(driver.in_transaction)
    except sqlite3.ProgrammingError:
        return False  # closed
