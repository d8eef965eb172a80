"""The driver reads a window as a stream of batches."""

from __future__ import annotations

from contextlib import closing

import pytest
from kafka.errors import KafkaConnectionError

from connectors.kafka.cluster import fetch, ranges
from connectors.kafka.cluster.client import Connection
from connectors.kafka.cluster.offsets import OffsetRange
from connectors.kafka.reading.readers import Reading
from tests.connectors.kafka.broker import numbered
from tests.connectors.kafka.inputs import settings_of

PARTITIONS, RECORDS = 6, 30
ALL = [(partition, offset) for partition in range(PARTITIONS) for offset in range(RECORDS)]


@pytest.fixture(scope="module")
def topic(broker):
    """Each record is a batch of its own."""
    name = broker.create(PARTITIONS)
    for value in numbered(RECORDS):
        for one in [broker.producer.send(name, value, partition=n) for n in range(PARTITIONS)]:
            one.get(timeout=60)
    return name


@pytest.fixture
def reading(broker, topic, monkeypatch):
    """Fetches bring about three records, and batches are to have ten."""
    monkeypatch.setattr(ranges, "BATCH_RECORDS", 10)
    client = {"max_partition_fetch_bytes": 250}
    connection = Connection(settings_of(bootstrap_servers=broker.bootstrap, client=client), "t")
    pieces = [OffsetRange(topic, "", number, 0, RECORDS) for number in range(PARTITIONS)]
    yield Reading(connection, pieces, "1", None, None)
    connection.drop()


def places(batches):
    """Partition and offset of all rows, with each partition in the order of its arrival."""
    rows = [(row["partition"], row["offset"]) for batch in batches for row in batch.to_pylist()]
    return sorted(rows, key=lambda row: row[0])


def test_batches_are_joined_and_few_partitions_are_held(reading):
    batches = list(reading.batches())
    assert places(batches) == ALL
    assert all(len(set(batch["partition"])) == 1 for batch in batches)
    assert len(batches) == 3 * PARTITIONS
    early = {batch["partition"][0].as_py() for batch in batches[:12]}
    assert early == {0, 1, 2, 3}


def test_a_retry_resumes_after_what_was_yielded(reading, monkeypatch):
    poll, polls, batches = fetch._poll, [], reading.batches()
    first = next(batches)

    def failing_once(*given):
        polls.append(given)
        if len(polls) == 2:
            raise KafkaConnectionError
        return poll(*given)

    monkeypatch.setattr(fetch, "_poll", failing_once)
    assert places([first, *batches]) == ALL
    assert len(polls) > 2


def test_the_connection_is_usable_after_an_early_close(reading):
    with closing(reading.batches()) as batches:
        next(batches)
    assert places(list(reading.batches())) == ALL


def test_a_read_stops_if_another_has_moved_its_consumer(reading):
    batches = reading.batches()
    next(batches)
    list(reading.batches())
    with pytest.raises(RuntimeError, match="Another read"):
        list(batches)
