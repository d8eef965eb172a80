"""Reads a data file with its position deletes, equality deletes and deletion vector.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import io
import re
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import pyarrow
import pyarrow.compute as compute
from pyroaring import BitMap64

from windowed_addons.lakes.fields import UnreadableError
from windowed_addons.lakes.iceberg.file_io import open_io
from windowed_addons.lakes.iceberg.reading import Decoder, StoredFile
from windowed_base.rows import parquet
from windowed_base.rows.pieces import gathered
from windowed_base.rows.row_numbers import integers, numbered
from windowed_base.rows.spill import Spill
from windowed_base.state.keys import with_keys

from ..table import Piece

SignedRows = Iterator[tuple[int, pyarrow.Table]]

# Arrow raises OSError for these too, as it does in an outage.
_DAMAGE = re.compile(r"deserialize thrift|Corrupt |decompress\w* fail|inflate fail|end of stream")
_VECTOR_MAGIC = bytes.fromhex("d1d33964")
# One delete file may apply to every data file, so this much of them stays in memory.
_KEPT_BYTES = 16 * 2**20


class Storage:
    """Opens a table's files.

    Args:
        properties: The settings of pyiceberg's FileIO. The driver renews their credentials.
        retry: Repeats a read during an outage. Tasks do not get it, because Spark repeats them.
    """

    def __init__(
        self,
        properties: Mapping[str, Any],
        retry: Callable[[Callable[[], SignedRows]], SignedRows] | None = None,
    ) -> None:
        self.properties = properties
        self.retry = retry
        self._io: Any = None
        self._io_properties: Mapping[str, Any] | None = None
        self._kept: dict[str, bytes] = {}
        self._kept_bytes = 0

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.properties,)

    def file(self, path: str) -> Any:
        """Return pyiceberg's InputFile."""
        if self._io_properties != self.properties:
            self._io = open_io(self.properties, path)
            self._io_properties = dict(self.properties)
        return self._io.new_input(path)

    def open_cached(self, file: StoredFile) -> Any:
        """Open a file that is likely to be read again."""
        if file.size > _KEPT_BYTES:
            return self.file(file.path).open()
        content = self._kept.get(file.path)
        if content is None:
            with self.file(file.path).open() as stream:
                content = stream.read()
            if self._kept_bytes > _KEPT_BYTES:
                self._kept = {}
                self._kept_bytes = 0
            self._kept[file.path] = content
            self._kept_bytes += len(content)
        return io.BytesIO(content)


@dataclass(frozen=True)
class Delete:
    """A file of deleted positions, a deletion vector at `offset`, or values of `compared`."""

    file: StoredFile
    offset: int | None
    compared: pyarrow.Schema | None


class FilePiece(Piece):
    """The rows of a data file that only one of two snapshots has.

    `before` and `after` are the file's deletes in each, or None if that snapshot lacks the file.
    """

    def __init__(
        self,
        storage: Storage,
        decoder: Decoder,
        file: StoredFile,
        *,
        row_count: int,
        before: list[Delete] | None,
        after: list[Delete] | None,
    ) -> None:
        self.path = file.path
        self.size_bytes = file.size
        self.row_count = row_count
        self._storage = storage
        self._decoder = decoder
        self._file = file
        self._before = before
        self._after = after

    def paths(self) -> list[str]:
        """Return the files that `read` opens."""
        deletes = [*(self._before or ()), *(self._after or ())]
        return [self.path, *(delete.file.path for delete in deletes)]

    def read(self, columns: pyarrow.Schema) -> SignedRows:
        """Yield the removed and the added rows of each slice of the file."""
        read = partial(self._read, columns)
        return self._storage.retry(read) if self._storage.retry else read()

    def _read(self, columns: pyarrow.Schema) -> SignedRows:
        deleted_before = None if self._before is None else self._deleted(self._before)
        deleted_after = None if self._after is None else self._deleted(self._after)
        if None not in (self._before, self._after) and deleted_before == deleted_after:
            return
        start = 0
        for rows in self._rows(columns):
            span = BitMap64(range(start, start + len(rows)))
            before = BitMap64() if deleted_before is None else span - deleted_before
            after = BitMap64() if deleted_after is None else span - deleted_after
            for sign, positions in ((-1, before - after), (1, after - before)):
                if positions:
                    yield sign, _take(rows, positions, start)
            start += len(rows)

    def _rows(self, columns: pyarrow.Schema) -> Iterator[pyarrow.Table]:
        with _naming_damage(self.path), self._storage.file(self.path).open() as stream:
            yield from self._decoder.rows(stream, self._file, columns)

    def _deleted(self, deletes: list[Delete]) -> BitMap64:
        positions = BitMap64()
        by_columns = defaultdict(list)
        for delete in deletes:
            if delete.compared is not None:
                by_columns[tuple(delete.compared.names)].append(delete)
            elif delete.offset is not None:
                positions |= self._read_vector(delete.file, delete.offset)
            else:
                positions |= self._read_positions(delete.file)
        for group in by_columns.values():
            positions |= self._find_equal_rows(group, group[0].compared)
        return positions

    def _read_vector(self, file: StoredFile, offset: int) -> BitMap64:
        with self._storage.open_cached(file) as stream:
            stream.seek(offset)
            length = int.from_bytes(stream.read(4), "big")
            content = stream.read(min(length, file.size))
            checksum = int.from_bytes(stream.read(4), "big")
        if not content.startswith(_VECTOR_MAGIC) or zlib.crc32(content) != checksum:
            raise UnreadableError(f"the deletion vector at byte {offset} of {file.path} is damaged")
        return BitMap64.deserialize(content.removeprefix(_VECTOR_MAGIC))

    def _read_positions(self, file: StoredFile) -> BitMap64:
        positions = BitMap64()
        with _naming_damage(file.path), self._storage.open_cached(file) as stream:
            for rows in parquet.read(parquet.opened(stream, file.size), ["file_path", "pos"]):
                is_ours = compute.equal(rows["file_path"], self.path)
                positions.update(integers(rows["pos"].filter(is_ours)))
        return positions

    def _find_equal_rows(self, deletes: list[Delete], columns: pyarrow.Schema) -> BitMap64:
        deleted = _leaf_values(self._deleted_values(deletes, columns), columns)
        stored = numbered(_leaf_values(self._rows(columns), columns), "position")
        positions = BitMap64()
        for chunk in with_keys(stored, deleted, columns.names)["position"].chunks:
            positions.update(integers(chunk))
        return positions

    def _deleted_values(
        self, deletes: list[Delete], columns: pyarrow.Schema
    ) -> Iterator[pyarrow.Table]:
        for delete in deletes:
            with _naming_damage(delete.file.path), self._storage.open_cached(delete.file) as stream:
                yield from self._decoder.rows(stream, delete.file, columns)


@contextmanager
def _naming_damage(path: str) -> Iterator[None]:
    try:
        yield
    except (OSError, pyarrow.ArrowInvalid) as error:
        if isinstance(error, OSError) and not _DAMAGE.search(str(error)):
            raise
        reason = " ".join(str(error).split()).rstrip(".")
        raise UnreadableError(f"{path} cannot be decoded ({reason})") from None


def _leaf_values(slices: Iterable[pyarrow.Table], columns: pyarrow.Schema) -> pyarrow.Table:
    """Replace each struct with its only field, which is NULL where the struct is."""

    def flatten(rows: pyarrow.Table) -> pyarrow.Table:
        while any(map(pyarrow.types.is_struct, rows.schema.types)):
            rows = rows.flatten()
        return rows.rename_columns(columns.names)

    values = Spill(map(flatten, gathered(slices)))
    return values.table() if values.row_count else flatten(columns.empty_table())


def _take(rows: pyarrow.Table, positions: BitMap64, start: int) -> pyarrow.Table:
    """Select from a slice that begins at the position `start` of its file."""
    if len(positions) == len(rows):
        return rows
    buffer = pyarrow.py_buffer(positions.to_array())
    numbers = pyarrow.Array.from_buffers(pyarrow.int64(), len(positions), [None, buffer])
    return rows.take(compute.subtract(numbers, start))
