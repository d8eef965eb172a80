"""Validates the arguments that go with `primary_key`."""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from json import dumps
from typing import Any

from connectors.decoding.json_values import DELETED
from connectors.decoding.messages import AVRO, BYTES, JSON, UTF8
from connectors.kafka.cluster.settings import Decoding, any_kind, checked_registry
from connectors.kafka.registry.client import Address
from windowlog.arguments import check_choice
from windowlog.errors import BadArgument
from windowlog.rows.modes import column_names

APPLY, IGNORE = "apply", "ignore"
INT = "int"


@dataclass(frozen=True, slots=True)
class Keyed:
    """How records become changes.

    Attributes:
        form: How the records' keys are written, or None if that is to be found out.
        key_schema: Their declared type.
        required: The columns that `schema` declares NOT NULL.
        keeps_deleted: Whether the arguments make `__deleted` a column, or None if they do not say.
    """

    primary_key: tuple[str, ...]
    deletes: str | None
    form: str | None
    key_schema: Any
    registry: Address | None
    required: tuple[str, ...] = ()
    keeps_deleted: bool | None = None

    @property
    def checksum(self) -> int:
        """A number that changes with the arguments that decide what a record becomes."""
        arguments = self.primary_key, self.deletes, self.form, self.key_schema, self.required
        return zlib.crc32(dumps(arguments, sort_keys=True).encode())


def checked_keyed(
    primary_key: Any, deletes: Any, key: Any, key_schema: Any, value: Any, registry: Any
) -> Keyed | None:
    """Return None without a primary key. Raises BadArgument."""
    if primary_key is None:
        if deletes is not None or key == INT:
            argument, given = ("key", key) if deletes is None else ("deletes", deletes)
            allowed = "Also pass primary_key=, with the columns that identify a row"
            raise BadArgument(argument=argument, value=given, allowed=allowed)
        return None
    if not (names := column_names("primary_key", primary_key)):
        raise BadArgument(argument="primary_key", value=primary_key, allowed="Name a column")
    if value not in (JSON, AVRO):
        allowed = "Only records with fields have a primary key. Pass value='json' or value='avro'"
        raise BadArgument(argument="primary_key", value=primary_key, allowed=allowed)
    form = check_choice("key", key, (BYTES, UTF8, INT, JSON, AVRO))
    return Keyed(
        names,
        None if deletes is None else check_choice("deletes", deletes, (APPLY, IGNORE)),
        None if form == BYTES else form,
        any_kind("key_schema", key_schema),
        checked_registry(registry, AVRO in (form, value) or registry is not None),
    )


def value_formats(
    keyed: Keyed, value: Any, metadata: Any, key_schema: Any, registry: Any
) -> tuple[Any, Any, Any]:
    """Return `key`, `key_schema` and `schema_registry` for decoding the values.

    The whole key is decoded with them only if `metadata` makes it a column.
    """
    asked = metadata if isinstance(metadata, list | tuple | Mapping) else [metadata]
    if "key" not in asked or keyed.form in (None, INT):
        return BYTES, None, registry if value == AVRO else None
    return keyed.form, key_schema, registry if AVRO in (value, keyed.form) else None


def for_changes(keyed: Keyed, decoding: Decoding) -> tuple[Keyed, Decoding]:
    """Have the values decoded with all that a change needs, and without what a delete lacks."""
    shape, schema = decoding.shape, decoding.schema
    keeps: bool | None = None
    required: tuple[str, ...] = ()
    if schema is not None:
        keeps = True
        required = tuple(f["name"] for f in shape.kind(schema)["fields"] if not f["nullable"])
        schema = schema | {"fields": [one | {"nullable": True} for one in schema["fields"]]}
    elif DELETED in shape.rename:
        keeps = True
    if shape.columns:
        flag, listed = shape.renamed(DELETED), {name.lower() for name in shape.columns}
        keeps = flag.lower() in listed
        listed |= {name.lower() for name in (decoding.flat or {}).values()}
        more = [name for name in (*keyed.primary_key, flag) if name.lower() not in listed]
        shape = replace(shape, columns=(*shape.columns, *more))
    keyed = replace(keyed, required=required, keeps_deleted=keeps)
    return keyed, replace(decoding, schema=schema, shape=shape)
