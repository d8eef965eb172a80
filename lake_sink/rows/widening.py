"""Finds the types with which a copy's table follows its source, and converts the stored rows.

Neither format can change most types in place, so the rows are written again.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

import pyarrow
import pyarrow.compute as compute
from pyarrow import types

from lake_sink.rows.columns import conform, evolved, find_field, stored_type
from windowlog.ownership.guesses import Preview, may_retype
from windowlog.rows.conversion import Changed, convert, first_value, is_text, unchanged
from windowlog.rows.declared import declared_type
from windowlog.rows.pieces import slices
from windowlog.rows.widening import covering, is_wider, may_hold_values


def with_allowed_types(
    table: pyarrow.Schema,
    frame: pyarrow.Schema,
    preview: Preview | None,
    *,
    is_own: bool,
    is_asked: bool,
) -> pyarrow.Schema:
    """Return the frame's columns, with the table's type wherever `may_retype` keeps that."""
    fields = list(frame)
    for at, ours in enumerate(fields):
        theirs = find_field(table, ours.name)
        if theirs is None or theirs.type == ours.type:
            continue
        is_guess = (
            preview is not None
            and may_hold_values(ours.type, theirs.type)
            and preview.is_only_guessed(ours.name, partial(_holds_values, theirs.type))
        )
        if not may_retype(is_own=is_own, is_asked=is_asked, is_guess=is_guess):
            fields[at] = ours.with_type(theirs.type)
    return pyarrow.schema(fields, frame.metadata)


def _holds_values(kind: pyarrow.DataType, values: pyarrow.ChunkedArray) -> bool:
    try:
        for some in slices(pyarrow.table([values], ["values"])):
            convert(some["values"], kind)
    except Changed:
        return False
    return True


def widened(table: pyarrow.Schema, frame: pyarrow.Schema, smallest_bits: int) -> pyarrow.Schema:
    """Like `evolved`, with the types that JdbcSink would take. The stored values may not fit."""
    fields = list(evolved(table, frame, widen=True))
    for at, theirs in enumerate(fields):
        if (ours := find_field(frame, theirs.name)) is None:
            continue
        with suppress(TypeError):  # `conform` decides by the values
            stored = stored_type(theirs.type)
            kind = covering(stored_type(ours.type, smallest_bits), stored)
            # Codes such as 10115 are guessed to be integers, and a column of NULLs to be text.
            is_code = is_text(kind) and types.is_integer(stored) and not declared_type(ours)
            if is_wider(kind, stored) or is_code or (is_text(stored) and kind != stored):
                fields[at] = pyarrow.field(theirs.name, kind)
    return pyarrow.schema(fields)


def as_widened(rows: pyarrow.Table, columns: pyarrow.Schema) -> pyarrow.Table:
    """Return stored rows with the columns of `widened`. Raises Changed if a value would."""
    wider = {n: convert(rows[n], columns.field(n).type, _wider) for n in rows.column_names}
    return conform(pyarrow.table(wider), columns)


def _wider(values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
    """Add the conversions that a window's rows do not get."""
    is_code = types.is_integer(values.type) and is_text(kind)
    is_double = types.is_decimal(values.type) and types.is_floating(kind)
    if not (is_code or is_double or types.is_date(values.type)):
        return unchanged(values, kind)
    try:
        if not is_double:
            return values.cast(kind)
        doubles = values.cast("string").cast(kind)
        printed = doubles.cast("string").cast(values.type)
    except pyarrow.ArrowInvalid:
        raise Changed(first_value(values)) from None
    if len(changed := values.filter(compute.not_equal(printed, values))):
        raise Changed(first_value(changed))
    return doubles
