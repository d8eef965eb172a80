"""Maps Arrow types, including nested ones, to those that Spark has."""

from __future__ import annotations

from collections.abc import Callable

import pyarrow
from pyarrow import types

from windowed_base.rows.schema import DECIMAL_DIGITS_MAX, LISTS, WIDER, is_uuid

_TEXT = pyarrow.string()


def map_leaves(
    field: pyarrow.Field, change: Callable[[pyarrow.Field], pyarrow.DataType]
) -> pyarrow.DataType:
    """Return the field's type with `change` applied to each part that is not nested, in order."""
    kind = field.type
    if isinstance(kind, pyarrow.BaseExtensionType) and not is_uuid(kind):
        return map_leaves(field.with_type(kind.storage_type), change)
    if types.is_struct(kind):
        return pyarrow.struct([(each.name, map_leaves(each, change)) for each in kind])
    if types.is_map(kind):
        return pyarrow.map_(map_leaves(kind.key_field, change), map_leaves(kind.item_field, change))
    if isinstance(kind, LISTS):
        return pyarrow.list_(map_leaves(kind.value_field, change))
    return change(field)


def spark_type(field: pyarrow.Field) -> pyarrow.DataType:
    """Return the closest type that a schema can name, for a field that is not nested."""
    kind = field.type.value_type if types.is_dictionary(field.type) else field.type
    if types.is_timestamp(kind):
        return pyarrow.timestamp("us", kind.tz and "UTC")
    if types.is_decimal(kind):
        fits = kind.precision <= DECIMAL_DIGITS_MAX
        return pyarrow.decimal128(kind.precision, kind.scale) if fits else _TEXT
    if is_uuid(kind) or types.is_time(kind) or types.is_duration(kind):
        return _TEXT
    return pyarrow.binary() if types.is_fixed_size_binary(kind) else WIDER.get(kind, kind)
