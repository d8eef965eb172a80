"""Reads one Parquet file of an Iceberg table, in the driver or in Spark's tasks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pyarrow

from windowed_addons.lakes.fields import ById, UnreadableError, id_of
from windowed_addons.lakes.iceberg.file_io import open_io
from windowed_base.rows import parquet
from windowed_base.rows.conversion import Changed

_SHORT_TIMEOUTS = {"s3.connect-timeout": "5", "s3.request-timeout": "10"}


@dataclass(frozen=True)
class StoredFile:
    """A data file. `constants` has the values of its identity partitions by field id."""

    path: str
    size: int
    constants: Mapping[int, Any]


@dataclass(frozen=True)
class Decoder:
    """Finds a table's columns in its files. `mapping` and `defaults` are as in `ById`."""

    mapping: Sequence[Any] | None
    defaults: Mapping[int, Any]

    def rows(
        self, stream: Any, file: StoredFile, columns: pyarrow.Schema
    ) -> Iterator[pyarrow.Table]:
        """Yield all rows in pieces. Raises UnreadableError if only Spark can read them."""
        reader = parquet.opened(stream, file.size)
        given = reader.schema_arrow
        has_ids = any(id_of(column) is not None for column in given)
        if not has_ids and self.mapping is None:
            raise UnreadableError(f"{file.path} has neither field ids nor a name mapping")
        by_id = ById(None if has_ids else self.mapping, file.constants, self.defaults)
        for stored in parquet.read(reader, by_id.names(given, columns) or given.names[:1]):
            try:
                rows = by_id.table(stored.combine_chunks(), columns)
            except Changed as value:
                reason = f"has {value}, which does not fit the type of its column"
                raise UnreadableError(f"{file.path} {reason}") from None
            yield rows


class TaskReader:
    """Reads files without deletes, through a FileIO that each task opens once."""

    def __init__(self, decoder: Decoder, io_properties: Mapping[str, Any]) -> None:
        self._decoder = decoder
        self._io_properties = io_properties
        self._io: Any = None

    def __call__(self, file: StoredFile, columns: pyarrow.Schema) -> Iterator[pyarrow.Table]:
        """Yield these columns of a file in pieces."""
        self._io = self._io or open_io(self._io_properties, file.path)
        with self._io.new_input(file.path).open() as stream:
            yield from self._decoder.rows(stream, file, columns)


@dataclass(frozen=True)
class StorageProbe:
    """Tries a table's storage in a task."""

    location: str
    io_properties: Mapping[str, Any] = field(repr=False)

    def __call__(self) -> None:
        """Raise if the storage does not say whether a file exists at the location."""
        io = open_io({**_SHORT_TIMEOUTS, **self.io_properties}, self.location)
        io.new_input(self.location).exists()
