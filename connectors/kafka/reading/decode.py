"""Decode keys and values with pyarrow or Spark, and report or set aside bad records."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.compute as arrow

from connectors.decoding.connect import MessageDecoder
from connectors.decoding.json_values import Note
from connectors.decoding.messages import (
    AVRO,
    JSON,
    NOT_UTF8,
    SHOWN,
    UTF8,
    Parse,
    Values,
    ValueWarnings,
    as_structs,
    as_texts,
    reasons_of,
    remedies_for,
)
from connectors.decoding.spark_types import spark_type
from connectors.kafka.cluster.fetch import SCHEMA
from connectors.kafka.cluster.offsets import OffsetRange
from connectors.kafka.cluster.settings import REJECTS, Decoding
from connectors.kafka.errors import (
    BadRecord,
    CodecMissing,
    HeaderUnreadable,
    RecordsDamaged,
    TooManySetAside,
)
from connectors.kafka.reading.avro_values import Columns
from connectors.kafka.reading.task_notes import NOTES, TaskNotes
from connectors.kafka.registry.avro_schemas import id_header
from connectors.tasks import as_dataframe
from windowlog.errors import KitError, pipeline_command
from windowlog.schema import arrow_type

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame, SparkSession
    from pyspark.sql.types import DataType, StructType

    from connectors.kafka.reading.avro_input import AvroInput
    from windowlog.contracts import Frame
    from windowlog.values import Json


# ----------------------------------------------------------------------------
# Errors for bad records
#
# An error in a task reaches the driver only as text, so it is recognised by markers in that text.

_FOUND = r"([\w.-]+):(\d+)@(\d+) (.*)"

_SPARK_TIMESTAMP_OVERFLOW = (
    r"Record at topic ([\w.-]+) partition (\d+) offset (\d+)"
    r" (has timestamp value -?\d+ that overflows)"
)
# The Java client's message. Its offset is the start of the batch.
_DAMAGED_FOR_SPARK = (
    r"Record(?: \w+)? for partition ([\w.-]+)-(\d+) at offset (\d+) is invalid, cause: Record is"
)
_NO_CODEC = r"UnsupportedCodecError: Libraries for (\w+) compression codec not found"


def error_marks(name: str) -> tuple[str, str]:
    """Return the markers that surround TOPIC:PARTITION@OFFSET REASON in a task's error."""
    return f"<undecodable record of input {name}: ", ">"


def first_bad_record(rejects: pyarrow.Table, name: str, window_id: str) -> BadRecord:
    """Return the error for the first rejected record."""
    row = rejects.slice(0, 1).to_pylist()[0]
    return _bad_record(
        name, row["topic"], row["partition"], row["offset"], row["reason"], window_id
    )


def _bad_record_in(error: BaseException, name: str, window_id: str) -> BadRecord | None:
    """Recognise a record that a task could not decode."""
    start, end = error_marks(name)
    match = re.search(f"{re.escape(start)}{_FOUND}{end}", str(error), re.ASCII)
    if match is None:
        return None
    return _bad_record(name, match[1], int(match[2]), int(match[3]), match[4], window_id)


def _unreadable_in(
    error: BaseException, name: str, window_id: str, is_read: Callable[[str], bool]
) -> BadRecord | None:
    """Recognise `fetch.Unreadable`. It names no input, so the topic decides whose error it is."""
    match = re.search(f"<unreadable record: {_FOUND}>", str(error), re.ASCII)
    if match is None:
        match = re.search(_SPARK_TIMESTAMP_OVERFLOW, str(error), re.ASCII)
    if match is None or not is_read(match[1]):
        return None
    location = match[1], int(match[2]), int(match[3])
    return _bad_record(name, *location, match[4], window_id, may_be_kept=False)


def explain_read_error(
    error: BaseException,
    name: str,
    window_id: str,
    is_read: Callable[[str], bool],
    pieces: Sequence[OffsetRange],
) -> KitError | None:
    """Return the kit's error for a failed read of these ranges, or None for an unknown cause."""
    return (
        _bad_record_in(error, name, window_id)
        or _unreadable_in(error, name, window_id, is_read)
        or _undecodable_in(error, name, window_id, is_read)
        or _damaged_in(error, name, window_id, is_read, pieces)
        or _missing_codec_in(error, name, window_id)
    )


def _damaged_in(
    error: BaseException,
    name: str,
    window_id: str,
    is_read: Callable[[str], bool],
    pieces: Sequence[OffsetRange],
) -> RecordsDamaged | None:
    """Recognise `fetch.Damaged` or the Java client's equivalent.

    The Java client reports only the start of the batch, which may be before the planned range, so
    the offsets to skip are limited to that range.
    """
    match = re.search(r"<damaged records: ([\w.-]+):(\d+)@(\d+)-\d+>", str(error), re.ASCII)
    match = match or re.search(_DAMAGED_FOR_SPARK, str(error), re.ASCII)
    if match is None or not is_read(match[1]):
        return None
    topic, partition, position = match[1], int(match[2]), int(match[3])
    ranges = [one for one in pieces if (one.topic, one.partition) == (topic, partition)]
    remaining = [one for one in ranges if one.end > position]
    if not remaining:
        return None
    position, end = max(position, remaining[0].start), remaining[0].end
    part = f"{topic}:{partition}@{position}-{end}"
    return RecordsDamaged(
        input=name,
        topic=topic,
        partition=partition,
        position=position,
        end=end,
        window_id=window_id,
        choices=[
            ("If this partition has an intact replica, make that replica the leader", ""),
            (
                "Skip the rest of this range (a lower end offset may be enough)",
                pipeline_command("skip", window_id, name, "--part", part, "--reason", "WHY"),
            ),
        ],
    )


def _missing_codec_in(error: BaseException, name: str, window_id: str) -> CodecMissing | None:
    match = re.search(_NO_CODEC, f"{type(error).__name__}: {error}", re.ASCII)
    return match and CodecMissing(input=name, codec=match[1], window_id=window_id)


def _undecodable_in(
    error: BaseException, name: str, window_id: str, is_read: Callable[[str], bool]
) -> HeaderUnreadable | None:
    """Recognise `fetch.Undecodable`."""
    match = re.search(r"<undecodable records: ([\w.-]+):(\d+)@(\d+)-(\d+)>", str(error), re.ASCII)
    if match is None or not is_read(match[1]):
        return None
    topic, partition, position, end = match.groups()
    part = f"{topic}:{partition}@{position}-{end}"
    skip = pipeline_command("skip", window_id, name, "--part", part, "--reason", "WHY")
    return HeaderUnreadable(
        input=name,
        topic=topic,
        partition=int(partition),
        position=int(position),
        end=int(end),
        window_id=window_id,
        choices=[
            ("Set reader='spark', which accepts such header names", ""),
            ("Skip the rest of this range (a lower end offset may be enough)", skip),
        ],
    )


def too_many_rejects(
    count: int, first: Sequence[Mapping[str, Any]], limit: int, name: str, window_id: str
) -> TooManySetAside:
    """Return the error for exceeding `max_rejects`. `first` holds the rejects to list."""
    shown = [f"{r['topic']}:{r['partition']}@{r['offset']} {r['reason']}" for r in first]
    return TooManySetAside(
        input=name,
        count=count,
        window_id=window_id,
        max_rejects=limit,
        first="; ".join(shown),
        choices=[
            *remedies_for(*(row["reason"] for row in first)),
            ("Correct value=, key= or schema= if they do not match the topic", ""),
            (f"If this many are expected, raise max_rejects= to {count} or more", ""),
        ],
    )


def _bad_record(
    name: str,
    topic: str,
    partition: int,
    offset: int,
    reason: str,
    window_id: str,
    *,
    may_be_kept: bool = True,
) -> BadRecord:
    part = f"{topic}:{partition}@{offset}-{offset + 1}"
    skip = pipeline_command("skip", window_id, name, "--part", part, "--reason", "WHY")
    correct = "Correct value=, key= or schema= if they do not match the topic"
    keep = f"Set on_bad_record='set_aside' to receive such records in the frame {name}_rejects"
    return BadRecord(
        input=name,
        topic=topic,
        partition=partition,
        offset=offset,
        reason=reason,
        window_id=window_id,
        choices=[
            *remedies_for(reason),
            *([(correct, ""), (keep, "")] if may_be_kept else []),
            ("Skip this record", skip),
        ],
    )


# ----------------------------------------------------------------------------
# Decoding in the driver


def decode_table(
    table: pyarrow.Table, decoding: Decoding, parsers: Mapping[str, Parse]
) -> tuple[pyarrow.Table, pyarrow.Table]:
    """Return the rows and the rejects. Works chunk by chunk, because Python objects are large."""
    decoders = {name: _decoder(name, decoding, parsers.get(name)) for name in ("key", "value")}
    found = [_split(chunk, decoders, decoding.rows) for chunk in table.to_batches()]
    return _joined([good for good, _ in found], decoding.rows), _joined(
        [bad for _, bad in found], REJECTS
    )


def _joined(chunks: list[pyarrow.RecordBatch], schema: pyarrow.Schema) -> pyarrow.Table:
    # Spark does not accept a table without chunks.
    return pyarrow.Table.from_batches(chunks, schema) if chunks else schema.empty_table()


def _decoder(
    name: str, decoding: Decoding, parse: Parse | None
) -> Callable[[pyarrow.RecordBatch], Values]:
    def decode(chunk: pyarrow.RecordBatch) -> Values:
        column = chunk.column(name)
        if parse is None:
            is_text = name in decoding.roles(UTF8)
            return as_texts(column) if is_text else (column, pyarrow.nulls(len(column), "string"))
        more = []
        if name in decoding.roles(AVRO):
            more = [chunk.column("topic"), _headers(chunk, id_header(name))]
        return as_structs(column, parse, arrow_type(decoding.kind(name)), *more)

    return decode


def _headers(chunk: pyarrow.RecordBatch, name: str) -> pyarrow.Array:
    """Return each record's last header of this name, or None."""
    found: list[Any] = [None] * len(chunk)
    headers = chunk.column("headers")
    wanted = arrow.equal(headers.flatten().field("key"), name)
    rows = headers.value_parent_indices().filter(wanted).to_pylist()
    for row, header in zip(rows, headers.flatten().filter(wanted).to_pylist(), strict=True):
        found[row] = header["value"]
    return pyarrow.array(found, pyarrow.binary())


def _split(
    chunk: pyarrow.RecordBatch,
    decoders: dict[str, Callable[[pyarrow.RecordBatch], Values]],
    schema: pyarrow.Schema,
) -> tuple[pyarrow.RecordBatch, pyarrow.RecordBatch]:
    keys, problems = decoders["key"](chunk)
    values, more = decoders["value"](chunk)
    reasons = arrow.coalesce(reasons_of("key", problems), reasons_of("value", more))
    decoded = {"key": keys, "value": values}
    arrays = [decoded.get(name, chunk.column(name)) for name in schema.names]
    good = reasons.is_null()
    rows = pyarrow.RecordBatch.from_arrays(arrays, schema=schema).filter(good)
    original = dict(zip(chunk.schema.names, chunk.columns, strict=True))
    original["reason"] = reasons
    arrays = [original[name] for name in REJECTS.names]
    whole = pyarrow.RecordBatch.from_arrays(arrays, schema=REJECTS)
    return rows, whole.filter(arrow.invert(good))


# ----------------------------------------------------------------------------
# Decoding in tasks

_REASON = "_reason"


def decode_frame(
    frame: DataFrame, decoding: Decoding, parsers: Mapping[str, Parse], notes: TaskNotes
) -> DataFrame:
    """Add the parsed columns and the rejection reason, for `good_rows` and `rejected_rows`."""
    from pyspark.sql import functions as f

    for role, parse in parsers.items():
        frame = frame.select("*", _parsed(role, parse, decoding, notes).alias(f"_{role}"))
    problems = [
        f.concat(f.lit(role), f.col(f"_{role}.why")) if role in parsers else _not_utf8(role)
        for role in decoding.roles(UTF8, JSON, AVRO)
    ]
    return frame.select("*", f.coalesce(*problems, f.lit(None)).alias(_REASON))


def good_rows(marked: DataFrame, decoding: Decoding, name: str) -> DataFrame:
    """Return the decoded rows. A bad record fails its task, unless bad records are set aside."""
    from pyspark.sql import functions as f

    good = marked.where(
        f.col(_REASON).isNull() if decoding.sets_aside else _fail_on_bad_record(name)
    )
    return good.select(*(_decoded(one, decoding) for one in SCHEMA.names))


def decoded_schema(decoding: Decoding) -> StructType | None:
    """Return the Spark schema for rows decoded in the driver, or None if it can be inferred.

    Inference would read a timestamp_ntz as a timestamp in the session's time zone.
    """
    if not decoding.roles(JSON, AVRO):
        return None
    from pyspark.sql import types as t

    header = t.StructType().add("key", t.StringType()).add("value", t.BinaryType())
    kinds: dict[str, t.DataType] = {
        "key": _spark_type(decoding.kind("key")),
        "value": _spark_type(decoding.kind("value")),
        "topic": t.StringType(),
        "partition": t.IntegerType(),
        "offset": t.LongType(),
        "timestamp": t.TimestampType(),
        "timestampType": t.IntegerType(),
        "headers": t.ArrayType(header),
    }
    return t.StructType([t.StructField(name, kinds[name]) for name in SCHEMA.names])


def _spark_type(kind: Any) -> DataType:
    fields = [{"name": "value", "type": kind, "metadata": {}}]
    return spark_type({"type": "struct", "fields": fields})[0].dataType


def rejected_rows(marked: DataFrame) -> DataFrame:
    """Return the records that could not be decoded."""
    from pyspark.sql import functions as f

    bad = marked.where(f.col(_REASON).isNotNull())
    return bad.select(
        *(f.col(_REASON).alias(one) if one == "reason" else f.col(one) for one in REJECTS.names)
    )


def count_rejects(marked: DataFrame) -> int:
    """Count the rejects, in a separate Spark job over the cached records."""
    from pyspark.sql import functions as f

    [row] = marked.agg(f.count(_REASON).alias("count")).collect()
    return int(row["count"])


def first_rejects(marked: DataFrame, limit: int) -> list[dict[str, Any]]:
    """Return the topic, partition, offset and reason of the first rejects."""
    location = ["topic", "partition", "offset"]
    found = rejected_rows(marked).select(*location, "reason").orderBy(*location).limit(limit)
    return [row.asDict() for row in found.collect()]


def _not_utf8(name: str) -> Column:
    from pyspark.sql import functions as f

    valid = f.is_valid_utf8(f.col(name).cast("string"))
    return f.when(~valid, f.lit(f"{name}{NOT_UTF8}"))


def _parsed(role: str, parse: Parse, decoding: Decoding, notes: TaskNotes) -> Column:
    from pyspark.sql import functions as f
    from pyspark.sql.types import StructType

    result = StructType().add("value", _spark_type(decoding.kind(role)))
    result = result.add("why", "string").add(NOTES, "string")
    arguments = [f.col(role)]
    if role in decoding.roles(AVRO):
        named = f.filter("headers", lambda header: header["key"] == id_header(role))
        arguments += [f.col("topic"), f.try_element_at(named, f.lit(-1))["value"]]
    # An Arrow UDF would need pandas. Marking the UDF nondeterministic makes Spark run it exactly
    # once for every row, whatever the transform filters out.
    udf = f.udf(notes.noting(role, parse), result, useArrow=False)
    return udf.asNondeterministic()(*arguments)


def _fail_on_bad_record(name: str) -> Column:
    """Return a filter that passes good rows and raises an error for a bad one.

    It must be nondeterministic. Otherwise Spark could apply the transform's filters first, and the
    query plan would decide which bad records are noticed.
    """
    from pyspark.sql import functions as f

    reason = f.col(_REASON)
    start, end = error_marks(name)
    location = f.concat("topic", f.lit(":"), "partition", f.lit("@"), "offset", f.lit(" "), reason)
    refused = f.raise_error(f.concat(f.lit(start), location, f.lit(end)))
    always = f.monotonically_increasing_id() >= 0
    return always & f.when(reason.isNull(), True).otherwise(refused)


def _decoded(name: str, decoding: Decoding) -> Column:
    from pyspark.sql import functions as f

    if name in decoding.roles(JSON, AVRO):
        return f.col(f"_{name}.value").alias(name)
    return f.col(name).cast("string").alias(name) if name in decoding.roles(UTF8) else f.col(name)


# ----------------------------------------------------------------------------
# Rows and rejects of a window


class Decoded:
    """Decodes one window at a time.

    When bad records are set aside, Spark caches what tasks read, so that the rows and the rejects
    come from a single read of the topic. On Spark Connect it does so for the decoders' notes too.
    """

    def __init__(self, decoding: Decoding, avro: AvroInput | None = None) -> None:
        self._decoding = decoding
        self._avro = avro
        self._cached: DataFrame | None = None
        self._count = 0
        self._warnings = ValueWarnings(decoding)
        self._in_tasks = TaskNotes()
        # The last window's Avro columns, and its decoders until their notes are reported.
        self._columns: dict[str, Columns] = {}
        self._unreported: dict[str, Parse] = {}

    def check_keys(self, name: str, sampled: Callable[[], Iterable[bytes | None]]) -> None:
        """Warn once if a sampled record of JSON shares no key with the schema."""
        if self._decoding.value == JSON:
            parse = self._json_decoder("value", in_tasks=False)
            for value in sampled():
                parse(value)
            self._warnings.issue(name, parse.notes)

    def report(self, name: str) -> None:
        """Warn of what the decoders of the last read have noted, in the driver or in tasks."""
        for role, parse in self._unreported.items():
            notes: set[Note] = parse.notes | self._in_tasks.gathered(role, self._cached)
            if role == "value":
                self._warnings.issue(name, notes)
            if self._avro is not None and role in self._columns:
                self._avro.report(role, self._columns[role], notes)
        self._unreported = {}

    def frames(
        self, read: Frame, spark: SparkSession | None, name: str, window_id: str, end: Json
    ) -> tuple[Frame, Frame]:
        """Return the rows and the rejects of the window that ends at position `end`.

        For records read in the driver, BadRecord and TooManySetAside are raised here.
        """
        self.release()
        self._count = 0
        parsers = self._unreported = self._prepare(
            end, in_tasks=not isinstance(read, pyarrow.Table)
        )
        if isinstance(read, pyarrow.Table):
            rows, rejects = self._tables(read, parsers, name, window_id)
            if spark is None:
                return rows, rejects
            columns = decoded_schema(self._decoding)
            # Creating a DataFrame takes 15 ms, so skip it if the rejects are not used.
            aside = as_dataframe(spark, rejects) if self._decoding.sets_aside else rejects
            return as_dataframe(spark, rows, columns), aside
        if not self._decoding.active:
            return read, REJECTS.empty_table()
        needs_cache = self._in_tasks.begin(read.sparkSession) and bool(parsers)
        marked = decode_frame(read, self._decoding, parsers, self._in_tasks)
        if self._decoding.sets_aside or needs_cache:
            self._cached = marked.persist()
        rows = good_rows(marked, self._decoding, name)
        return rows, rejected_rows(marked)

    def _prepare(self, end: Json, *, in_tasks: bool) -> dict[str, Parse]:
        """Fix this window's columns, and return the parsers of its keys and values."""
        decoding = self._decoding
        parsers = {role: self._json_decoder(role, in_tasks) for role in decoding.roles(JSON)}
        if self._avro is not None:
            kinds = {"key": decoding.key_schema, "value": decoding.schema}
            self._columns = self._avro.columns(end)
            for role, columns in self._columns.items():
                kinds[role] = columns.kind
                parsers[role] = self._avro.decoder(role, columns, in_tasks=in_tasks)
            self._decoding = replace(decoding, key_schema=kinds["key"], schema=kinds["value"])
        return parsers

    def _json_decoder(self, role: str, in_tasks: bool) -> Parse:
        decoding, is_key = self._decoding, role == "key"
        options = replace(decoding.json, unwrap=()) if is_key else decoding.json
        kind = decoding.kind(role)
        return MessageDecoder(kind, pairs=not in_tasks, options=options, is_key=is_key)

    def _tables(
        self, read: pyarrow.Table, parsers: Mapping[str, Parse], name: str, window_id: str
    ) -> tuple[pyarrow.Table, pyarrow.Table]:
        if not self._decoding.active:
            return read, REJECTS.empty_table()
        with self._avro.explaining() if self._avro else nullcontext():
            rows, rejects = decode_table(read, self._decoding, parsers)
        self.report(name)
        if rejects.num_rows and not self._decoding.sets_aside:
            raise first_bad_record(rejects, name, window_id)
        self._count = rejects.num_rows
        if self._count > self._decoding.max_rejects:
            first = rejects.slice(0, SHOWN).to_pylist()
            raise too_many_rejects(self._count, first, self._decoding.max_rejects, name, window_id)
        return rows, rejects

    def reject_count(self, name: str, window_id: str) -> int:
        """Count the rejects of the last read. Raises TooManySetAside if tasks found too many."""
        if self._cached is not None and self._decoding.sets_aside:
            self._count = count_rejects(self._cached)
            if self._count > self._decoding.max_rejects:
                first = first_rejects(self._cached, SHOWN)
                raise too_many_rejects(
                    self._count, first, self._decoding.max_rejects, name, window_id
                )
        return self._count

    def release(self) -> None:
        """Release Spark's cache. Frames that are used afterwards read the topic again."""
        cached, self._cached = self._cached, None
        # A stopped session raises an error, but has no cache left either.
        with suppress(Exception):
            if cached is not None:
                cached.unpersist()
