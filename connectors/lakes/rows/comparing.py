"""Cancels the removed and added rows that are equal, and finds the changes in the rest.

The functions work on tallies. A tally is a table of any size in which each row says how often it
was added and removed. Its other columns are named by their numbers, so no name can clash.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial, reduce
from typing import Any

import pyarrow
import pyarrow.compute as compute

from windowed_base.rows.pieces import ROW_BYTES, by_key, map_slices, piece_bytes, slices
from windowed_base.rows.row_numbers import positions, taken
from windowed_base.rows.spill import Spill

from .encoding import encode_keys, encode_rows, for_grouping, hash_keys

_ADDED = "added"
_REMOVED = "removed"
_HASH = "hash"
# What `encode_rows` needs for a value besides its bytes: two offsets and a header.
_VALUE_BYTES = 16
_REPEATED_ROWS_MAX = 2**16


def as_tally(sign: int, rows: pyarrow.Table) -> pyarrow.Table:
    """Return the tally of rows that were added (1) or removed (-1)."""
    tally = rows.rename_columns([str(number) for number in range(rows.num_columns)])
    for name, count in ((_ADDED, sign > 0), (_REMOVED, sign < 0)):
        tally = tally.append_column(name, pyarrow.repeat(int(count), len(rows)))
    return tally


def hash_tally(tally: pyarrow.Table, key: Sequence[int]) -> pyarrow.ChunkedArray:
    """Return numbers that are equal for rows with the same key, or without one for equal rows."""
    keys = tally.select(key) if key else _values(tally)
    parts = slices(keys, row_bytes=ROW_BYTES + _VALUE_BYTES * keys.num_columns)
    hashes = (pyarrow.table({_HASH: hash_keys(some)}) for some in parts)
    return Spill(hashes).table()[_HASH]


def count_removed(tally: pyarrow.Table) -> int:
    """Count the removed rows that no equal added row cancels."""
    counts = (_surplus(some, _REMOVED, _ADDED) for some in _sums_by_hash(tally))
    return sum(compute.sum(some, min_count=0).as_py() for some in counts)


def added_rows(tally: pyarrow.Table) -> Iterator[pyarrow.Table]:
    """Yield the added rows that no equal removed row cancels."""
    for some in _sums_by_hash(tally):
        yield from _repeated(some, _surplus(some, _ADDED, _REMOVED))


def find_changes(tally: pyarrow.Table, key: Sequence[int]) -> Iterator[tuple[str, pyarrow.Table]]:
    """Yield "delete", "update" and "insert" with some of their rows.

    A key that has several rows afterwards gets a change for each, and a key with NULL in it
    matches no other. The sinks refuse both, unless their mode or a transform deals with them.
    """
    for rows in _ranges(tally, key):
        # Only a very frequent key makes a range that is too large for memory.
        sums = _summed(rows) if _fits_memory(rows) else Spill(_sums_by_hash(rows)).table()
        if any(sums[number].null_count for number in key):
            for some in _slices(sums):
                unknown = some.filter(compute.invert(_has_key(some, key)))
                yield from _labelled("delete", unknown, _surplus(unknown, _REMOVED, _ADDED))
                yield from _labelled("insert", unknown, _surplus(unknown, _ADDED, _REMOVED))
            sums = map_slices(lambda some: some.filter(_has_key(some, key)), sums)
        yield from _changes_of_keys(sums, key)


# ----------------------------------------------------------------------------
# Keys


def _changes_of_keys(
    sums: pyarrow.Table, key: Sequence[int]
) -> Iterator[tuple[str, pyarrow.Table]]:
    """Compare each key's rows before, which were removed, with those after, which were added.

    A row that was carried over still counts, so that deleting its duplicate keeps its key.
    """

    def keys_where(condition: Callable[[pyarrow.Table], Any]) -> pyarrow.Array:
        """Return each key once that has such a row."""
        rows = (some.select(key).filter(condition(some)) for some in _slices(sums))
        return pyarrow.chunked_array([encode_keys(some).unique() for some in rows]).unique()

    def is_among(keys: pyarrow.Array, rows: pyarrow.Table) -> pyarrow.Array:
        """Mark the rows that have one of these keys."""
        return compute.is_in(encode_keys(rows.select(key)), keys)

    changed = keys_where(lambda some: compute.not_equal(some[_ADDED], some[_REMOVED]))
    if not len(changed):
        return
    sums = map_slices(lambda some: some.filter(is_among(changed, some)), sums)
    before = keys_where(lambda some: compute.greater(some[_REMOVED], 0))
    after = keys_where(lambda some: compute.greater(some[_ADDED], 0))
    gone = (some.filter(compute.invert(is_among(after, some))) for some in _slices(sums))
    choose = partial(_one_row_of_each_key, key)
    yield "delete", choose(pyarrow.concat_tables(choose(_values(some)) for some in gone))
    for some in _slices(sums):
        is_update = is_among(before, some)
        yield from _labelled("update", some, compute.if_else(is_update, some[_ADDED], 0))
        yield from _labelled("insert", some, compute.if_else(is_update, 0, some[_ADDED]))


def _one_row_of_each_key(key: Sequence[int], rows: pyarrow.Table) -> pyarrow.Table:
    """Choose by the values, because tasks get the rows in any order and a replay must agree."""
    keys = encode_keys(rows.select(key))
    distinct = keys.unique()
    if len(distinct) == len(rows):
        return rows
    order = compute.sort_indices(encode_rows(rows))
    return rows.take(order.take(compute.index_in(distinct, keys.take(order))))


def _has_key(rows: pyarrow.Table, key: Sequence[int]) -> pyarrow.ChunkedArray:
    return reduce(compute.and_, (rows[number].is_valid() for number in key))


def _labelled(
    operation: str, tally: pyarrow.Table, counts: pyarrow.ChunkedArray
) -> Iterator[tuple[str, pyarrow.Table]]:
    return ((operation, rows) for rows in _repeated(tally, counts))


# ----------------------------------------------------------------------------
# Equal rows


def _ranges(tally: pyarrow.Table, key: Sequence[int]) -> Iterator[pyarrow.Table]:
    """Cut a tally so that the rows of one key, or without a key equal rows, stay together."""
    if _fits_memory(tally):
        yield tally
        return
    names = tally.column_names
    order = [names[number] for number in key]
    if not key or any(pyarrow.types.is_nested(tally[number].type) for number in key):
        tally = tally.append_column(_HASH, hash_tally(tally, key))
        order = [_HASH]
    for (rows,) in by_key(order, tally, row_bytes=ROW_BYTES):
        yield rows.select(names)


def _sums_by_hash(tally: pyarrow.Table) -> Iterator[pyarrow.Table]:
    """Yield each distinct row once, with the sums of its counts."""
    for rows in _ranges(tally, ()):
        # A range is too large only if it has one row very often, so its slices shrink.
        fewer = rows if _fits_memory(rows) else Spill(map(_summed, _slices(rows))).table()
        yield _summed(fewer)


def _summed(tally: pyarrow.Table) -> pyarrow.Table:
    """Join the equal rows of a tally that fits into memory."""
    values = _values(tally)
    grouped = pyarrow.table(list(map(for_grouping, values.columns)), values.column_names)
    grouped = _with_counts(grouped, tally[_ADDED], tally[_REMOVED])
    grouped = grouped.append_column("at", positions(len(tally)))
    groups = grouped.group_by(values.column_names, use_threads=False)
    sums = groups.aggregate([("at", "min"), (_ADDED, "sum"), (_REMOVED, "sum")])
    sums = sums.drop_columns(values.column_names).sort_by("at_min")
    rows = values.take(sums["at_min"])
    return _with_counts(rows, sums[f"{_ADDED}_sum"], sums[f"{_REMOVED}_sum"])


def _surplus(sums: pyarrow.Table, more: str, fewer: str) -> pyarrow.ChunkedArray:
    return compute.max_element_wise(compute.subtract(sums[more], sums[fewer]), 0)


def _repeated(tally: pyarrow.Table, counts: pyarrow.ChunkedArray) -> Iterator[pyarrow.Table]:
    """Yield the values of each row so many times."""
    is_wanted = compute.greater(counts, 0)
    rows = _values(tally).filter(is_wanted)
    if compute.sum(counts, min_count=0).as_py() == len(rows):
        yield rows
        return
    ends = compute.cumulative_sum(counts.filter(is_wanted)).combine_chunks()
    numbers = pyarrow.RunEndEncodedArray.from_arrays(ends, positions(len(rows)))
    for start in range(0, len(numbers), _REPEATED_ROWS_MAX):
        yield taken(rows, compute.run_end_decode(numbers.slice(start, _REPEATED_ROWS_MAX)))


def _values(tally: pyarrow.Table) -> pyarrow.Table:
    return tally.drop_columns([_ADDED, _REMOVED])


def _with_counts(rows: pyarrow.Table, added: Any, removed: Any) -> pyarrow.Table:
    return rows.append_column(_ADDED, added).append_column(_REMOVED, removed)


def _slices(rows: pyarrow.Table) -> Iterator[pyarrow.Table]:
    return slices(rows, row_bytes=ROW_BYTES)


def _fits_memory(rows: pyarrow.Table) -> bool:
    """The ranges of `by_key` have about the size of a piece, and some exceed it."""
    return bool(rows.nbytes + len(rows) * ROW_BYTES <= 2 * piece_bytes())
