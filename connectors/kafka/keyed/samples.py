"""Fetches a few records of a topic, from which the type and the form of its keys are learnt."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from itertools import islice

import pyarrow

from ..cluster.client import Client, Connection
from ..cluster.offsets import OffsetRange, Snapshot
from ..cluster.ranges import place_of
from ..reading.columns import UNREADABLE
from ..reading.decode import BatchDecoder, Parsed
from ..reading.readers import Reading

# This much is read to learn the form of the keys, if a window does not show it.
SAMPLE_RECORDS = 1000
_SAMPLE_PARTITIONS = 3
# After this many batches without a key, a topic counts as having no keys.
_SEARCHED_BATCHES = 50


def stored_ranges(snapshot: Snapshot, topic: str | None) -> list[OffsetRange]:
    """Return the whole of each partition that has records. Without `topic`, all topics count."""
    return [
        OffsetRange(
            topic_name,
            snapshot.topics[topic_name].id,
            partition,
            start=offsets.earliest,
            end=offsets.stable,
        )
        for topic_name, partition, offsets in snapshot.partitions()
        if topic in (None, topic_name) and offsets.earliest < offsets.stable
    ]


def fetch_first_batch(
    connection: Connection, pieces: Sequence[OffsetRange], *, prefer_keys: bool = False
) -> pyarrow.RecordBatch | None:
    """Return the first batch of these ranges, or None if they have no records.

    With `prefer_keys`, return the first batch that has a key, or else the last one searched.
    """
    batch = None
    with closing(Reading(connection, pieces, "1", None, None).batches()) as batches:
        for batch in islice(batches, _SEARCHED_BATCHES):
            if not prefer_keys or batch["key"].null_count < len(batch):
                break
    return batch


def read_earlier_records(
    window_connection: Connection, decoder: BatchDecoder, records: pyarrow.RecordBatch
) -> Iterator[Parsed]:
    """Yield the decoded records just before this batch, and then the oldest of a few partitions."""
    topic, partition, offset = place_of(records, 0)
    # The window's own connection is in the middle of a read.
    connection = Connection(window_connection.settings, window_connection.name)
    try:
        whole_partitions = stored_ranges(Client(connection).look_at([topic]), topic)
        # The partition of the batch comes first.
        whole_partitions.sort(key=lambda piece: piece.partition != partition)
        preceding = [
            replace(piece, start=max(piece.start, offset - SAMPLE_RECORDS), end=offset)
            for piece in whole_partitions
            if piece.partition == partition and piece.start < offset
        ]
        for piece in preceding + whole_partitions[:_SAMPLE_PARTITIONS]:
            with suppress(*UNREADABLE):
                batch = fetch_first_batch(connection, [piece])
                if batch is not None:
                    yield decoder.parse(batch[:SAMPLE_RECORDS])
    finally:
        connection.drop()
