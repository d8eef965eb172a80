"""What a column of a table holds: its type as the rule for widening sees it, and its values."""

from __future__ import annotations

import re
from contextlib import closing
from decimal import Decimal
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.types as arrow

from windowed_base.clients.sql.databases.names import execute, quote
from windowed_base.rows.conversion import Changed, lacks_type, leaves, normalized, shape_of
from windowed_base.rows.widening import (
    DIGITS_MAX,
    DOUBLE_DIGITS,
    digits_of,
    holds_type,
    widen_values,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Database
    from windowed_base.clients.sql.databases.catalog import Column
    from windowed_base.clients.sql.databases.names import TableName

_DECIMAL = re.compile(r"(?:NUMERIC|DECIMAL)\((\d+),(\d+)\)")
_SIZES = re.compile(r"\(([\d,]+)\)")
# These are written from one of Arrow's numbers, but hold more or mean something else.
_SPECIAL_NUMBERS = re.compile(r"MONEY|YEAR|BIT\(\d+\)|DECIMAL_NUMBER|U?HUGEINT")


def held_type(database: Database, kind: str) -> pyarrow.DataType | None:
    """Return the Arrow type for a column type, or None if there is none, as for uuid.

    The null type stands only where the kit has left the type open.
    """
    if _SPECIAL_NUMBERS.fullmatch(kind):
        return None
    if (sized := _DECIMAL.fullmatch(kind)) and (digits := int(sized[1])) > DIGITS_MAX:
        return pyarrow.decimal256(digits, int(sized[2])) if digits <= 2 * DIGITS_MAX else None
    held = normalized(database.types.arrow_type(kind))
    return None if lacks_type(held) and not database.types.is_untyped(kind) else held


def has_wider_sizes(kind: str, present: str) -> bool:
    """Compare two SQL types by the numbers in their parentheses. Without any, there is no limit."""
    ours, theirs = _SIZES.search(kind), _SIZES.search(present)
    if theirs is None or _SIZES.sub("", kind) != _SIZES.sub("", present):
        return False
    if ours is None:
        return True
    (digits, places, *_), (room, scale, *_) = (
        [*map(int, each[1].split(",")), 0] for each in (ours, theirs)
    )
    return places >= scale and digits - places >= room - scale


def is_exact_number(kind: pyarrow.DataType) -> bool:
    """Tell whether this is an integer or a decimal."""
    return bool(arrow.is_integer(kind) or arrow.is_decimal(kind))


def has_values(
    connection: Connection, database: Database, table: TableName, column: Column
) -> bool:
    """Return whether the column has anything but NULL."""
    name = quote(connection, column.name)
    query = f"SELECT 1 FROM {table.quoted(connection)} WHERE {name} IS NOT NULL"
    return execute(connection, database.statements.first_row_sql(query)).first() is not None


def find_changed_value(
    connection: Connection, database: Database, table: TableName, column: Column, kind: str
) -> str | None:
    """Return a stored number that the wider type `kind` cannot hold, if there is one."""
    stored = held_type(database, column.type)
    wider = held_type(database, kind)
    if stored is None or wider is None or holds_type(wider, stored):
        return None
    if wider == pyarrow.string() or not any(map(is_exact_number, leaves(stored))):
        return None
    name = quote(connection, column.name)
    doubtful = f"{name} IS NOT NULL"
    if not shape_of(stored):
        is_double = arrow.is_floating(wider)
        digits = DOUBLE_DIGITS - digits_of(stored)[1] if is_double else digits_of(wider)[0]
        # The comparison may round. On SQLite, a decimal is text until it is added to.
        doubtful = f"{name} + 0e0 NOT BETWEEN -9e{digits - 1} AND 9e{digits - 1}"
    query = f"SELECT {name} FROM {table.quoted(connection)} WHERE {doubtful}"
    with closing(database.loader.read_pieces(connection, query)) as pieces:
        for (values,) in pieces:
            try:
                _widen_stored(values, wider)
            except Changed as value:
                return str(value)
    return None


def _widen_stored(values: pyarrow.Array | Sequence[Any], wider: pyarrow.DataType) -> None:
    """Raise Changed for a value that the type cannot hold. Only DuckDB's driver gives Arrow."""
    if isinstance(values, pyarrow.Array):
        widen_values(pyarrow.chunked_array([values]), wider)
        return
    # PostgreSQL's arrays may have any number of dimensions.
    while any(isinstance(value, list) for value in values):
        lists = (value if isinstance(value, list) else [value] for value in values)
        values = [item for items in lists for item in items]
    numbers = (Decimal(str(value)) for value in values if value is not None)
    finite = pyarrow.array([number for number in numbers if number.is_finite()])
    widen_values(pyarrow.chunked_array([finite]), next(leaves(wider)))
