"""The health of a running job, as the run, the metrics, the events and standard error give it."""

import json
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from jdbc_sink.errors import DatabaseLocked
from tests.connectors.kafka.broker import until
from tests.windowed.monitoring import jobs
from tests.windowed.monitoring.troubles import (
    HELD_BACK,
    PRIVATE,
    Troubled,
    build,
    following,
    short_intervals,  # noqa: F401 (a fixture)
    skip_time,
)
from windowed import RetryPolicy, every, forever
from windowed.monitoring import JsonLinesListener, PrometheusListener
from windowed.monitoring.health_file import read_health
from windowed.monitoring.tracker import HealthTracker
from windowed.testing import ManualClock
from windowed_base.messages.errors import FolderAway, Outage, StorageUnsuitable
from windowed_base.messages.waits import Waits
from windowed_base.model.values import Lag


def metric(registry, name, **labels):
    return registry.get_sample_value(f"windowed_{name}", {"pipeline": "orders", **labels})


@pytest.mark.parametrize(
    ("trouble", "state", "cause"),
    [
        ("silent", "stalled", "@db/shop"),
        ("held back", "stalled", HELD_BACK),
        ("failing", "failing", "ConnectionError"),
    ],
)
def test_trouble_shows_everywhere_until_it_ends(trouble, state, cause, monkeypatch):
    source = Troubled()
    registry = CollectorRegistry()
    with following(build(source), PrometheusListener(registry=registry)) as run:
        source.trouble = trouble
        until(lambda: read_health(Path("log"), "orders").state == state)
        source.windows.append([(2,)])
        last_success = metric(registry, "last_success_timestamp_seconds")
        skip_time(monkeypatch, 1000)
        until(lambda: read_health(Path("log"), "orders").lag["rows"].seconds > 1000)
        assert cause in run.health.reason
        assert metric(registry, "healthy") == 0
        assert metric(registry, "state", state=state) == 1
        assert metric(registry, "lag_seconds", input="rows") > 1000
        assert metric(registry, "last_success_timestamp_seconds") == last_success
        source.trouble = None
        until(lambda: run.health.rows == 2)
        until(lambda: run.health.state == "up to date")
        assert metric(registry, "healthy") == 1
        assert metric(registry, "lag_seconds", input="rows") == 0
    assert run.health.state == "ended"
    assert run.health.last_error == (cause if trouble == "failing" else "")


def test_a_stalled_job_says_why_again_and_again_and_says_when_it_goes_on(capsys):
    source = Troubled()
    Path("events").touch()
    with following(build(source), JsonLinesListener("events")):
        source.trouble = "silent"
        until(lambda: Path("events").read_text().count('"stalled"') >= 2)
        source.trouble = None
        until(lambda: '"resumed"' in Path("events").read_text())
    *stalls, last = capsys.readouterr().err.splitlines()
    assert {line.partition(" s. ")[2] for line in stalls[:2]} == {
        f"It is waiting for postgresql://app:***@db/shop ({PRIVATE})."
    }
    assert last.startswith("orders: going on after ")
    assert PRIVATE not in Path("events").read_text()
    assert jobs.lines_of("events")[0]["lag"]["rows"]["unknown"]


@pytest.mark.parametrize(("trigger", "state"), [(None, "up to date"), (every(3600), "paused")])
def test_an_idle_or_pausing_job_is_well(trigger, state, monkeypatch):
    with following(build(Troubled()), trigger=trigger) as run:
        skip_time(monkeypatch, 3000)
        until(lambda: run.health.state == state)
        assert run.health.is_well
        assert run.health.lag["rows"].seconds < 3000
        assert run.health.inputs_with_unknown_lag == (["rows"] if state == "paused" else [])
        assert ("looks for new data again at" in run.health.reason) == (state == "paused")


def test_a_short_wait_is_well():
    source = Troubled()
    with following(build(source, silence_timeout_s=3600)) as run:
        source.trouble = "silent"
        until(source.is_met.is_set)
        assert run.health.is_well


def test_a_long_window_is_well_but_behind(monkeypatch):
    source = Troubled()
    with following(build(source)) as run:
        source.trouble = "slow"
        source.windows.append([(2,)])
        until(source.is_met.is_set)
        skip_time(monkeypatch, 3000)
        assert run.health.state == "working"
        assert run.health.lag["rows"].seconds > 3000


def test_the_lag_of_a_failing_window_outlasts_its_run():
    jobs.write("fail\n")
    for clock in (ManualClock(datetime.now(UTC) - timedelta(hours=1)), None):
        run = jobs.build().start(clock=clock)
        with pytest.raises(KeyError):
            run.wait()
    assert run.health.state == "failed"
    assert run.health.lag["lines"].seconds > 3000


def test_an_unfinished_line_is_no_waiting_data():
    jobs.write("li")
    heard = jobs.Heard()
    jobs.run(heard)
    assert heard.polls[-1] == {"lines": Lag(bytes=2)}
    assert heard.polls[-1]["lines"].seconds == 0


def test_a_run_leaves_no_thread():
    before = set(threading.enumerate())
    build(Troubled()).run()
    until(lambda: set(threading.enumerate()) <= before)


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        (FolderAway(path="/data/landing", reason=PRIVATE), "Put /data/landing back"),
        (DatabaseLocked(database="shop.duckdb", holder=PRIVATE, waited_s=1), "locks shop.duckdb"),
        (StorageUnsuitable(where="log", reason=PRIVATE, remedy="").may_be(Outage.LOGIN), "login"),
    ],
)
def test_a_failure_that_needs_a_person_says_what_to_do(error, remedy):
    tracker = HealthTracker("orders", Waits())
    tracker.failed(error)
    assert remedy in tracker.health().advice
    assert PRIVATE not in str(tracker.health())


def test_a_stop_before_a_restart_is_the_last_event():
    source = Troubled()
    source.trouble = "failing"
    pipeline = build(source)
    pipeline.retry = RetryPolicy(first_pause_s=60)
    run = pipeline.start(until=forever(), listeners=[JsonLinesListener("events")])
    until(lambda: run.health.state == "failing")
    run.stop()
    run.wait()
    events = [json.loads(line)["event"] for line in Path("events").read_text().splitlines()]
    assert events[-2:] == ["failed", "interrupted"]
