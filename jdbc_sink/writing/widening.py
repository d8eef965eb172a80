"""Finds the columns that are narrower than a frame's, and widens them for `evolve="widen"`."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.types as arrow

from jdbc_sink.databases.base import execute, quote
from windowlog.rows.conversion import inner_types, is_text, shape_of

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Column, Database, TableName

# Inference and sums give this many digits. A narrower decimal was chosen for its purpose.
_DIGITS_MAX = 38
# A double keeps every number of this many digits.
_DOUBLE_DIGITS = 15
# Inference leaves this many digits before the point, however many places it has seen.
_INFERRED_DIGITS = 29
_SIZES = re.compile(r"\(([\d,]+)\)")


def is_wider(given: pyarrow.DataType, stored: pyarrow.DataType) -> bool:
    """Return whether a column of type `stored` should become `given` to hold all of its values."""
    if shape_of(given) or shape_of(stored):
        return _is_wider_inside(given, stored)
    if arrow.is_date(stored):
        return bool(arrow.is_timestamp(given) and given.tz is None)
    if arrow.is_floating(given):
        free = arrow.is_decimal(stored) and (
            stored.precision == _DIGITS_MAX or _digits(stored)[0] == _INFERRED_DIGITS
        )
        numbers = free or arrow.is_integer(stored) or stored == pyarrow.float32()
        return bool(given == pyarrow.float64() and numbers)
    if not all(arrow.is_integer(each) or arrow.is_decimal(each) for each in (given, stored)):
        return False
    (digits, places), (room, scale) = _digits(given), _digits(stored)
    is_full = arrow.is_decimal(given) and given.precision == _DIGITS_MAX
    # A decimal of the greatest size can gain places only at the cost of digits.
    return (
        (digits, places) != (room, scale)
        and places >= scale
        and (digits >= room or (is_full and places > scale))
    )


def covering(given: pyarrow.DataType, stored: pyarrow.DataType) -> pyarrow.DataType:
    """Return a decimal with the frame's places and the digits that the column has before them."""
    if not (arrow.is_decimal(given) and (arrow.is_decimal(stored) or arrow.is_integer(stored))):
        return given
    (digits, places), (room, scale) = _digits(given), _digits(stored)
    if places <= scale and digits <= room:
        return given
    places = max(places, scale)
    return pyarrow.decimal128(min(max(digits, room) + places, _DIGITS_MAX), places)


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


def _is_wider_inside(given: pyarrow.DataType, stored: pyarrow.DataType) -> bool:
    """Doubles are left out, since the stored values inside a column are not checked for them."""
    new, old = inner_types(given), inner_types(stored)
    if shape_of(given) != shape_of(stored) or not old.keys() <= new.keys():
        return False
    changed = [(new[name], kind) for name, kind in old.items() if new[name] != kind]
    is_safe = all(is_wider(*pair) and not arrow.is_floating(pair[0]) for pair in changed)
    return is_safe and bool(changed or len(new) > len(old))


def _digits(kind: pyarrow.DataType) -> tuple[int, int]:
    """Return the digits before and after the point."""
    if arrow.is_decimal(kind):
        return kind.precision - kind.scale, kind.scale
    return len(str(2 ** (kind.bit_width - arrow.is_signed_integer(kind)))), 0


def is_placeholder(
    connection: Connection,
    database: Database,
    table: TableName,
    column: Column,
    given: pyarrow.DataType,
) -> bool:
    """Return whether this is an empty column of plain text, as an input makes it of NULLs."""
    [plain] = database.column_types(pyarrow.schema([("text", pyarrow.string())]))[0].values()
    if column.type != plain or is_text(given) or arrow.is_null(given):
        return False
    return not has_values(connection, database, table, column)


def has_values(
    connection: Connection, database: Database, table: TableName, column: Column
) -> bool:
    """Return whether the column has anything but NULL."""
    name = quote(connection, column.name)
    query = f"SELECT 1 FROM {table.quoted(connection)} WHERE {name} IS NOT NULL"
    return execute(connection, database.first_row_sql(query)).first() is not None


def changed_by_double(
    connection: Connection, table: TableName, column: Column, stored: pyarrow.DataType
) -> str | None:
    """Return a stored whole number or decimal that would change as a double, if there is one."""
    if arrow.is_floating(stored):
        return None
    name, limit = quote(connection, column.name), _DOUBLE_DIGITS - _digits(stored)[1]
    # On SQLite, a decimal is text until it is added to.
    large = f"{name} + 0 NOT BETWEEN -1e{limit} AND 1e{limit}"
    query = f"SELECT DISTINCT {name} FROM {table.quoted(connection)} WHERE {large}"
    for (value,) in execute(connection, query):
        if Decimal(repr(float(value))) != Decimal(str(value)):
            return str(value)
    return None
