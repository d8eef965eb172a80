"""Converts the texts that PostgreSQL prints to Arrow, for COPY and for the change log alike."""

from __future__ import annotations

import binascii
import re
from collections.abc import Sequence
from typing import TypeAlias

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from windowed_base.rows import special
from windowed_base.rows.unfit import mixed

_TEXT, _BYTES = pyarrow.string(), pyarrow.binary()
_ELEMENT = re.compile(r'"((?:[^"\\]|\\.)*)"|([^,]+)', re.DOTALL)
_ESCAPE = re.compile(r"\\(.)", re.DOTALL)
# An array that has several dimensions, or does not start at index 1.
_SHAPED = r"^(\[|\{\{)"
_FAR = r"^\d{5}| BC$"
_SPECIAL = re.compile(rf"^-?[Ii]nfinity$|^NaN$|^\d{{5,}}-\d\d-| BC$|{_SHAPED}|[\udc80-\udcff]")
_INFINITIES = ["-infinity", "infinity"]

Texts: TypeAlias = pyarrow.Array | pyarrow.ChunkedArray | Sequence[str | bytes | None]


def decoded(texts: Texts, kind: pyarrow.DataType) -> pyarrow.Array:
    """Return the values in this type or, if it cannot hold them all, as a mixed column.

    Example:
        >>> decoded(["{1,NULL}", "{}"], pyarrow.list_(pyarrow.int32())).to_pylist()
        [[1, None], []]
    """
    given = _as_array(texts)
    if (values := _attempt(given, kind)) is not None:
        return values
    given = given.cast(_BYTES)
    # The usual causes are found at once, since a column may have them in every row.
    usual = _SHAPED if arrow.is_list(kind) else "^NaN$" if arrow.is_decimal(kind) else None
    rest = given
    if usual is not None:
        rest = compute.if_else(compute.match_substring_regex(given, usual), None, given)
    values = pyarrow.concat_arrays(_those_that_fit(rest, kind))
    return mixed(values, compute.if_else(values.is_null(), given, None))


def is_special(text: str | bytes) -> bool:
    """Tell whether this may be a value that some target cannot store, whatever its type."""
    whole = text if isinstance(text, str) else text.decode(errors="surrogateescape")
    return _SPECIAL.search(whole) is not None


def _as_array(texts: Texts) -> pyarrow.Array:
    if isinstance(texts, pyarrow.ChunkedArray):
        return texts.combine_chunks()
    if isinstance(texts, pyarrow.Array):
        return texts
    try:
        return pyarrow.array(texts, _BYTES)
    except UnicodeEncodeError:
        encoded = [t.encode(errors="surrogateescape") if isinstance(t, str) else t for t in texts]
        return pyarrow.array(encoded, _BYTES)


def _attempt(texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array | None:
    try:
        return _typed(texts.cast(_TEXT), kind)
    except ValueError:
        return None


def _those_that_fit(texts: pyarrow.Array, kind: pyarrow.DataType) -> list[pyarrow.Array]:
    """Return the values in pieces, with NULL for the others, which are found by bisection."""
    if (values := _attempt(texts, kind)) is not None:
        return [values]
    if len(texts) == 1:
        return [pyarrow.nulls(1, kind)]
    half = len(texts) // 2
    return _those_that_fit(texts[:half], kind) + _those_that_fit(texts[half:], kind)


def _typed(texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
    """Raise ValueError if a value does not fit."""
    if texts.null_count == len(texts):
        return pyarrow.nulls(len(texts), kind)
    if arrow.is_binary(kind):
        return _bytes(texts)
    if arrow.is_boolean(kind):
        return compute.equal(texts, "t")
    if arrow.is_list(kind):
        return _lists(texts, kind)
    try:
        return texts.cast(kind)
    except pyarrow.ArrowInvalid:
        if not special.has_infinity(kind):
            raise
    return _times(texts, kind)


def _bytes(texts: pyarrow.Array) -> pyarrow.Array:
    """Convert the hexadecimal digits of all values in one call."""
    digits = compute.binary_replace_slice(texts.fill_null(r"\x"), 0, 2, "")
    _, offsets, data = digits.buffers()
    ends = pyarrow.Array.from_buffers(pyarrow.int32(), len(digits) + 1, [None, offsets])
    whole = pyarrow.py_buffer(binascii.unhexlify(data[: ends[-1].as_py()]))
    halves = compute.shift_right(ends, pyarrow.scalar(1, pyarrow.int32())).buffers()[1]
    return pyarrow.Array.from_buffers(
        _BYTES, len(digits), [texts.is_valid().buffers()[1], halves, whole]
    )


def _lists(texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
    if compute.match_substring_regex(texts, _SHAPED).true_count:
        raise ValueError("an array has another shape than a list")
    if compute.match_substring(texts, '"').true_count:
        found = [text and _elements(text) for text in texts.to_pylist()]
        lists = pyarrow.array(found, pyarrow.list_(_TEXT))
        items = lists.values
    else:
        inner = compute.ascii_trim(compute.if_else(compute.equal(texts, "{}"), None, texts), "{}")
        lists = compute.split_pattern(inner, ",")
        items = compute.if_else(compute.equal(lists.values, "NULL"), None, lists.values)
    values = _typed(items, kind.value_type)
    return pyarrow.ListArray.from_arrays(lists.offsets, values, kind, mask=texts.is_null())


def _elements(text: str) -> list[str | None]:
    return [
        None if plain == "NULL" else plain or _ESCAPE.sub(r"\1", quoted)
        for quoted, plain in _ELEMENT.findall(text[1:-1])
    ]


def _times(texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
    """Also read the infinities and far years, which Arrow does not."""
    signs = pyarrow.array([-1, 1]).take(compute.index_in(texts, pyarrow.array(_INFINITIES)))
    is_far = compute.match_substring_regex(texts, _FAR).fill_null(False)
    times = compute.if_else(compute.or_(signs.is_valid(), is_far), None, texts).cast(kind)
    far = _far_times(texts.filter(is_far).to_pylist(), kind)
    return special.with_infinities(compute.replace_with_mask(times, is_far, far), signs)


def _far_times(texts: Sequence[str], kind: pyarrow.DataType) -> pyarrow.Array:
    """Read each time in a near year that has the same calendar, and move it back."""
    cycle = special.CYCLE_DAYS * (1 if arrow.is_date(kind) else special.DAY_US)
    near, shifts = [], []
    for text in texts:
        digits, _, rest = text.removesuffix(" BC").partition("-")
        year = 1 - int(digits) if text.endswith(" BC") else int(digits)
        cycles, place = divmod(year - 2000, special.CYCLE_YEARS)
        near.append(f"{2000 + place}-{rest}")
        shifts.append(cycles * cycle)
    found = special.units(pyarrow.array(near, _TEXT).cast(kind)).to_pylist()
    numbers = [number + shift for number, shift in zip(found, shifts, strict=True)]
    if max(numbers, default=0) >= special.infinity(kind):
        raise ValueError("a timestamp is after 294247-01-10")
    return pyarrow.array(numbers, kind)
