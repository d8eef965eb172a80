"""Decides which columns a frame of changes has, and where each column of its key comes from."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

import pyarrow

from windowed_addons.mirrors.changes import as_records, with_change_columns
from windowed_base.messages.errors import BadArgument
from windowed_base.messages.words import Fix
from windowed_base.rows.change_columns import RESERVED
from windowed_base.rows.schema import arrow_type

from ...decoding.flattening import arrow_columns
from ...decoding.json_values import DELETED
from ..cluster.settings import Decoding
from .settings import Keyed


class KeyField(NamedTuple):
    """A field of a record's key. `kind` is its type, in the form of `windowed_base.rows.schema`."""

    name: str
    kind: Any


@dataclass(frozen=True)
class Layout:
    """How the columns of decoded values become the columns of the changes.

    Attributes:
        value_schema: The columns of the decoded values, with any metadata.
        primary_key: The names of its columns, spelled as in the values.
        key_fields: The field of a record's key for each column of the primary key except metadata.
        deleted_column: The column of Debezium's `__deleted`, if there is one.
        keeps_deleted_column: Whether the changes have that column too.
        required_columns: The columns that were declared NOT NULL, which only a delete may lack.
    """

    value_schema: pyarrow.Schema
    primary_key: Sequence[str]
    key_fields: Mapping[str, KeyField]
    deleted_column: str | None
    keeps_deleted_column: bool
    required_columns: Sequence[str]

    @cached_property
    def key_only_columns(self) -> list[str]:
        """The columns that the records have in their keys but not in their values."""
        return [name for name in self.primary_key if name not in self.value_schema.names]

    @cached_property
    def row_schema(self) -> pyarrow.Schema:
        """The columns of a row. All are nullable, because a delete has only its key."""
        from_keys = [
            pyarrow.field(name, arrow_type(self.key_fields[name].kind))
            for name in self.key_only_columns
        ]
        from_values = [
            column.with_nullable(True)
            for column in self.value_schema
            if self.keeps_deleted_column or column.name != self.deleted_column
        ]
        return pyarrow.schema(from_keys + from_values)

    def add_change_columns(
        self, rows: pyarrow.Table, operations: Any, times: Any, unchanged: Any = None
    ) -> pyarrow.Table:
        """Turn rows into changes with these operations and times. Their positions are set later."""
        changes = with_change_columns(rows, self.primary_key, operations, None, times, unchanged)
        return as_records(changes)


def build_layout(
    keyed: Keyed,
    decoding: Decoding,
    logged_key_fields: Mapping[str, Sequence[Any]],
    *,
    log_drops_deleted: bool,
) -> Layout:
    """Return the layout of a window. Raises BadArgument if a column has a reserved name.

    Args:
        keyed: The input's arguments.
        decoding: The columns of the window's values.
        logged_key_fields: The field's name and kind for each column that only the keys have.
        log_drops_deleted: Whether `__deleted` is left out if the arguments do not decide that.
    """
    value_schema = arrow_columns(decoding.fields)
    spellings = {name.lower(): name for name in value_schema.names}
    primary_key = [spellings.get(name.lower(), name) for name in keyed.primary_key]
    for name in value_schema.names + primary_key:
        if name in RESERVED:
            raise _reserved_name_error(name, primary_key, keyed, decoding)

    key_fields = _key_fields_of_value_columns(primary_key, decoding)
    for name in primary_key:
        if name not in value_schema.names:
            key_fields[name] = KeyField(*logged_key_fields[name])

    keeps_deleted = keyed.keeps_deleted
    if keeps_deleted is None:
        keeps_deleted = not log_drops_deleted
    return Layout(
        value_schema=value_schema,
        primary_key=primary_key,
        key_fields=key_fields,
        deleted_column=spellings.get(decoding.shape.renamed(DELETED).lower()),
        keeps_deleted_column=keeps_deleted and has_deleted_field(decoding),
        required_columns=keyed.required,
    )


def has_deleted_field(decoding: Decoding) -> bool:
    """Tell whether the values have `__deleted`, other than one that the kit adds just in case."""
    name = decoding.shape.renamed(DELETED).lower()
    return any(
        field["name"].lower() == name and not field.get("metadata", {}).get("is_added")
        for field in decoding.fields
    )


def _key_fields_of_value_columns(
    primary_key: Sequence[str], decoding: Decoding
) -> dict[str, KeyField]:
    """Return the key's field for each column of the primary key that is a scalar in the values.

    That field is expected to have the same name and type as the field of the value.
    """
    source_names = {column: field for field, column in decoding.shape.rename.items()}
    kinds = {field["name"]: field["type"] for field in decoding.shaped("value")["fields"]}
    return {
        name: KeyField(source_names.get(name, name), kinds[name])
        for name in primary_key
        if isinstance(kinds.get(name), str)
    }


def _reserved_name_error(
    name: str, primary_key: list[str], keyed: Keyed, decoding: Decoding
) -> BadArgument:
    new_name = f"source{name}"
    rename = {**decoding.shape.rename, name: new_name}
    fixes = [Fix(f"call the field {new_name}", {"rename": rename})]
    if keyed.deletes is None:
        purpose = "keep its name, and stop at deletes and repeated keys"
        fixes.append(Fix(purpose, {"primary_key": None}, {"mode": "upsert"}))
    allowed = f"Frames of changes use the name {name}. Rename that field"
    return BadArgument(argument="primary_key", value=primary_key, allowed=allowed).fixed_by(*fixes)
