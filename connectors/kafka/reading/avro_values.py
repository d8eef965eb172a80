"""Decode Avro in Confluent's framing, and convert each writer's values to the input's columns.

This also runs in Spark's tasks. A value of another type than its column is converted by the rules
for JSON. Sinks store the rejection reasons, so rewording one changes a replay's rows.
"""

from __future__ import annotations

import io
import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any

from connectors.decoding.avro_types import as_text
from connectors.decoding.json_values import (
    Convert,
    JsonOptions,
    NotFinite,
    OtherNumber,
    Unfit,
    WholeNumber,
    other_type,
    scalar_of,
)
from connectors.kafka.registry.avro_schemas import HEADER_BYTES, AvroSchema
from connectors.kafka.registry.client import Registry

NO_FASTAVRO = "<fastavro is not installed>"
_FIRST_DAY = date(1970, 1, 1)
# Values that a column takes as they are.
_SAME = {
    "string": str,
    "binary": bytes,
    "boolean": bool,
    "double": float,
    "long": int,
    "date": date,
}


@dataclass(frozen=True, slots=True)
class Columns:
    """The type of a decoded key or value, in the form of `windowlog.schema`.

    `defaults` has the values of fields that a writer's schema lacks, by paths such as ".a[].b".
    """

    kind: Any
    defaults: Mapping[str, Any] = field(default_factory=dict)


class AvroDecoder:
    """Decodes bytes to `columns`. Maps are dicts for Spark, or with `pairs` lists for pyarrow."""

    def __init__(
        self, registry: Registry, columns: Columns, options: JsonOptions, pairs: bool
    ) -> None:
        self._given = registry, columns, options, pairs
        self._registry, self._unwrap = registry, options.unwrap
        self._convert = _Converters(columns.defaults, options, pairs).of(columns.kind, "")
        fields = () if isinstance(columns.kind, str) else columns.kind.get("fields", ())
        self._names = {one["name"].lower() for one in fields}
        # Each id's schema, or the reason why its records are bad.
        self._writers: dict[int, AvroSchema | str] = {}

    def __reduce__(self) -> tuple[object, ...]:
        return AvroDecoder, self._given

    def __call__(self, data: bytes | None) -> tuple[Any, str | None]:
        """Return the value or the rejection reason. RegistryError passes through."""
        if data is None:
            return None, None
        try:
            return self._row(self._read(bytes(data))), None
        except Unfit as why:
            return None, str(why)

    def _read(self, data: bytes) -> Any:
        try:
            import fastavro
        except ImportError:
            raise ImportError(NO_FASTAVRO) from None

        schema_id = int.from_bytes(data[1:HEADER_BYTES], signed=True)
        if len(data) < HEADER_BYTES or data[0] != 0 or schema_id < 0:
            raise Unfit("does not start with a zero byte and a schema id")
        if schema_id not in self._writers:
            self._writers[schema_id] = self._writer(schema_id)
        writer = self._writers[schema_id]
        if isinstance(writer, str):
            raise Unfit(f"has the schema id {schema_id}, {writer}")
        if writer.parts[-1] in ("bytes", {"type": "bytes"}):  # Confluent omits their length.
            return data[HEADER_BYTES:]
        stream = io.BytesIO(data[HEADER_BYTES:])
        try:
            record: Any = fastavro.schemaless_reader(stream, writer.wrapped, None)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (wrong bytes make fastavro raise any class)
            raise Unfit(f"cannot be read as Avro with its schema {schema_id}") from None
        if stream.read(1):
            raise Unfit(f"has more bytes than its schema {schema_id} describes")
        return record["value"]

    def _writer(self, schema_id: int) -> AvroSchema | str:
        stored = self._registry.schema(schema_id)
        if stored is None:
            return "which the registry does not have"
        if stored.format != "AVRO":
            return f"which is {stored.format}, not Avro"
        try:
            schema = AvroSchema(stored.texts)
        except ValueError:
            return "which is not a valid Avro schema"
        schema.keep_all_digits()
        return schema

    def _row(self, value: Any) -> Any:
        for key in self._unwrap:
            if value is None:
                break
            if type(value) is not dict or key not in value:
                raise Unfit(f"has no {'.'.join(self._unwrap)} to unwrap")
            value = value[key]
        if self._names and type(value) is dict and self._names.isdisjoint(map(str.lower, value)):
            raise Unfit("has none of the expected fields")
        return None if value is None else self._convert(value)


@dataclass(frozen=True, slots=True)
class _Converters:
    """Builds functions that convert a value other than null to a type, or raise Unfit."""

    defaults: Mapping[str, Any]
    options: JsonOptions
    pairs: bool

    def of(self, kind: Any, path: str) -> Convert:
        if isinstance(kind, str):
            return _scalar(kind, self.options)
        if kind["type"] == "struct":
            return self._struct(kind, path)
        is_array = kind["type"] == "array"
        inner = self.of(kind["elementType" if is_array else "valueType"], f"{path}[]")
        nullable = kind["containsNull" if is_array else "valueContainsNull"]

        def array(given: Any) -> list[Any]:
            if type(given) is not list:
                raise other_type(_as_json(given), "an array")
            return [_part(one, inner, nullable, f"[{n}]") for n, one in enumerate(given)]

        def mapping(given: Any) -> Any:
            if type(given) is not dict:
                raise other_type(_as_json(given), "a map")
            found = {key: _part(one, inner, nullable, "[…]") for key, one in given.items()}
            return list(found.items()) if self.pairs else found

        return array if is_array else mapping

    def _struct(self, kind: Any, path: str) -> Convert:
        fields = [
            (one["name"], self.of(one["type"], f"{path}.{one['name']}"), one["nullable"])
            for one in kind["fields"]
        ]

        def absent(name: str, given: dict[str, Any], nullable: bool) -> Any:
            if any(key.lower() == name.lower() for key in given):
                raise Unfit("is there in other upper and lower case", f".{name}")
            if not nullable:
                raise Unfit("is missing", f".{name}")
            return self.defaults.get(f"{path}.{name}")

        def convert(given: Any) -> dict[str, Any]:
            if type(given) is not dict:
                raise other_type(_as_json(given), "a record")
            found = {}
            for name, inner, nullable in fields:
                one = given[name] if name in given else absent(name, given, nullable)
                found[name] = _part(one, inner, nullable, "." + name)
            return found

        return convert


def _part(given: Any, convert: Convert, nullable: bool, step: str) -> Any:
    if given is None:
        if not nullable:
            raise Unfit("is null, which it may not be", step)
        return None
    try:
        return convert(given)
    except Unfit as why:
        why.below(step)
        raise


def _scalar(kind: str, options: JsonOptions) -> Convert:
    if kind == "json":
        return lambda given: json.dumps(given, ensure_ascii=False, default=as_text)
    same, from_json = _SAME.get(kind), scalar_of(kind, options)

    def convert(given: Any) -> Any:
        found = type(given)
        if found is same:
            return given
        if found is datetime and kind == ("timestamp" if given.tzinfo else "timestamp_ntz"):
            return given
        if kind == "string":
            return _utf8(given) if found is bytes else as_text(given)
        if kind == "binary" and found is str:
            return given.encode()
        if kind == "binary" or found is bytes:
            raise Unfit("is bytes" if found is bytes else "is not bytes")
        if kind == "date" and found is int:
            return _day(given)
        return from_json(_as_json(given))

    return convert


def _utf8(given: bytes) -> str:
    try:
        return given.decode()
    except UnicodeDecodeError:
        raise Unfit("is not UTF-8") from None


def _day(number: int) -> date:
    try:
        return _FIRST_DAY + timedelta(days=number)
    except OverflowError:
        raise Unfit("is outside of date, as days since 1970") from None


def _as_json(given: Any) -> Any:
    """Return the value as the JSON parser would, had the sender written JSON."""
    if type(given) is int:
        return WholeNumber(given)
    if type(given) is float:
        return OtherNumber(given) if math.isfinite(given) else NotFinite(json.dumps(given))
    if type(given) is Decimal:
        text = f"{given:f}"
        return OtherNumber(text) if "." in text else WholeNumber(text)
    if type(given) is dict and [(k, type(v)) for k, v in given.items()] == _VARIABLE_SCALE:
        return OtherNumber(f"{int.from_bytes(given['value'], signed=True)}e{-given['scale']}")
    return given if isinstance(given, bool | str | dict | list) else str(given)


# Debezium's record for a NUMERIC column that declares no scale.
_VARIABLE_SCALE = [("scale", int), ("value", bytes)]
