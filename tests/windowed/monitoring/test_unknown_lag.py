"""An input that cannot tell its lag is not up to date until it finds nothing new."""

from itertools import product

import pytest
from prometheus_client import CollectorRegistry

from tests.windowed.commands.copies import NAME, copy, reporting, windowed
from tests.windowed.monitoring.test_page import Page
from windowed import Pipeline
from windowed.model.health import Health, JobState, UnknownLag
from windowed.monitoring import PrometheusListener
from windowed.monitoring.page import render_live
from windowed.monitoring.tracker import WatchesHealth
from windowed.monitoring.verdicts import Status, list_verdicts
from windowed.testing import ListSink, RowsInput
from windowed_base.model.values import Lag

WINDOW_COUNT = 3
# What `lag_behind` answers if `left` rows are unread.
ANSWERS = {
    "none": lambda left: None,
    "no figure": lambda left: Lag(),
    "only at the end": lambda left: None if left else Lag(records=0),
    "always": lambda left: Lag(records=left),
}


class Source(RowsInput):
    def __init__(self, row_count, answer):
        super().__init__([[(n,)] for n in range(row_count)], schema="n int")
        self.answer = ANSWERS[answer]

    def lag_behind(self, after, bounds):
        return self.answer(len(self.windows) - (after or 0))


class Readings(WatchesHealth):
    """Keeps the health and the metrics after each window, and after the last poll."""

    def __init__(self, registry):
        self.registry = registry
        self.found = []

    def watch_health(self, tracker):
        self.tracker = tracker

    def measured(self, metrics):
        gauges = {
            (sample.name, sample.labels.get("input")): sample.value
            for family in self.registry.collect()
            for sample in family.samples
        }
        self.found.append((self.tracker.health(), gauges))

    polled = measured


def build(inputs):
    sinks = {"out": ListSink()}
    return Pipeline("job", inputs=inputs, transform=lambda a, b: a, sinks=sinks, log="log")


@pytest.mark.parametrize(("a", "b"), list(product(ANSWERS, repeat=2)))
def test_the_lag_is_unknown_after_each_window_with_rows_that_no_figure_follows(a, b):
    inputs = {"a": Source(WINDOW_COUNT, a), "b": Source(1, b)}
    registry = CollectorRegistry()
    readings = Readings(registry)
    listeners = [PrometheusListener(registry=registry), readings]
    build(inputs).run(None, listeners=listeners, progress=False)

    assert len(readings.found) == WINDOW_COUNT + 1
    for window_id, (health, gauges) in enumerate(readings.found, 1):
        left = {name: len(source.windows) - window_id for name, source in inputs.items()}
        unknown = [
            name
            for name, source in inputs.items()
            if left[name] >= 0 and source.answer(left[name]) in (None, Lag())
        ]
        has_caught_up = not unknown and left["a"] <= 0
        assert (health.state == "up to date") == has_caught_up
        assert health.inputs_with_unknown_lag == unknown
        assert Health.from_json(health.to_json()).inputs_with_unknown_lag == unknown
        headline = list_verdicts(Status(health))["Lag"].headline
        assert (headline == "Caught up") == has_caught_up
        assert ("Lag Unknown" in Page(render_live(health, [])).text) == bool(unknown)
        for name in inputs:
            assert gauges["windowed_lag_unknown", name] == (name in unknown)
        for name in unknown:
            assert health.lag[name].seconds > 0
            assert gauges["windowed_lag_seconds", name] > 0


def test_an_earlier_zero_leaves_the_metrics_when_a_backlog_begins():
    source = Source(1, "only at the end")
    pipeline = build({"a": source, "b": Source(1, "always")})
    registry = CollectorRegistry()
    readings = Readings(registry)
    listeners = [PrometheusListener(registry=registry), readings]
    pipeline.run(None, listeners=listeners, progress=False)
    source.windows += [[(1,)], [(2,)]]
    pipeline.run(None, listeners=listeners, progress=False)
    records = [gauges.get(("windowed_lag_records", "a")) for _, gauges in readings.found]
    assert records == [0, 0, None, 0, 0]


@pytest.mark.parametrize(
    ("state", "cell"),
    [("working", "unknown, at least 5 min"), ("paused", "unknown"), ("ended", "unknown")],
)
def test_status_says_unknown(state, cell):
    copy()
    with reporting(JobState(state), lag={"orders": UnknownLag(seconds=300)}):
        [cells] = windowed("status").cells
    assert (cells[0], cells[4]) == (NAME, cell)
