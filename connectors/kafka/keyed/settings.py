"""Validates the arguments that go with `primary_key`."""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from json import dumps
from typing import Any

from windowed_base.arguments import check_choice
from windowed_base.messages.errors import BadArgument
from windowed_base.rows.modes import column_names

from ...decoding.json_values import DELETED
from ...decoding.messages import AVRO, BYTES, JSON, UTF8
from ..cluster.settings import (
    INT,
    KEEP,
    NULL,
    REPORT,
    Decoding,
    Formats,
    any_kind,
    checked_registry,
)
from ..registry.client import Address

# The values of the argument `deletes`.
APPLY = "apply"
IGNORE = "ignore"
# As `primary_key`, this stands for all fields of the records' keys.
RECORD_KEY = "@record_key"


@dataclass(frozen=True, slots=True)
class Keyed:
    """How records become changes.

    Attributes:
        primary_key: The columns that identify a row, or only RECORD_KEY.
        deletes: APPLY, IGNORE, or None if a delete is a bad record.
        form: How the records' keys are written, or None if that is to be found out.
        key_schema: The declared type of the keys, or None.
        registry: The schema registry for keys in Avro.
        required: The columns that `schema` declares NOT NULL.
        keeps_deleted: Whether the arguments make `__deleted` a column, or None if they do not say.
        missing_fields: As in `Decoding`.
    """

    primary_key: tuple[str, ...]
    deletes: str | None
    form: str | None
    key_schema: Any
    registry: Address | None
    required: tuple[str, ...] = ()
    keeps_deleted: bool | None = None
    missing_fields: str = REPORT

    @property
    def takes_record_key(self) -> bool:
        """Whether the records' keys must name the columns of the primary key."""
        return self.primary_key == (RECORD_KEY,)

    @property
    def describes_keys(self) -> bool:
        """Whether the user has declared the form or the type of the records' keys."""
        return bool(self.form or self.key_schema)

    @property
    def checksum(self) -> int:
        """A number that changes with the arguments that decide what a record becomes."""
        arguments = self.primary_key, self.deletes, self.form, self.key_schema, self.required
        return zlib.crc32(dumps(arguments, sort_keys=True).encode())


def checked_keyed(given: Formats, *, primary_key: Any, deletes: Any, missing_fields: Any) -> Keyed:
    """Check these arguments of KafkaInput, or raise BadArgument."""
    names = column_names("primary_key", primary_key)
    if not names:
        raise BadArgument(argument="primary_key", value=primary_key, allowed="Name a column")
    if RECORD_KEY in names and len(names) > 1:
        allowed = f"Pass either {RECORD_KEY} or the names of columns"
        raise BadArgument(argument="primary_key", value=primary_key, allowed=allowed)
    if missing_fields is not None:
        missing_fields = check_choice("missing_fields", missing_fields, (KEEP, NULL))
    if given.value not in (JSON, AVRO):
        allowed = "Only records with fields have a primary key. Pass value='json' or value='avro'"
        raise BadArgument(argument="primary_key", value=primary_key, allowed=allowed)
    form = check_choice("key", given.key, (BYTES, UTF8, INT, JSON, AVRO))
    uses_registry = AVRO in (form, given.value) or given.registry is not None
    return Keyed(
        primary_key=names,
        deletes=None if deletes is None else check_choice("deletes", deletes, (APPLY, IGNORE)),
        form=None if form == BYTES else form,
        key_schema=any_kind("key_schema", given.key_schema),
        registry=checked_registry(given.registry, uses_registry),
        missing_fields=missing_fields or REPORT,
    )


def value_formats(keyed: Keyed, given: Formats) -> Formats:
    """Return the arguments for decoding the values, whose fields become the columns.

    The whole key is decoded with them only if `metadata` makes it a column.
    """
    metadata = given.metadata
    metadata_names = metadata if isinstance(metadata, list | tuple | Mapping) else [metadata]
    decodes_key = "key" in metadata_names and keyed.form not in (None, INT)
    key_format = keyed.form if decodes_key else BYTES
    return replace(
        given,
        key=key_format,
        key_schema=given.key_schema if decodes_key else None,
        registry=given.registry if AVRO in (given.value, key_format) else None,
        flatten=given.flatten or True,
    )


def adapt_to_changes(keyed: Keyed, decoding: Decoding) -> tuple[Keyed, Decoding]:
    """Return both settings, adapted so that upserts and deletes can be decoded.

    A delete may lack any field, so all fields become nullable and `Keyed` notes the required ones.
    The primary key and `__deleted` are decoded even if `columns` does not list them.
    """
    keyed = replace(keyed, keeps_deleted=_keeps_deleted_column(decoding))
    shape = decoding.shape
    schema = decoding.schema
    if schema is not None:
        columns = shape.kind(schema)["fields"]
        required = tuple(column["name"] for column in columns if not column["nullable"])
        keyed = replace(keyed, required=required)
        schema = schema | {"fields": [field | {"nullable": True} for field in schema["fields"]]}
    if shape.columns:
        metadata_columns = (decoding.flat or {}).values()
        listed = {name.lower() for name in (*shape.columns, *metadata_columns)}
        key_columns = () if keyed.takes_record_key else keyed.primary_key
        needed = (*key_columns, shape.renamed(DELETED))
        unlisted = [name for name in needed if name.lower() not in listed]
        shape = replace(shape, columns=(*shape.columns, *unlisted))
    return keyed, replace(decoding, schema=schema, shape=shape, missing_fields=keyed.missing_fields)


def _keeps_deleted_column(decoding: Decoding) -> bool | None:
    """Tell whether the arguments keep a field `__deleted` as a column. None leaves that open."""
    shape = decoding.shape
    if shape.columns:
        return shape.renamed(DELETED).lower() in {name.lower() for name in shape.columns}
    if decoding.schema is not None or DELETED in shape.rename:
        return True
    return None
