"""The steps of a window, and the rows that each of them gives its frame."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

import pyarrow
import pyarrow.compute as compute

from windowed_addons.mirrors.changes import with_change_columns
from windowed_base.rows.conversion import cast_table, normalized
from windowed_base.rows.pieces import ROW_BYTES, gathered, slices
from windowed_base.rows.spill import Spill

from ..table import Piece
from . import comparing
from .encoding import hash_keys

# So many positions belong to a step that compares.
COMPARED_POSITIONS = 2**20
_Signed = Iterable[tuple[int, pyarrow.Table]]


@dataclass(frozen=True)
class Step:
    """Rows that take effect together: a part of a copy, or the difference of two versions.

    Attributes:
        kind: "copy" and "insert" only add rows, and are their `_op`. "truncate" has no pieces, and
            gives one such row. In "compare", equal rows cancel. With a key, the rest is a "delete",
            an "insert", or an "update" if the key has both. Without one, only added rows remain.
        pieces: What is read. Every added row must be in the newer version, as with one commit.
        position: The `_position` of all of its changes, or in "compare" the least possible one.
        committed_at_us: Their `_committed_at`.
    """

    kind: Literal["truncate", "copy", "insert", "compare"]
    pieces: Sequence[Piece]
    position: int = 0
    committed_at_us: int | None = None


@dataclass(frozen=True)
class Window:
    """What a frame is made from.

    Attributes:
        steps: The steps, oldest first. There may be none.
        columns: The chosen columns, for `Piece.read`. A frame has them without the metadata.
        key: With a key, the frame is one of changes, as in windowed_addons/mirrors/changes.py.
    """

    steps: Sequence[Step]
    columns: pyarrow.Schema
    key: tuple[str, ...] = ()

    @property
    def key_numbers(self) -> list[int]:
        """The places of the key among the columns."""
        return [self.columns.names.index(name) for name in self.key]


def frame_schema(window: Window) -> pyarrow.Schema:
    """Return the columns of a window's frame."""
    no_rows = _plain_schema(window.columns).empty_table()
    return _as_changes(window, Step("insert", ()), "insert", no_rows).schema


def read_slices(window: Window) -> Iterator[pyarrow.Table]:
    """Yield the rows of a window's frame in bounded slices, without Spark."""
    return gathered(rows for step in window.steps for rows in read_step(window, step))


def read_step(window: Window, step: Step) -> Iterator[pyarrow.Table]:
    """Yield the rows that one step gives the frame."""
    if step.kind == "compare":
        yield from compare_step(window, step, read_tally(step.pieces, window.columns))
    elif step.kind != "truncate":
        for rows in gathered(_only_added(_read_pieces(step.pieces, window.columns))):
            yield from _frame_slices(window, step, step.kind, rows)
    elif window.key:
        nulls = pyarrow.Table.from_pylist([{}], _plain_schema(window.columns))
        yield _as_changes(window, step, "truncate", nulls)


def read_tallies(pieces: Sequence[Piece], columns: pyarrow.Schema) -> Iterator[pyarrow.Table]:
    """Yield the added and removed rows of some pieces in slices, for comparing.py."""
    return gathered(comparing.as_tally(*signed) for signed in _read_pieces(pieces, columns))


def read_tally(pieces: Sequence[Piece], columns: pyarrow.Schema) -> pyarrow.Table:
    """Return `read_tallies` as one table, which is on disk if it is large."""
    no_rows = comparing.as_tally(1, _plain_schema(columns).empty_table())
    tallies = (some.combine_chunks() for some in read_tallies(pieces, columns))
    return Spill(tallies).table(no_rows.schema)


def compare_step(window: Window, step: Step, tally: pyarrow.Table) -> Iterator[pyarrow.Table]:
    """Yield the frame's rows for a step's tally, or for a part that has all rows of its keys."""
    if window.key:
        found = comparing.find_changes(tally, window.key_numbers)
    else:
        found = (("insert", rows) for rows in comparing.added_rows(tally))
    for operation, rows in found:
        yield from _frame_slices(window, step, operation, rows.rename_columns(window.columns.names))


def _plain_schema(columns: pyarrow.Schema) -> pyarrow.Schema:
    """A sink must not take over the source's field ids, and a truncation has NULL everywhere."""
    return pyarrow.schema((field.name, normalized(field.type)) for field in columns)


def _read_pieces(pieces: Sequence[Piece], columns: pyarrow.Schema) -> _Signed:
    schema = _plain_schema(columns)
    for piece in pieces:
        for sign, rows in piece.read(columns):
            if len(rows):
                yield sign, cast_table(rows, schema)


def _only_added(signed: _Signed) -> Iterator[pyarrow.Table]:
    for sign, rows in signed:
        assert sign > 0, "only a step that compares may remove rows"
        yield rows


def _frame_slices(
    window: Window, step: Step, operation: str, rows: pyarrow.Table
) -> Iterator[pyarrow.Table]:
    for some in filter(len, slices(rows, row_bytes=ROW_BYTES)):
        yield _as_changes(window, step, operation, some)


def _as_changes(window: Window, step: Step, operation: str, rows: pyarrow.Table) -> pyarrow.Table:
    """Add the columns of changes if the window has a key."""
    if not window.key:
        return rows
    committed_at = pyarrow.scalar(step.committed_at_us, pyarrow.timestamp("us", "UTC"))
    operations = pyarrow.repeat(operation, len(rows))
    positions = _positions(step, operation, rows.select(window.key))
    times = pyarrow.repeat(committed_at, len(rows))
    return with_change_columns(rows, window.key, operations, positions, times, None)


def _positions(step: Step, operation: str, keys: pyarrow.Table) -> pyarrow.Array:
    """Spread compared changes over their step's positions, in a way on which all tasks agree.

    A missing position is how a run notices that a transform has dropped an update or a delete.
    Deletes come first, because a sink with another key may take a delete and an insert for one row.
    """
    if step.kind != "compare":
        return pyarrow.repeat(step.position, len(keys))
    half = COMPARED_POSITIONS // 2
    first = step.position if operation == "delete" else step.position + half
    return compute.add(compute.bit_wise_and(hash_keys(keys), half - 1), first)
