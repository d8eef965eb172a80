"""Brings the notes of decoders from Spark's tasks to the driver, which alone can issue warnings."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias

from connectors.decoding.json_values import Note
from connectors.decoding.messages import Parse
from windowlog.access.shipping import shipped

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# The field of a decoder's result that has its new notes, as JSON.
NOTES = "notes"
_Result: TypeAlias = tuple[Any, str | None, str | None]


class TaskNotes:
    """Uses an accumulator, which costs no job. On Spark Connect, which has none, a column."""

    def __init__(self) -> None:
        self._accumulator: Any = None

    def begin(self, spark: SparkSession) -> bool:
        """Start a window. Return whether `gathered` needs the decoded frame to be cached."""
        from pyspark.accumulators import AddingAccumulatorParam
        from pyspark.errors import PySparkException

        # PySpark never frees an accumulator, so one serves the whole run.
        if self._accumulator is None:
            try:
                context = spark.sparkContext
            except PySparkException:
                return True
            adding: Any = AddingAccumulatorParam(())
            self._accumulator = context.accumulator((), adding)
        self._accumulator.value = ()
        return False

    def noting(self, role: str, parse: Parse) -> Callable[..., _Result]:
        """Return the function for a UDF that gives the value, the reason and the new notes."""
        decode = shipped(partial(_decode, role, parse, self._accumulator, set()))

        # A nested function is always pickled by value, so it must use no global of the kit.
        def decode_record(*record: Any) -> _Result:
            return decode(record)

        return decode_record

    def gathered(self, role: str, cached: DataFrame | None) -> set[Note]:
        """Return what the tasks that have run so far noted of the "key" or "value"."""
        texts = []
        if self._accumulator is not None:
            texts = [text for of, text in self._accumulator.value if of == role]
        elif cached is not None:
            notes = cached.select(f"_{role}.{NOTES}").dropna()
            texts = [row[NOTES] for row in notes.collect()]
        return {tuple(note) for text in texts for note in json.loads(text)}


def _decode(
    role: str, parse: Parse, accumulator: Any, sent: set[Note], record: tuple[Any, ...]
) -> _Result:
    value, why = parse(*record)
    if len(parse.notes) == len(sent):
        return value, why, None
    new = json.dumps(list(parse.notes - sent))
    sent.update(parse.notes)
    if accumulator is not None:
        accumulator.add(((role, new),))
    return value, why, new
