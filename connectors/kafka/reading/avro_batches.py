"""Decodes a batch of Avro records by columns.

The decoder of single records defines the result. Each record that might be bad, or might be read
differently here, is left to it. This also runs in Spark's tasks.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Protocol

import pyarrow
import pyarrow.compute as arrow

from windowed_base.rows.schema import arrow_type

from ...decoding.avro_types import BRANCH
from ...decoding.json_values import Convert, JsonOptions, Note, Unfit
from ..registry.avro_schemas import HEADER_BYTES, AvroSchema
from .avro_cursors import Cursors, Unproved, Vector
from .avro_logical import is_marked
from .avro_scalars import as_vector, read_scalars, shortest, texts

# Fewer records of one schema are quicker one by one.
RECORDS_MIN = 128


class Rules(Protocol):
    """How the decoder of single records converts the values of one writer's schema."""

    @property
    def options(self) -> JsonOptions:
        """The input's options."""

    @property
    def note(self) -> Callable[..., None]:
        """Takes the parts of a note that `fields` has returned."""

    def of(self, kind: Any, path: str) -> Convert:
        """Return a function that converts one value to this type, or raises Unfit."""

    def shortens(self, kind: str, path: str) -> bool:
        """Tell whether a float becomes the shortest number that is rounded to it."""

    def fields(
        self, kind: Any, path: str, branch: str | None, keys: Sequence[str]
    ) -> tuple[list[tuple[str | None, Any]], list[Note]]:
        """Return each field's key, or else None and its value, and the notes of such a record."""


def by_schema(
    column: pyarrow.Array, topics: pyarrow.Array, headers: pyarrow.Array
) -> Iterator[tuple[str, bytes, Vector, pyarrow.Array]]:
    """Yield each frequent topic and prefix or header, with its rows and their Avro data."""
    import numpy

    column, headers = column.cast(pyarrow.binary()), headers.cast(pyarrow.binary())
    marks = arrow.coalesce(headers, arrow.binary_slice(column, 0, HEADER_BYTES))
    marks, topics = marks.dictionary_encode(), topics.dictionary_encode()
    mark, topic = (as_vector(one.indices.fill_null(0)).astype("int64") for one in (marks, topics))
    has_header = as_vector(headers.is_valid())
    groups = (topic * len(marks.dictionary) + mark) * 2 + has_header
    groups[as_vector(arrow.or_(column.is_null(), topics.is_null()))] = -1
    order = groups.argsort(kind="stable")
    for rows in numpy.split(order, numpy.diff(groups[order]).nonzero()[0] + 1):
        if len(rows) >= RECORDS_MIN and groups[first := int(rows[0])] >= 0:
            data = column if len(rows) == len(column) else column.take(rows)
            if not has_header[first]:
                data = arrow.binary_replace_slice(data, 0, HEADER_BYTES, b"")
            yield topics[first].as_py(), marks[first].as_py(), rows, data


def placed(
    parts: Sequence[tuple[Vector, pyarrow.Array]], count: int, kind: pyarrow.DataType
) -> pyarrow.Array:
    """Return an array that has each part's values at its ascending indexes, and null elsewhere."""
    import numpy

    if not parts:
        return pyarrow.nulls(count, kind)
    if len(parts[0][0]) == count:
        return parts[0][1]
    which, sources = numpy.concatenate([one for one, _ in parts]), numpy.full(count, -1)
    sources[which] = numpy.arange(len(which))
    values = pyarrow.concat_arrays([one for _, one in parts])
    return values.take(pyarrow.array(sources, mask=sources < 0))


def read_batch(
    records: pyarrow.Array, schema: AvroSchema, rules: Rules, kind: Any, path: str
) -> pyarrow.Array:
    """Decode records of one schema, with null for each that is left. Unproved leaves them all."""
    cursors, reader = Cursors.at_start(schema, records), _Reader(rules)
    target = _Target(kind, path, unwrap=rules.options.unwrap)
    values = reader.read(cursors, schema.wrapped["fields"][0]["type"], target)
    cursors.leave(cursors.at != cursors.end)
    for rows, notes in reader.notes:
        for note in () if cursors.is_left[rows].all() else notes:
            rules.note(*note)
    if not cursors.is_left.any():
        return values
    return values.take(pyarrow.array(cursors.rows, mask=cursors.is_left))


@dataclass(frozen=True, slots=True)
class _Target:
    """A part of the columns. `unwrap` leads to it, and `within` names the records around it."""

    kind: Any
    path: str
    nullable: bool = True
    within: tuple[str, ...] = ()
    unwrap: tuple[str, ...] = ()


class _Reader:
    """Reads one value at each cursor. `notes` count if one of their rows is not left in the end."""

    def __init__(self, rules: Rules) -> None:
        self._rules = rules
        self.notes: list[tuple[Vector, list[Note]]] = []

    def read(self, cursors: Cursors, avro: Any, target: _Target) -> pyarrow.Array:
        """Return the values in the target's type, or raise Unproved."""
        avro, kind = cursors.definition(avro, target.within), target.kind
        if isinstance(avro, list):
            return self._union(cursors, avro, target)
        if avro["type"] == "null":
            if not target.nullable:
                raise Unproved
            return pyarrow.nulls(len(cursors), arrow_type(kind))
        if target.unwrap:
            inner = replace(target, unwrap=target.unwrap[1:])
            return self._fields(cursors, avro, {target.unwrap[0]: inner}, target)[target.unwrap[0]]
        if isinstance(kind, str):
            return self._scalar(cursors, avro, target)
        if kind["type"] == "struct" and kind["fields"]:
            return self._struct(cursors, avro, target)
        if kind["type"] != avro["type"] or kind.get("keyType", "string") != "string":
            raise Unproved
        return self._collection(cursors, avro, target)

    def _union(self, cursors: Cursors, union: list[Any], target: _Target) -> pyarrow.Array:
        parts = []
        for member, which, inner in cursors.branches(union):
            try:
                if member != "null" or not target.nullable:
                    parts.append((which, self.read(inner, member, target)))
            except Unproved:
                cursors.leave(which)
        return placed(parts, len(cursors), arrow_type(target.kind))

    def _fields(
        self, cursors: Cursors, avro: Any, wanted: dict[str, _Target], target: _Target
    ) -> dict[str, pyarrow.Array]:
        """Read these fields of a record, and pass the others."""
        if not wanted.keys() <= set(_keys(avro)):
            raise Unproved
        found, within = {}, (*target.within, avro["name"])
        for field in avro["fields"]:
            if (name := field["name"]) in wanted:
                found[name] = self.read(
                    cursors, field["type"], replace(wanted[name], within=within)
                )
            else:
                cursors.skip(field["type"], within)
        return found

    def _struct(self, cursors: Cursors, avro: Any, target: _Target) -> pyarrow.Array:
        keys = _keys(avro)
        branch = avro["name"] if is_marked(avro) else None
        if branch and avro.get(BRANCH):
            keys.insert(0, BRANCH)
        try:
            sources, notes = self._rules.fields(target.kind, target.path, branch, keys)
        except Unfit:
            raise Unproved from None
        self.notes.append((cursors.rows, notes))
        wanted = {
            key: _Target(one["type"], f"{target.path}.{one['name']}", one["nullable"])
            for one, (key, _) in zip(target.kind["fields"], sources, strict=True)
            if key is not None
        }
        found, fields = self._fields(cursors, avro, wanted, target), list(arrow_type(target.kind))
        arrays = [
            pyarrow.array([value], one.type).take(cursors.rows * 0) if key is None else found[key]
            for one, (key, value) in zip(fields, sources, strict=True)
        ]
        return pyarrow.StructArray.from_arrays(arrays, fields=fields)

    def _collection(self, cursors: Cursors, avro: Any, target: _Target) -> pyarrow.Array:
        """Find where the items of arrays or maps start, and then read them all at once."""
        import numpy

        owners, starts = cursors.items(avro, target.within)
        order = owners.argsort(kind="stable")
        order = order[cursors.are_good()[owners[order]]]
        owners, kind, path = owners[order], target.kind, f"{target.path}[]"
        items = cursors.only(owners, starts[order])
        offsets = pyarrow.array(owners.searchsorted(numpy.arange(len(cursors) + 1)), "int32")
        if avro["type"] == "array":
            inner = _Target(kind["elementType"], path, kind["containsNull"], target.within)
            values = self._items(items, avro["items"], inner)
            return pyarrow.ListArray.from_arrays(offsets, values, arrow_type(kind))
        keys = texts(items, items.since(items.sized({"type": "string"})))
        # The last value of a repeated key would have to take the place of the first.
        codes = numpy.sort(owners * len(keys) + as_vector(keys.dictionary_encode().indices))
        cursors.leave(codes[1:][codes[1:] == codes[:-1]] // max(len(keys), 1))
        inner = _Target(kind["valueType"], path, kind["valueContainsNull"], target.within)
        values = self._items(items, avro["values"], inner)
        return pyarrow.MapArray.from_arrays(offsets, keys, values, arrow_type(kind))

    def _items(self, items: Cursors, avro: Any, target: _Target) -> pyarrow.Array:
        if len(items):
            try:
                return self.read(items, avro, target)
            except Unproved:
                items.leave(slice(None))
        return pyarrow.nulls(len(items), arrow_type(target.kind))

    def _scalar(self, cursors: Cursors, avro: Any, target: _Target) -> pyarrow.Array:
        rules, kind = self._rules, target.kind
        if not rules.shortens(kind, target.path):
            found = read_scalars(cursors, avro, kind, rules.options)
            if found is not None:
                return found
        elif (avro["type"], kind) == ("float", "double") and not is_marked(avro):
            return shortest(cursors, rules.of(kind, target.path))
        # Anything else, such as an enum, is converted one by one, but each distinct value once.
        start = cursors.at.copy()
        cursors.skip(avro, target.within)
        good = cursors.are_good().nonzero()[0]
        encoded = cursors.only(good).since(start[good]).dictionary_encode()
        convert = rules.of(kind, target.path)
        given = _values(encoded.dictionary, avro, cursors.schema)
        found = pyarrow.array([_or_null(convert, one) for one in given], arrow_type(kind))
        found = found.take(encoded.indices)
        cursors.leave(good[as_vector(found.is_null())])
        return placed([(good, found)], len(cursors), found.type)


def _keys(avro: Any) -> list[str]:
    keys = [field["name"] for field in avro.get("fields", ())]
    if avro["type"] != "record" or len({BRANCH, *keys}) <= len(keys):
        raise Unproved
    return keys


def _values(encoded: pyarrow.Array, avro: Any, schema: AvroSchema) -> Any:
    """Have fastavro read whole values of one type, as the items of an array."""
    import fastavro

    stream = io.BytesIO()
    fastavro.schemaless_writer(stream, "long", len(encoded))
    stream.writelines([*encoded.to_pylist(), b"\0"])
    stream.seek(0)
    array = {"name": "value", "type": {"type": "array", "items": avro}}
    record: Any = fastavro.schemaless_reader(
        stream, schema.wrapped | {"fields": [array]}, None, handle_unicode_errors="surrogateescape"
    )
    return record["value"]


def _or_null(convert: Convert, given: Any) -> Any:
    # The value may be from a damaged record, which is otherwise rejected before any conversion.
    with suppress(Exception):
        found = convert(given)
        if type(found) is str:
            found.encode()
        return found
    return None
