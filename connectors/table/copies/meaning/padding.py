"""Removes the padding of PostgreSQL's char(n), which only PostgreSQL ignores in comparisons."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.compute as compute

from windowed_base.messages.errors import KitError
from windowed_base.rows.conversion import is_text
from windowed_base.rows.declared import Declared, declared_type, with_declared

from ...conversions import Conversion
from .base import stored_items

if TYPE_CHECKING:
    from windowed_base.model.wiring import TargetColumns

_PADDED = re.compile(r"(character\(\d+\)|bpchar)(\[\])?")


def is_padded(field: pyarrow.Field) -> bool:
    """Tell whether the source pads the column's values, or the items of its arrays."""
    declared = declared_type(field)
    return bool(declared and declared.database == "postgresql" and _PADDED.fullmatch(declared.type))


def trimming(field: pyarrow.Field) -> Conversion:
    """Return the conversion of a padded column. It declares text, so that no sink pads it again."""
    name = "text" if is_text(field.type) else "text[]"
    return Conversion(with_declared(field, Declared("postgresql", name)), _trim)


def _trim(values: pyarrow.Array, _: pyarrow.DataType) -> pyarrow.Array:
    return compute.ascii_rtrim(values, " ")


def wants_trimming(target: TargetColumns, schema: pyarrow.Schema) -> bool:
    """Tell whether a target would compare the padding, and has no rows that were given it."""
    if not target.is_typed or target.dialect == "postgresql":
        return False
    fields = filter(is_padded, schema) if target.filled else ()
    try:
        return not any(_has_padding(target, field) for field in fields)
    except KitError as error:
        if error.passing:
            raise
        return False  # A sink that appends needs no right to read.


def _has_padding(target: TargetColumns, field: pyarrow.Field) -> bool:
    pieces = stored_items(target, field)
    return any(is_text(items.type) and compute.ends_with(items, " ").true_count for items in pieces)
