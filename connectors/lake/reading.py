"""Turns the pieces of a window into its frame, in the driver or in Spark's tasks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

import pyarrow

from connectors.lake.table import Piece, Table
from windowlog.contracts import Batches, Frame, InputContext


@dataclass(frozen=True)
class Step:
    """Rows that take effect together: a part of a copy, or the difference of two versions.

    Attributes:
        kind: "copy" and "insert" only add rows, and are their `_op`. "truncate" has no pieces, and
            gives one such row. In "compare", equal rows cancel. With a key, the rest is a "delete",
            an "insert", or an "update" if the key has both. Without one, only added rows remain.
        pieces: What is read.
        position: The `_position` of all of its changes.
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
        key: With a key, the frame is one of changes, as in windowlog/rows/changes.py.
    """

    steps: Sequence[Step]
    columns: pyarrow.Schema
    key: tuple[str, ...] = ()


def frame_schema(window: Window) -> pyarrow.Schema:
    """Return the columns of a window's frame."""
    raise NotImplementedError


def read_slices(window: Window) -> Iterator[pyarrow.Table]:
    """Yield the rows of a window's frame in bounded slices, without Spark."""
    raise NotImplementedError


class Reader:
    """Reads the windows of one run. A file that is gone raises FileNotFoundError.

    `reader` is the input's argument: "auto", "driver" or "executors".
    """

    def __init__(self, context: InputContext, table: Table, reader: str) -> None:
        raise NotImplementedError

    def read(self, window: Window) -> Frame:
        """Return a window's frame, which may be lazy."""
        raise NotImplementedError

    def read_batches(self, window: Window) -> Batches | None:
        """Offer the same rows as batches that are read while they are used."""
        raise NotImplementedError

    def count_removed(self, pieces: Sequence[Piece], columns: pyarrow.Schema) -> int:
        """Count the removed rows that no equal added row cancels."""
        raise NotImplementedError

    def take_rows(self, frame: Frame) -> pyarrow.Table | None:
        """Hand over and forget the rows that this DataFrame of the last read was made from."""
        raise NotImplementedError

    def explain(self, error: Exception) -> Exception | None:
        """Return the error of a task of the last read that Spark has wrapped, or None."""
        raise NotImplementedError

    def release(self) -> None:
        """Free what the last read has kept. Called after its commit, and at the end of a run."""
        raise NotImplementedError
