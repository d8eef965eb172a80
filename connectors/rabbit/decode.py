"""Turns recorded messages into rows and rejects."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.compute as arrow

from connectors.decoding.connect import MessageDecoder
from connectors.decoding.messages import (
    JSON,
    SHOWN,
    UTF8,
    ValueDecoding,
    ValueWarnings,
    as_structs,
    as_texts,
    reasons_of,
    remedies_for,
)
from connectors.decoding.spark_types import spark_type
from connectors.rabbit.errors import BadMessage, TooManyBadMessages
from connectors.rabbit.messages import SECONDS_MAX
from connectors.tasks import as_dataframe
from windowlog.errors import pipeline_command
from windowlog.schema import arrow_type

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowlog.contracts import Frame

# The id of a plan's only part.
PART = "messages"
_ONE_MESSAGE = re.compile(rf"{PART}@([1-9][0-9]{{0,8}})")
_HEADERS = {"type": "map", "keyType": "string", "valueType": "string", "valueContainsNull": True}


def message_number(name: str) -> int | None:
    """Return N for the name messages@N, which is a window's Nth message, or else None."""
    match = _ONE_MESSAGE.fullmatch(name)
    return int(match[1]) if match else None


class Decoder:
    """Decodes the windows of one input.

    Attributes:
        counts: The numbers of messages and of rejects in the last window, without skipped ones.
    """

    def __init__(self, decoding: ValueDecoding, name: str) -> None:
        self._decoding, self._name = decoding, name
        self._warnings = ValueWarnings(decoding)
        self._parse = None
        if decoding.value == JSON:
            self._parse = MessageDecoder(decoding.schema, pairs=True, options=decoding.json)
        self.counts = 0, 0

    def tables(
        self, recorded: pyarrow.Table, skipped: Iterable[str], window_id: int
    ) -> tuple[pyarrow.Table, pyarrow.Table]:
        """Return the rows and the rejects, or raise BadMessage or TooManyBadMessages."""
        gone = set(map(message_number, skipped))
        numbers: Sequence[int] = range(1, len(recorded) + 1)
        if gone:
            numbers = [number for number in numbers if number not in gone]
            recorded = recorded.take(pyarrow.array([n - 1 for n in numbers], pyarrow.int64()))
        values, reasons = self._values(recorded)
        raw = _with_times(recorded.drop_columns("why_no_id"))
        rows = raw.set_column(1, "value", values)
        rejects = raw.append_column("reason", reasons).filter(reasons.is_valid())
        if len(rejects):
            first = numbers[reasons.is_valid().index(True).as_py()]
            self._check(rejects, first, str(window_id))
            rows = rows.filter(reasons.is_null())
        self.counts = len(recorded), len(rejects)
        return rows, rejects

    def frame(self, spark: SparkSession | None, table: pyarrow.Table) -> Frame:
        """Return the rows or the rejects of `tables` for the transform."""
        if spark is None:
            return table
        kinds: dict[str, Any] = dict.fromkeys(table.column_names, "string")
        value = "binary" if "reason" in kinds else self._decoding.value_kind
        kinds |= {"value": value, "timestamp": "timestamp", "headers": _HEADERS}
        fields = [{"name": name, "type": kind, "metadata": {}} for name, kind in kinds.items()]
        return as_dataframe(spark, table, spark_type({"type": "struct", "fields": fields}))

    def _values(self, recorded: pyarrow.Table) -> tuple[pyarrow.Array, pyarrow.ChunkedArray]:
        """Return the decoded bodies, and for each message why it is rejected, or null."""
        decoding, bodies = self._decoding, recorded["value"]
        if self._parse is not None:
            whole = bodies.combine_chunks()
            values, problems = as_structs(whole, self._parse, arrow_type(decoding.schema))
            self._warnings.issue(self._name, self._parse.notes)
        elif decoding.value == UTF8:
            values, problems = as_texts(bodies)
        else:
            return bodies, recorded["why_no_id"]
        return values, arrow.coalesce(recorded["why_no_id"], reasons_of("value", problems))

    def _check(self, rejects: pyarrow.Table, number: int, window_id: str) -> None:
        name, count, limit = self._name, len(rejects), self._decoding.max_rejects
        first = rejects.select(["id", "reason"]).slice(0, SHOWN).to_pylist()
        correct = ("Correct value= or schema= if they do not match the queue", "")
        if not self._decoding.sets_aside:
            part = f"{PART}@{number}"
            skip = pipeline_command("skip", window_id, name, "--part", part, "--reason", "WHY")
            keep = f"Set on_bad_record='set_aside' to receive such messages in {name}_rejects"
            ways = [*remedies_for(first[0]["reason"]), correct, (keep, ""), ("Skip it", skip)]
            raise BadMessage(
                input=name, number=number, window_id=window_id, choices=ways, **first[0]
            )
        if count > limit:
            more = (f"If this many are expected, raise max_rejects= to {count} or more", "")
            raise TooManyBadMessages(
                input=name,
                count=count,
                window_id=window_id,
                max_rejects=limit,
                first="; ".join(f"id {row['id']!r}: {row['reason']}" for row in first),
                choices=[*remedies_for(*(row["reason"] for row in first)), correct, more],
            )


def _with_times(table: pyarrow.Table) -> pyarrow.Table:
    seconds = table["timestamp"]
    possible = arrow.less_equal(seconds, pyarrow.scalar(SECONDS_MAX, pyarrow.uint64()))
    times = arrow.if_else(possible, seconds, None).cast(pyarrow.int64())
    times = times.cast(pyarrow.timestamp("s", "UTC")).cast(arrow_type("timestamp"))
    return table.set_column(table.column_names.index("timestamp"), "timestamp", times)
