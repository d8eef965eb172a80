"""Where a plan ends if a partition has both a `stop_at` and an open transaction."""

from itertools import product

from connectors.kafka.cluster.offsets import (
    PartitionSnapshot,
    Position,
    Snapshot,
    TopicPosition,
    TopicSnapshot,
    plan_ranges,
)

RECORDS = 4


def test_a_plan_has_only_offsets_before_both_stop_at_and_an_open_transaction():
    for start, first_open, stop_at in product(range(RECORDS + 1), repeat=3):
        partition = PartitionSnapshot(earliest=0, stable=first_open, latest=RECORDS)
        snapshot = Snapshot("cluster", {"orders": TopicSnapshot("id", (partition,))})
        position = Position("cluster", {"orders": TopicPosition("id", (start,))})

        ranges, after = plan_ranges(position, snapshot.until({"orders": {0: stop_at}}), limit=100)

        planned = [offset for piece in ranges for offset in range(piece.start, piece.end)]
        allowed = [at for at in range(start, RECORDS) if at < first_open and at < stop_at]
        assert planned == allowed, f"{start=}, {first_open=}, {stop_at=}"
        assert after.topics["orders"].offsets == (start + len(allowed),)
