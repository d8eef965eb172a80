"""How far a KafkaInput is behind its topics."""

import pytest

from connectors import KafkaInput
from connectors.kafka.cluster.client import Client
from connectors.kafka.cluster.lag import LagMeter
from connectors.kafka.cluster.offsets import (
    PartitionSnapshot,
    Position,
    Snapshot,
    TopicPosition,
    TopicSnapshot,
    count_unread,
)
from tests.connectors.kafka.broker import begin
from tests.connectors.kafka.inputs import running
from tests.windowed.monitoring.jobs import Heard
from windowed import Pipeline
from windowed.commands.app import main
from windowed.testing import ListSink


def build(bootstrap, topic, log):
    inputs = {"orders": KafkaInput(bootstrap, topic, max_records_per_window=3)}
    return Pipeline("lag", inputs=inputs, transform=lambda x: x, sinks={"out": ListSink()}, log=log)


def test_lag_counts_down_without_asking_the_broker(broker, tmp_path, monkeypatch):
    topic = broker.create(2)
    broker.send(topic, *[b"a"] * 5)
    broker.send(topic, *[b"b"] * 2, partition=1)
    arguments, page = (broker.bootstrap, topic, str(tmp_path / "log")), tmp_path / "page.html"
    assert main(["show", f"{__name__}:build{arguments!r}", "--html", str(page)]) == 0
    assert "7 records behind" in page.read_text()
    lag_behind = KafkaInput.lag_behind

    def offline(*given):
        with monkeypatch.context() as patch:
            patch.delattr(Client, "look")
            return lag_behind(*given)

    monkeypatch.setattr(KafkaInput, "lag_behind", offline)
    build(*arguments).run(None, listeners=[heard := Heard()], progress=False)
    assert [(m.rows, m.lag["orders"].records) for m in heard.windows] == [(3, 4), (3, 1), (1, 0)]


@pytest.mark.parametrize("ending", ["commit_transaction", "abort_transaction"])
def test_an_open_transaction_holds_back_and_its_marker_is_no_lag(broker, ending):
    topic = broker.create()
    with running(broker, topic) as run, broker.transactions() as producer:
        begin(producer, topic, b"open")
        broker.send(topic, b"behind")
        run.drain()
        lag = run.input.lag_behind(run.after, run.input.bounds())
        assert lag.records == 2
        assert f"topic {topic}, partition 0, since offset 0" in lag.held_back
        getattr(producer, ending)()
        broker.settle(topic)
        run.drain()
        lag = run.input.lag_behind(run.after, run.input.bounds())
        assert (lag.records, lag.seconds, lag.held_back) == (0, 0, "")


def test_a_stuck_partition_ages_while_another_moves_on():
    meter = LagMeter()

    def seconds_at(now_s, open_at, unread=0):
        stuck = PartitionSnapshot(0, open_at, open_at + 1)
        moving = PartitionSnapshot(0, now_s + unread, now_s + unread)
        position = Position("cluster", {"orders": TopicPosition("id", (open_at, now_s))})
        snapshot = Snapshot("cluster", {"orders": TopicSnapshot("id", (stuck, moving))})
        return meter.measure(position, snapshot, now_s).seconds

    assert [seconds_at(10, 5), seconds_at(40, 5), seconds_at(70, 5, 9)] == [None, 30, 60]
    # The other partition's backlog is older than the next transaction.
    assert [seconds_at(80, 7, 9), seconds_at(90, 7, 9), seconds_at(95, 7)] == [None, None, 15]


@pytest.mark.parametrize(
    ("partitions", "expected"),
    [
        pytest.param([(0, 10, 25)], 15, id="open transaction"),
        pytest.param([(0, 25, 25, 12)], 2, id="stop_at"),
        pytest.param([(0, 25, 25, 4)], 0, id="past stop_at"),
        pytest.param([(0, 10, 10), (0, 6, 6)], 6, id="new partition"),
    ],
)
def test_offsets_after_offset_ten(partitions, expected):
    topic = TopicSnapshot("id", tuple(PartitionSnapshot(*one) for one in partitions))
    position = Position("cluster", {"orders": TopicPosition("id", (10,))})
    assert count_unread(position, Snapshot("cluster", {"orders": topic})) == expected
