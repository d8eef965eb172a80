"""A table's columns and reader features, from the actions `metaData` and `protocol`."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import pyarrow

from ..table import FIELD_ID
from .failures import USE_SPARK, Unreadable

# In a field's metadata if the table maps columns by id. FIELD_ID always has the physical name,
# which a column keeps when the mapping is turned on.
PARQUET_ID = b"windowed:parquet_id"

_READER_VERSION_MAX = 3
_FEATURES = {
    "columnMapping",
    "deletionVectors",
    "timestampNtz",
    "typeWidening",
    "typeWidening-preview",
    "v2Checkpoint",
    "vacuumProtocolCheck",
    "variantType",
    "variantType-preview",
}
_TYPES = {
    "binary": pyarrow.binary(),
    "boolean": pyarrow.bool_(),
    "byte": pyarrow.int8(),
    "date": pyarrow.date32(),
    "double": pyarrow.float64(),
    "float": pyarrow.float32(),
    "integer": pyarrow.int32(),
    "long": pyarrow.int64(),
    "short": pyarrow.int16(),
    "string": pyarrow.string(),
    "timestamp": pyarrow.timestamp("us", "UTC"),
    "timestamp_ntz": pyarrow.timestamp("us"),
    "variant": pyarrow.struct({"value": pyarrow.binary(), "metadata": pyarrow.binary()}),
    "void": pyarrow.null(),
}


def stored_name(field: pyarrow.Field) -> str:
    """Return a field's name in data files and partition values, in lower case."""
    return str((field.metadata or {}).get(FIELD_ID, b"").decode() or field.name).lower()


@dataclass(frozen=True)
class Definition:
    """The two actions that are in force at a version."""

    metadata: Mapping[str, Any]
    protocol: Mapping[str, Any]

    @property
    def features(self) -> set[str]:
        """The features that a reader must know."""
        return set(self.protocol.get("readerFeatures") or ())

    def check_features(self) -> None:
        """Raise Unreadable if the table's files may mean something that the kit does not know."""
        if (version := self.protocol["minReaderVersion"]) > _READER_VERSION_MAX:
            needed = f"version {version} of Delta's reader protocol"
        elif unknown := sorted(self.features - _FEATURES):
            needed = f"the reader feature {' and '.join(unknown)}"
        else:
            return
        raise Unreadable(f"it needs {needed}, which the kit does not support", USE_SPARK)

    @cached_property
    def columns(self) -> pyarrow.Schema:
        """The columns. All allow NULL, because they are also looked for in older files."""
        properties = dict(self.metadata.get("configuration") or ())
        mapping = properties.get("delta.columnMapping.mode", "none").lower()
        fields = json.loads(self.metadata.get("schemaString") or "{}").get("fields", ())
        return pyarrow.schema(_arrow_field(field, mapping) for field in fields)

    @cached_property
    def partition_columns(self) -> dict[str, pyarrow.Field]:
        """The partition columns by their `stored_name`."""
        names = {name.lower() for name in self.metadata.get("partitionColumns") or ()}
        return {stored_name(field): field for field in self.columns if field.name.lower() in names}


def _arrow_field(field: Mapping[str, Any], mapping: str) -> pyarrow.Field:
    name = field["name"]
    given = {} if mapping == "none" else field.get("metadata") or {}
    notes = {FIELD_ID: given.get("delta.columnMapping.physicalName", name)}
    if mapping == "id" and "delta.columnMapping.id" in given:
        notes[PARQUET_ID] = str(given["delta.columnMapping.id"])
    return pyarrow.field(name, _arrow_type(field["type"], name, mapping), metadata=notes)


def _arrow_type(kind: Any, name: str, mapping: str) -> pyarrow.DataType:
    match kind:
        case {"type": "struct", "fields": fields}:
            return pyarrow.struct([_arrow_field(field, mapping) for field in fields])
        case {"type": "array", "elementType": element}:
            return pyarrow.list_(_arrow_type(element, name, mapping))
        case {"type": "map", "keyType": key, "valueType": value}:
            return pyarrow.map_(_arrow_type(key, name, mapping), _arrow_type(value, name, mapping))
        case {"type": "udt", "sqlType": stored}:
            return _arrow_type(stored, name, mapping)
        case str() if kind in _TYPES:
            return _TYPES[kind]
        case str() if digits := re.fullmatch(r"decimal\( *(\d+) *, *(\d+) *\)", kind):
            return pyarrow.decimal128(int(digits[1]), int(digits[2]))
    reason = f"its column {name!r} has the type {kind}, which the kit does not support"
    raise Unreadable(reason, USE_SPARK)
