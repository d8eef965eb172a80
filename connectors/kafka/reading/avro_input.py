"""The columns and decoders of a KafkaInput that reads Avro.

Columns that the user does not declare come from the subject's latest version when the first window
is planned. Every position keeps that schema's id, so later windows and replays have the same ones.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import cached_property
from typing import Any

import pyarrow

from connectors.decoding.arrow_types import map_leaves, spark_type
from connectors.decoding.avro_types import column_type
from connectors.decoding.messages import AVRO
from connectors.kafka.cluster.settings import Settings
from connectors.kafka.errors import AvroMissing, ColumnsUnknown, NewerSchema
from connectors.kafka.reading.avro_values import NO_FASTAVRO, AvroDecoder, Columns
from connectors.kafka.registry.avro_schemas import AvroSchema
from connectors.kafka.registry.client import Registry
from connectors.kafka.registry.connection import connect, explain_registry_error, explaining
from windowlog.errors import BadArgument, KitError, warn
from windowlog.schema import arrow_type, schema_of, to_ddl
from windowlog.values import Json

logger = logging.getLogger(__name__)

# The key of a position that has the schema ids, as in {"value": 7}.
_IDS = "schema_ids"
_ARGUMENTS = {"key": "key_schema", "value": "schema"}


def with_ids_of(end: Json, earlier: Json) -> Json:
    """Return position `end` with the schema ids of an earlier position."""
    ids = _ids(earlier)
    return {**end, _IDS: ids} if ids and isinstance(end, dict) else end


def _ids(position: Any) -> dict[str, Any]:
    return dict((position or {}).get(_IDS, {}))


class AvroInput:
    """One run's use of the registry. A role is "key" or "value"."""

    def __init__(self, settings: Settings, name: str) -> None:
        assert settings.decoding.registry is not None, "checked on construction"
        self._settings, self._name, self._address = settings, name, settings.decoding.registry
        decoding = settings.decoding
        self._given = {role: decoding.kind(role) for role in decoding.roles(AVRO)}
        self._options = {"key": replace(decoding.json, unwrap=()), "value": decoding.json}
        self._latest: dict[str, int | None] = {}
        self._derived: dict[tuple[str, int], Columns] = {}
        self._compared: set[str] = set()

    @cached_property
    def _registry(self) -> Registry:
        return connect(self._address, self._settings.stall_timeout_s)

    def explaining(self) -> AbstractContextManager[None]:
        """Report the registry's failures inside this block as the kit's errors."""
        return explaining(self._address, f"Input {self._name}")

    def explain(self, error: Exception) -> KitError | None:
        """Translate a task's error about the registry or fastavro."""
        if f"ImportError: {NO_FASTAVRO}" in str(error):
            return AvroMissing(where="the executors")
        return explain_registry_error(error, self._address, f"Input {self._name}")

    def pinned(self, end: Json, after: Json) -> Json:
        """Return position `end` with the ids of the schemas that give the columns."""
        ids = {role: self._id(role, after) for role, kind in self._given.items() if kind is None}
        for role, schema_id in ids.items():
            self._derive(role, schema_id)  # A schema without usable columns must not be logged.
        return with_ids_of(end, {_IDS: {**ids}})

    def columns(self, end: Json) -> dict[str, Columns]:
        """Return the columns of the window that ends at this position."""
        found = {role: Columns(kind) for role, kind in self._given.items() if kind is not None}
        for role in self._given.keys() - found.keys():
            schema_id = self._id(role, end)
            found[role] = self._derive(role, schema_id)
            self._compare_with_latest(role, schema_id)
        return found

    def decoder(self, role: str, columns: Columns, *, in_tasks: bool) -> AvroDecoder:
        """Return a decoder for one window. It asks only once about an id that does not exist."""
        registry = replace(self._registry, waiting=None) if in_tasks else self._registry
        return AvroDecoder(registry, columns, self._options[role], not in_tasks)

    def _id(self, role: str, position: Json) -> int:
        schema_id = _ids(position).get(role)
        if schema_id is None and (schema_id := self._latest_id(role)) is None:
            raise self._unknown(role, "the subject does not exist yet")
        return int(schema_id)

    def _latest_id(self, role: str) -> int | None:
        if role not in self._latest:
            with self.explaining():
                self._latest[role] = self._registry.latest_id(self._subject(role))
        return self._latest[role]

    def _subject(self, role: str) -> str:
        return f"{self._settings.topics[0]}-{role}"

    def _derive(self, role: str, schema_id: int) -> Columns:
        if (role, schema_id) not in self._derived:
            with self.explaining():
                stored = self._registry.schema(schema_id)
            if stored is None or stored.format != "AVRO":
                raise self._unknown(role, f"the registry has no Avro schema {schema_id}")
            try:
                columns = _columns_of(AvroSchema(stored.texts), self._options[role].unwrap)
            except (ValueError, LookupError, TypeError) as error:
                why = error.values["allowed"] if isinstance(error, BadArgument) else error
                raise self._unknown(role, f"schema {schema_id} is unsuitable ({why})") from None
            self._derived[role, schema_id] = columns
        return self._derived[role, schema_id]

    def _compare_with_latest(self, role: str, schema_id: int) -> None:
        """Warn once in a run, because new fields would otherwise be dropped unnoticed."""
        if role in self._compared:
            return
        latest = self._latest_id(role)
        self._compared.add(role)
        try:
            kind = None if latest is None else self._derive(role, latest).kind
        except ColumnsUnknown:
            return
        if kind not in (None, self._derive(role, schema_id).kind):
            ddl = to_ddl([pyarrow.field("_", arrow_type(kind))]).removeprefix("_ ")
            text = (
                f"Input {self._name} keeps the columns of schema {schema_id}, but the latest"
                f" version of subject {self._subject(role)} has others. To read those, pass"
                f" {_ARGUMENTS[role]}={ddl!r}."
            )
            logger.warning(text)
            warn(NewerSchema(text))

    def _unknown(self, role: str, reason: str) -> ColumnsUnknown:
        return ColumnsUnknown(
            input=self._name,
            subject=self._subject(role),
            url=self._address.url,
            reason=reason,
            argument=_ARGUMENTS[role],
        )


def _columns_of(schema: AvroSchema, unwrap: tuple[str, ...]) -> Columns:
    """Return the columns that an Avro file with this schema would have."""
    kind = column_type(schema.parts)
    for key in unwrap:
        if not pyarrow.types.is_struct(kind) or kind.get_field_index(key) < 0:
            raise ValueError(f"it has no {'.'.join(unwrap)} to unwrap")
        kind = kind.field(key).type
    value = pyarrow.field("value", map_leaves(pyarrow.field("value", kind), _leaf_type))
    prefix = "".join(f".{key}" for key in unwrap)
    defaults = {
        path.removeprefix(prefix): default
        for path, default in _defaults(schema, schema.parts[-1], "", ())
        if path.startswith((f"{prefix}.", f"{prefix}["))
    }
    return Columns(schema_of(to_ddl([value]))["fields"][0]["type"], defaults)


def _leaf_type(field: pyarrow.Field) -> pyarrow.DataType:
    # Spark's timestamps would lose the nanoseconds.
    is_nanos = pyarrow.types.is_timestamp(field.type) and field.type.unit == "ns"
    return pyarrow.int64() if is_nanos else spark_type(field)


def _defaults(
    schema: AvroSchema, avro: Any, path: str, within: tuple[str, ...]
) -> Iterator[tuple[str, Any]]:
    """Yield the path and default of each field that has one. `within` stops a recursion."""
    avro = schema.definition(avro)
    if isinstance(avro, list):
        for member in avro:
            yield from _defaults(schema, member, path, within)
    elif avro["type"] in ("array", "map"):
        yield from _defaults(schema, avro.get("items") or avro["values"], f"{path}[]", within)
    elif "fields" in avro and avro["name"] not in within:
        for field in avro["fields"]:
            inner = f"{path}.{field['name']}"
            if field.get("default") is not None:
                yield inner, schema.default(field["type"], field["default"])
            yield from _defaults(schema, field["type"], inner, (*within, avro["name"]))
