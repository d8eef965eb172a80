"""Encodes rows as bytes, which are equal exactly if the rows are equal.

NaN equals NaN, -0.0 differs from 0.0, and a map's entries have no order. The texts of
windowed_base/rows/canonical.py would hide an update to -0.0, and take a Python call for each float.
These bytes are never stored, and only rows of the same types are compared.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Sequence

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from windowed_base.rows.conversion import as_list, is_text

_BYTES = pyarrow.large_binary()


def encode_rows(rows: pyarrow.Table) -> pyarrow.Array:
    """Return the bytes of each row."""
    return _join([column.combine_chunks() for column in rows.columns], len(rows))


def for_grouping(column: pyarrow.ChunkedArray) -> pyarrow.Array:
    """Return values that Arrow groups as it would their bytes, which most types do not need."""
    values = column.combine_chunks()
    if arrow.is_nested(values.type) or arrow.is_null(values.type):
        return _join([values], len(values)).dictionary_encode().indices
    return _bits_of_floats(values) if arrow.is_floating(values.type) else values


def encode_keys(keys: pyarrow.Table) -> pyarrow.Array:
    """Like `encode_rows`, but -0.0 and 0.0 are one key, as they are in a database."""
    columns = [column.combine_chunks() for column in keys.columns]
    # The sum of -0.0 and 0.0 is 0.0.
    unsigned = [compute.add(one, 0.0) if arrow.is_floating(one.type) else one for one in columns]
    return _join(unsigned, len(keys))


def hash_keys(keys: pyarrow.Table) -> pyarrow.Array:
    """Return a number of 32 bits for each key, which is the same in every process."""
    return pyarrow.array(map(zlib.crc32, encode_keys(keys).to_pylist()), pyarrow.int64())


def _join(columns: Sequence[pyarrow.Array], count: int) -> pyarrow.Array:
    """Put a header before each value, which says whether it is NULL and where it ends."""
    nothing = pyarrow.scalar(b"", _BYTES)
    if not columns or not count:
        return pyarrow.repeat(nothing, count)
    parts = []
    for column in columns:
        values = _encode_values(column)
        if arrow.is_primitive(column.type):
            header = values.is_valid()
        else:
            header = compute.binary_length(values).fill_null(-1)
        parts += [_encode_values(header), values]
    return compute.binary_join_element_wise(*parts, nothing, null_handling="replace")


def _encode_values(values: pyarrow.Array) -> pyarrow.Array:
    """Return the bytes of each value, and NULL for NULL."""
    kind = values.type
    if arrow.is_null(kind) or is_text(kind) or arrow.is_binary(kind):
        return values.cast(_BYTES)
    if arrow.is_nested(kind):
        inner = _join(values.flatten(), len(values)) if arrow.is_struct(kind) else _lists(values)
        return compute.if_else(values.is_valid(), inner, pyarrow.scalar(None, _BYTES))
    if arrow.is_boolean(kind):
        values = values.cast(pyarrow.int8())
    elif arrow.is_floating(kind):
        values = _bits_of_floats(values)
    return values.view(pyarrow.binary(values.type.byte_width)).cast(_BYTES)


def _bits_of_floats(values: pyarrow.Array) -> pyarrow.Array:
    """NaN has many patterns of bits, and Java changes them when it rewrites a file."""
    nan = pyarrow.scalar(math.nan, values.type)
    return compute.if_else(compute.is_nan(values), nan, values).view(f"int{values.type.bit_width}")


def _lists(values: pyarrow.Array) -> pyarrow.Array:
    """Join the items of each list, or the sorted entries of each map."""
    lists = as_list(values)
    flat = lists.flatten()
    items = _join([flat], len(flat))
    # The array's own offsets may also span items that are hidden behind a NULL.
    lengths = compute.list_value_length(lists).cast(pyarrow.int64()).fill_null(0)
    offsets = pyarrow.concat_arrays([pyarrow.array([0]), compute.cumulative_sum(lengths)])
    lists = pyarrow.LargeListArray.from_arrays(offsets, items)
    if arrow.is_map(values.type):
        entries = pyarrow.record_batch({"map": lists.value_parent_indices(), "entry": items})
        entries = entries.sort_by([("map", "ascending"), ("entry", "ascending")])
        lists = pyarrow.LargeListArray.from_arrays(offsets, entries["entry"])
    return compute.binary_join(lists, pyarrow.scalar(b"", _BYTES))
