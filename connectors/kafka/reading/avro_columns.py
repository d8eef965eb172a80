"""The columns that a registry's Avro schemas give, and how another schema differs from them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

import pyarrow

from windowed_base.rows.schema import schema_of, to_ddl

from ...decoding.arrow_types import map_leaves, spark_type
from ...decoding.avro_types import BRANCH, column_type
from ...decoding.json_values import path_of
from ...decoding.kinds import to_kind, to_type
from ...decoding.learner import widen
from ..registry.avro_schemas import AvroSchema, matched
from .avro_logical import defer_logical_types, unit_of
from .avro_values import Columns


def columns_of(texts: Sequence[str], unwrap: tuple[str, ...]) -> Columns:
    """Return the columns that an Avro file with this schema would have."""
    schema = AvroSchema(texts)
    kind = column_type(schema.parts)
    for key in unwrap:
        if not pyarrow.types.is_struct(kind) or kind.get_field_index(key) < 0:
            raise ValueError(f"it has no {'.'.join(unwrap)} to unwrap")
        kind = kind.field(key).type
    value = pyarrow.field("value", map_leaves(pyarrow.field("value", kind), _leaf_type))
    leaves = {path: (avro["type"], unit_of(avro)) for path, avro in schema.leaves()}
    defer_logical_types(schema)
    defaults: dict[str, Any] = {}
    records: dict[str, set[str]] = {}
    for path, record in schema.records():
        names = (record["name"], *record.get("aliases", ()))
        records.setdefault(path, set()).update(name.rpartition(".")[2] for name in names)
        for field in (one for one in record["fields"] if "default" in one):
            defaults[f"{path}.{field['name']}"] = schema.default(field["type"], field["default"])
    found = schema_of(to_ddl([value]))["fields"][0]["type"]
    alike = frozenset(record["name"] for _, record in schema.records() if record.get(BRANCH))
    renames = frozenset(schema.renames())
    return Columns(found, path_of(unwrap), defaults, renames, records, leaves, alike)


def _leaf_type(field: pyarrow.Field) -> pyarrow.DataType:
    # Spark's timestamps would lose the nanoseconds.
    is_nanos = pyarrow.types.is_timestamp(field.type) and field.type.unit == "ns"
    return pyarrow.int64() if is_nanos else spark_type(field)


def widened(
    columns: Columns, other: Columns, *, retypes: bool = False
) -> tuple[Columns, list[str]]:
    """Add the fields that only `other` has, and return their paths too.

    With `retypes`, a type becomes the wider one where `other` needs that.
    """
    renames = columns.renames | other.renames
    added: list[str] = []

    def merge(ours: Any, theirs: Any, path: str) -> Any:
        """Return our type with the fields that only theirs has."""
        if isinstance(ours, str) or isinstance(theirs, str) or ours["type"] != theirs["type"]:
            return (
                to_kind(widen(to_type(ours), to_type(theirs)))
                if retypes and isinstance(ours, str)
                else ours
            )
        if ours["type"] != "struct":
            key = "elementType" if ours["type"] == "array" else "valueType"
            return ours | {key: merge(ours[key], theirs[key], f"{path}[]")}
        left, fields = {one["name"]: one for one in theirs["fields"]}, []
        names = [one["name"] for one in ours["fields"]]
        found = {name: left[key] for name, key in matched(names, left, path, renames).items()}
        for one in ours["fields"]:
            inner = merge(one["type"], found.get(one["name"], one)["type"], f"{path}.{one['name']}")
            fields.append(one | {"type": inner})
        # No frame can have two names that differ only in case. Such records are bad.
        taken = {name.lower() for name in (*names, *(one["name"] for one in found.values()))}
        new = [one for name, one in left.items() if name.lower() not in taken]
        added.extend(f"{path}.{one['name']}" for one in new)
        return ours | {"fields": fields + new}

    kind = merge(columns.kind, other.kind, columns.path)
    return replace(
        columns,
        kind=kind,
        defaults={**other.defaults, **columns.defaults},
        renames=renames,
        alike=columns.alike | other.alike,
        records={**other.records, **columns.records},
        leaves={**other.leaves, **columns.leaves},
    ), added


def changed_leaves(columns: Columns, writer: Columns) -> Iterator[tuple[str, str]]:
    """Yield the path of each column that would change the writer's values, with the reason."""
    for path, kind in _parts(columns.kind, columns.path):
        if path in columns.leaves and path in writer.leaves:
            (_, our_unit), (base, unit) = columns.leaves[path], writer.leaves[path]
            if (kind, base) == ("float", "double"):
                yield path, "is a double, which its column of floats rounds"
            elif kind in ("integer", "long") and unit and our_unit and unit != our_unit:
                yield path, f"counts {unit} since 1970, but other records count {our_unit}"


def other_records(columns: Columns, writer: Columns) -> Iterator[tuple[str, str, str]]:
    """Yield the path, the writer's record and the reader's, where a struct gets another record."""
    for path, names in writer.records.items():
        ours = columns.records.get(path)
        if ours and _is_struct(columns, path):
            # The writer's names are a record with its aliases, or the branches of a union.
            is_union = not _is_struct(writer, path)
            if names - ours and (is_union or names.isdisjoint(ours)):
                yield path, min(names - ours), min(ours)


def _is_struct(columns: Columns, path: str) -> bool:
    return "fields" in dict(_parts(columns.kind, columns.path)).get(path, ())


def _parts(kind: Any, path: str) -> Iterator[tuple[str, Any]]:
    yield path, kind
    if isinstance(kind, str):
        return
    for one in kind.get("fields", ()):
        yield from _parts(one["type"], f"{path}.{one['name']}")
    if kind["type"] != "struct":
        yield from _parts(kind.get("elementType") or kind["valueType"], f"{path}[]")
