"""What a source database declares of a column beyond its Arrow type, kept in the field's metadata.

Spark has no uuid, jsonb or interval, so such values travel as text. The declaration travels beside
them, and a sink that creates a table gives the column that type again.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from dataclasses import field as dataclass_field

import pyarrow

from windowed_base.messages.errors import tell

_TYPE = b"windowed.type"
_KEY = b"windowed.key"
_TRAIT = b"windowed.trait"
_MARKS = _TYPE, _KEY, _TRAIT
# The traits. Positions store them.
ENUM = "enum"
IGNORES_CASE = "ignores case"
# MariaDB's JSON is a checked text, and so keeps numbers that MySQL's would round.
MARIADB_JSON = "json text"
JSON_TYPES = ("json", "jsonb", MARIADB_JSON)


@dataclass(frozen=True, slots=True)
class Declared:
    """A column's type in its source.

    Attributes:
        database: "postgresql", "mysql" (also for MariaDB), "duckdb" or "sqlite".
        type: The type as that database prints it, in lower case, such as "numeric", "uuid",
            "time(3) without time zone" or "jsonb[]". A domain is given as its base type. It comes
            from another system, so a sink looks it up and never pastes it into a statement.
        trait: How the source compares the values, if the type's name does not show that.
    """

    database: str
    type: str
    trait: str = dataclass_field(default="", compare=False)

    @property
    def is_decimal(self) -> bool:
        """Whether the values are exact numbers, which travel as text if they may be too long."""
        return self.type.startswith(("numeric", "decimal"))


def with_declared(field: pyarrow.Field, declared: Declared) -> pyarrow.Field:
    """Return the field with its source's type."""
    typed = _with(field, _TYPE, f"{declared.database}:{declared.type}")
    return _with(typed, _TRAIT, declared.trait) if declared.trait else typed


def declared_type(field: pyarrow.Field) -> Declared | None:
    """Return the type that the field has in its source, if it carries one."""
    marks = field.metadata or {}
    database, colon, name = marks.get(_TYPE, b"").decode().partition(":")
    return Declared(database, name, marks.get(_TRAIT, b"").decode()) if colon else None


def with_key_position(field: pyarrow.Field, position: int) -> pyarrow.Field:
    """Return the field as a column of its source's primary key, counted from 0."""
    return _with(field, _KEY, str(position))


def declared_key(schema: pyarrow.Schema) -> list[str]:
    """Return the columns that are marked as their source's primary key, in its order."""
    marked = [field for field in schema if _KEY in (field.metadata or {})]
    return [field.name for field in sorted(marked, key=lambda field: int(field.metadata[_KEY]))]


def has_declarations(schema: pyarrow.Schema) -> bool:
    """Tell whether any column carries its source's type."""
    return any(map(declared_type, schema))


def with_declarations(schema: pyarrow.Schema, source: pyarrow.Schema) -> pyarrow.Schema:
    """Return `schema` with what `source` declares of the same columns, and with nothing else."""
    marks = {field.name: field.metadata or {} for field in source}
    fields = []
    for field in schema:
        kept = {name: one for name, one in (field.metadata or {}).items() if name not in _MARKS}
        kept |= {name: one for name, one in marks.get(field.name, {}).items() if name in _MARKS}
        fields.append(field.with_metadata(kept) if kept else field.remove_metadata())
    return pyarrow.schema(fields, schema.metadata)


def without_declarations(schema: pyarrow.Schema) -> pyarrow.Schema:
    """Return the schema without its source's types and key."""
    return with_declarations(schema, pyarrow.schema([]))


def tell_of_decimals_as_text(where: str, schema: pyarrow.Schema, known: Collection[str]) -> None:
    """Name the new columns that files with typed columns store as text, though they are numbers."""
    new = (field for field in schema if field.type == "string" and field.name not in known)
    if names := [f.name for f in new if (declared := declared_type(f)) and declared.is_decimal]:
        tell(
            f"Column {', '.join(names)} of {where} is text, because no type of this format holds"
            " every number that its source allows. Cast it to compare or add it."
        )


def _with(field: pyarrow.Field, name: bytes, value: str) -> pyarrow.Field:
    return field.with_metadata({**(field.metadata or {}), name: value.encode()})
