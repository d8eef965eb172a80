"""A table's columns by their numbers: as the catalog has them, and as a frame has them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, NamedTuple

import pyarrow
import pyarrow.types as arrow

from windowlog.rows.declared import declared_type
from windowlog.rows.widening import is_wider

# The ids of PostgreSQL's types. The integers are in the order of their sizes.
INTEGERS, TEXTS = (21, 23, 20), (25, 1043)
_NUMERICS, _INTERVALS = (1700, 1231), (1186, 1187)
_UNLIMITED = -1


class ColumnType(NamedTuple):
    """A type's id, and the number that holds its length or precision."""

    oid: int
    modifier: int

    def holds(self, other: ColumnType) -> bool:
        """Tell whether each value of the other type is one of this type too."""
        if self.oid in INTEGERS and other.oid in INTEGERS:
            return INTEGERS.index(self.oid) >= INTEGERS.index(other.oid)
        if self.oid != other.oid and not (self.oid in TEXTS and other.oid in TEXTS):
            return False
        if self.modifier in (_UNLIMITED, other.modifier):
            return True
        if other.modifier == _UNLIMITED or self.oid in _INTERVALS:
            return False
        if self.oid in _NUMERICS:
            return all(
                ours >= theirs for ours, theirs in zip(self._digits, other._digits, strict=True)
            )
        return self.modifier > other.modifier

    @property
    def _digits(self) -> tuple[int, int]:
        """Those of a numeric before and after the point. The scale has 11 bits with a sign."""
        precision, scale = divmod(self.modifier - 4, 2**16)
        scale = (scale ^ 1024) - 1024
        return precision - scale, scale


class SourceColumn(NamedTuple):
    """A column. It keeps its number for life, and no other column of the table ever gets it.

    Attributes:
        version: That of its row in the catalog. While it stays, so do the name and the type.
        type: None in a position from before types were stored.
        constant: The text of its value in the rows that are older than the column.
        kind: Only a column of the kind "read" is in the frames.
    """

    number: int
    name: str
    version: int
    type: ColumnType | None = None
    is_required: bool = False
    constant: str | None = None
    kind: Literal["read", "excluded", "generated"] = "read"


@dataclass(frozen=True, slots=True)
class Definition:
    """What the catalog says of a table. A difference shows what the change log does not.

    Attributes:
        file: The table's storage, which a rewrite replaces.
        columns: All of them, in the order of their numbers.
        last_number: The highest that a column has ever had. None in an old position.
        publication: The publication's id and version, or None if it does not exist.
        member: The id of the table's entry in it, 0 if it needs none, or None if it is left out.
            Below 0, it stands for its schema's entry and for the table's move to that schema.
        labels: What decides how the values of its enums and composite types are printed, by id.
        key_id: That of the key's constraint, or else of its index. Under another, the same columns
            may have had duplicates meanwhile, or have another order.
    """

    oid: int
    file: int
    columns: tuple[SourceColumn, ...]
    last_number: int | None
    key: tuple[str, ...]
    publication: str | None
    member: int | None
    labels: Mapping[str, str]
    key_id: int | None = None

    @property
    def columns_by_number(self) -> dict[int, SourceColumn]:
        """The columns by their numbers."""
        return {column.number: column for column in self.columns}


class FrameColumn(NamedTuple):
    """A column of a frame."""

    column: SourceColumn
    field: pyarrow.Field

    def named(self, name: str) -> FrameColumn:
        """Return it under this name."""
        return FrameColumn(self.column._replace(name=name), self.field.with_name(name))

    def has_type_of(self, other: FrameColumn) -> bool:
        """Tell whether a sink needs no other type. A user's type has another id after a restore."""
        ours, theirs = self.column.type, other.column.type
        declared = declared_type(self.field)
        if self.field.type != other.field.type or declared != declared_type(other.field):
            return False
        return ours == theirs or declared is not None or None in (ours, theirs)

    def holds(self, other: FrameColumn) -> bool:
        """Tell whether it has the other's type or a wider one, in the source and in a frame."""
        if self.has_type_of(other):
            return True
        ours, theirs = self.field.type, other.field.type
        if self.column.type is None or other.column.type is None:
            return bool(
                not arrow.is_floating(ours) and arrow.is_integer(theirs) and is_wider(ours, theirs)
            )
        return self.column.type.holds(other.column.type) and (
            ours == theirs or is_wider(ours, theirs)
        )


@dataclass(frozen=True, slots=True)
class Layout:
    """The columns of a frame by their numbers, in the frame's order, and the numbers of its key."""

    columns: Mapping[int, FrameColumn]
    key: tuple[int, ...]

    @classmethod
    def of(cls, schema: pyarrow.Schema, definition: Definition | None) -> Layout:
        """Number a schema's columns. Without a definition, their numbers match no column."""
        if definition is None:
            named = {name: SourceColumn(-at, name, 0) for at, name in enumerate(schema.names, 1)}
        else:
            named = {column.name: column for column in definition.columns}
        columns = {
            named[field.name].number: FrameColumn(named[field.name], field) for field in schema
        }
        return cls(
            columns, tuple(named[name].number for name in definition.key) if definition else ()
        )

    @property
    def schema(self) -> pyarrow.Schema:
        """The frame's schema, without the columns of a change."""
        return pyarrow.schema(each.field for each in self.columns.values())

    @property
    def key_names(self) -> tuple[str, ...]:
        """The names of the key's columns."""
        return tuple(self.columns[number].field.name for number in self.key)
