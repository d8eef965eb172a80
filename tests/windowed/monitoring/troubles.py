"""A running job with an input of the user's own, which a test can block, fail and hold back."""

import threading
import time
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from tests.connectors.kafka.broker import until
from windowed import Pipeline, RetryPolicy, forever
from windowed.testing import ListSink, RowsInput
from windowed_base.model.values import Lag, Plan
from windowed_base.retries.waiting import waiting_for

HELD_BACK = "Transaction 7 is open. End it."
PRIVATE = "a private row"


class Troubled(RowsInput):
    """`trouble` is "silent", "slow", "failing", "held back" or None."""

    def __init__(self):
        super().__init__([[(1,)]], schema="n int")
        self.trouble = None
        self.is_met = threading.Event()

    def bounds(self):
        if self.trouble == "silent":
            with waiting_for(f"postgresql://app:{id(self)}@db/shop", PRIVATE):
                self._block()
        if self.trouble == "failing":
            raise ConnectionError(PRIVATE)
        return super().bounds()

    def plan(self, after, bounds):
        return Plan((), after) if self.trouble == "held back" else super().plan(after, bounds)

    def read(self, plan, skips):
        if self.trouble == "slow":
            self._block()
        return super().read(plan, skips)

    def lag_behind(self, after, bounds):
        return Lag(held_back=HELD_BACK) if self.trouble == "held back" else None

    def _block(self):
        self.is_met.set()
        until(lambda: self.trouble is None)


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    """Have the jobs of a module that imports this report and restart at once."""
    monkeypatch.setattr("windowed.engine.run.STILL_IDLE_S", 0)
    monkeypatch.setattr("windowed.engine.run.SIGNAL_POLL_S", 0.005)
    monkeypatch.setattr("windowed.monitoring.monitor.LOOK_EVERY_S", 0.02)
    monkeypatch.setattr("windowed.monitoring.publisher.REWRITE_EVERY_S", 0.05)


def build(source, silence_timeout_s=0.04):
    retry = RetryPolicy(run_attempts=None, max_pause_s=0.01, silence_timeout_s=silence_timeout_s)
    sinks = {"out": ListSink()}
    return Pipeline("orders", inputs={"rows": source}, sinks=sinks, log="log", retry=retry)


@contextmanager
def following(pipeline, *listeners, **options):
    """Yield a run that has committed its first window, and then has polled or begun a pause."""
    run = pipeline.start(until=forever(), listeners=listeners, **options)
    try:
        until(lambda: run.health.rows and run.health.state != "working")
        yield run
    finally:
        pipeline.inputs["rows"].trouble = None
        run.stop()
        run.wait()


def skip_time(monkeypatch, seconds):
    """Put the clocks of the tracker and of the metrics ahead of the machine's."""
    ahead = SimpleNamespace(
        monotonic=lambda: time.monotonic() + seconds, time=lambda: time.time() + seconds
    )
    for module in (
        "windowed.monitoring.tracker",
        "windowed_base.messages.waits",
        "prometheus_client.metrics",
    ):
        monkeypatch.setattr(f"{module}.time", ahead)
