"""Compares a frame's columns with a table's, and converts rows to the table's types.

This also runs in Spark's tasks.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import pyarrow
from pyarrow import types

DECIMAL_DIGITS_MAX = 38
_INTEGERS = {8: pyarrow.int8(), 16: pyarrow.int16(), 32: pyarrow.int32(), 64: pyarrow.int64()}
_SIMPLE = {
    **{kind: kind for kind in (pyarrow.bool_(), pyarrow.float32(), pyarrow.float64())},
    **dict.fromkeys((pyarrow.date32(), pyarrow.date64()), pyarrow.date32()),
    **dict.fromkeys(
        (pyarrow.string(), pyarrow.large_string(), pyarrow.string_view()), pyarrow.string()
    ),
    **dict.fromkeys(
        (pyarrow.binary(), pyarrow.large_binary(), pyarrow.binary_view()), pyarrow.binary()
    ),
}


class BadRowsError(ValueError):
    """Rows have values that the table cannot take. The message names them."""


def stored_type(kind: pyarrow.DataType, smallest_bits: int = 8) -> pyarrow.DataType:
    """Return the type in which a table stores these values. Raises TypeError if there is none."""
    if kind in _SIMPLE:
        return _SIMPLE[kind]
    if types.is_integer(kind):
        bits = kind.bit_width * (2 if types.is_unsigned_integer(kind) else 1)
        return _INTEGERS.get(max(bits, smallest_bits), pyarrow.decimal128(20))
    if types.is_timestamp(kind):
        return pyarrow.timestamp("us", kind.tz and "UTC")
    if types.is_decimal(kind) and 0 <= kind.scale <= kind.precision <= DECIMAL_DIGITS_MAX:
        return pyarrow.decimal128(kind.precision, kind.scale)
    if types.is_dictionary(kind):
        return stored_type(kind.value_type, smallest_bits)
    inner = [stored_type(each, smallest_bits) for each in _inner_types(kind)]
    if _is_list(kind):
        return pyarrow.list_(*inner)
    if types.is_map(kind):
        return pyarrow.map_(*inner)
    # Spark passes a variant as a struct with a marked field.
    if types.is_struct(kind) and inner and not any(b"variant" in (f.metadata or {}) for f in kind):
        return pyarrow.struct(zip(kind.names, inner, strict=True))
    raise TypeError(kind)


def _is_list(kind: pyarrow.DataType) -> bool:
    return bool(types.is_list(kind) or types.is_large_list(kind) or types.is_fixed_size_list(kind))


def _inner_types(kind: pyarrow.DataType) -> list[pyarrow.DataType]:
    if types.is_map(kind):
        return [kind.key_type, kind.item_type]
    return [kind.field(number).type for number in range(kind.num_fields)]


def _fits(ours: pyarrow.DataType, theirs: pyarrow.DataType) -> bool:
    """Tell whether every value of one stored type is also a value of the other."""
    if types.is_integer(ours) and types.is_integer(theirs):
        return True  # Spark makes a bigint of most numbers, so `conform` checks the values instead
    if types.is_decimal(ours) and types.is_decimal(theirs):
        return bool(ours.scale <= theirs.scale)  # likewise: a sum adds ten digits to its type
    if types.is_nested(ours) and ours.id == theirs.id:
        if types.is_struct(ours) and ours.names != theirs.names:
            return False
        return all(map(_fits, _inner_types(ours), _inner_types(theirs)))
    return bool(ours == theirs) or (ours, theirs) == (pyarrow.float32(), pyarrow.float64())


def find_field(schema: pyarrow.Schema, name: str) -> pyarrow.Field | None:
    """Return the column of this name, ignoring case as Spark does."""
    alike = [field for field in schema if field.name.lower() == name.lower()]
    return min(alike, key=lambda field: field.name != name, default=None)


def frame_findings(frame: pyarrow.Schema, table: pyarrow.Schema | None) -> Iterator[str]:
    """Yield the reasons why a frame does not fit a table, or a new one if that is None."""
    if not frame.names:
        yield "the frame has no columns"
    for name, count in Counter(name.lower() for name in frame.names).items():
        if count > 1:
            yield f"the frame has {count} columns named {name!r}"
    for field in frame:
        yield from _column_findings(field, table)
    for field in table or ():
        if not field.nullable and find_field(frame, field.name) is None:
            yield f"the frame lacks the NOT NULL column {field.name!r}"


def _column_findings(ours: pyarrow.Field, table: pyarrow.Schema | None) -> Iterator[str]:
    theirs = None if table is None else find_field(table, ours.name)
    if table is not None and theirs is None:
        yield f"the table has no column {ours.name!r}"
    elif theirs is None:
        try:
            stored_type(ours.type)
        except TypeError:
            yield f"column {ours.name!r} has the unsupported type {ours.type}"
    elif not (ours.type == theirs.type or types.is_null(ours.type) or _converts(ours, theirs)):
        yield f"column {ours.name!r} is {ours.type} in the frame, but {theirs.type} in the table"


def _converts(ours: pyarrow.Field, theirs: pyarrow.Field) -> bool:
    try:
        return _fits(stored_type(ours.type), stored_type(theirs.type))
    except TypeError:
        return False


def conform(rows: pyarrow.Table, columns: pyarrow.Schema) -> pyarrow.Table:
    """Return the rows with exactly these columns; missing ones are NULL. No value changes."""
    converted = []
    for field in columns:
        found = find_field(rows.schema, field.name)
        values = _nulls(len(rows), field.type) if found is None else cast(rows[found.name], field)
        if values.null_count and not field.nullable:
            reason = f"the NOT NULL column {field.name!r} is NULL in {values.null_count:,} row(s)"
            raise BadRowsError(reason)
        converted.append(values)
    return pyarrow.table(converted, schema=columns)


def _nulls(count: int, kind: pyarrow.DataType) -> pyarrow.Array:
    """Make NULLs whose children, unlike those of `pyarrow.nulls`, suit NOT NULL fields."""
    return pyarrow.array([None] * count, kind) if kind.num_fields else pyarrow.nulls(count, kind)


def cast(values: pyarrow.ChunkedArray, field: pyarrow.Field) -> pyarrow.ChunkedArray:
    """Convert values to a column's type, or raise BadRowsError if one would change."""
    try:
        return values.cast(field.type)
    except pyarrow.ArrowInvalid as error:
        reason = f"a value does not fit column {field.name!r} of type {field.type} ({error})"
        raise BadRowsError(reason) from None
