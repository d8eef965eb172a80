"""Sends rows to SQLite."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pyarrow
import sqlalchemy as sql

from jdbc_sink.casts.values import sqlite_values
from jdbc_sink.databases.parts.batches import batches_of
from jdbc_sink.databases.parts.loader import RELATION, Loader
from jdbc_sink.databases.sqlite.times import shorten_times, shortened_sql
from windowed_base.clients.sql.databases.names import TableName, execute, fold, quote
from windowed_base.clients.sql.databases.sqlite.types import SHORT_TIMES

if TYPE_CHECKING:
    from sqlalchemy import Connection

# Inserting this much takes about as long as the sink waits for a lock.
UNWRITTEN_BYTES_MAX = 256 * 2**20
_PAGES = """
SELECT file, journal_mode, page_count, page_size
FROM pragma_database_list, pragma_journal_mode, pragma_page_count, pragma_page_size
WHERE name = 'main'
"""


class SqliteLoader(Loader):
    """Inserts rows with bound parameters."""

    temporary_table = f"temp.{RELATION}"

    def append(self, connection: Connection, rows: pyarrow.Table, table: str) -> int:
        """Convert the rows in batches and insert them. The table may ignore some."""
        return _insert(connection, batches_of(rows), table)

    def can_parse(self, connection: Connection, table: TableName, schema: pyarrow.Schema) -> bool:
        """Return whether the frame's timestamps, and only those, need the short spelling."""
        times = [field.name for field in schema if pyarrow.types.is_timestamp(field.type)]
        return times == self._short_times(connection, table, schema)

    def append_parsed(self, connection: Connection, rows: pyarrow.Table, table: str) -> int:
        """Shorten the times in Arrow, which saves the way through a temporary table."""
        return _insert(connection, map(shorten_times, batches_of(rows)), table)

    @contextmanager
    def relation_for(
        self, connection: Connection, rows: pyarrow.Table, table: TableName
    ) -> Iterator[str]:
        """Spell the times as the table does, so that the user's SQL finds its keys."""
        with self.relation(connection, rows) as relation:
            for column in self._short_times(connection, table, rows.schema):
                name = quote(connection, column)
                execute(connection, f"UPDATE {relation} SET {name} = {shortened_sql(name)}")
            yield relation

    def _short_times(
        self, connection: Connection, table: TableName, schema: pyarrow.Schema
    ) -> list[str]:
        """Name the frame's times that need the short spelling.

        A time without a column of its name needs it if any of the table's columns has it.
        """
        kinds, _ = self._types.column_types(schema)
        times = [name for name, kind in kinds.items() if kind in SHORT_TIMES]
        stored = self._catalog.columns(connection, table) if times else {}
        is_short = {name: column.type in SHORT_TIMES.values() for name, column in stored.items()}
        return [name for name in times if is_short.get(fold(name), any(is_short.values()))]


def _insert(connection: Connection, batches: Iterable[pyarrow.RecordBatch], table: str) -> int:
    taken = 0
    for number, batch in enumerate(batches):
        if number:
            _refuse_unwritten_pages(connection)
        names = ", ".join(quote(connection, name) for name in batch.schema.names)
        marks = ", ".join("?" * batch.num_columns)
        if rows := list(zip(*map(sqlite_values, batch.columns), strict=True)):
            statement = f"INSERT INTO {table} ({names}) VALUES ({marks})"
            taken += connection.exec_driver_sql(statement, rows).rowcount
    return taken


def _refuse_unwritten_pages(connection: Connection) -> None:
    """Fail before the rows fill the memory, where SQLite keeps them while a reader has the file."""
    main = execute(connection, _PAGES).one()
    cached_pages = execute(connection, "PRAGMA cache_spill").scalar_one()
    if not (main.file and cached_pages) or main.journal_mode == "wal":
        return
    due_bytes = (main.page_count - cached_pages) * main.page_size
    if due_bytes - os.path.getsize(main.file) > UNWRITTEN_BYTES_MAX:
        cause = sqlite3.OperationalError("database is locked by a reader")
        raise sql.exc.OperationalError(None, None, cause)
