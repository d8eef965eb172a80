"""A window's rows in memory or in a spool's files, behind one interface."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

import pyarrow
import pyarrow.parquet as parquet
import pyarrow.types as arrow

if TYPE_CHECKING:
    pass


@dataclass(frozen=True, slots=True)
class SpoolFile:
    """One file and the number of its rows."""

    path: Path
    rows: int


@dataclass(frozen=True, slots=True)
class Spool:
    """Rows in Parquet files, with part of the interface of a pyarrow.Table.

    `nulls` counts the NULLs of each column that has any.
    """

    files: tuple[SpoolFile, ...]
    schema: pyarrow.Schema
    nulls: Mapping[str, int] = field(default_factory=dict)

    @property
    def num_rows(self) -> int:
        """The total number of rows."""
        return sum(file.rows for file in self.files)

    @property
    def paths(self) -> list[str]:
        """The files' absolute paths."""
        return [str(file.path) for file in self.files]

    def to_batches(
        self, max_chunksize: int = 65_536, columns: Sequence[str] | None = None
    ) -> Iterator[pyarrow.RecordBatch]:
        """Yield the rows in batches. A missing or damaged file raises OSError or ArrowInvalid."""
        for path in self.paths:
            with parquet.ParquetFile(path) as file:
                # Row groups are limited in bytes. A batch that spans several would not be.
                for group in range(file.num_row_groups):
                    yield from file.iter_batches(max_chunksize, [group], columns)

    def rewritten(
        self, schema: pyarrow.Schema, change: Callable[[pyarrow.Table], pyarrow.Table]
    ) -> Spool:
        """Replace each file with one of this schema. `change` must keep all rows and NULLs."""
        for file in self.files:
            new = file.path.with_suffix(".converted")
            # Statistics of floats omit NaN, and DuckDB trusts them.
            with parquet.ParquetWriter(new, schema, write_statistics=False) as writer:
                for batch in Spool((file,), self.schema).to_batches():
                    writer.write_table(change(pyarrow.Table.from_batches([batch])))
            new.replace(file.path)
        return Spool(self.files, schema, self.nulls)

    def ends(self, column: str) -> pyarrow.Array | None:
        """Return each row group's minimum and maximum from the Parquet statistics.

        Return None if they are missing, or the column is not a date or a microsecond timestamp.
        """
        kind = self.schema.field(column).type
        if not (arrow.is_date32(kind) or (arrow.is_timestamp(kind) and kind.unit == "us")):
            return None
        found: list[int] = []
        for path in self.paths:
            with parquet.ParquetFile(path) as file:
                at = file.schema_arrow.names.index(column)
                if [*file.schema.names][at] != column or len(file.schema.names) != len(self.schema):
                    return None  # a nested column has several in the file, and shifts the others
                for group in range(file.num_row_groups):
                    stats = file.metadata.row_group(group).column(at).statistics
                    if stats is None or not (stats.has_min_max or not stats.num_values):
                        return None
                    found += [stats.min_raw, stats.max_raw] if stats.has_min_max else []
        plain = pyarrow.int32() if arrow.is_date32(kind) else pyarrow.int64()
        return pyarrow.array(found, plain).view(kind)

    def parts(self, rows: int) -> list[Spool]:
        """Split into groups of whole files with at most `rows` rows, or with a single file."""
        groups: list[list[SpoolFile]] = []
        size = rows
        for file in self.files:
            if size + file.rows > rows:
                groups.append([])
                size = 0
            groups[-1].append(file)
            size += file.rows
        return [Spool(tuple(group), self.schema) for group in groups]

    def read(self) -> pyarrow.Table:
        """Read all rows into memory."""
        # Parquet stores timestamps of seconds as milliseconds.
        batches = (
            each if each.schema == self.schema else each.cast(self.schema)
            for each in self.to_batches()
        )
        return pyarrow.Table.from_batches(batches, self.schema)


class Incomplete(Exception):
    """A spool or staging table does not have the rows that the tasks reported."""


Rows: TypeAlias = "pyarrow.Table | Spool"


def parts_of(rows: Rows, size: int) -> list[Rows]:
    """The rows in parts of at most `size` (a file of a spool is not divided)."""
    if isinstance(rows, Spool):
        return [*rows.parts(size)]
    return [rows.slice(start, size) for start in range(0, rows.num_rows, size)]


def pieces_of(rows: Rows, columns: Sequence[str]) -> Iterator[pyarrow.Table]:
    """Yield the given columns, with one batch in memory at a time."""
    if not isinstance(rows, Spool):
        yield rows.select(columns)
        return
    for some in rows.to_batches(columns=columns):
        yield pyarrow.Table.from_batches([some])


def count_nulls(rows: Rows, column: str) -> int:
    """Return the number of NULLs in the column."""
    return rows.nulls.get(column, 0) if isinstance(rows, Spool) else rows[column].null_count


def as_table(rows: Rows) -> pyarrow.Table:
    """Return all rows in memory, also those of a staging table."""
    return rows if isinstance(rows, pyarrow.Table) else rows.read()
