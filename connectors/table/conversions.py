"""The step after reading, in which a table's columns may get other types.

The classes here leave all columns as they were read. The add-on in `copies/meaning/` has subclasses
that give a copy's columns the types that their values mean.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from windowed_base.rows.change_columns import with_current_key
from windowed_base.rows.pieces import map_slices
from windowed_base.rows.unfit import is_mixed, mixed, unmixed

if TYPE_CHECKING:
    from windowed_base.contracts import InputContext
    from windowed_base.model.values import Json

# The position of a job that converts its columns has an entry with this name.
MARK = "meaning"


@dataclass(frozen=True, slots=True)
class Conversion:
    """The `field` that a column gets, and the function that converts its values or items."""

    field: pyarrow.Field
    convert: Callable[[pyarrow.Array, pyarrow.DataType], pyarrow.Array]

    def apply(self, values: pyarrow.Array) -> pyarrow.Array:
        """Return the converted values."""
        kind = self.field.type
        if not arrow.is_list(kind):
            return self.convert(values, kind)
        # This drops the items outside of a slice, which may not fit.
        lists = pyarrow.concat_arrays([values])
        items = self.convert(lists.values, kind.value_type)
        return pyarrow.ListArray.from_arrays(lists.offsets, items, kind, mask=lists.is_null())


Conversions = Mapping[str, Conversion]
# Returns the places of the few values that decide a column's type. -1 stands for no place.
FindSamples = Callable[[pyarrow.Array], list[int]]


class FrameConverter:
    """Converts one frame of one window."""

    __slots__ = ()

    def choose(self, rows: pyarrow.Table, key: Collection[str] | None = None) -> Conversions:
        """Return the conversions that these rows need, by their columns."""
        return {}

    def convert(self, rows: pyarrow.Table) -> pyarrow.Table:
        """Return the rows in the types that `choose` gives them."""
        return converted(rows, self.choose(rows))

    def for_batches(self) -> FrameConverter:
        """Return the converter for rows that the sink writes while they are read."""
        return self

    def needs_values(self, schema: pyarrow.Schema) -> bool:
        """Tell whether a column's first type will depend on its values."""
        return False


class ConversionStep:
    """The step of one input. `frame` is None for an input's only frame."""

    def open(self, context: InputContext) -> None:
        """Begin a run."""

    def with_mark(
        self, end: Json, after: Json, schemas: Callable[[], Mapping[str | None, pyarrow.Schema]]
    ) -> Json:
        """Return the position `end`, with what the step must remember of the one before it."""
        _refuse_mark(after)
        return end

    def converter(self, frame: str | None, position: Json) -> FrameConverter:
        """Return what converts a frame of the window that ends at this position."""
        _refuse_mark(position)
        return FrameConverter()

    def sample_finders(self, schema: pyarrow.Schema) -> dict[str, FindSamples]:
        """Return how tasks find the values that the converter must see, by their columns."""
        return {}

    def tell_of_differences(
        self, table: str | None, frame: str | None, schema: pyarrow.Schema
    ) -> None:
        """Name the converted frame's new columns on which queries give other answers."""


def _refuse_mark(position: Json) -> None:
    """Unconverted rows would not match those that the target has, as with padded keys."""
    if isinstance(position, dict) and MARK in position:
        raise ModuleNotFoundError(
            "This job converts the columns of its tables, which needs the missing add-on"
            " connectors.table.copies. Nothing was changed. Install the kit again."
        )


def converted(rows: pyarrow.Table, conversions: Conversions) -> pyarrow.Table:
    """Return the rows after these conversions. A mixed column keeps its unfit values."""

    def convert(piece: pyarrow.Table) -> pyarrow.Table:
        """Convert rows that fit into memory."""
        for name, conversion in conversions.items():
            given, unfit = unmixed(piece[name].combine_chunks())
            values = conversion.apply(given)
            if is_mixed(piece[name].type):
                fitting, unconverted = unmixed(values)
                values = mixed(fitting, compute.coalesce(unfit, unconverted))
            field = conversion.field.with_type(values.type)
            piece = piece.set_column(piece.column_names.index(name), field, values)
        return with_current_key(piece)

    return map_slices(convert, rows) if conversions else rows
