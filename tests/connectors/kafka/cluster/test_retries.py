"""Retries, and what is printed and logged while the brokers do not answer."""

from __future__ import annotations

import logging
import time
from functools import partial
from types import SimpleNamespace

import pytest

from connectors.kafka.cluster.client import Connection
from connectors.kafka.errors import BrokerUnavailable
from tests.connectors.kafka.broker import until
from tests.connectors.kafka.inputs import running, settings_of
from windowed_base.retries.retry import RetryPolicy

REFUSED = "a lookup failed with ConnectionRefusedError: no"


@pytest.fixture
def pauses(monkeypatch):
    """The client's pauses. They advance its clock instead of taking time."""
    seconds = []
    clock = SimpleNamespace(monotonic=lambda: 1 + sum(seconds), sleep=seconds.append)
    monkeypatch.setattr("connectors.kafka.cluster.client.time", clock)
    monkeypatch.setattr("windowed_base.retries.retry.time", clock)
    monkeypatch.setattr("windowed_base.retries.waiting.time", clock)
    return seconds


def refused():
    raise ConnectionRefusedError("no")


def test_a_wait_for_brokers_is_reported_once(pauses, capsys):
    """Otherwise a user who mistyped a port would see nothing for `stall_timeout_s`."""
    connection = Connection(settings_of(stall_timeout_s=10), "orders")
    for _ in range(2):
        with pytest.raises(BrokerUnavailable):
            connection.call("a lookup", refused)
    waiting = f"Waiting up to 10 s for Kafka at a:1, for input orders ({REFUSED}).\n"
    assert capsys.readouterr().err == waiting
    connection.call("a lookup", lambda: None)
    connection.call("a lookup", lambda: None)
    assert capsys.readouterr().err == "input orders: Kafka at a:1 is available again after 20 s\n"


def test_the_retry_policy_overrides_the_timeout_and_the_pauses(pauses, capsys, caplog):
    connection = Connection(settings_of(stall_timeout_s=60), "orders")
    policy = RetryPolicy(request_timeout_s=4, max_pause_s=1 / 32)
    with policy.applied(), pytest.raises(BrokerUnavailable, match=r"tried 129 times in 4\.0 s"):
        connection.call("a lookup", refused)
    assert pauses == [1 / 32] * 128
    assert "Waiting up to 4 s" in capsys.readouterr().err
    line = f"Waiting up to 4 s for Kafka at a:1, for input orders ({REFUSED})."
    assert caplog.record_tuples[0] == ("connectors.kafka.cluster.client", logging.WARNING, line)


def test_the_error_reports_the_attempts_and_their_duration(pauses):
    """A read that fails after more than `stall_timeout_s` has had only one attempt."""
    connection = Connection(settings_of(stall_timeout_s=60), "topic")

    def failing_after(seconds):
        pauses.append(seconds)
        raise ConnectionResetError

    for seconds, text in ((100, "once, which took 100.0 s"), (25.05, "3 times in 75.3 s")):
        with pytest.raises(BrokerUnavailable, match=f"tried {text}"):
            connection.call("a read", partial(failing_after, seconds))


def test_a_hanging_request_is_reported_and_a_long_read_is_not(monkeypatch, capsys, caplog):
    """A read may be slow because it is large, so it counts as waiting only after a failure."""
    monkeypatch.setattr("windowed_base.retries.retry.TOLD_S", 0.05)
    connection = Connection(settings_of(stall_timeout_s=60), "orders")
    connection.call("a read", partial(time.sleep, 0.2))
    assert capsys.readouterr().err == ""
    caplog.set_level(logging.INFO, "connectors")
    waiting = "Still working with Kafka at a:1, for input orders (a lookup is in progress)."
    connection.call("a lookup", partial(until, lambda: waiting in caplog.messages))
    assert capsys.readouterr().err == f"{waiting}\n"
    attempts = iter((ConnectionResetError("gone"), None))

    def failing_once():
        time.sleep(0.1)
        error = next(attempts)
        if error is not None:
            raise error

    connection = Connection(settings_of(stall_timeout_s=60), "orders")
    connection.call("a read", failing_once)
    assert "for Kafka at" in capsys.readouterr().err


def test_a_window_logs_its_reader_and_rejects_but_no_record(broker, caplog):
    caplog.set_level(logging.DEBUG, "connectors.kafka")
    topic = broker.create()
    broker.send(topic, b"private", b"private\xff")
    with running(broker, topic, value="utf8", on_bad_record="set_aside") as run:
        plan = run.plan()
        run.input.read_aside(plan, ())
        run.input.verify(plan, ())
    lines = [(record.levelname, record.message) for record in caplog.records]
    assert ("INFO", "input source: reading at most 2 records with reader='driver'") in lines
    assert ("WARNING", "input source: records set aside in window 1: 1") in lines
    assert "private" not in caplog.text
