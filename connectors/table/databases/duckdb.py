"""DuckDB, which returns Arrow and lets one process at a time open a file."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow
import sqlalchemy as sql

from connectors.table.databases.base import (
    INSTANT,
    LOCAL_TIME,
    TEXT,
    Add,
    Column,
    Expression,
    Listed,
    Select,
    Source,
    schema_of,
)
from connectors.table.settings import Limit, Value
from windowlog.access.sql.embedded.duckdb_engines import doublewrite_of
from windowlog.rows.declared import Declared

# Spark has no such types, but wider ones.
_WIDER = {
    "UTINYINT": pyarrow.int16(),
    "USMALLINT": pyarrow.int32(),
    "UINTEGER": pyarrow.int64(),
    "UBIGINT": pyarrow.decimal128(20, 0),
    "TIMESTAMP_S": LOCAL_TIME,
    "TIMESTAMP_MS": LOCAL_TIME,
    "TIMESTAMP WITH TIME ZONE": INSTANT,
}
# A column with any other type in it, however deeply nested, arrives as DuckDB's text.
_AS_TEXT = re.compile(
    r"\b(U?HUGEINT|U(TINY|SMALL|BIG)INT|UINTEGER|BIGNUM|VARINT|BIT|UUID|ENUM|UNION|VARIANT|GEOMETRY"
    r"|INTERVAL|TIME(?! ZONE)|TIME_NS|TIMESTAMP_(S|MS|NS))\b"
)
_BEFORE_CHRIST = re.compile(r"^(\S+)(.*) BC$")
# Without a last key, DuckDB reads a whole row group. From this width on, finding one saves time.
_WIDE_ROW_BYTES = 500
# DuckDB holds this many rows at once in any case.
_VECTOR_ROWS = 2048
_TABLES = sql.text(
    "SELECT table_schema, table_name, IF(table_type = 'VIEW', 'view', 'table')"
    " FROM information_schema.tables WHERE table_catalog = current_database()"
)


class DuckDb(Source):
    """A table or query in a DuckDB file, or behind the user's own connection."""

    def describe(self, connection: sql.Connection, names: Sequence[str] | None) -> list[Column]:
        """Take the types from an empty result."""
        result = _execute(connection, self.select(names).limit(0))
        natives = [str(each[1]) for each in result.description]
        columns = []
        for field, native in zip(result.to_arrow_table().schema, natives, strict=True):
            kind = TEXT if _AS_TEXT.search(native) else field.type
            if arrow.is_fixed_size_list(kind):
                kind = pyarrow.list_(kind.value_type)
            declared = Declared("duckdb", native.lower())
            columns.append(Column(field.name, _WIDER.get(native, kind), native, declared=declared))
        return columns

    def primary_key(self, connection: sql.Connection, name: str, schema: str | None) -> list[str]:
        """Look the key up in DuckDB's own catalog, ignoring case."""
        select = sql.text(
            "SELECT constraint_column_names FROM duckdb_constraints()"
            " WHERE constraint_type = 'PRIMARY KEY' AND database_name = current_database()"
            " AND lower(table_name) = lower(:name)"
            " AND lower(schema_name) = lower(coalesce(:schema, current_schema()))"
        )
        return list(connection.execute(select, {"name": name, "schema": schema}).scalar() or ())

    def list_tables(self, connection: sql.Connection) -> tuple[str, list[Listed]]:
        """Leave out attached databases."""
        default = connection.exec_driver_sql("SELECT current_schema()").scalar_one()
        return default, [Listed(*row) for row in connection.execute(_TABLES)]

    def begin_snapshot(self, connection: sql.Connection) -> None:
        """Begin a transaction, which has a snapshot. The driver alone would begin none."""
        connection.rollback()
        connection.begin()

    def now(self, connection: sql.Connection, kind: pyarrow.DataType) -> datetime:
        """Read the clock as text, since the driver needs pytz for an instant."""
        clock = "now() AT TIME ZONE 'UTC'" if kind.tz else "now()::TIMESTAMP"
        text = connection.exec_driver_sql(f"SELECT ({clock})::VARCHAR").scalar_one()
        return datetime.fromisoformat(text).replace(tzinfo=UTC if kind.tz else None)

    def set_back(self) -> timedelta:
        """Compare the offsets of the session's zone."""
        select = sql.text("SELECT timezone(now()) - timezone(now() + INTERVAL 61 MINUTE)")
        seconds = self.link.run("read the clock", lambda each: each.execute(select).scalar_one())
        return timedelta(seconds=max(0, seconds))

    def selected(self, column: Column) -> Expression:
        """Have DuckDB print the types that Spark lacks."""
        plain = self.column(column.name)
        return sql.cast(plain, _Native("VARCHAR")) if column.type == TEXT else plain

    def bound(self, column: Column, value: Value) -> Expression:
        """Cast the value, so that an enum or a UUID is not compared as text."""
        plain = value if not arrow.is_binary(column.type) else bytes.fromhex(str(value))
        if arrow.is_temporal(column.type):
            plain = _BEFORE_CHRIST.sub(r"\1 (BC)\2", str(value))
        return sql.cast(sql.bindparam(None, plain, _Native("")), _Native(column.native))

    def narrowed(self, limits: list[Limit], count: int, bytes_max: int) -> list[Limit]:
        """Measure the rows, because DuckDB sorts all that are selected in this process."""
        sizes: list[Expression] = [
            sql.func.octet_length(self.column(name))
            if arrow.is_binary(each.type)
            else sql.func.strlen(sql.cast(self.column(name), _Native("VARCHAR")))
            for name, each in self.columns.items()
            if not (arrow.is_primitive(each.type) or arrow.is_decimal(each.type))
        ]
        if not sizes:
            return limits
        if self._row_bytes >= _WIDE_ROW_BYTES:
            limits = self._up_to(limits, count)
        size = sql.func.list_sum(sql.func.list_value(0, *sizes)).cast(_Native("BIGINT"))
        order = map(self.column, self.order)
        select = sql.select(size).where(*self._where(limits)).order_by(*order).limit(count)
        found = self._read(lambda connection: _execute(connection, select).to_arrow_table())
        is_over = compute.greater(compute.cumulative_sum(found[0]), bytes_max)
        at = compute.index(is_over, value=True).as_py()
        return limits if at < 0 else self._up_to(limits, at + 1)

    def _up_to(self, limits: list[Limit], count: int) -> list[Limit]:
        keys = self._rows(limits, count)
        return [*limits, Limit("<=", self.position_of(keys))] if keys else limits

    def fetch(
        self, connection: sql.Connection, select: Select, columns: Sequence[Column], add: Add
    ) -> None:
        """Take DuckDB's Arrow table."""
        add(_typed(_execute(connection, select).to_arrow_table(), columns))

    def fetch_all(self, connection: sql.Connection, columns: Sequence[Column], add: Add) -> None:
        """Take DuckDB's batches as it computes them."""
        with _execute(connection, self.selecting(columns)).to_arrow_reader(_VECTOR_ROWS) as batches:
            for batch in batches:
                add(_typed(pyarrow.Table.from_batches([batch]), columns))

    def close(self) -> None:
        """Also delete the doublewrite file if it is no longer needed."""
        was_used = bool(self._columns) or not self.settings.cursor
        super().close()
        copy = doublewrite_of(self.link.engine)
        if was_used and copy is not None:
            with suppress(OSError):
                copy.forget()


class _Native(sql.types.UserDefinedType[Any]):
    """A type by the name that DuckDB has reported."""

    cache_ok = True

    def __init__(self, name: str) -> None:
        self.name = name

    def get_col_spec(self, **_: Any) -> str:
        """Return the name."""
        return self.name


def _typed(rows: pyarrow.Table, columns: Sequence[Column]) -> pyarrow.Table:
    """The infinities arrive as the numbers that stand for them in every frame."""
    return rows.rename_columns([each.name for each in columns]).cast(schema_of(columns))


def _execute(connection: sql.Connection, select: Select) -> Any:
    compiled = select.compile(connection)
    driver: Any = connection.connection.driver_connection
    driver.execute(str(compiled), [compiled.params[name] for name in compiled.positiontup or ()])
    return driver
