"""What the conversion of one declared type is asked, and what it knows of its column."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.types as arrow

from windowed_base.rows.declared import Declared
from windowed_base.rows.pieces import slices
from windowed_base.rows.unfit import unmixed

if TYPE_CHECKING:
    from windowed_base.model.wiring import TargetColumns


@dataclass(frozen=True, slots=True)
class Column:
    """A column of one window. For an array, the types and the values are those of its items.

    Attributes:
        field: The column as it was read.
        declared: Its type in the source.
        stored: Its type in the target, which is of the meaning's family. None if it has none yet.
        values: Yields the window's values, in pieces that fit into memory.
        stored_values: Does the same for the target's values, which is slow.
        is_key: Stored rows are found by its values, so their spelling must not change.
        may_be_mixed: It may get a mixed type, whose unfit values stop the run or are set aside.
        is_marked: The job has converted its columns from the start.
        tell: Tells the user once in a run. It takes what follows "Column NAME" in a sentence.
    """

    field: pyarrow.Field
    declared: Declared
    stored: pyarrow.DataType | None
    target: TargetColumns
    values: Callable[[], Iterator[pyarrow.Array]]
    stored_values: Callable[[], Iterator[pyarrow.Array]]
    is_key: bool = False
    may_be_mixed: bool = False
    is_marked: bool = True
    tell: Callable[[str], None] = lambda _: None


class Meaning(ABC):
    """Converts the values of a declared type. It has no state, because tasks get copies of it.

    Attributes:
        goes_by_values: `choose` may give two windows different types.
    """

    goes_by_values = True

    def is_kept(self, declared: Declared, dialect: str) -> bool:
        """Tell whether a sink for this database gives the values their type without help."""
        return False

    def for_key(self) -> Meaning:
        """Return the meaning for a column whose values must stay distinct across windows."""
        return self

    @abstractmethod
    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Tell whether a target's column of this type takes the converted values."""

    @abstractmethod
    def choose(self, column: Column) -> pyarrow.Field | None:
        """Return the field that holds all values, or None to pass them on as they were read."""

    @abstractmethod
    def convert(self, values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Return some of the column's values in the chosen type."""

    def find_samples(self, values: pyarrow.Array) -> list[int]:
        """Return the places of a few values for which `choose` answers as it does for all.

        Only types that go by their values and are read in tasks need this. -1 stands for no place.
        """
        return []


def items_of(rows: pyarrow.Table, name: str) -> Iterator[pyarrow.Array]:
    """Yield a column's values or the items of its arrays in pieces, without unfit values."""
    for piece in slices(rows.select([name])):
        values, _ = unmixed(piece[0].combine_chunks())
        yield values.flatten() if arrow.is_list(values.type) else values


def stored_items(target: TargetColumns, field: pyarrow.Field) -> Iterator[pyarrow.Array]:
    """Yield the same for the rows that a target has."""
    for rows in target.read_column(field):
        for name in rows.column_names:
            yield from items_of(rows, name)
