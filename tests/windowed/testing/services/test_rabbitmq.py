"""RabbitService, on the real broker. tests/connectors/rabbit kills and pauses it."""

import sys
from pathlib import Path

import pytest

from windowed.testing.services import RabbitService, ServiceUnavailable
from windowed.testing.services.daemon import running_daemons

LISTENING = "0A"
LOOPBACK = {"0100007F", "00000000000000000000000001000000"}


def listeners_of(process_id):
    """Return the (hexadecimal address, port) pairs on which a process listens."""
    sockets = {path.resolve().name for path in Path(f"/proc/{process_id}/fd").iterdir()}
    tables = [path.read_text().splitlines()[1:] for path in Path("/proc/net").glob("tcp*")]
    rows = [line.split() for table in tables for line in table]
    ours = [row[1] for row in rows if row[3] == LISTENING and f"socket:[{row[9]}]" in sockets]
    return {(one.split(":")[0], int(one.split(":")[1], 16)) for one in ours}


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_it_listens_only_on_loopback_and_on_ports_of_its_own(rabbitmq):
    found = {one for daemon in rabbitmq._daemons for one in listeners_of(daemon._process_id)}
    assert {address for address, _ in found} <= LOOPBACK
    ports = {port for _, port in found}
    # AMQP with and without TLS, Erlang's distribution, and its port mapper.
    assert len(ports) == 4
    assert not ports & {4369, 5671, 5672, 25672}
    assert running_daemons(rabbitmq.folder) == ["epmd", "rabbitmq"]
    assert rabbitmq.addresses() == {"RABBITMQ_URL": rabbitmq.url}


def test_without_pika_nothing_starts(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "pika", None)
    with pytest.raises(ServiceUnavailable, match=r"\[rabbitmq\]"):
        RabbitService(tmp_path).start()
    assert running_daemons(tmp_path) == []
