"""How far a KafkaInput is behind its topics."""

import pytest

from connectors import KafkaInput
from connectors.kafka.cluster.client import Client
from connectors.kafka.cluster.offsets import (
    PartitionSnapshot,
    Position,
    Snapshot,
    TopicPosition,
    TopicSnapshot,
    count_unread,
)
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
