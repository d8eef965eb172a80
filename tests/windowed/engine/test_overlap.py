"""A new service outlasts the instance that it replaces, but no other driver."""

import math
from types import SimpleNamespace

import pytest

from tests.windowed.engine.test_restarts import Recovered, failing, follow
from tests.windowed.made import SCHEMA, On, pipeline, rows, words
from windowed import Fenced, RetryPolicy, drained, every, forever, windows
from windowed.engine.restarts import DEFAULT_POLICY, Overlap
from windowed.testing import ListSink, ManualClock, RowsInput
from windowed_base.messages.errors import BadArgument
from windowed_base.model.values import Bounds

FENCED = Fenced(pipeline="made", evidence="it was first")
FINAL = BadArgument(argument="position", value=0, allowed="Its data is gone")


def test_a_new_service_restarts_with_the_usual_pauses():
    made, sink = failing([FENCED] * 4)
    assert follow(made, Recovered) == [1, 2, 4, 8]
    assert words(sink) == ["a"]


def test_a_driver_that_stays_ends_the_service_after_five_minutes():
    pauses = follow(failing([FENCED] * 100)[0], Fenced)
    assert sum(pauses[:-1]) < 300 <= sum(pauses)


@pytest.mark.parametrize(
    ("until", "options"), [(drained(), {}), (windows(1), {}), (forever(), {"retry": RetryPolicy()})]
)
def test_other_runs_end_at_once(until, options):
    clock = ManualClock(on_wait=lambda clock: pytest.fail("it has restarted"))
    with pytest.raises(Fenced):
        failing([FENCED], **options)[0].run(None, until=until, clock=clock, progress=False)


class Taken(RowsInput):
    """Two batches. The second arrives at `arrives_s`, and the first is the other driver's alone."""

    def __init__(self, clock, arrives_s, error):
        super().__init__([[("a", 1)], [("b", 1)]], schema=SCHEMA)
        self.clock = clock
        self.arrives_s = arrives_s
        self.error = error

    def bounds(self):
        return Bounds(2 if self.clock.monotonic_s() >= self.arrives_s else 0)

    def plan(self, after, bounds):
        if self.error and bounds.detail and not after:
            raise self.error
        return super().plan(after, bounds)


def beside_other_driver(log, *, other_s, arrives_s, interval_s, error=None):
    """Follow while another driver commits "a" at `other_s`, if ever. Return the sink's words."""
    sink = ListSink()
    pipeline(rows(), {"out": sink}, log=log).run(None, progress=False)

    def on_wait(clock):
        assert clock.monotonic_s() < 20_000
        if clock.monotonic_s() >= other_s and not sink.rows:
            pipeline(rows(["a"]), {"out": ListSink(sink.store)}, log=log).run(None, progress=False)

    def end_at_b():
        if "b" in words(sink):
            raise Recovered

    clock = ManualClock(on_wait=on_wait)
    made = pipeline(Taken(clock, arrives_s, error), {"out": sink}, log=log)
    options = {"trigger": every(interval_s), "listeners": [On(committed=end_at_b)]}
    with pytest.raises(Recovered):
        made.run(None, until=forever(), clock=clock, progress=False, **options)
    return words(sink)


@pytest.mark.parametrize("interval_s", [60, 3600])
@pytest.mark.parametrize("arrives_s", [120, 299, 1000, 7200])
def test_the_old_instance_is_outlasted_however_late_its_window_is_met(
    tmp_path, arrives_s, interval_s
):
    found = beside_other_driver(tmp_path, other_s=1, arrives_s=arrives_s, interval_s=interval_s)
    assert found == ["a", "b"]


def test_a_driver_that_comes_later_ends_the_service(tmp_path):
    with pytest.raises(Fenced):
        beside_other_driver(tmp_path, other_s=600, arrives_s=700, interval_s=60)


def test_data_that_the_old_instance_has_released_is_no_loss(tmp_path):
    found = beside_other_driver(tmp_path, other_s=1, arrives_s=120, interval_s=60, error=FINAL)
    assert found == ["a", "b"]


def test_the_same_error_is_final_without_another_driver(tmp_path):
    with pytest.raises(BadArgument):
        beside_other_driver(tmp_path, other_s=math.inf, arrives_s=120, interval_s=60, error=FINAL)


def test_a_purge_during_the_look_at_the_log_shows_the_other_driver():
    def scan():
        raise Fenced(pipeline="orders", evidence="it has purged window 1")

    overlap = Overlap("orders", is_service=True)
    overlap.note_attempt(ManualClock(), DEFAULT_POLICY)
    with pytest.raises(Fenced), overlap.blaming_other_driver(SimpleNamespace(newest=1, scan=scan)):
        raise FINAL
