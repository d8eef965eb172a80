"""`windowed redo` on topics that may have lost records since the run."""

import sys
import time

import pytest

from connectors import KafkaInput
from jdbc_sink import JdbcSink, replace_window
from tests.connectors.kafka.broker import until
from tests.connectors.table.gear import ask
from tests.windowed.worlds import command
from windowed import Pipeline

current = None


@pytest.fixture
def loaded(broker, tmp_path, capsys, monkeypatch):
    """Load a topic as window 1. The result redoes it, and returns the stored ids and the output."""
    url = f"sqlite:///{tmp_path}/shop.db"

    def redo(*options, status=0):
        found = command("redo", f"{__name__}:current", "1", "--apply", *options)
        ids = [n for (n,) in ask(url, "SELECT id FROM t ORDER BY id")]
        text = "".join(capsys.readouterr())
        assert found == status, (ids, text)
        return ids, text

    def load(topic):
        rows = KafkaInput(broker.bootstrap, topic, value="json", schema="id long", flatten=True)
        sinks = {"db": JdbcSink(url, table="t", mode=replace_window())}
        job = Pipeline("shop", inputs={"rows": rows}, sinks=sinks, log=tmp_path / "log", keep=9)
        monkeypatch.setattr(sys.modules[__name__], "current", job)
        job.run(progress=False)
        return redo

    return load


def test_transactions_are_no_loss_but_retention_is(broker, loaded):
    topic = broker.create()
    broker.transact(topic, b'{"id":1}', b'{"id":2}')
    broker.transact(topic, b'{"id":3}', commit=False)
    redo = loaded(topic)
    assert redo()[0] == [1, 2]
    broker.delete_records(topic, 1)
    assert redo("--allow-gaps", status=1)[0] == [1, 2]


def test_the_rows_of_compacted_records_go_only_on_request(broker, loaded):
    eager = {"segment_ms": "1000", "min_cleanable_dirty_ratio": "0.001"}
    topic = broker.create(cleanup_policy="compact", **eager)
    earlier_ms = int(time.time() - 9) * 1000
    broker.send(topic, b'{"id":1}', b'{"id":2}', b'{"id":3}', key=b"k", timestamp_ms=earlier_ms)
    redo = loaded(topic)
    assert redo()[0] == [1, 2, 3]
    broker.send(topic, b'{"id":4}', key=b"begins a segment")
    until(lambda: len(broker.records(topic, 0, 3)) == 1)
    ids, text = redo(status=1)
    assert ids == [1, 2, 3]
    assert "2 of its offsets" in text
    assert redo("--allow-gaps")[0] == [3]
