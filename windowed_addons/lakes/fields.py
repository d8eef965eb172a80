"""Finds the columns of a table in rows that have other names, types or fields.

Iceberg identifies a field by its id, so that files stay valid when the table's columns change.
This also runs in Spark's tasks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pyarrow
import pyarrow.compute as compute
from pyarrow import types

from windowed_base.rows.conversion import as_list, convert, shape_of

PARQUET_ID = b"PARQUET:field_id"
_UUID_BYTES = pyarrow.binary(16)
_UUID_GROUPS = ((0, 8), (8, 12), (12, 16), (16, 20), (20, 32))


class UnreadableError(Exception):
    """Arrow would not read a data file as Spark does."""


def id_of(column: pyarrow.Field) -> int | None:
    """Return the field id that Parquet or pyiceberg has given a field."""
    text = (column.metadata or {}).get(PARQUET_ID)
    return None if text is None else int(text)


@dataclass(frozen=True)
class ById:
    """The rules by which the rows of one file become those of the table.

    Attributes:
        mapping: The fields of pyiceberg's name mapping, or None if the rows have ids.
        constants: Values by field id that count whatever the rows have.
        defaults: Values by field id for the fields that the rows lack.
    """

    mapping: Sequence[Any] | None
    constants: Mapping[int, Any] = field(default_factory=dict)
    defaults: Mapping[int, Any] = field(default_factory=dict)

    def table(self, rows: pyarrow.Table, columns: pyarrow.Schema) -> pyarrow.Table:
        """Return the rows with these columns, which have ids. Raises Changed if a value would."""
        tables = [columns.empty_table()]
        for batch in rows.to_batches():
            found = self._fields(batch.schema, batch.columns, len(batch), columns, self.mapping)
            pairs = zip(found, columns.types, strict=True)
            converted = [convert(pyarrow.chunked_array([values]), kind) for values, kind in pairs]
            tables.append(pyarrow.table(converted, schema=columns))
        return pyarrow.concat_tables(tables[1:] or tables)

    def names(self, given: pyarrow.Schema, columns: pyarrow.Schema) -> list[str]:
        """Return the names of the given columns that `table` needs."""
        wanted = set(map(id_of, columns))
        return [each.name for each in given if _identify(each, self.mapping)[0] in wanted]

    def _fields(
        self, given: Any, arrays: Sequence[pyarrow.Array], count: int, wanted: Any, mapping: Any
    ) -> list[pyarrow.Array]:
        known = {}
        for each, values in zip(given, arrays, strict=True):
            number, inner = _identify(each, mapping)
            known[number] = values, inner
        found = []
        for each in wanted:
            number = id_of(each)
            assert number is not None
            if number in self.constants or number not in known:
                value = self.constants.get(number, self.defaults.get(number))
                found.append(_repeated(value, each.type, count))
            else:
                found.append(self._values(*known[number], each.type))
        return found

    def _values(self, values: pyarrow.Array, mapping: Any, kind: pyarrow.DataType) -> pyarrow.Array:
        """Give nested fields their names in the table. `convert` does the rest."""
        shape = shape_of(kind)
        if not shape or shape != shape_of(values.type):
            return _leaf(values, kind)
        if shape == "struct":
            parts = self._fields(values.type, values.flatten(), len(values), kind, mapping)
            names = [each.name for each in kind]
            return pyarrow.StructArray.from_arrays(parts, names, mask=values.is_null())
        # The copy starts at offset 0, which Arrow demands of an array with a mask.
        lists = pyarrow.concat_arrays([as_list(values)])
        if shape == "list":
            items = self._values(lists.values, _named("element", mapping)[1], kind.value_type)
            return pyarrow.LargeListArray.from_arrays(lists.offsets, items, mask=lists.is_null())
        keys, items = lists.values.flatten()
        keys = self._values(keys, _named("key", mapping)[1], kind.key_type)
        items = self._values(items, _named("value", mapping)[1], kind.item_type)
        return pyarrow.MapArray.from_arrays(lists.offsets, keys, items, mask=lists.is_null())


class ByName(ById):
    """The same rules for the files of a Delta table, whose fields have only names."""

    def names(self, given: pyarrow.Schema, columns: pyarrow.Schema) -> list[str]:
        """Return the names of the given columns that `table` needs."""
        wanted = {name.lower() for name in columns.names}
        return [name for name in given.names if name.lower() in wanted]

    def _fields(
        self, given: Any, arrays: Sequence[pyarrow.Array], count: int, wanted: Any, mapping: Any
    ) -> list[pyarrow.Array]:
        known = {each.name.lower(): values for each, values in zip(given, arrays, strict=True)}
        absent = pyarrow.nulls(count)
        return [self._values(known.get(f.name.lower(), absent), None, f.type) for f in wanted]


def _identify(column: pyarrow.Field, mapping: Any) -> tuple[int | None, Any]:
    """Return a field's id, and the mapping of the fields inside it."""
    return (id_of(column), None) if mapping is None else _named(column.name, mapping)


def _named(name: str, mapping: Any) -> tuple[int | None, Any]:
    for each in mapping or ():
        if name in each.names:
            return each.field_id, each.fields
    return None, None if mapping is None else ()


def _leaf(values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
    if types.is_timestamp(values.type) and types.is_timestamp(kind):
        # The table alone says whether the numbers are in UTC. INT96 has no such flag.
        return values.cast(pyarrow.timestamp(values.type.unit, kind.tz))
    if types.is_date(values.type) and types.is_timestamp(kind):
        return values.cast(kind)
    if types.is_string(kind):
        return _as_text(values)
    is_uuid = isinstance(kind, pyarrow.BaseExtensionType) and values.type == kind.storage_type
    return values.cast(kind) if is_uuid else values


def _as_text(values: pyarrow.Array) -> pyarrow.Array:
    """Spell out times of day, nanoseconds and UUIDs, which Spark has no types for."""
    if types.is_timestamp(values.type) and values.type.unit == "ns":
        return values.cast("string")
    if types.is_time(values.type):
        return values.cast("time64[us]").cast("string")
    stored = values.storage if isinstance(values, pyarrow.ExtensionArray) else values
    if stored.type != _UUID_BYTES or not len(stored):
        return stored
    content = stored.buffers()[1].slice(16 * stored.offset, 16 * len(stored))
    buffer = pyarrow.py_buffer(content.hex().lower())
    digits = pyarrow.Array.from_buffers(pyarrow.binary(32), len(stored), [None, buffer])
    groups = (compute.binary_slice(digits.cast("binary"), *ends) for ends in _UUID_GROUPS)
    texts = compute.binary_join_element_wise(*groups, b"-").cast("string")
    return compute.if_else(stored.is_valid(), texts, None)


def _repeated(value: Any, kind: pyarrow.DataType, count: int) -> pyarrow.Array:
    if value is None:
        return pyarrow.nulls(count)
    if isinstance(value, pyarrow.Scalar):
        return _leaf(pyarrow.repeat(value, count), kind)
    if isinstance(kind, pyarrow.BaseExtensionType):
        return _repeated(getattr(value, "bytes", value), kind.storage_type, count).cast(kind)
    return pyarrow.repeat(pyarrow.scalar(value, kind), count)
