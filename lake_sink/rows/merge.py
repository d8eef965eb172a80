"""Merges a window's rows into data files. Neither needs to fit into memory.

Only keys are compared at first, which gives each new row the place of the stored row that it
changes. The files with such a place are then rewritten piece by piece.

deltalake's merge holds the window and every file between its keys in memory. pyiceberg's upsert
builds an expression with a term for each key, and cannot add up.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Any

import pyarrow
import pyarrow.compute as compute

from lake_sink.rows.columns import conform
from lake_sink.rows.modes import Mode, matches, without
from windowed_base.rows.pieces import ROW_BYTES, by_key, distinct, gathered, piece_bytes, slices
from windowed_base.rows.row_numbers import positions, sorted_by
from windowed_base.rows.spill import Spill

PLACE = "_windowed_place"


class DataFiles(ABC):
    """The data files of one version of a table."""

    @abstractmethod
    def rows(self, file: Any, columns: pyarrow.Schema) -> Iterator[pyarrow.Table]:
        """Yield these columns of a file in pieces, and always in the same order."""

    def keys(self, file: Any, columns: pyarrow.Schema, mode: Mode) -> Iterator[pyarrow.Table]:
        """Like `rows`, for the columns that decide whether the mode changes a row."""
        return self.rows(file, columns)

    @abstractmethod
    def remove(self, file: Any) -> None:
        """Have the next commit remove a file."""


def merged(
    stored: DataFiles,
    files: Sequence[Any],
    columns: pyarrow.Schema,
    mode: Mode,
    rows: pyarrow.Table,
) -> Iterator[pyarrow.Table]:
    """Remove the files that the result of `Mode.collected` changes, and yield the rows to add."""
    key = list(mode.key or mode.by)
    new = distinct(rows.select(key)) if mode.by else rows
    compared = compared_columns(columns, mode)
    ends = [0]
    keys = _placed((stored.keys(file, compared, mode) for file in files), ends)
    old, hits = Spill(with_keys(keys, new.select(key), is_exact=False)), Spill()
    yield from added_rows(mode, columns, old.table() if old.row_count else None, new, hits)
    if hits.row_count:
        changes = sorted_by(hits.table(), [PLACE])
        del old, hits  # frees their files
        for file, (start, end) in zip(files, pairwise(ends), strict=True):
            if count := len(_between(changes, start, end)):
                stored.remove(file)
                if mode.key or count < end - start:
                    yield from changed_rows(mode, stored.rows(file, columns), changes, start)
    if mode.by:
        yield from (conform(some, columns) for some in slices(rows))


def compared_columns(columns: pyarrow.Schema, mode: Mode) -> pyarrow.Schema:
    """Return the columns that decide whether the mode changes a stored row."""
    names = (*(mode.key or mode.by), *mode.order_by)
    return pyarrow.schema(columns.field(name).with_nullable(True) for name in names)


def added_rows(
    mode: Mode,
    columns: pyarrow.Schema,
    stored: pyarrow.Table | None,
    rows: pyarrow.Table,
    hits: Spill,
) -> Iterator[pyarrow.Table]:
    """Compare rows with the stored keys. Yield those to insert, and add the changes to `hits`."""
    for some in slices(rows) if stored is None else _unmatched(mode, stored, rows, hits):
        if mode.key:
            yield conform(mode.inserted(some), columns)


def _placed(files: Iterable[Iterable[pyarrow.Table]], ends: list[int]) -> Iterator[pyarrow.Table]:
    """Number the rows of all files, and add the place at which each file ends to `ends`."""
    for pieces in files:
        ends.append(ends[-1])
        for rows in pieces:
            yield rows.append_column(PLACE, positions(len(rows), ends[-1]))
            ends[-1] += len(rows)


def _unmatched(
    mode: Mode, stored: pyarrow.Table, rows: pyarrow.Table, hits: Spill
) -> Iterator[pyarrow.Table]:
    """Yield the rows with new keys. Add those that change a row to `hits`, with its place."""
    key = mode.key or mode.by
    for piece, new in by_key(key, stored, rows, row_bytes=ROW_BYTES):
        matched = []
        for old in slices(piece, row_bytes=ROW_BYTES):
            pairs = matches(key, old, new)
            matched.append(compute.unique(pairs["new"]))
            if mode.only_inserts(rows.column_names):
                continue
            for name in mode.order_by:
                older = compute.less(new[name].take(pairs["new"]), old[name].take(pairs["stored"]))
                pairs = pairs.filter(compute.invert(older.fill_null(False)))
            hits.add(new.take(pairs["new"]).append_column(PLACE, old[PLACE].take(pairs["stored"])))
        yield without(new, pyarrow.chunked_array(matched))


def changed_rows(
    mode: Mode, pieces: Iterable[pyarrow.Table], changes: pyarrow.Table, start: int
) -> Iterator[pyarrow.Table]:
    """Apply changes to the stored rows whose places begin at `start`."""
    for old in pieces:
        own = _between(changes, start, start + len(old))
        yield without(old, compute.subtract(own[PLACE], start)) if len(own) else old
        for new in slices(own) if mode.key and len(own) else ():
            yield mode.updated(old.take(compute.subtract(new[PLACE], start)), new)
        start += len(old)


def _between(rows: pyarrow.Table, start: int, end: int) -> pyarrow.Table:
    first, last = (bisect_left(rows[PLACE], at, key=lambda n: n.as_py()) for at in (start, end))
    return rows[first:last]


def with_keys(
    pieces: Iterable[pyarrow.Table], keys: pyarrow.Table, *, is_exact: bool = True
) -> Iterator[pyarrow.Table]:
    """Yield the rows that have one of these distinct keys. Many keys cost a sort, if `is_exact`."""
    key = keys.column_names

    def matching(rows: pyarrow.Table, wanted: pyarrow.Table) -> Iterator[pyarrow.Table]:
        """Compare by slices, because one key can have any number of rows."""
        for some in slices(rows, row_bytes=ROW_BYTES):
            if len(found := matches(key, some, wanted)["stored"]):
                yield some.take(found)

    if keys.nbytes + len(keys) * ROW_BYTES <= piece_bytes():
        for rows in gathered(pieces):
            yield from matching(rows, keys)
    elif not is_exact:
        yield from pieces
    elif (kept := Spill(pieces)).row_count:
        for rows, wanted in by_key(key, kept.table(), keys, row_bytes=ROW_BYTES):
            yield from matching(rows, wanted)
