"""Creates and alters tables in SQLite."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from jdbc_sink.databases.parts.loader import RELATION
from jdbc_sink.databases.rebuilding import RebuildingDdl
from jdbc_sink.databases.sqlite.decimals import printed_sql
from windowlog.access.sql.databases.catalog import Column, Origin
from windowlog.access.sql.databases.names import TableName, quote
from windowlog.access.sql.databases.sqlite.catalog import read_pragma
from windowlog.access.sql.databases.sqlite.types import AS_NUMBER, AS_TEXT, TIME_FORMS

if TYPE_CHECKING:
    from sqlalchemy import Connection


class SqliteDdl(RebuildingDdl):
    """Rebuilds a table to change a column."""

    def widening_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Make the table again, or else copy the values to a new last column.

        In the second way, a column with a default or NOT NULL stays as it is, and SQLite refuses to
        drop one that is indexed.
        """
        target = table.quoted(connection)
        name = quote(connection, column.name)
        value = self.converted_sql(name, column.type, kind)
        if self._catalog.origin(connection, table) is not Origin.OTHER and (
            statements := self._rebuild_with_type(connection, table, column, kind, value)
        ):
            return statements
        stored = read_pragma(connection, table, "table_xinfo")
        if any(row.name == column.name and (row.notnull or row.dflt_value) for row in stored):
            return []
        return [
            f"ALTER TABLE {target} ADD COLUMN {RELATION} {kind}",
            f"UPDATE {target} SET {RELATION} = {value}",
            f"ALTER TABLE {target} DROP COLUMN {name}",
            f"ALTER TABLE {target} RENAME COLUMN {RELATION} TO {name}",
        ]

    def replacing_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Empty the table, which leaves no values to convert."""
        emptying = f"DELETE FROM {table.quoted(connection)}"
        return [emptying, *self.widening_statements(connection, table, column, kind)]

    def create_statements(self, table: str, definition: str, origin: Origin) -> list[str]:
        """Put the comment into the statement, whose text SQLite stores."""
        comment = "" if origin is Origin.OTHER else f"/* {origin.value} */ "
        return [f"CREATE TABLE {table} {comment}{definition}"]

    def converted_sql(self, value: str, old: str, kind: str) -> str:
        """Complete times and print decimals. The column's affinity converts all else."""
        if old == "DATE" and kind in TIME_FORMS:
            value = f"{value} || ' 00:00:00.000000'"
            old = "DATETIME"
        if old in TIME_FORMS and kind in TIME_FORMS:
            local_time = f"substr({value}, 1, 26)"
            return local_time if kind == "DATETIME" else f"{local_time} || '+00:00'"
        is_printed = kind.startswith(AS_TEXT) or (old.startswith(AS_NUMBER) and kind == "TEXT")
        return printed_sql(value, old if kind == "TEXT" else kind) if is_printed else value

    @contextmanager
    def unconvertible_sql(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> Iterator[str]:
        """SQLite would store anything, so go by what a value looks like."""
        name = quote(connection, column.name)
        if kind == "JSON_TEXT":
            yield f"NOT json_valid({name})"
        elif kind == "TEXT":
            yield f"typeof({name}) = 'blob'"
        elif kind == "INTEGER":
            yield f"CAST(CAST({name} AS INTEGER) AS TEXT) || '' <> {name} || ''"
        elif kind == "REAL" or kind.startswith((AS_TEXT, AS_NUMBER)):
            yield f"CAST({name} AS NUMERIC) || '' <> {name} || ''"
        else:
            is_time = kind in TIME_FORMS and column.type in ("DATE", *TIME_FORMS)
            yield "0" if is_time else "1"
