"""Converts a schema in the form of `windowlog.schema` to the StructType of decoded rows."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pyspark.sql.types import StructType


def spark_type(kind: Any) -> StructType:
    """Return the StructType with every field nullable, as from_json does.

    Spark cannot convert a non-nullable field inside a null struct (a tombstone) to Arrow.
    """
    from pyspark.sql.types import StructType

    return StructType.fromJson(_nullable(kind))


def _nullable(kind: Any) -> Any:
    if isinstance(kind, str):
        return "string" if kind == "json" else kind
    if kind["type"] == "array":
        return {**kind, "elementType": _nullable(kind["elementType"]), "containsNull": True}
    if kind["type"] == "map":
        return {**kind, "valueType": _nullable(kind["valueType"]), "valueContainsNull": True}
    fields = [
        {**field, "type": _nullable(field["type"]), "nullable": True} for field in kind["fields"]
    ]
    return {**kind, "fields": fields}
