"""A transaction that expires asks for more time only if its records were moving."""

import time
from types import SimpleNamespace

import pytest

from connectors.kafka.cluster.settings import connection_settings
from connectors.kafka.writing.producers import PlainProducer, ProducerError, Tuning

TIMEOUT_S = 60


class Delivery:
    def __init__(self):
        self.is_done = self.is_acknowledged = False

    def succeeded(self):
        return self.is_acknowledged


class SlowClient:
    """Settles one record in every 25 seconds, and fails when the transaction has expired."""

    def __init__(self, *, acknowledges):
        self.now_s = time.monotonic()
        self._deadline_s = self.now_s + TIMEOUT_S
        self._acknowledges = acknowledges
        self._open = []

    def begin_transaction(self):
        pass

    def send(self, *_):
        self._open.append(Delivery())
        return self._open[-1]

    def flush(self, _):
        self.now_s += 25
        if self.now_s > self._deadline_s:
            raise ProducerError("the producer is outdated")
        delivery = self._open.pop()
        delivery.is_done = True
        delivery.is_acknowledged = self._acknowledges


class ProducerWithoutTcpInfo(PlainProducer):
    def _last_transfer_s(self):
        return 0.0

    def _check_login(self):
        pass

    def _look_up(self, topics):
        pass


@pytest.mark.parametrize("acknowledges", [True, False])
def test_acknowledged_records_are_progress_where_bytes_cannot_be_seen(acknowledges, monkeypatch):
    client = SlowClient(acknowledges=acknowledges)
    clock = SimpleNamespace(monotonic=lambda: client.now_s, time=lambda: 0.0)
    monkeypatch.setattr("connectors.kafka.writing.producers.time", clock)
    settings = connection_settings("127.0.0.1:1", None, TIMEOUT_S)
    connection = SimpleNamespace(settings=settings, what="the brokers")
    producer = ProducerWithoutTcpInfo(connection, Tuning("id", TIMEOUT_S, 1000, None, 0))
    producer._client = client
    producer.begin()
    with pytest.raises(ProducerError, match="took more than 60 s") as caught:
        producer.send([("orders", b"x", None, None, None, None)] * 5)
    assert caught.value.needs_more_time == acknowledges
