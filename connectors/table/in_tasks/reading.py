"""The code that runs in tasks: a few read their ranges into pieces, and many unpack the pieces.

A piece is an Arrow stream in one row of a frame, so Spark moves it without converting
its rows. This module is shipped, and needs only pyarrow and the database's driver.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import reduce
from typing import Any
from uuid import uuid4

import pyarrow
import pyarrow.compute as compute

from windowed_base.clients.sql.login import Login
from windowed_base.messages.task_errors import ErrorInTask
from windowed_base.model.special_kinds import Special
from windowed_base.rows.row_numbers import positions
from windowed_base.rows.special import marked, may_have, printed
from windowed_base.rows.unfit import is_mixed, own_field, unmixed
from windowed_base.spark.batches import OTHER_COPY

from ..conversions import Conversion, FindSamples
from ..databases.postgresql_copy import copy_in_pieces, parse_csv

PIECES = "reader bigint, attempt string, kind string, row_count bigint, data binary"
# The kinds of pieces. An attempt's last one has no data, and counts all rows that it has fetched.
PLAIN = "plain"
SPECIAL = "special"
END = "end"
# Small pieces divide evenly among the slots, but each column of a piece has a fixed cost.
_PIECE_BYTES_MIN = 2**16
_PIECE_BYTES_PER_COLUMN = 2**13
_COMPRESSED_SHARE_MAX = 0.75
# Each batch has a fixed cost too, in the conversions and in Spark.
_PIECES_PER_BATCH = 8


class RangeNotRead(ErrorInTask, RuntimeError):
    """A task cannot read its range. The argument is the reason."""


@dataclass(frozen=True)
class Job:
    """What the readers of one table need.

    Attributes:
        snapshot: The name of the driver's snapshot.
        selects: Each reader's statement.
        lacks: The special values that the sinks lack.
        sample_finders: The columns of which the driver needs samples to choose their types.
    """

    login: Login
    snapshot: str
    settings: Mapping[str, str]
    table_name: str
    table_oid: int
    selects: Sequence[str]
    schema: pyarrow.Schema
    lacks: Special
    sample_finders: Mapping[str, FindSamples]


def read_ranges(job: Job, numbers: Iterable[pyarrow.RecordBatch]) -> Iterator[pyarrow.RecordBatch]:
    """Yield the pieces of the readers with these numbers. After an error, Spark tries again."""
    for batch in numbers:
        for reader in batch.column(0).to_pylist():
            try:
                yield from _read_range(job, reader)
            except Exception as error:  # noqa: BLE001 (each driver raises its own)
                raise RangeNotRead(_one_line(error)) from None


def _read_range(job: Job, reader: int) -> Iterator[pyarrow.RecordBatch]:
    attempt = uuid4().hex

    def as_batch(kind: str, counts: list[int], data: list[bytes]) -> pyarrow.RecordBatch:
        labels = [[label] * len(data) for label in (reader, attempt, kind)]
        names = ["reader", "attempt", "kind", "row_count", "data"]
        return pyarrow.record_batch([*labels, counts, data], names=names)

    row_count = 0
    sampled: set[tuple[str, Special]] = set()
    for rows in _fetch(job, job.selects[reader]):
        row_count += len(rows)
        plain, special = _split_special(rows, job, sampled)
        if len(plain):
            pieces = _cut(plain)
            yield as_batch(PLAIN, list(map(len, pieces)), _pack_all(pieces))
        if len(special):
            yield as_batch(SPECIAL, [len(special)], _pack_all([special]))
    yield as_batch(END, [row_count], [b""])


def _fetch(job: Job, select: str) -> Iterator[pyarrow.Table]:
    with closing(job.login.connect()) as connection:
        cursor = _join_snapshot(job, connection)
        for data in copy_in_pieces(connection, select):
            yield parse_csv(memoryview(data), job.schema)
        # No lock keeps a schema from being renamed.
        cursor.execute("SELECT to_regclass(%s)::oid", [job.table_name])
        if cursor.fetchone()[0] != job.table_oid:
            raise LookupError(f"{job.table_name} is now the name of another table")
        cursor.execute("ROLLBACK")


def _join_snapshot(job: Job, connection: Any) -> Any:
    connection.autocommit = True
    cursor = connection.cursor()
    cursor.execute(
        "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY;"
        f" SET TRANSACTION SNAPSHOT '{job.snapshot}'"
    )
    cursor.execute(
        "SELECT set_config(name, value, true) FROM unnest(%s::text[], %s::text[]) s (name, value)",
        [list(job.settings), list(job.settings.values())],
    )
    return cursor


def _split_special(
    rows: pyarrow.Table, job: Job, sampled: set[tuple[str, Special]]
) -> tuple[pyarrow.Table, pyarrow.Table]:
    """Return the rows that any sink takes as they are, and those that the driver must judge."""
    marks = []
    columns = []
    for given, column in zip(rows.schema, rows.columns, strict=True):
        field = own_field(given)
        values, unfit = unmixed(column.combine_chunks())
        columns.append(values)
        if is_mixed(given.type):
            marks.append(unfit.is_valid())
        if may_have(field, job.lacks):
            marks.append(marked(field, values, job.lacks))
        marks.extend(_mark_samples(field, values, job.lacks, sampled))
        if field.name in job.sample_finders:
            marks.append(_mark_extremes(job.sample_finders[field.name], values))
    plain = pyarrow.table(columns, names=rows.column_names)
    if not any(mark.true_count for mark in marks):
        return plain, rows[:0]
    is_special = reduce(compute.or_, marks)
    return plain.filter(compute.invert(is_special)), rows.filter(is_special)


def _mark_samples(
    field: pyarrow.Field, values: pyarrow.Array, lacks: Special, sampled: set[tuple[str, Special]]
) -> Iterator[pyarrow.Array]:
    """Mark a column's first odd times that the sinks take, for the driver's warnings and types."""
    for kind in (Special.INFINITE_TIME, Special.FAR_YEAR):
        if kind not in lacks and (field.name, kind) not in sampled and may_have(field, kind):
            found = marked(field, values, kind)
            if found.true_count:
                sampled.add((field.name, kind))
                yield found


def _mark_extremes(find_samples: FindSamples, values: pyarrow.Array) -> pyarrow.Array:
    """Mark the few rows that decide the column's type in a copy."""
    rows = positions(len(values))
    is_list = pyarrow.types.is_list(values.type)
    row_of_item = compute.list_parent_indices(values) if is_list else rows
    places = find_samples(values.flatten() if is_list else values)
    found = pyarrow.array([place for place in places if place >= 0], pyarrow.int64())
    return compute.is_in(rows, row_of_item.take(found))


def _cut(rows: pyarrow.Table) -> list[pyarrow.Table]:
    piece_bytes = max(_PIECE_BYTES_MIN, rows.num_columns * _PIECE_BYTES_PER_COLUMN)
    count = 1 + rows.nbytes // piece_bytes
    step = -(-len(rows) // count)
    return [rows.slice(start, step) for start in range(0, len(rows), step)]


def _pack_all(pieces: Sequence[pyarrow.Table]) -> list[bytes]:
    """Compress the pieces only if that pays for the first. It costs more than parsing them."""
    first = _pack(pieces[0], "lz4")
    compression = "lz4" if len(first) < _COMPRESSED_SHARE_MAX * pieces[0].nbytes else None
    return [first, *(_pack(piece, compression) for piece in pieces[1:])]


def _pack(rows: pyarrow.Table, compression: str | None) -> bytes:
    stream = pyarrow.BufferOutputStream()
    options = pyarrow.ipc.IpcWriteOptions(compression=compression, use_threads=False)
    with pyarrow.ipc.new_stream(stream, rows.schema, options=options) as writer:
        writer.write_table(rows)
    return bytes(stream.getvalue())


def unpack(data: pyarrow.Scalar) -> pyarrow.Table:
    """Return the rows of a piece."""
    options = pyarrow.ipc.IpcReadOptions(use_threads=False)
    return pyarrow.ipc.open_stream(data.as_py(), options=options).read_all()


def unpack_pieces(
    attempts: Collection[str],
    schema: pyarrow.Schema,
    batches: Iterable[pyarrow.RecordBatch],
    conversions: Mapping[str, Conversion] | None = None,
) -> Iterator[pyarrow.RecordBatch]:
    """Yield the rows of plain pieces, with the types of `schema`."""

    def fit(column: pyarrow.ChunkedArray, field: pyarrow.Field) -> Any:
        """Any other difference from the schema means that the sinks want text."""
        if conversions and field.name in conversions:
            return conversions[field.name].apply(column.combine_chunks())
        return column if column.type == field.type else printed(column.combine_chunks())

    for batch in batches:
        # With speculation, a partition may be stored twice, and the driver has counted one copy.
        if not set(batch["attempt"].to_pylist()).issubset(attempts):
            raise RuntimeError(f"{OTHER_COPY}.")
        for start in range(0, len(batch), _PIECES_PER_BATCH):
            pieces = batch["data"].slice(start, _PIECES_PER_BATCH)
            rows = pyarrow.concat_tables(map(unpack, pieces)).combine_chunks()
            columns = [fit(*pair) for pair in zip(rows.columns, schema, strict=True)]
            yield from pyarrow.table(columns, names=schema.names).to_batches()


def _one_line(error: Exception) -> str:
    return " ".join(str(error).split()) or type(error).__name__
