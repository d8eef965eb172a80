"""Sends rows to SQLite."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pyarrow

from jdbc_sink.databases.parts.loader import RELATION, Loader
from jdbc_sink.rows import batches_of
from jdbc_sink.values import sqlite_values
from windowlog.access.sql.databases.names import quote

if TYPE_CHECKING:
    from sqlalchemy import Connection


class SqliteLoader(Loader):
    """Inserts rows with bound parameters."""

    temporary_table = f"temp.{RELATION}"

    def append(self, connection: Connection, rows: pyarrow.Table, table: str) -> int:
        """Convert the rows in batches and insert them. The table may ignore some."""
        taken = 0
        names = ", ".join(quote(connection, name) for name in rows.schema.names)
        marks = ", ".join("?" * len(rows.schema))
        statement = f"INSERT INTO {table} ({names}) VALUES ({marks})"
        for part in batches_of(rows):
            columns = [sqlite_values(part.column(number)) for number in range(part.num_columns)]
            rows_of_part = list(zip(*columns, strict=True))
            if rows_of_part:
                taken += connection.exec_driver_sql(statement, rows_of_part).rowcount
        return taken
