"""Gives values of any type canonical texts, which are equal only if the values are equal.

NaN equals itself, and a wider type makes no difference. Tables store the digests of these texts,
so never change what the functions return. All work is done in memory.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from decimal import Decimal
from hashlib import sha256
from typing import Any

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from windowed_base.rows.conversion import as_list, is_bytes
from windowed_base.rows.pieces import slices
from windowed_base.rows.spill import Spill

_TEXT = pyarrow.large_string()
# Times are printed in nanoseconds. Zeros are appended, because a product could overflow.
_ZEROS = {"s": 9, "ms": 6, "us": 3, "ns": 0}
_SECONDS_PER_DAY = 86_400
# What a value costs in `digests`.
_VALUE_BYTES = 30
# As text, the items of a list take many times their bytes in Arrow.
_DIGESTED_BYTES = 2 * 2**20


def row_texts(names: Sequence[str], columns: Sequence[Any], count: int) -> pyarrow.Array:
    """Return a text for each of `count` rows. It has the values that are not NULL, by name.

    Example:
        >>> columns = pyarrow.array([1.50, None]), pyarrow.array(["Oslo", "Rome"])
        >>> row_texts(["price", "city"], columns, 2).to_pylist()
        ['city=4:Osloprice=3:1.5', 'city=4:Rome']
    """
    by_name = sorted(zip(names, columns, strict=True), key=lambda pair: pair[0])
    fields = [_with_length(value_texts(column), f"{name}=") for name, column in by_name]
    if not fields:
        return pyarrow.repeat(_text(""), count)
    return compute.binary_join_element_wise(*fields, _text(""), null_handling="replace")


def value_texts(values: pyarrow.Array | pyarrow.ChunkedArray) -> pyarrow.Array:
    """Return a text for each value, and NULL for NULL."""
    if not len(values):
        return pyarrow.nulls(0, _TEXT)
    if isinstance(values, pyarrow.ChunkedArray):
        return pyarrow.concat_arrays([value_texts(chunk) for chunk in _few_chunks(values)])
    if isinstance(values, pyarrow.ExtensionArray):
        return value_texts(values.storage)
    if arrow.is_dictionary(values.type):
        return value_texts(values.dictionary_decode())
    if arrow.is_struct(values.type):
        texts = row_texts([field.name for field in values.type], values.flatten(), len(values))
    elif arrow.is_nested(values.type):
        texts = _list_texts(values)
    else:
        return _simple_texts(values)
    return compute.if_else(values.is_valid(), texts, _text(None))


def _few_chunks(values: pyarrow.ChunkedArray) -> list[pyarrow.Array]:
    """Each chunk takes some time whatever its size, and a small window can have hundreds."""
    if values.num_chunks > 1:
        # Offsets or a dictionary's indices may be too narrow for all values.
        with suppress(pyarrow.ArrowException):
            return [pyarrow.concat_arrays(values.chunks)]
    return list(values.chunks)


def _simple_texts(values: pyarrow.Array) -> pyarrow.Array:
    kind = values.type
    if arrow.is_integer(kind) or arrow.is_string(kind) or arrow.is_large_string(kind):
        return values.cast(_TEXT)
    if arrow.is_boolean(kind):
        return compute.if_else(values, _text("1"), _text("0"))
    if arrow.is_temporal(kind) and not arrow.is_interval(kind):
        return _time_texts(values)
    if arrow.is_decimal(kind):
        return _decimal_texts(values)
    if arrow.is_floating(kind):
        # Arrow does not promise to print the same digits as Python.
        return _printed_by(_float_text, values)
    return _printed_by(bytes.hex if is_bytes(kind) else str, values)


def _time_texts(values: pyarrow.Array) -> pyarrow.Array:
    kind = values.type
    counts = values.view(pyarrow.int32() if kind.bit_width == 32 else pyarrow.int64())
    if arrow.is_date32(kind):
        counts = compute.multiply(counts, pyarrow.scalar(_SECONDS_PER_DAY, pyarrow.int64()))
        unit = "s"
    else:
        unit = "ms" if arrow.is_date64(kind) else kind.unit
    zeros = compute.if_else(counts.cast(pyarrow.bool_()), _text("0" * _ZEROS[unit]), _text(""))
    return compute.binary_join_element_wise(counts.cast(_TEXT), zeros, _text(""))


def _decimal_texts(values: pyarrow.Array) -> pyarrow.Array:
    texts = values.cast(_TEXT)
    has_exponent = compute.match_substring(texts, "E")
    if has_exponent.true_count:
        in_full = _printed_by(_without_exponent, texts.filter(has_exponent))
        texts = compute.replace_with_mask(texts, has_exponent, in_full)
    if values.type.scale <= 0:
        return texts
    return compute.ascii_rtrim(compute.ascii_rtrim(texts, "0"), ".")


def _float_text(value: float) -> str:
    if not value:
        return "0"
    text = repr(value)
    # "nan" and "inf" become "NaN" and "Infinity".
    return _without_exponent(text) if "e" in text or "n" in text else text.removesuffix(".0")


def _without_exponent(number: str) -> str:
    return format(Decimal(number), "f")


def _list_texts(values: pyarrow.Array) -> pyarrow.Array:
    """Join the items of each list, or the sorted entries of each map."""
    kind = values.type
    values = as_list(values)
    elements = values.flatten()
    if arrow.is_map(kind):
        # Writers name these two fields differently, and a struct's text includes the names.
        elements = pyarrow.StructArray.from_arrays(elements.flatten(), ["key", "value"])
    items = _with_length(value_texts(elements)).fill_null(_text("-"))
    # The array's own offsets may also span items that are hidden behind a NULL.
    lengths = compute.list_value_length(values).cast(pyarrow.int64()).fill_null(0)
    first = pyarrow.array([0], pyarrow.int64())
    offsets = pyarrow.concat_arrays([first, compute.cumulative_sum(lengths)])
    lists = pyarrow.LargeListArray.from_arrays(offsets, items)
    if arrow.is_map(kind):
        entries = pyarrow.record_batch({"map": lists.value_parent_indices(), "text": items})
        entries = entries.sort_by([("map", "ascending"), ("text", "ascending")])
        lists = pyarrow.LargeListArray.from_arrays(offsets, entries["text"])
    return compute.binary_join(lists, _text(""))


def _with_length(texts: pyarrow.Array, prefix: str = "") -> pyarrow.Array:
    lengths = compute.utf8_length(texts).cast(_TEXT)
    return compute.binary_join_element_wise(_text(prefix), lengths, _text(":"), texts, _text(""))


def _printed_by(text_of: Callable[[Any], str], values: pyarrow.Array) -> pyarrow.Array:
    texts = [None if value is None else text_of(value) for value in values.to_pylist()]
    return pyarrow.array(texts, _TEXT)


def _text(text: str | None) -> pyarrow.Scalar:
    return pyarrow.scalar(text, _TEXT)


def digests(rows: pyarrow.Table) -> pyarrow.ChunkedArray:
    """Hash each row. Wider types, the order of columns and added NULLs make no difference.

    Tables store the digests, so never change what this returns.
    """
    if not rows.num_columns:  # Such a table cannot be sliced.
        rows = pyarrow.table({"": pyarrow.nulls(len(rows))})
    names = [name.lower() for name in rows.column_names]
    found = Spill()
    for some in slices(rows, _DIGESTED_BYTES, row_bytes=_VALUE_BYTES * len(names)):
        texts = row_texts(names, some.columns, len(some)).view(pyarrow.large_binary())
        marks = [sha256(text).hexdigest()[:32] for text in texts.to_pylist()]
        found.add(pyarrow.table({"digest": pyarrow.array(marks, pyarrow.string())}))
    return found.table()[0]
