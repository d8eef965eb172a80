"""Any other database that has a SQLAlchemy dialect."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from typing import Any

import pyarrow
import sqlalchemy as sql

from connectors.table.databases.base import (
    INSTANT,
    LOCAL_TIME,
    ROWS_AT_ONCE,
    TEXT,
    Column,
    Expression,
    Source,
    decimal_or_text,
)
from connectors.table.settings import Value
from windowlog.rows.conversion import Changed, convert

# By the Python type of the values. Every other type arrives as text.
_TYPES = {
    bool: pyarrow.bool_(),
    int: pyarrow.int64(),
    float: pyarrow.float64(),
    bytes: pyarrow.binary(),
    date: pyarrow.date32(),
    datetime: LOCAL_TIME,
}
_SAMPLE_ROWS = 1000


class Generic(Source):
    """A table, whose types SQLAlchemy reflects, or a query, whose first rows show its types."""

    # Some databases fold names to upper case, which SQLAlchemy reports in lower case.
    quotes = None
    may_round = False

    def describe(self, connection: sql.Connection, names: Sequence[str] | None) -> list[Column]:
        """Return no columns for a query without rows, or text columns in a full load."""
        if self.settings.table is not None:
            schema, _, name = self.settings.table.rpartition(".")
            found = sql.inspect(connection).get_columns(name, schema or None)
            columns = {each["name"]: _declared(each["name"], each["type"]) for each in found}
            return [columns[self._spelled(each, columns)] for each in names or columns]
        first: dict[int, Any] = {}
        with self.streamed(connection, self.select(names).limit(_SAMPLE_ROWS)) as result:
            for row in result.yield_per(ROWS_AT_ONCE):
                first |= {at: value for at, value in enumerate(row) if first.get(at) is None}
            if not (first or self.settings.cursor):
                first = dict.fromkeys(range(len(result.keys())))
            return list(map(_inferred, result.keys(), first.values()))

    def bound(self, column: Column, value: Value) -> Expression:
        """Pass a decimal as a number, even if it arrives as text."""
        if column.native == Decimal.__name__:
            return sql.bindparam(None, Decimal(value), type_=sql.types.NullType())
        return super().bound(column, value)

    def array(self, column: Column, values: Sequence[Any]) -> pyarrow.Array:
        """Let Arrow find the type first, so that the cast refuses to change a value."""
        if column.type == TEXT:
            return pyarrow.array(map(_text, values), TEXT)
        try:
            found = pyarrow.array(values)
            if pyarrow.types.is_decimal(found.type) and pyarrow.types.is_decimal(column.type):
                # Arrow's own cast can overflow without an error.
                return convert(pyarrow.chunked_array([found]), column.type).chunk(0)
            return found.cast(column.type)
        except Changed as value:
            raise ValueError(f"{value} does not fit {column.type}") from None
        except pyarrow.ArrowNotImplementedError as error:
            raise ValueError(error) from None


def _declared(name: str, declared: Any) -> Column:
    python: type = str
    with suppress(NotImplementedError):
        python = declared.python_type
    if isinstance(declared, sql.Float):
        python = float
    if python is Decimal:
        return Column(name, decimal_or_text(declared.precision, declared.scale), python.__name__)
    is_instant = python is datetime and declared.timezone
    return Column(name, INSTANT if is_instant else _TYPES.get(python, TEXT))


def _inferred(name: str, first: Any) -> Column:
    is_instant = isinstance(first, datetime) and first.tzinfo is not None
    kind = INSTANT if is_instant else _TYPES.get(type(first), TEXT)
    return Column(name, kind, type(first).__name__)


def _text(value: Any) -> str | None:
    if isinstance(value, dict | list):
        return json.dumps(value, default=str)
    if isinstance(value, Decimal):
        return format(value, "f")
    return None if value is None else str(value)
