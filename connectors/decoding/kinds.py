"""Converts between Arrow's types, which are learned, and the kinds that decoders of messages take.

A kind is a type in the form of `windowed_base.rows.schema`. None stands for an unknown one.
"""

from __future__ import annotations

from typing import Any

import pyarrow
from pyarrow import types

from windowed_base.rows.schema import VOID, arrow_type, parse_ddl, to_ddl

from .flattening import IS_JSON
from .learner import JSON, NO_VALUE, untyped_as_text
from .survey import fields_in


def to_type(kind: Any, *, not_null: bool = True) -> pyarrow.DataType:
    """Return Arrow's type. Its fields keep the mark of json, and with `not_null` that too."""

    def field(name: str, inner: Any, nullable: bool) -> pyarrow.Field:
        """Return one part of the type."""
        mark = JSON if inner == "json" else None
        inner_type = to_type(inner, not_null=not_null)
        return pyarrow.field(name, inner_type, nullable or not not_null, mark)

    if kind is None:
        return NO_VALUE
    if isinstance(kind, str):
        return arrow_type(kind)
    if kind["type"] == "array":
        return pyarrow.list_(field("item", kind["elementType"], kind["containsNull"]))
    if kind["type"] == "map":
        value = field("value", kind["valueType"], kind["valueContainsNull"])
        return pyarrow.map_(arrow_type(kind["keyType"]), value)
    return pyarrow.struct(
        field(one["name"], one["type"], one["nullable"]) for one in kind["fields"]
    )


def to_kind(found: pyarrow.DataType) -> Any:
    """Undo `to_type`."""
    if types.is_struct(found):
        fields = [
            {"name": one.name, "type": _field_kind(one), "nullable": one.nullable, "metadata": {}}
            for one in found
        ]
        return {"type": "struct", "fields": fields}
    if types.is_map(found):
        return {
            "type": "map",
            "keyType": to_kind(found.key_type),
            "valueType": _field_kind(found.item_field),
            "valueContainsNull": found.item_field.nullable,
        }
    if types.is_list(found):
        item = found.value_field
        return {"type": "array", "elementType": _field_kind(item), "containsNull": item.nullable}
    return None if types.is_null(found) else _scalar_kind(found)


def _field_kind(field: pyarrow.Field) -> Any:
    return "json" if field.metadata == JSON else to_kind(field.type) or VOID


def _scalar_kind(found: pyarrow.DataType) -> Any:
    return parse_ddl(to_ddl([pyarrow.field("_", found)]))["fields"][0]["type"]


def kind_to_ddl(kind: Any) -> str:
    """Write a struct's fields as DDL, or another type by itself. What has no type is a string."""
    found = untyped_as_text(to_type(kind, not_null=False))
    if types.is_struct(found):
        return to_ddl(found)
    return to_ddl([pyarrow.field("_", found)]).removeprefix("_ ")


def kind_from_ddl(ddl: str) -> Any:
    """Undo `kind_to_ddl`. Unlike in a user's schema, names may differ only in case."""
    try:
        return parse_ddl(ddl)
    except ValueError:
        return parse_ddl(f"_ {ddl}")["fields"][0]["type"]


def with_json_marks(kind: Any, given: Any) -> Any:
    """Mark the json fields that were not `given`, so that their columns get the target's JSON."""
    if isinstance(kind, str) or kind["type"] != "struct":
        return kind
    declared, fields = fields_in(given), []
    for one in kind["fields"]:
        is_ours = one["type"] == "json" and one["name"] not in declared
        inner = with_json_marks(one["type"], declared.get(one["name"]))
        fields.append(one | {"type": inner, "metadata": {IS_JSON: True} if is_ours else {}})
    return kind | {"fields": fields}
