"""Refuses the old dates and timestamps of a file that counts them in the Julian calendar.

Spark 2, Spark with a rebase mode of LEGACY, and Java's ORC writer do that. Arrow would read
0001-01-01 as 0000-12-30, and move a time before 1900 by some minutes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import pyarrow.compute
from pyarrow import types

from windowed_base.rows.conversion import as_list

from ...decoding.calendars import find_julian_limits
from ._typed import WrongColumns


class Julian(NamedTuple):
    """The days before which a file's dates and instants differ from Arrow's. None: they do not."""

    dates: int | None = None
    instants: int | None = None

    @classmethod
    def of_spark(cls, metadata: Mapping[str, str], *, has_int96: bool = False) -> Julian:
        """Read the notes that Spark leaves in Parquet and Avro files."""
        return cls(*find_julian_limits(metadata, has_int96=has_int96))

    def check(self, name: str, values: pyarrow.Array) -> None:
        """Raise WrongColumns if a column has such a value at any depth."""
        kind = values.type
        if self == Julian():
            return
        if types.is_map(kind):
            self.check(name, as_list(values))
        elif types.is_struct(kind) or types.is_list(kind):
            for inner in values.flatten() if types.is_struct(kind) else [values.flatten()]:
                self.check(name, inner)
        elif types.is_date32(kind):
            _refuse_before(self.dates, name, values)
        elif types.is_timestamp(kind) and kind.tz:
            _refuse_before(self.instants, name, values.view(pyarrow.timestamp(kind.unit)))


def _refuse_before(day: int | None, name: str, values: pyarrow.Array) -> None:
    first = pyarrow.scalar(day, pyarrow.date32())
    if pyarrow.compute.any(pyarrow.compute.less(values, first.cast(values.type))).as_py():
        raise WrongColumns(
            f"its column {name!r} has a value before {first} in the Julian calendar, which would"
            " be read as another day or time",
            "have Spark 3 or 4 save the file as Parquet with the rebase modes CORRECTED, or read it"
            " with Spark and write with write_once or exactly_once",
        )
