"""Read offset ranges as a stream of Arrow batches, with only a few of them in memory.

This also runs in Spark's tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any

import pyarrow

from connectors.kafka.cluster.fetch import (
    BYTES_AT_ONCE,
    SCHEMA,
    Range,
    fetch_ranges,
    open_consumer,
    to_chunks,
)

# A batch is passed on once it has this many records, or BYTES_AT_ONCE.
BATCH_RECORDS = 20_000
# Partitions are read together only while their unfinished batches stay within this many batches.
_BATCHES_HELD = 4

Chunks = Generator[pyarrow.RecordBatch, None, None]


def read_ranges(
    consumer: Any,
    ranges: Sequence[Range],
    stall_timeout_s: float,
    when_quiet: Callable[[], None] = lambda: None,
) -> Chunks:
    """Yield the rows of the ranges. Each batch is of one range, and each partition is in order.

    Raises what `fetch_ranges` and `to_chunks` raise.
    """
    for some in in_rounds(ranges):
        yield from _joined(
            (at, chunk)
            for at, records in fetch_ranges(consumer, some, stall_timeout_s, when_quiet)
            for chunk in to_chunks(records, *some[at][:2])
        )


def read_task(
    options: Mapping[str, Any], ranges: Sequence[Range], stall_timeout_s: float
) -> Chunks:
    """Connect with `consumer_options`, and yield the rows of one range after the other."""
    with closing(open_consumer(options)) as consumer:
        for one in ranges:
            yield from read_ranges(consumer, [one], stall_timeout_s)


def in_rounds(ranges: Sequence[Range]) -> Iterator[list[Range]]:
    """Group consecutive ranges of different partitions: a few long ones, or many short ones."""
    found: dict[tuple[str, int], Range] = {}
    held = 0
    for one in ranges:
        topic, partition, start, end = one
        share = min(end - start, BATCH_RECORDS)
        if (topic, partition) in found or held + share > _BATCHES_HELD * BATCH_RECORDS:
            yield list(found.values())
            found, held = {}, 0
        found[topic, partition] = one
        held += share
    if found:
        yield list(found.values())


def unread(ranges: Sequence[Range], chunk: pyarrow.RecordBatch) -> list[Range]:
    """Return what is left of the ranges once a partition has been read up to this chunk's end."""
    *place, last = place_of(chunk, -1)
    left = [
        (topic, number, max(start, last + 1) if [topic, number] == place else start, end)
        for topic, number, start, end in ranges
    ]
    return [one for one in left if one[2] < one[3]]


def place_of(chunk: pyarrow.RecordBatch, row: int) -> tuple[str, int, int]:
    """Return the topic, partition and offset of a row."""
    topic, partition, offset = (chunk[name][row].as_py() for name in SCHEMA.names[2:5])
    return topic, partition, offset


def _joined(chunks: Iterable[tuple[int, pyarrow.RecordBatch]]) -> Chunks:
    """Join the chunks that have the same number."""
    held: dict[int, list[pyarrow.RecordBatch]] = {}
    counts: dict[int, int] = {}
    sizes: dict[int, int] = {}
    for at, chunk in chunks:
        held.setdefault(at, []).append(chunk)
        counts[at] = counts.get(at, 0) + chunk.num_rows
        sizes[at] = sizes.get(at, 0) + chunk.get_total_buffer_size()
        if counts[at] < BATCH_RECORDS and sizes[at] < BYTES_AT_ONCE:
            if sum(sizes.values()) < _BATCHES_HELD * BYTES_AT_ONCE:
                continue
            at = max(sizes, key=sizes.__getitem__)
        del counts[at], sizes[at]
        yield from _join(held.pop(at))
    for at in sorted(held):
        yield from _join(held.pop(at))


def _join(chunks: list[pyarrow.RecordBatch]) -> list[pyarrow.RecordBatch]:
    if len(chunks) == 1:
        return chunks
    return list(pyarrow.Table.from_batches(chunks, SCHEMA).combine_chunks().to_batches())
