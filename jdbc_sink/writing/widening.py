"""Finds the columns that are narrower than a frame's, and widens them for `evolve="widen"`."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.types as arrow

from windowlog.access.sql.databases.names import execute, quote
from windowlog.rows.conversion import is_text
from windowlog.rows.declared import Declared
from windowlog.rows.widening import DIGITS_MAX, digits_of

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Database
    from windowlog.access.sql.databases.catalog import Column
    from windowlog.access.sql.databases.names import TableName

# A double keeps every number of this many digits.
_DOUBLE_DIGITS = 15
_DECIMAL = re.compile(r"(?:NUMERIC|DECIMAL)\((\d+),(\d+)\)")
_SIZES = re.compile(r"\(([\d,]+)\)")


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


def long_decimal(kind: str, present: str, stored: pyarrow.DataType) -> Declared | None:
    """Like `covering`, for SQL types of which one has more digits than a frame's decimals."""
    ours, theirs = _DECIMAL.fullmatch(kind), _DECIMAL.fullmatch(present)
    if ours is None or not (theirs or arrow.is_integer(stored)):
        return None
    digits, places = int(ours[1]) - int(ours[2]), int(ours[2])
    room, scale = (int(theirs[1]) - int(theirs[2]), int(theirs[2])) if theirs else digits_of(stored)
    if max(digits + places, room + scale) <= DIGITS_MAX:
        return None
    places = max(places, scale)
    return Declared("postgresql", f"numeric({max(digits, room) + places},{places})")


def is_placeholder(
    connection: Connection,
    database: Database,
    table: TableName,
    column: Column,
    given: pyarrow.DataType,
) -> bool:
    """Return whether this is an empty column of plain text, as an input makes it of NULLs."""
    [plain] = database.types.column_types(pyarrow.schema([("text", pyarrow.string())]))[0].values()
    if column.type != plain or is_text(given) or arrow.is_null(given):
        return False
    return not has_values(connection, database, table, column)


def has_values(
    connection: Connection, database: Database, table: TableName, column: Column
) -> bool:
    """Return whether the column has anything but NULL."""
    name = quote(connection, column.name)
    query = f"SELECT 1 FROM {table.quoted(connection)} WHERE {name} IS NOT NULL"
    return execute(connection, database.statements.first_row_sql(query)).first() is not None


def changed_by_double(
    connection: Connection, table: TableName, column: Column, stored: pyarrow.DataType
) -> str | None:
    """Return a stored whole number or decimal that would change as a double, if there is one."""
    if arrow.is_floating(stored):
        return None
    name, limit = quote(connection, column.name), _DOUBLE_DIGITS - digits_of(stored)[1]
    # On SQLite, a decimal is text until it is added to.
    large = f"{name} + 0 NOT BETWEEN -1e{limit} AND 1e{limit}"
    query = f"SELECT DISTINCT {name} FROM {table.quoted(connection)} WHERE {large}"
    for (value,) in execute(connection, query):
        if Decimal(repr(float(value))) != Decimal(str(value)):
            return str(value)
    return None
