"""Finds the rows that still have a key which a commit seems to delete.

No format enforces a key, and a commit's own files do not show a duplicate in another file. So the
deleted keys are looked for in the files whose statistics allow them. The plan names the files that
have one. Their rows are read as if the commit had rewritten them, which makes the delete an update.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import pyarrow
import pyarrow.compute as compute

from windowed_base.rows.spill import Spill
from windowed_base.state.keys import with_keys, without_keys

from .table import FIELD_ID, Piece, RangeTest, Table, Version, VersionGone

# The driver needs seconds to read so many keys.
_SLOW_SEARCH_ROWS = 5_000_000
# Opening a file takes about as long as reading so many keys.
_OPENING_ROWS = 20_000
# The assumed size of a row in a file without statistics.
_ROW_BYTES = 50
# Of more deleted keys, only the least and the greatest are compared with the statistics.
_LISTED_KEYS_MAX = 100_000


def find_duplicates(
    table: Table,
    version: Version,
    changed: Sequence[Piece],
    key: pyarrow.Schema,
    on_slow: Callable[[], None],
) -> tuple[str, ...]:
    """Name a version's files with keys that its commit deletes. `on_slow` precedes a long read."""
    if _cost_rows(changed) > 10 * _SLOW_SEARCH_ROWS:
        on_slow()
    deleted = _read_deleted_keys(changed, key)
    if not len(deleted):
        return ()
    tests = {
        field.metadata[FIELD_ID].decode(): _range_test(deleted[field.name])
        for field in key
        if pyarrow.types.is_integer(field.type) or pyarrow.types.is_string(field.type)
    }
    files = table.files_within(version, tests)
    if _cost_rows(files) > _cost_rows(changed) + _SLOW_SEARCH_ROWS:
        on_slow()
    try:
        return tuple(sorted(file.path for file in files if len(_keys_in(file, deleted, key))))
    except FileNotFoundError:
        raise VersionGone(f"a file of version {version.number} is missing") from None


def carry_over(
    files: Sequence[Piece], changed: Sequence[Piece], key: pyarrow.Schema
) -> list[Piece]:
    """Return pieces that remove and add the duplicates in the files that a search has named."""
    deleted = _read_deleted_keys(changed, key)
    return [_CarriedOver(file, _keys_in(file, deleted, key)) for file in files]


class _CarriedOver(Piece):
    """The rows of a file that have one of these keys. This also runs in Spark's tasks."""

    def __init__(self, file: Piece, keys: pyarrow.Table) -> None:
        self.path = file.path
        self.size_bytes = file.size_bytes
        self.row_count = 2 * len(keys)
        self._file = file
        self._keys = keys

    def read(self, columns: pyarrow.Schema) -> Iterator[tuple[int, pyarrow.Table]]:
        """Yield each row as removed and as added."""
        for _, rows in self._file.read(columns):
            kept = with_keys(rows, self._keys, self._keys.column_names)
            yield -1, kept
            yield 1, kept


def _cost_rows(pieces: Sequence[Piece]) -> int:
    counts = (piece.row_count or piece.size_bytes // _ROW_BYTES for piece in pieces)
    return sum(counts) + _OPENING_ROWS * len(pieces)


def _read_deleted_keys(changed: Sequence[Piece], key: pyarrow.Schema) -> pyarrow.Table:
    by_sign = {-1: Spill(), 1: Spill()}
    for piece in changed:
        for sign, keys in piece.read(key):
            by_sign[sign].add(keys.drop_null())
    return without_keys(by_sign[-1].table(key), by_sign[1].table(key), key.names)


def _keys_in(file: Piece, sought: pyarrow.Table, key: pyarrow.Schema) -> pyarrow.Table:
    stored = Spill(keys for _, keys in file.read(key)).table(key)
    return with_keys(stored, sought, key.names)


def _range_test(values: pyarrow.ChunkedArray) -> RangeTest:
    if pyarrow.types.is_string(values.type):
        values = values.cast(pyarrow.binary())
    if len(values) > _LISTED_KEYS_MAX:
        ends = compute.min_max(values).as_py()
        return lambda lower, upper: lower <= ends["max"] and ends["min"] <= upper
    listed = sorted(values.to_pylist())

    def has_value_between(lower: Any, upper: Any) -> bool:
        at = bisect_left(listed, lower)
        return at < len(listed) and listed[at] <= upper

    return has_value_between
