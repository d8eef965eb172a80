"""A mapping from file ids to values that is stored in Arrow columns.

As Python objects, a listed file takes 400 bytes and its index entry 700, and every pass over a
million of them takes seconds. Columns are a sixth of that size and are compared without Python.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

import pyarrow
import pyarrow.ipc
from pyarrow import compute

from windowed_base.rows.arrays import empty_table, make_array

# Up to this many files, dictionaries are faster than columns.
FEW_FILES = 2000

ID = ("device", "inode", "born_ns")
LISTED = pyarrow.schema(
    {
        "device": pyarrow.uint64(),
        "inode": pyarrow.uint64(),
        "born_ns": pyarrow.int64(),
        "path": pyarrow.large_binary(),
        "size": pyarrow.int64(),
        "mtime_ns": pyarrow.int64(),
    }
)
# So many rows at a time become Python objects.
_BATCH_ROWS = 10_000


class FileTable[K: tuple[int, int, int], V](Mapping[K, V]):
    """A read-only view of a table that begins with the columns of LISTED and is sorted by inode.

    `key` is called with the id columns of a row, and `value` with the other ones.
    """

    def __init__(
        self, table: pyarrow.Table, key: Callable[..., K], value: Callable[..., V]
    ) -> None:
        self.table = table.combine_chunks()
        self._key = key
        self._value = value
        self._values = self.table.columns[len(ID) :]
        self._devices, self._inodes, self._births = (_view(self.table[name]) for name in ID)

    def __len__(self) -> int:
        return len(self._inodes)

    def __iter__(self) -> Iterator[K]:
        return map(self._key, self._devices, self._inodes, self._births)

    def __contains__(self, key: Any) -> bool:
        return self.row_of(key) is not None

    def __getitem__(self, key: K) -> V:
        if (row := self.row_of(key)) is None:
            raise KeyError(key)
        return self._value(*[column[row].as_py() for column in self._values])

    def __eq__(self, other: object) -> bool:
        if isinstance(other, FileTable):
            return bool(self.table.equals(other.table))
        return isinstance(other, Mapping) and len(self) == len(other) and super().__eq__(other)

    def __or__(self, other: Mapping[K, V]) -> dict[K, V]:
        return {**self.unpack(self.table), **other}

    def __ror__(self, other: Mapping[K, V]) -> dict[K, V]:
        return {**other, **self.unpack(self.table)}

    def row_of(self, key: K) -> int | None:
        """Return the number of a file's row, if it has one."""
        for row in self._rows_with(key[1]):
            if self._births[row] == key[2] and self._devices[row] == key[0]:
                return row
        return None

    def with_inodes(self, inodes: Iterable[int]) -> dict[K, V]:
        """Return the files that have one of these inode numbers, on any device."""
        rows = [row for inode in inodes for row in self._rows_with(inode)]
        return self.unpack(self.table.take(rows)) if rows else {}

    def where(self, column: str, values: Iterable[object]) -> dict[K, V]:
        """Return the files that have one of these values in a column."""
        wanted = make_array(values, self.table[column].type)
        if not len(wanted):
            return {}
        return self.unpack(self.table.filter(compute.is_in(self.table[column], wanted)))

    def filter(self, mask: pyarrow.ChunkedArray) -> FileTable[K, V]:
        """Return a table of the files for which the mask is true."""
        return self.with_table(self.table.filter(mask))

    def with_table(self, table: pyarrow.Table) -> FileTable[K, V]:
        """Return the same kind of view of other rows."""
        return FileTable(table, self._key, self._value)

    def keys_of(self, rows: pyarrow.Table) -> list[K]:
        """Return the ids in some of the table's rows."""
        return list(map(self._key, *(rows[name].to_pylist() for name in ID)))

    def unpack(self, rows: pyarrow.Table) -> dict[K, V]:
        """Turn some of the table's rows into Python objects."""
        found: dict[K, V] = {}
        for batch in rows.to_batches(_BATCH_ROWS):
            columns = [column.to_pylist() for column in batch.columns[len(ID) :]]
            found.update(zip(self.keys_of(batch), map(self._value, *columns), strict=True))
        return found

    def _rows_with(self, inode: int) -> range:
        return range(bisect_left(self._inodes, inode), bisect_right(self._inodes, inode))


def _view(column: pyarrow.ChunkedArray) -> Sequence[int]:
    """Let `bisect` search a column of one chunk without a copy."""
    if not len(column):
        return ()
    array = column.chunk(0)
    data = memoryview(array.buffers()[1])[8 * array.offset : 8 * (array.offset + len(array))]
    return data.cast("q") if array.type == pyarrow.int64() else data.cast("Q")


def table_of(rows: Sequence[tuple[Any, ...]], schema: pyarrow.Schema) -> pyarrow.Table:
    """Build a table from tuples."""
    columns = [list(column) for column in zip(*rows, strict=True)]
    return pyarrow.table(columns, schema=schema) if rows else empty_table(schema)


def numbers(data: bytes | bytearray, kind: pyarrow.DataType) -> pyarrow.Array:
    """Read bytes as an array of integers."""
    return pyarrow.Array.from_buffers(
        kind, len(data) // kind.byte_width, [None, pyarrow.py_buffer(data)]
    )


def rows_differ(
    left: pyarrow.Table, right: pyarrow.Table, columns: Iterable[str]
) -> pyarrow.ChunkedArray:
    """Compare two tables row by row. A null differs from everything."""
    first, *others = (compute.not_equal(left[name], right[name]) for name in columns)
    for other in others:
        first = compute.or_(first, other)
    return first.fill_null(True)


def unmatched(left: pyarrow.Table, right: pyarrow.Table) -> pyarrow.Table:
    """Return the rows of `left` for which `right` has no file with that id, path, size and time.

    Where several rows of `right` have one inode number, a row may be returned needlessly.
    """
    # New files mostly have the highest inode numbers, so most rows need no search.
    equal_rows = _count_equal_rows(left, right)
    left = left[equal_rows:]
    right = right[equal_rows:]
    if not right.num_rows:
        return left
    rows = compute.index_in(left["inode"], right["inode"])
    return left.filter(rows_differ(left, right.select(LISTED.names).take(rows), LISTED.names))


def _count_equal_rows(left: pyarrow.Table, right: pyarrow.Table) -> int:
    """Count the files with which both tables begin."""
    count = min(len(left), len(right))
    differs = rows_differ(left[:count], right[:count], LISTED.names)
    first_difference: int = compute.index(differs, True).as_py()
    return count if first_difference < 0 else first_difference


def first_rows_with(table: pyarrow.Table, column: str, values: Sequence[object]) -> pyarrow.Table:
    """Return the first row that has each of these values in a column."""
    wanted = make_array(values, table[column].type)
    found = table.filter(compute.is_in(table[column], wanted))
    return found.take(compute.index_in(wanted, found[column]).drop_null())


def last_rows_with_marks(table: pyarrow.Table, marks: Collection[int]) -> pyarrow.Table:
    """Return for each of these numbers the last row that has it in its list of marks."""
    listed = table["marks"]
    numbers = compute.list_flatten(listed)
    wanted = make_array(marks, pyarrow.int64())
    found = compute.is_in(numbers, wanted)
    rows = compute.list_parent_indices(listed).filter(found)[::-1]
    firsts = compute.index_in(wanted, numbers.filter(found)[::-1]).drop_null()
    return table.take(rows.take(firsts).unique().sort())


def encode_table(table: pyarrow.Table) -> bytes:
    """Return a table as a compressed Arrow stream, or nothing if it is empty."""
    if not table.num_rows:
        return b""
    out = pyarrow.BufferOutputStream()
    options = pyarrow.ipc.IpcWriteOptions(compression="zstd")
    with pyarrow.ipc.new_stream(out, table.schema, options=options) as writer:
        writer.write_table(table)
    return bytes(out.getvalue())


def decode_table(data: bytes, schema: pyarrow.Schema) -> pyarrow.Table:
    """Undo `encode_table`. The last columns are null in a file index of format 2 to 4."""
    table = pyarrow.ipc.open_stream(data).read_all() if data else empty_table(schema)
    if "edges" in table.column_names:  # Format 5 has a column for each of its three marks.
        rows = zip(*(column.to_pylist() for column in table.columns[-3:]), strict=True)
        marks = pyarrow.array((None if None in row else row for row in rows), schema.types[-1])
        table = table.select(schema.names[:-1]).append_column("marks", marks)
    for column in list(schema)[table.num_columns :]:
        table = table.append_column(column, pyarrow.nulls(len(table), column.type))
    return table
