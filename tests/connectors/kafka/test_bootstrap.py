"""Addresses: one of several servers hangs; one that brokers advertise is reached by nobody."""

from __future__ import annotations

import socket
from contextlib import closing

import pytest

from connectors.kafka.client import Connection
from connectors.kafka.errors import BrokerUnavailable
from connectors.kafka.security import Connector
from tests.connectors.kafka.reading import BRIEF_RETRIES, running, values
from tests.connectors.kafka.test_planning import settings_of
from tests.connectors.kafka.world import Broker
from windowed.testing.services.daemon import free_port


def test_a_hanging_server_is_skipped(broker: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    """It takes connections and says nothing. kafka-python would wait for it, until all is over."""
    topic = broker.create()
    broker.send(topic, b"one")
    with closing(socket.create_server(("127.0.0.1", 0), backlog=100)) as mute:
        connect, timeouts = socket.create_connection, []

        def impatient(address, timeout_s):
            timeouts.append(timeout_s)
            return connect(address, 0.1 if address == mute.getsockname() else timeout_s)

        monkeypatch.setattr(socket, "create_connection", impatient)
        hanging = [f"127.0.0.1:{mute.getsockname()[1]}"] * 2
        servers = [*hanging, broker.bootstrap]
        with running(broker, topic, bootstrap_servers=servers, stall_timeout_s=30) as run:
            assert values(run.drain()) == [b"one"]
    assert timeouts[:3] == [10, 10, 10]


def test_an_unreachable_advertised_address_is_reported(
    broker: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Brokers advertise it: what was given as bootstrap_servers is right, and that is not."""
    nowhere = free_port()
    monkeypatch.setattr(Connector, "brokers", lambda _: [("127.0.0.1", nowhere)])
    settings = settings_of(bootstrap_servers=broker.bootstrap)
    connection = Connection(settings, "topic")

    def fail() -> None:
        assert connection.admin
        raise ConnectionResetError

    with (
        BRIEF_RETRIES.applied(),
        pytest.raises(BrokerUnavailable, match=rf"127.0.0.1:{nowhere} \(.*advertised.listeners"),
    ):
        connection.call("a read", fail)
