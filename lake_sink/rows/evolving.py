"""Translates between the types of windowed_base/rows/widening.py and the fields of a lake table.

Not all readers of these formats know a null type. A field without a value yet is therefore stored
as text, with a note that tells it from text that someone chose.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress

import pyarrow
from pyarrow import types

from lake_sink.rows.columns import stored_type
from windowed_base.rows.conversion import inner_types, is_text, normalized, shape_of
from windowed_base.rows.widening import merge_nested, widened_type

# Iceberg keeps no other metadata of a field than this. Tables store the note, so never reword it.
NOTE_KEY = b"doc"
_UNTYPED = b"No value yet. The first values will give this field its type."

# Tells whether a type that is not nested may become another.
Permits = Callable[[pyarrow.DataType, pyarrow.DataType], bool]


def _is_untyped(field: pyarrow.Field) -> bool:
    """The note of a list or a map is about its values."""
    return (field.metadata or {}).get(NOTE_KEY) == _UNTYPED


def known_type(field: pyarrow.Field) -> pyarrow.DataType:
    """Return a stored field's type, with the null type wherever it has had no value yet."""
    kind = field.type
    if types.is_struct(kind):
        return pyarrow.struct([(each.name, known_type(each)) for each in kind])
    if types.is_map(kind):
        return pyarrow.map_(normalized(kind.key_type), known_type(field.with_type(kind.item_type)))
    if shape_of(kind):
        return pyarrow.list_(known_type(field.with_type(kind.value_type)))
    return pyarrow.null() if _is_untyped(field) and is_text(kind) else normalized(kind)


def changed_fields(before: pyarrow.Schema, after: pyarrow.Schema) -> list[pyarrow.Field]:
    """Return the fields of `after` that are new or differ, if only in being untyped."""
    known = {field.name: (field.nullable, known_type(field)) for field in before}
    return [f for f in after if known.get(f.name) != (f.nullable, known_type(f))]


def typed_paths(before: pyarrow.DataType, after: pyarrow.DataType) -> Iterator[tuple[str, ...]]:
    """Yield the paths of the fields inside a stored type that lose their note."""
    if shape_of(before) != shape_of(after):
        return
    later = inner_types(after)
    for name, kind in inner_types(before).items():
        is_field = types.is_struct(before)
        if is_field and _is_untyped(before.field(name)) and not _is_untyped(after.field(name)):
            yield (name,)
        step = "element" if shape_of(before) == "list" else name
        yield from ((step, *path) for path in typed_paths(kind, later[name]))


def new_field(name: str, kind: pyarrow.DataType, smallest_bits: int) -> pyarrow.Field:
    """Return the field that stores these values. Raises TypeError if there is none."""
    return with_type(pyarrow.field(name, stored_type(kind, smallest_bits)), kind, smallest_bits)


def with_type(field: pyarrow.Field, kind: pyarrow.DataType, smallest_bits: int) -> pyarrow.Field:
    """Give a stored field another `known_type`, and keep its comments and NOT NULL at each level.

    Raises TypeError if no table can store that type.
    """
    kind = innermost = normalized(kind)
    while shape_of(innermost) in ("list", "map"):
        *_, innermost = inner_types(innermost).values()
    metadata = {key: text for key, text in (field.metadata or {}).items() if text != _UNTYPED}
    if types.is_null(innermost):
        metadata.setdefault(NOTE_KEY, _UNTYPED)
    stored = _stored_like(field.type, kind, smallest_bits)
    return pyarrow.field(field.name, stored, field.nullable, metadata or None)


def _stored_like(old: pyarrow.DataType, kind: pyarrow.DataType, bits: int) -> pyarrow.DataType:
    if not shape_of(kind):
        is_same = normalized(old) == normalized(kind, pyarrow.string())
        return old if is_same else stored_type(kind, bits)
    if shape_of(old) != shape_of(kind):
        old = stored_type(kind, bits)
    if types.is_struct(kind):
        return pyarrow.struct(_struct_fields(old, kind, bits))
    if types.is_map(kind):
        key = _stored_like(old.key_type, kind.key_type, bits)
        item = _stored_like(old.item_type, kind.item_type, bits)
        return pyarrow.map_(old.key_field.with_type(key), old.item_field.with_type(item))
    make = pyarrow.large_list if types.is_large_list(old) else pyarrow.list_
    return make(old.value_field.with_type(_stored_like(old.value_type, kind.value_type, bits)))


def _struct_fields(
    old: pyarrow.DataType, kind: pyarrow.DataType, bits: int
) -> Iterator[pyarrow.Field]:
    """Leave out the new fields that the table cannot get. `conform` refuses their values."""
    stored = {field.name: field for field in old}
    taken = {field.name.lower() for field in kind if field.name in stored}
    for field in kind:
        if field.name in stored:
            yield with_type(stored[field.name], field.type, bits)
        elif field.name.lower() not in taken:
            with suppress(TypeError):
                yield new_field(field.name, field.type, bits)


def widened(
    known: pyarrow.DataType,
    given: pyarrow.DataType,
    permits: Permits = lambda *_: True,
    *,
    to_text: bool = False,
) -> pyarrow.DataType:
    """Return the `widened_type` among the types that the sinks create, as far as `permits` says."""

    def widen(old: pyarrow.DataType, new: pyarrow.DataType) -> pyarrow.DataType:
        """Decide for two types that are not nested."""
        with suppress(TypeError):  # `conform` decides by the values
            wider = widened_type(stored_type(old), stored_type(new), to_text=to_text)
            if wider != stored_type(old) and permits(old, wider):
                return wider
        return old

    return merge_nested(known, normalized(given), widen)


def has_more_digits(old: pyarrow.DataType, wider: pyarrow.DataType) -> bool:
    """Tell whether a wider type is the same kind of number, so that stored files stay readable."""
    if types.is_decimal(old) and types.is_decimal(wider):
        return bool(old.scale == wider.scale)
    return any(test(old) and test(wider) for test in (types.is_integer, types.is_floating))
