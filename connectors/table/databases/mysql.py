"""MySQL and MariaDB, through PyMySQL."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pyarrow
import sqlalchemy as sql

from connectors.table.databases.base import (
    INSTANT,
    LOCAL_TIME,
    TEXT,
    Column,
    Expression,
    Listed,
    Select,
    Source,
    decimal_or_text,
    parsed,
)
from connectors.table.errors import NullInOrder
from connectors.table.settings import Value
from windowlog.retry import Backoff
from windowlog.rows.declared import MARIADB_JSON, Declared

# By the type numbers of the protocol. Every other type is text or binary.
_TYPES = {
    1: pyarrow.int16(),
    2: pyarrow.int32(),
    3: pyarrow.int32(),
    4: pyarrow.float32(),
    5: pyarrow.float64(),
    7: INSTANT,
    8: pyarrow.int64(),
    9: pyarrow.int32(),
    10: pyarrow.date32(),
    12: LOCAL_TIME,
    13: pyarrow.int32(),
}
_UNSIGNED_TYPES = {3: pyarrow.int64(), 8: pyarrow.decimal128(20, 0)}
_DECIMALS, _TIME, _BIT, _JSON = (0, 246), 11, 16, 245
_UNSIGNED, _ENUM_OR_SET = 32, 256 | 2048
_BINARY_CHARSET = 63
# By default, ORDER BY looks at only 1,024 bytes of a text, while a comparison looks at all.
# A server's sql_select_limit would cut a full load short.
_SETTINGS = sql.text(
    "SET time_zone = '+00:00', lock_wait_timeout = :s, innodb_lock_wait_timeout = :s,"
    " max_sort_length = CAST(GREATEST(@@max_sort_length, 8192) AS UNSIGNED),"
    " sql_select_limit = 18446744073709551615"
)
_PRIMARY_KEY = sql.text(
    "SELECT column_name FROM information_schema.statistics WHERE index_name = 'PRIMARY'"
    " AND table_schema = COALESCE(:schema, DATABASE()) AND table_name = :name ORDER BY seq_in_index"
)
_DECLARED = sql.text(
    "SELECT column_name, column_type FROM information_schema.columns"
    " WHERE table_schema = COALESCE(:schema, DATABASE()) AND table_name = :name"
)
# MariaDB's JSON is a text with this check.
_JSON_CHECKS = sql.text(
    "SELECT check_clause FROM information_schema.check_constraints"
    " WHERE constraint_schema = COALESCE(:schema, DATABASE()) AND table_name = :name"
)
_TABLES = sql.text(
    "SELECT table_schema, table_name, IF(table_type = 'VIEW', 'view', 'table')"
    " FROM information_schema.tables WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED', 'VIEW')"
    " AND table_schema NOT IN ('mysql', 'performance_schema', 'sys')"
)
_SET_BACK = sql.text(
    "SELECT 3660 - TIMESTAMPDIFF(SECOND, CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', :zone),"
    " CONVERT_TZ(UTC_TIMESTAMP() + INTERVAL 3660 SECOND, '+00:00', :zone))"
)
_UNKNOWN_COLUMN = 1054


class MySql(Source):
    """A table or query in MySQL or MariaDB. A TIMESTAMP is an instant, and a DATETIME is not."""

    snapshot_level = "REPEATABLE READ"
    _zone = "SYSTEM"

    def set_up(self, connection: sql.Connection) -> None:
        """Switch to UTC, in which no TIMESTAMP is ambiguous, and read only committed rows."""
        connection.execution_options(isolation_level="READ COMMITTED")
        self._zone = connection.exec_driver_sql("SELECT @@time_zone").scalar_one()
        wait_s = min(max(1, int(Backoff(self.settings.lock_wait_s).timeout_s)), 86400)
        connection.execute(_SETTINGS, {"s": wait_s})

    def describe(self, connection: sql.Connection, names: Sequence[str] | None) -> list[Column]:
        """Take the types from an empty result."""
        result = connection.execute(self.select(names).limit(0))
        cursor: Any = result.cursor
        # The public description does not tell unsigned from signed, or bytes from text.
        fields = cursor._result.fields
        result.close()
        known, columns = self._declared_types(connection), []
        for field in fields:
            declared = Declared("mysql", known.get(field.name.lower()) or _type_name(field))
            columns.append(replace(_column(field), declared=declared))
        return columns

    def _declared_types(self, connection: sql.Connection) -> dict[str, str]:
        """Return a table's types by the names of its columns, both in lower case."""
        if self.settings.table is None or not self.declares:
            return {}
        schema, _, name = self.settings.table.rpartition(".")
        table = {"name": name, "schema": schema or None}
        found = {row[0].lower(): row[1].lower() for row in connection.execute(_DECLARED, table)}
        if getattr(connection.dialect, "is_mariadb", False) and "longtext" in found.values():
            checks = {each.lower() for each in connection.execute(_JSON_CHECKS, table).scalars()}
            for column, kind in found.items():
                if kind == "longtext" and f"json_valid(`{column}`)" in checks:
                    found[column] = MARIADB_JSON
        return found

    def list_tables(self, connection: sql.Connection) -> tuple[str, list[Listed]]:
        """Ask the catalog once, since the server may have many databases."""
        default = connection.exec_driver_sql("SELECT DATABASE()").scalar() or ""
        return default, [Listed(*row) for row in connection.execute(_TABLES)]

    def describe_invisible(self, connection: sql.Connection, names: Sequence[str]) -> list[Column]:
        """Select them by name, since the catalog can be set to hide a generated primary key."""
        try:
            return self.describe(connection, names)
        except sql.exc.DBAPIError as error:
            if error.orig is None or error.orig.args[0] != _UNKNOWN_COLUMN:
                raise
            return []

    def primary_key(self, connection: sql.Connection, name: str, schema: str | None) -> list[str]:
        """Ask the catalog, since SQLAlchemy warns of every type that it does not know."""
        return list(connection.execute(_PRIMARY_KEY, {"name": name, "schema": schema}).scalars())

    def refuse_null_cursors(self) -> None:
        """Tell a zero date from NULL. In a column that is NOT NULL, IS NULL finds zero dates."""
        try:
            super().refuse_null_cursors()
        except NullInOrder:
            name = self.order[0]
            if self._count([self.column(name).op("<=>")(sql.null())], 1):
                raise
            reason = f"a row has the zero date in {name}, so it would never be read"
            remedy = "Give such rows a time, or leave them out with query=."
            raise self.unsuitable(reason, remedy) from None

    def now(self, connection: sql.Connection, kind: pyarrow.DataType) -> datetime:
        """Read the clock, for a DATETIME in the zone that the session had at first."""
        select = sql.text("SELECT CONVERT_TZ(UTC_TIMESTAMP(6), '+00:00', :zone)")
        zone = "+00:00" if kind.tz else self._zone
        found: datetime = connection.execute(select, {"zone": zone}).scalar_one()
        return found.replace(tzinfo=UTC) if kind.tz else found

    def set_back(self) -> timedelta:
        """Measure how far the clock of the session's first zone advances in that time."""

        def ask(connection: sql.Connection) -> int:
            return int(connection.execute(_SET_BACK, {"zone": self._zone}).scalar_one())

        return timedelta(seconds=max(0, self.link.run("read the clock", ask)))

    def selected(self, column: Column) -> Expression:
        """Read a FLOAT as a double, since the server prints only six of its digits."""
        plain = self.column(column.name)
        if column.type == pyarrow.float32():
            return plain.op("+")(sql.literal_column("0e0"))
        return sql.func.concat(plain, type_=sql.types.NullType()) if column.native else plain

    def bound(self, column: Column, value: Value) -> Expression:
        """Pass a wide decimal as a number. As text it would be compared as a double."""
        if column.native == "decimal":
            value = parsed(pyarrow.decimal128(1), value)
            return sql.bindparam(None, value, type_=sql.types.NullType())
        return super().bound(column, value)

    @contextmanager
    def streamed(self, connection: sql.Connection, select: Select) -> Iterator[Any]:
        """After an error the link disconnects, so the driver need not read the remaining rows."""
        with super().streamed(connection, select) as result:
            unread = result.cursor._result if connection.dialect.driver == "pymysql" else None
            try:
                yield result
            finally:
                if unread is not None:
                    unread.unbuffered_active = False

    def array(self, column: Column, values: Sequence[Any]) -> pyarrow.Array:
        """Name a zero date, which the driver returns as text."""
        if pyarrow.types.is_temporal(column.type):
            for value in values:
                if isinstance(value, str):
                    raise ValueError(f"{value} is not a date")
        return super().array(column, values)


def _precision(field: Any) -> int:
    # The length counts the sign and the point.
    return int(field.length - (not field.flags & _UNSIGNED) - (field.scale > 0))


def _type_name(field: Any) -> str:
    """Name the types that a query's result shows, and that arrive as text."""
    if field.type_code in _DECIMALS:
        return f"decimal({_precision(field)},{field.scale})"
    return {_JSON: "json", _TIME: f"time({min(field.scale, 6)})"}.get(field.type_code, "")


def _column(field: Any) -> Column:
    code, is_unsigned = field.type_code, bool(field.flags & _UNSIGNED)
    if code in _DECIMALS:
        kind = decimal_or_text(_precision(field), field.scale)
        return Column(field.name, kind, "decimal" if kind == TEXT else "")
    if code in _TYPES:
        kind = _UNSIGNED_TYPES.get(code, _TYPES[code]) if is_unsigned else _TYPES[code]
        return Column(field.name, kind)
    if code == _TIME:
        return Column(field.name, TEXT, "time")
    kind = pyarrow.binary() if field.charsetnr == _BINARY_CHARSET and code != _JSON else TEXT
    is_unordered = field.flags & _ENUM_OR_SET or code == _BIT
    reason = "is an ENUM, SET or BIT, which is sorted in one way and compared in another"
    return Column(field.name, kind, unordered=reason if is_unordered else "")
