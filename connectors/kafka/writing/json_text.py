"""Writes Arrow values as JSON text, a whole column at a time.

No value changes: decimals keep their digits and timestamps their fraction. NULL fields are written.
As in Spark's `to_json`, bytes become Base64, and NaN and the infinities become strings.
"""

from __future__ import annotations

import base64
import json

import pyarrow
import pyarrow.compute as compute
from pyarrow import types

from .encode import BadRecordError

_TEXT = pyarrow.string()
_NOT_FINITE = {"nan": '"NaN"', "inf": '"Infinity"', "-inf": '"-Infinity"'}


def can_write(kind: pyarrow.DataType) -> bool:
    """Tell whether this type has a JSON form."""
    try:
        to_json(pyarrow.nulls(0, kind))
    except TypeError:
        return False
    return True


def to_json(values: pyarrow.Array) -> pyarrow.Array:
    """Return each value as JSON text, and NULL as NULL. Raises TypeError for other types."""
    kind = values.type
    if types.is_dictionary(kind):
        return to_json(values.dictionary_decode())
    if types.is_nested(kind):
        return compute.if_else(values.is_valid(), _nested(values), pyarrow.scalar(None, _TEXT))
    if types.is_floating(kind):
        return _float(values)
    if any(test(kind) for test in (types.is_integer, types.is_decimal, types.is_boolean)):
        return values.cast(_TEXT)
    return values.cast(_TEXT) if types.is_null(kind) else _quoted(_as_text(values))


def _as_text(values: pyarrow.Array) -> pyarrow.Array:
    kind = values.type
    if kind in ("string", "large_string", "string_view"):
        return _escaped(values.cast(_TEXT))
    if kind in ("binary", "large_binary", "binary_view"):
        texts = [None if data is None else base64.b64encode(data) for data in values.to_pylist()]
        return pyarrow.array(texts, _TEXT)
    if types.is_timestamp(kind):
        # Without its zone, a timestamp is its UTC time.
        text = _time(values.cast(pyarrow.timestamp(kind.unit)))
        return _joined(compute.replace_substring(text, " ", "T"), "Z" if kind.tz else "")
    if types.is_date(kind) or types.is_time(kind):
        return _time(values)
    raise TypeError(kind)


def _time(values: pyarrow.Array) -> pyarrow.Array:
    texts = values.cast(_TEXT)
    # Arrow puts its complaint in place of the value.
    if compute.any(compute.starts_with(texts, "<")).as_py():
        raise BadRecordError(f"a row has a {values.type} that is too far in the past or future")
    return texts


def _escaped(texts: pyarrow.Array) -> pyarrow.Array:
    if not compute.any(compute.match_substring_regex(texts, r'[\x00-\x1f"\\]')).as_py():
        return texts
    for character in ("\\", '"', *map(chr, range(0x20))):
        if compute.any(compute.match_substring(texts, character)).as_py():
            texts = compute.replace_substring(texts, character, json.dumps(character)[1:-1])
    return texts


def _float(values: pyarrow.Array) -> pyarrow.Array:
    texts = values.cast(_TEXT)
    # Arrow writes 1.0 as 1, which a reader that infers types would take for an integer.
    texts = compute.replace_substring_regex(texts, r"^(-?\d+)$", r"\1.0")
    for word, text in _NOT_FINITE.items():
        texts = compute.if_else(compute.equal(texts, word), text, texts)
    return texts


def _nested(values: pyarrow.Array) -> pyarrow.Array:
    kind = values.type
    if types.is_struct(kind):
        # Spark passes a variant as a struct with a marked field.
        if not kind.num_fields or any(b"variant" in (field.metadata or {}) for field in kind):
            raise TypeError(kind)
        parts: list[object] = []
        for name, field in zip((each.name for each in kind), values.flatten(), strict=True):
            label = json.dumps(name, ensure_ascii=False)
            parts += [f"{',' if parts else '{'}{label}:", _or_null(field)]
        return _joined(*parts, "}")
    if types.is_map(kind):
        keys = to_json(values.keys)
        keys = compute.if_else(compute.starts_with(keys, '"'), keys, _quoted(_escaped(keys)))
        return _enclosed("{", values.offsets, _joined(keys, ":", _or_null(values.items)), "}")
    if types.is_list(kind) or types.is_large_list(kind):
        return _enclosed("[", values.offsets, _or_null(values.values), "]")
    raise TypeError(kind)


def _enclosed(left: str, offsets: pyarrow.Array, items: pyarrow.Array, right: str) -> pyarrow.Array:
    lists = pyarrow.LargeListArray.from_arrays(offsets.cast("int64"), items)
    return _joined(left, compute.binary_join(lists, ","), right)


def _or_null(values: pyarrow.Array) -> pyarrow.Array:
    return to_json(values).fill_null("null")


def _quoted(texts: pyarrow.Array) -> pyarrow.Array:
    return _joined('"', texts, '"')


def _joined(*parts: object) -> pyarrow.Array:
    return compute.binary_join_element_wise(*parts, "")
