"""The column for each of Debezium's types. A schema is in the form of Kafka Connect's JSON."""

from __future__ import annotations

from functools import partial
from typing import Any

from ....decoding.connect_types import (
    BITS,
    CLOCKS,
    DECIMAL,
    TIMES,
    VARIABLE_SCALE_DECIMAL,
    bits_text,
    clock_text,
    digits_text,
    scalar_kind,
    scaled,
)
from ....decoding.json_values import Convert, JsonOptions, Since1970, Unfit, scalar_of
from ...reading.avro_logical import Logical
from ...reading.avro_values import plain_scalar_of
from ...registry.avro_schemas import AvroSchema

_AVRO_TYPES = {"int": "int32", "long": "int64", "record": "struct", "enum": "string"}
_from_base64 = scalar_of("binary", JsonOptions())


def from_avro(schema: AvroSchema, avro: Any) -> dict[str, Any]:
    """Return the schema from which an Avro converter has made this type."""
    if isinstance(avro, list):
        [member] = (one for one in avro if one != "null")
        return from_avro(schema, member) | {"optional": "null" in avro}
    avro = schema.definition(avro)
    found = {"type": _AVRO_TYPES.get(avro["type"], avro["type"]), "name": avro.get("name")}
    found |= {key.partition(".")[2]: avro[key] for key in avro if key.startswith("connect.")}
    found |= {key: from_avro(schema, avro[key]) for key in ("items", "values") if key in avro}
    fields = avro.get("fields", ())
    return found | {"fields": [from_avro(schema, f["type"]) | {"field": f["name"]} for f in fields]}


def stored(given: Any) -> Any:
    """Return a value as it was sent, without the meaning that Avro gives it."""
    if type(given) is list:
        return list(map(stored, given))
    return given.stored if type(given) is Logical else given


class Struct:
    """Converts a row, a key or a nested value. `kinds` are those of `windowed_base.rows.schema`."""

    def __init__(self, schema: Any, options: JsonOptions) -> None:
        self.fields = {one["field"]: one for one in schema["fields"]}
        columns = {name: _column(one, options) for name, one in self.fields.items()}
        self.kinds = {name: kind for name, (kind, _) in columns.items()}
        self._converters = [(name, convert) for name, (_, convert) in columns.items()]

    def __call__(self, given: Any) -> dict[str, Any]:
        """Return the values for pyarrow, or raise Unfit."""
        row = {}
        for name, convert in self._converters:
            try:
                row[name] = _or_null(convert, given[name])
            except Unfit as why:
                why.below(f".{name}")
                raise
        return row


def _or_null(convert: Convert, given: Any) -> Any:
    return None if given is None else convert(given.stored if type(given) is Logical else given)


def _column(schema: Any, options: JsonOptions) -> tuple[Any, Convert]:
    if schema["type"] == "array":
        inner, convert = _column(schema["items"], options)
        kind = {"type": "array", "elementType": inner, "containsNull": True}
        return kind, lambda given: [_or_null(convert, one) for one in given]
    if schema["type"] == "map":
        inner, convert = _column(schema["values"], options)
        kind = {"type": "map", "keyType": "string", "valueType": inner, "valueContainsNull": True}
        return kind, lambda given: [(key, _or_null(convert, one)) for key, one in given.items()]
    if schema.get("name") == VARIABLE_SCALE_DECIMAL:
        return "string", lambda given: digits_text(_number(given["value"], given["scale"]))
    if schema["type"] == "struct":
        struct = Struct(schema, options)
        fields = [{"name": n, "type": one, "nullable": True} for n, one in struct.kinds.items()]
        return {"type": "struct", "fields": fields}, struct
    return _scalar(schema, options)


def _scalar(schema: Any, options: JsonOptions) -> tuple[str, Convert]:
    name, kind = schema.get("name"), scalar_kind(schema)
    if name == DECIMAL:
        scale = int(schema["parameters"]["scale"])
        convert: Convert = digits_text if kind == "string" else plain_scalar_of(kind, options)
        return kind, lambda given: convert(_number(given, scale))
    if name in TIMES:
        # Debezium also sends times without a zone as Connect's own Timestamp.
        kind = "date" if kind == "date" else "timestamp_ntz"
        convert = scalar_of(kind, options)
        return kind, lambda given: convert(Since1970(given, *TIMES[name]))
    if name in CLOCKS:
        return kind, partial(clock_text, CLOCKS[name])
    if name == BITS:
        return kind, lambda given: bits_text(_bytes(given), schema["parameters"]["length"])
    return kind, _bytes if kind == "binary" else plain_scalar_of(kind, options)


def _number(given: Any, scale: int) -> Any:
    """With decimal.format=NUMERIC, the value is a number already."""
    return scaled(_bytes(given), scale) if type(given) in (str, bytes) else given


def _bytes(given: Any) -> Any:
    return given if type(given) is bytes else _from_base64(given)
