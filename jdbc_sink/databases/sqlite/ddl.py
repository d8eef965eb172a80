"""Creates and alters tables in SQLite."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from jdbc_sink.databases.parts.loader import RELATION
from jdbc_sink.databases.rebuilding import RebuildingDdl
from jdbc_sink.databases.sqlite.decimals import FULL_TEXT, printed_sql
from jdbc_sink.databases.sqlite.times import respelled_sql, with_zone_sql
from windowed_base.clients.sql.databases.catalog import Column, Origin
from windowed_base.clients.sql.databases.names import TableName, fold, quote
from windowed_base.clients.sql.databases.sqlite.catalog import index_columns, read_pragma
from windowed_base.clients.sql.databases.sqlite.types import (
    AS_NUMBER,
    AS_TEXT,
    SHORT_INSTANT,
    TIME_TYPES,
)

if TYPE_CHECKING:
    from sqlalchemy import Connection


class SqliteDdl(RebuildingDdl):
    """Rebuilds a table to change a column."""

    def _widened_sql(self, value: str, old: str, kind: str) -> str:
        return self.converted_sql(value, old, kind)

    def _printed_sql(self, value: str, old: str) -> str:
        if old.startswith(AS_NUMBER):
            return printed_sql(value, old)
        return f"replace({FULL_TEXT}({value}), '+00:00', '')"

    def _altering_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str, value: str
    ) -> list[str]:
        """Make the table again, or else copy the values to a new last column.

        A user's table is changed in the second way, unless the column has a default, NOT NULL or
        an index. Making a table again would reset its AUTOINCREMENT.
        """
        target = table.quoted(connection)
        name = quote(connection, column.name)
        stored = read_pragma(connection, table, "table_xinfo")
        own = next(row for row in stored if row.name == column.name)
        has_rules = own.notnull or own.dflt_value
        indexed = {
            indexed_name
            for index in read_pragma(connection, table, "index_list")
            for indexed_name, _ in index_columns(connection, table, index)
        }
        is_bound = has_rules or own.pk or fold(column.name) in indexed
        has_counter = "AUTOINCREMENT" in self._catalog.definition(connection, table).upper()
        is_ours = self._catalog.origin(connection, table) is not Origin.OTHER
        if not is_ours and self._catalog.numbered_column(connection, table) == column.name:
            return []  # With any other type, SQLite would no longer number the rows.
        values = {column.name: value}
        becomes_row_id = own.pk and kind == "INTEGER"
        if not (is_ours or becomes_row_id) and self._has_hidden_row_ids(connection, table):
            values["_rowid_"] = "_rowid_"  # A full-text index may refer to them.
        if (is_ours or (is_bound and not has_counter)) and (
            statements := self._rebuilding_statements(
                connection, table, lambda text: text.set_type(column.name, kind), values
            )
        ):
            return statements
        if has_rules:
            return []
        return [
            f"ALTER TABLE {target} ADD COLUMN {RELATION} {kind}",
            f"UPDATE {target} SET {RELATION} = {value}",
            f"ALTER TABLE {target} DROP COLUMN {name}",
            f"ALTER TABLE {target} RENAME COLUMN {RELATION} TO {name}",
        ]

    def _has_hidden_row_ids(self, connection: Connection, table: TableName) -> bool:
        """Only a table WITHOUT ROWID is itself an index."""
        is_index = bool(read_pragma(connection, table, "index_info"))
        return not is_index and self._catalog.numbered_column(connection, table) is None

    def replacing_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Empty the table, which leaves no values to convert."""
        emptying = f"DELETE FROM {table.quoted(connection)}"
        return [emptying, *self.widening_statements(connection, table, column, kind)]

    def create_statements(self, table: str, definition: str, comment: str) -> list[str]:
        """Put the comment into the statement, whose text SQLite stores."""
        remark = f"/* {comment.replace('*/', '* /')} */ " if comment else ""
        return [f"CREATE TABLE {table} {remark}{definition}"]

    def converted_sql(self, value: str, old: str, kind: str) -> str:
        """Complete times and print decimals. The column's affinity converts all else."""
        if old == "DATE" and kind in TIME_TYPES:
            # Another program may have stored anything in the column.
            is_date = f"{value} GLOB '????-??-??'"
            return f"CASE WHEN {is_date} THEN {respelled_sql(value, kind)} ELSE {value} END"
        if old in TIME_TYPES and kind in TIME_TYPES:
            return respelled_sql(value, kind)
        if old == SHORT_INSTANT:
            return with_zone_sql(value)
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
            is_time = kind in TIME_TYPES and column.type in ("DATE", *TIME_TYPES)
            yield "0" if is_time else "1"
