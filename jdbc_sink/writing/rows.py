"""A window's rows in the driver or in a spool's files."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeAlias

import pyarrow
import pyarrow.parquet as parquet

from windowed_base.rows import spill
from windowed_base.rows.conversion import cast_table
from windowed_base.rows.spill import Spill

# The frame name of a sink that was given `table=`.
ONLY = ""
# Below so many times the budget, what an embedded database takes is not worth slowing it down.
_LARGE_FROM_BUDGETS = 4


@dataclass(frozen=True, slots=True)
class SpoolFile:
    """One file and the number of its rows."""

    path: Path
    rows: int


@dataclass(frozen=True, slots=True)
class Spool:
    """Rows that tasks have written to Parquet files."""

    files: tuple[SpoolFile, ...]
    schema: pyarrow.Schema

    @property
    def num_rows(self) -> int:
        """The total number of rows."""
        return sum(file.rows for file in self.files)

    @property
    def paths(self) -> list[str]:
        """The files' absolute paths."""
        return [str(file.path) for file in self.files]

    def read(self) -> pyarrow.Table:
        """Return the rows. A missing or damaged file raises OSError or ArrowInvalid."""
        rows = Spill()
        for path in self.paths:
            with parquet.ParquetFile(path) as file:
                # Row groups are limited in bytes.
                for some in map(file.read_row_group, range(file.num_row_groups)):
                    # Parquet stores timestamps of seconds as milliseconds.
                    same = some if some.schema == self.schema else cast_table(some, self.schema)
                    rows.add(pyarrow.Table.from_batches(same.to_batches(), self.schema))
        return rows.table(self.schema)


class Incomplete(Exception):
    """A spool or staging table does not have the rows that the tasks reported."""


Rows: TypeAlias = "pyarrow.Table | Spool"


def large_bytes(frames: Iterable[Rows]) -> int:
    """Return the size of a large window's rows in the driver, or 0 for any other."""
    size_bytes = sum(spill.bytes_of(rows) for rows in frames if isinstance(rows, pyarrow.Table))
    return size_bytes if size_bytes > _LARGE_FROM_BUDGETS * spill.MEMORY_BYTES else 0


def as_table(rows: Rows) -> pyarrow.Table:
    """Return the rows, also those of a staging table. Many are mapped from a temporary file."""
    return rows if isinstance(rows, pyarrow.Table) else rows.read()
