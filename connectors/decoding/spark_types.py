"""Converts a schema of `windowed_base.rows.schema` to the StructType of decoded rows."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pyspark.sql.types import StructType


def spark_type(kind: Any) -> StructType:
    """Return the StructType with every field nullable, as from_json does.

    Spark cannot convert a non-nullable field inside a null struct (a tombstone) to Arrow.
    """
    from pyspark.sql.types import StructType

    return StructType.fromJson(_nullable(kind))


def spark_columns(fields: Iterable[Mapping[str, Any]]) -> StructType:
    """Return the StructType of these columns. They keep NOT NULL, but their parts do not."""
    from pyspark.sql.types import StructType

    columns = [{**field, "type": _nullable(field["type"])} for field in fields]
    return StructType.fromJson({"type": "struct", "fields": columns})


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
