"""A table's columns by their numbers: as the catalog has them, and as a frame has them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, NamedTuple

import pyarrow
import pyarrow.types as arrow

from windowed_base.rows.declared import declared_type
from windowed_base.rows.widening import holds_type

# The ids of PostgreSQL's types. The integers are in the order of their sizes.
INTEGERS = (21, 23, 20)  # smallint, integer, bigint
TEXTS = (25, 1043)  # text, varchar
_NUMERICS = (1700, 1231)  # numeric and its array
_INTERVALS = (1186, 1187)  # interval and its array
# The modifier of a type without a length or precision.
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
            whole_digits, scale = self._numeric_digits()
            other_whole_digits, other_scale = other._numeric_digits()
            return whole_digits >= other_whole_digits and scale >= other_scale
        return self.modifier > other.modifier

    def _numeric_digits(self) -> tuple[int, int]:
        """Return how many digits a numeric has before and after the decimal point."""
        precision, scale_bits = divmod(self.modifier - 4, 2**16)
        # The scale is a signed number of 11 bits.
        scale = (scale_bits ^ 1024) - 1024
        return precision - scale, scale


class SourceColumn(NamedTuple):
    """A column. It keeps its number for life, and no other column of the table ever gets it.

    Attributes:
        version: The version of its row in the catalog. A new name or type changes the version.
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
    """What the catalog says of a table. Positions store these fields by name.

    Comparing two definitions shows the migrations that the change log does not report.

    Attributes:
        file: The id of the table's storage, which a rewrite replaces.
        columns: All columns, in the order of their numbers.
        last_number: The highest number that a column has ever had. None in an old position.
        publication: The publication's id and version, or None if it does not exist.
        member: The id of the table's entry in the publication, 0 if it needs none, or None if it
            is not published. A negative number identifies both the entry of the table's schema and
            the table's move to that schema.
        labels: What decides how the values of its enums and composite types are printed, by id.
        key_id: The id of the key's constraint, or else of its index. If this id has changed, the
            key's columns may have had duplicates meanwhile, or may now sort in another order.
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
    """A column of the source, together with its field in a frame."""

    column: SourceColumn
    field: pyarrow.Field

    @property
    def name(self) -> str:
        """The column's name in the frame."""
        return str(self.field.name)

    def with_name(self, name: str) -> FrameColumn:
        """Return this column under another name."""
        return FrameColumn(self.column._replace(name=name), self.field.with_name(name))

    def has_type_of(self, other: FrameColumn) -> bool:
        """Tell whether a sink would give both columns the same type."""
        declared = declared_type(self.field)
        if self.field.type != other.field.type or declared != declared_type(other.field):
            return False
        # Equal declarations are enough, because a user's type has another id after a restore.
        if declared is not None or self.column.type is None or other.column.type is None:
            return True
        return self.column.type == other.column.type

    def holds(self, other: FrameColumn) -> bool:
        """Tell whether it has the other's type or a wider one, in the source and in a frame."""
        if self.has_type_of(other):
            return True
        frame_type = self.field.type
        other_frame_type = other.field.type
        if self.column.type is None or other.column.type is None:
            # Old positions lack the source's types. Only integers can be judged without them.
            return arrow.is_integer(other_frame_type) and holds_type(frame_type, other_frame_type)
        is_held = self.column.type.holds(other.column.type)
        return is_held and holds_type(frame_type, other_frame_type)


@dataclass(frozen=True, slots=True)
class Layout:
    """The columns of a frame by their numbers, in the frame's order, and the numbers of its key."""

    columns: Mapping[int, FrameColumn]
    key: tuple[int, ...]

    @classmethod
    def from_schema(cls, schema: pyarrow.Schema, definition: Definition | None) -> Layout:
        """Give a schema's fields the numbers that their columns have in the definition.

        Without a definition they get negative numbers, which match no real column.
        """
        key: tuple[int, ...] = ()
        if definition is None:
            by_name = {
                name: SourceColumn(number=-index, name=name, version=0)
                for index, name in enumerate(schema.names, 1)
            }
        else:
            by_name = {column.name: column for column in definition.columns}
            key = tuple(by_name[name].number for name in definition.key)
        columns = {}
        for field in schema:
            column = by_name[field.name]
            columns[column.number] = FrameColumn(column, field)
        return cls(columns, key)

    @property
    def schema(self) -> pyarrow.Schema:
        """The frame's schema, without the columns that describe a change, such as `_position`."""
        return pyarrow.schema(column.field for column in self.columns.values())

    @property
    def key_names(self) -> tuple[str, ...]:
        """The names of the key's columns."""
        return tuple(self.columns[number].field.name for number in self.key)
