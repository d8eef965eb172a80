"""Carries the values that a column's Arrow type cannot hold, such as NaN in a decimal.

A column with such a value is *mixed*: a struct with the values that fit, and the source's text for
the others. It is recorded like that, so nothing is lost. No frame has such a column.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import reduce

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from windowed_base.rows.spill import Spill

# Recordings have these names, so never change them.
_NAMES = ["windowed_value", "windowed_text"]


def mixed(values: pyarrow.Array, texts: pyarrow.Array) -> pyarrow.Array:
    """Return a mixed column. The texts are bytes, since they may not be UTF-8."""
    is_null = compute.and_(values.is_null(), texts.is_null())
    return pyarrow.StructArray.from_arrays([values, texts], _NAMES, mask=is_null)


def is_mixed(kind: pyarrow.DataType) -> bool:
    """Return whether this is the type of a mixed column."""
    return bool(arrow.is_struct(kind)) and [field.name for field in kind] == _NAMES


def unmixed(values: pyarrow.Array) -> tuple[pyarrow.Array, pyarrow.Array]:
    """Return the values that fit, and the texts of the others. The column need not be mixed."""
    if is_mixed(values.type):
        fitting, texts = values.flatten()
        return fitting, texts
    return values, pyarrow.nulls(len(values), pyarrow.binary())


def own_field(field: pyarrow.Field) -> pyarrow.Field:
    """Return a column as it would be if all its values fitted."""
    return field.with_type(field.type.field(0).type) if is_mixed(field.type) else field


def mixed_like(schema: pyarrow.Schema, kinds: Iterable[pyarrow.DataType]) -> pyarrow.Schema:
    """Make those columns mixed whose counterparts in `kinds` are."""
    return pyarrow.schema(
        field.with_type(mixed_type(field.type)) if is_mixed(kind) else field
        for field, kind in zip(schema, kinds, strict=True)
    )


def table_of(
    arrays: Sequence[pyarrow.Array | pyarrow.ChunkedArray], schema: pyarrow.Schema
) -> pyarrow.Table:
    """Return a table whose columns have the types of `schema`, or are mixed."""
    return pyarrow.table(arrays, schema=mixed_like(schema, (each.type for each in arrays)))


def joined(pieces: Sequence[pyarrow.RecordBatch | pyarrow.Table]) -> pyarrow.Table:
    """Return the pieces, of which there must be one, as a table. Some may have mixed columns."""
    tables = [pyarrow.table(each) for each in pieces]
    first = tables[0].schema
    if all(each.schema == first for each in tables):
        return pyarrow.concat_tables(tables)
    kinds = zip(*(each.schema.types for each in tables), strict=True)
    schema = pyarrow.schema(
        field.with_type(reduce(_common, some)) for field, some in zip(first, kinds, strict=True)
    )
    batches = (batch for each in tables for batch in each.to_batches())
    arrays = ([*map(_as_type, batch.columns, schema.types)] for batch in batches)
    return Spill(pyarrow.table(each, schema=schema) for each in arrays).table(schema)


def mixed_type(kind: pyarrow.DataType) -> pyarrow.DataType:
    """Return the type of a mixed column whose fitting values have this type."""
    return pyarrow.struct(zip(_NAMES, (kind, pyarrow.binary()), strict=True))


def _common(one: pyarrow.DataType, other: pyarrow.DataType) -> pyarrow.DataType:
    if one == other or is_mixed(one):
        return one
    if is_mixed(other):
        return other
    # The key of a change is a struct of columns.
    return pyarrow.struct(
        ours.with_type(_common(ours.type, theirs.type))
        for ours, theirs in zip(one, other, strict=True)
    )


def _as_type(values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
    if values.type == kind:
        return values
    if is_mixed(kind):
        return mixed(*unmixed(values))
    parts = [_as_type(part, field.type) for part, field in zip(values.flatten(), kind, strict=True)]
    return pyarrow.StructArray.from_arrays(parts, fields=list(kind), mask=values.is_null())
