"""The server of --http, on loopback."""

import json
import socket
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.connectors.kafka.broker import until
from tests.windowed.monitoring.troubles import (
    PRIVATE,
    Troubled,
    build,
    following,
    short_intervals,  # noqa: F401 (a fixture)
)
from windowed.monitoring.monitor import HealthMonitor
from windowed.monitoring.server import Endpoint, StatusSite, serving
from windowed.monitoring.tracker import HealthTracker
from windowed_base.messages.waits import Waits

ANY_PORT = Endpoint("127.0.0.1", 0)


def fetch(port, path, method="GET"):
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path)
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.parametrize(("trouble", "state"), [("silent", "stalled"), ("failing", "failing")])
def test_it_answers_for_a_job_in_trouble_without_rows_or_secrets(trouble, state):
    source = Troubled()
    pipeline = build(source)
    monitor = HealthMonitor(pipeline.name, Waits())
    site = StatusSite(monitor.tracker)
    with serving(site, ANY_PORT) as (_, port), following(pipeline, monitor, *site.listeners):
        assert fetch(port, "/health")[0] == 200
        source.trouble = trouble
        until(lambda: fetch(port, "/health")[0] == 503)
        health, metrics, page = (fetch(port, path)[1] for path in ("/health", "/metrics", "/"))
        assert json.loads(health)["state"] == state
        assert 'windowed_healthy{pipeline="orders"} 0.0' in metrics
        assert json.loads(health)["reason"] in page
        for secret in (PRIVATE, str(id(source))):
            assert secret not in health + metrics + page
        source.trouble = None
        until(lambda: fetch(port, "/health")[0] == 200)


def test_it_only_reads_and_a_silent_client_blocks_nobody(capsys):
    site = StatusSite(HealthTracker("orders", Waits()))
    with serving(site, ANY_PORT) as endpoint, socket.create_connection(endpoint):
        assert json.loads(fetch(endpoint.port, "/health?probe=1")[1])["state"] == "starting"
        assert fetch(endpoint.port, "/", "HEAD") == (200, "")
        assert fetch(endpoint.port, "/in/a.txt")[0] == 404
        assert fetch(endpoint.port, "/health", "POST")[0] == 501
    assert capsys.readouterr().err == ""
