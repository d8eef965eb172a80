"""Makes the frames of a window from its recordings, and keeps those of idle tables."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import pyarrow

from connectors.tasks import as_dataframe
from windowlog.spark.versions import spark_schema

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowlog.contracts import Frame


class Frames:
    """The frames of one run."""

    def __init__(self, spark: SparkSession | None) -> None:
        self._spark = spark
        self._made: dict[int, tuple[Frame, pyarrow.Table]] = {}
        self._idle: dict[str, tuple[object, Frame]] = {}
        self._idle_rows: dict[int, pyarrow.Table] = {}

    def of(self, rows: pyarrow.Table) -> Frame:
        """Return a new frame with these rows."""
        if self._spark is None:
            return rows
        frame = as_dataframe(self._spark, rows, spark_schema(rows.schema))
        self._made[id(frame)] = frame, rows
        return frame

    def idle(self, name: str, state: object, no_rows: Callable[[], pyarrow.Table]) -> Frame:
        """Return the same empty frame for as long as a table has the same state."""
        known = self._idle.get(name)
        if known is None or known[0] is not state:
            if known is not None:
                self._idle_rows.pop(id(known[1]), None)
            self._idle[name] = known = state, self.of(no_rows())
            if (made := self._made.pop(id(known[1]), None)) is not None:
                self._idle_rows[id(made[0])] = made[1]
        return known[1]

    def take_rows(self, frame: Frame) -> pyarrow.Table | None:
        """Hand over and forget the rows of a DataFrame."""
        made = self._made.pop(id(frame), None)
        return self._idle_rows.get(id(frame)) if made is None else made[1]

    def clear(self) -> None:
        """Forget the rows of the last window."""
        self._made.clear()
