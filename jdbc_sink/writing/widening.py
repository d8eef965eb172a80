"""Gives the answers of the rule in windowed_base/rows/widening.py as a database's column types."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pyarrow
import pyarrow.types as arrow

from jdbc_sink.writing.conversions import ordered_columns
from jdbc_sink.writing.stored_columns import has_wider_sizes, held_type, is_exact_number
from windowed_base.rows.conversion import coarser, completed, is_text, leaves
from windowed_base.rows.declared import JSON_TYPES, Declared
from windowed_base.rows.widening import widened_type

if TYPE_CHECKING:
    from jdbc_sink.writing.table import TargetTable
    from windowed_base.clients.sql.databases.catalog import Column

_TEXT = pyarrow.string()


def first_type(target: TargetTable, field: pyarrow.Field, column: Column) -> str | None:
    """Return the type for a column that was created without one, if the frame has it now."""
    stored = held_type(target.database, column.type)
    if stored is None:
        return None
    declared = target.declared.get(field.name)
    is_json = is_text(field.type) and declared is not None and declared.type in JSON_TYPES
    # Empty lists are JSON too.
    is_replaced = is_json and target.database.types.nests_as_json
    typed = field.type if is_replaced else completed(stored, field.type)
    kind = column_type(target, field.name, typed, column)
    return kind if kind and typed != stored else None


def wider_type(target: TargetTable, field: pyarrow.Field, column: Column) -> str | None:
    """Return the type for the values of both the column and the frame, if it is another."""
    database = target.database
    own = column_type(target, field.name, field.type, column)
    if own in ("", column.type):
        return None
    given = field.type
    if all(map(is_text, leaves(given))):
        # Numbers and times that Arrow cannot hold travel as text.
        if has_wider_sizes(own, column.type):
            return own
        if has_wider_sizes(column.type, own):
            return None
        parsed = held_type(database, own)
        given = given if parsed is None else parsed
    stored = held_type(database, column.type)
    if stored is None or database.types.fits(target.kind_of(field.type), column.type):
        return None
    to_text = may_become_text(target, field.name) and not arrow.is_duration(stored)
    # Nanoseconds are rounded, since a type that has them ends in the year 2262.
    wider = widened_type(stored, coarser(given), to_text=to_text)
    if wider == stored:
        return None
    if is_text(wider):
        return text_type(target, field.name, column)
    kind = column_type(target, field.name, wider, column)
    if not kind and arrow.is_decimal(given) and given.scale == wider.scale:
        return own  # The database has no decimal that long, but the stored values may be shorter.
    return None if kind in ("", column.type) else kind


def may_become_text(target: TargetTable, name: str) -> bool:
    """Tell whether the column is a copy's own, and the mode neither adds nor sorts it."""
    return target.is_copied and name not in {*target.mode.sums(), *ordered_columns(target.mode)}


def text_type(target: TargetTable, name: str, column: Column) -> str:
    """Return the type for values that only text holds in Arrow. Some databases have a number."""
    text = target.kind_of(_TEXT)
    declared = target.declared.get(name)
    stored = held_type(target.database, column.type)
    if declared is None or not declared.is_decimal or stored is None or not is_exact_number(stored):
        return text
    unlimited = Declared(declared.database, declared.type.partition("(")[0])
    return target.database.types.own_type(text, unlimited, column.type)


def column_type(target: TargetTable, name: str, kind: pyarrow.DataType, column: Column) -> str:
    """Return the type that a column gets for values of this Arrow type, or "" if there is none."""
    if plain := target.kind_of(kind):
        types = target.database.types
        has_type = not types.is_untyped(column.type)
        if has_type and types.is_untyped(plain) and types.fits(plain, column.type):
            return column.type  # Empty lists, for example, are no reason to change a JSON column.
        return target.stored_type(name, plain, column.type)
    if not arrow.is_decimal256(kind):
        return ""
    text = target.kind_of(_TEXT)
    long = Declared("postgresql", f"numeric({kind.precision},{kind.scale})")
    own = target.database.types.own_type(text, long, column.type)
    return "" if own == text else own
