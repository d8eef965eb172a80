"""Gives the columns of an Iceberg table the types that Spark has, and their default values."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import pyarrow
from pyiceberg import types
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.schema import Schema, index_by_id
from pyiceberg.table.metadata import TableMetadata

from windowed_addons.lakes.fields import PARQUET_ID, UnreadableError, id_of
from windowed_addons.lakes.iceberg.reading import Decoder

from ...decoding.arrow_types import spark_type
from ..table import FIELD_ID, HAS_DEFAULT


class Columns:
    """The columns of all of a table's schemas, because files also refer to dropped ones."""

    def __init__(self, metadata: TableMetadata) -> None:
        self._schemas = {schema.schema_id: schema for schema in metadata.schemas}
        self._current = metadata.schema()
        self._specs = metadata.specs()
        self._mapping = metadata.name_mapping()
        self._fields: dict[int, types.NestedField] = {}
        for schema in (*metadata.schemas, self._current):
            self._fields |= index_by_id(schema)

    def schema(self, schema_id: int | None = None) -> pyarrow.Schema:
        """Return a schema's columns, or the current ones. Old snapshots name no schema."""
        return pyarrow.schema(map(self._arrow_field, self._find_schema(schema_id).fields))

    def field_ids(self, schema_id: int | None = None) -> set[int]:
        """Return the ids of a schema's fields at any depth."""
        return self._find_schema(schema_id).field_ids

    def type_name(self, number: int) -> str:
        """Return Iceberg's name for the type of the field with this id."""
        return str(self._fields[number].field_type)

    def key(self) -> tuple[str, ...]:
        """Return the identifier fields, unless one of them is inside a struct."""
        ids = set(self._current.identifier_field_ids)
        names = tuple(field.name for field in self._current.fields if field.field_id in ids)
        return names if len(names) == len(ids) else ()

    def decoder(self) -> Decoder:
        """Return the decoder for the files of any snapshot."""
        defaults = {
            number: self._scalar(number, field.initial_default)
            for number, field in self._fields.items()
            if field.initial_default is not None
        }
        return Decoder(None if self._mapping is None else self._mapping.root, defaults)

    def constants(self, spec_id: int, partition: Sequence[Any]) -> dict[int, pyarrow.Scalar]:
        """Return the values of a file's identity partitions, which imported files lack."""
        return {
            field.source_id: self._scalar(field.source_id, value)
            for field, value in zip(self._specs[spec_id].fields, partition, strict=False)
            if str(field.transform) == "identity" and field.source_id in self._fields
        }

    def compared(self, ids: Sequence[int]) -> pyarrow.Schema:
        """Return a column for each field that an equality delete compares, inside its structs."""
        columns = []
        for number in ids:
            schemas = map(self.schema, [None, *sorted(self._schemas, reverse=True)])
            found = next((field for schema in schemas for field in _only(number, schema)), None)
            if found is None:
                raise UnreadableError(f"an equality delete compares the unknown field {number}")
            columns.append(found.with_name(str(number)))
        return pyarrow.schema(columns)

    def _find_schema(self, schema_id: int | None) -> Schema:
        return self._current if schema_id is None else self._schemas.get(schema_id, self._current)

    def _scalar(self, number: int, value: Any) -> pyarrow.Scalar:
        kind = self._fields[number].field_type
        if isinstance(kind, types.UUIDType):
            return pyarrow.scalar(getattr(value, "bytes", value), pyarrow.binary(16))
        return pyarrow.scalar(value, schema_to_pyarrow(kind))

    def _arrow_field(self, field: types.NestedField) -> pyarrow.Field:
        notes = dict.fromkeys([PARQUET_ID, FIELD_ID], str(field.field_id))
        # Through a name mapping, a new column finds any values of its name in imported files.
        if field.initial_default is not None or self._mapping is not None:
            notes[HAS_DEFAULT] = "true"
        return pyarrow.field(field.name, self._arrow_type(field.field_type), metadata=notes)

    def _arrow_type(self, kind: types.IcebergType) -> pyarrow.DataType:
        if isinstance(kind, types.StructType):
            return pyarrow.struct(map(self._arrow_field, kind.fields))
        if isinstance(kind, types.ListType):
            return pyarrow.list_(self._arrow_field(kind.element_field))
        if isinstance(kind, types.MapType):
            key = self._arrow_field(kind.key_field).with_nullable(False)
            return pyarrow.map_(key, self._arrow_field(kind.value_field))
        if isinstance(kind, types.GeometryType | types.GeographyType):
            return pyarrow.binary()
        if isinstance(kind, types.TimestampNanoType | types.TimestamptzNanoType):
            return pyarrow.string()  # Spark's timestamps would lose the last three digits.
        if isinstance(kind, types.UnknownType):
            return pyarrow.null()
        return spark_type(pyarrow.field("", schema_to_pyarrow(kind)))


def _only(number: int, fields: Any) -> Iterator[pyarrow.Field]:
    """Yield the field with this id, or the struct around it without its other fields."""
    for field in fields:
        if id_of(field) == number:
            yield field
        elif pyarrow.types.is_struct(field.type):
            for inner in _only(number, field.type):
                yield field.with_type(pyarrow.struct([inner]))
