"""The pauses of an idle run."""

from queue import Queue
from types import SimpleNamespace

import pytest

from tests.windowed.engine.test_run import Arriving
from tests.windowed.made import Ear, pipeline
from windowed import every, forever, windows
from windowed.engine.polling import CpuMeter, Pauses
from windowed.model.stopping import SystemClock
from windowed.testing import ListSink, ManualClock


@pytest.mark.parametrize("cpu_s", [0.0001, 0.003, 0.1])
def test_pauses_grow_until_polls_take_less_than_a_hundredth_of_a_core(cpu_s):
    pauses = Pauses()
    waits = [pauses.after_poll(cpu_s, cpu_s) for _ in range(300)]
    assert waits == sorted(waits)
    assert waits[0] == max(0.01, cpu_s)
    assert 0.001 < cpu_s / waits[-1] < 0.01
    assert pauses.after_poll(9, 9) == waits[-1], "one slow poll changes nothing"


@pytest.mark.parametrize(("cpu_s", "longest_s"), [(0.001, 0.5), (4, 30)])
def test_a_slow_server_or_a_huge_folder_is_still_polled(cpu_s, longest_s):
    assert Pauses().after_poll(cpu_s, elapsed_s=40) == longest_s


@pytest.mark.parametrize(("used_in_pause_s", "expected_s"), [(0, 8), (50, 1)])
def test_other_threads_count_unless_they_were_busy_anyway(used_in_pause_s, expected_s, monkeypatch):
    wall = process = thread = 0
    clocks = SimpleNamespace(
        monotonic=lambda: wall, process_time=lambda: process, thread_time=lambda: thread
    )
    monkeypatch.setattr("windowed.engine.polling.time", clocks)
    meter = CpuMeter()
    wall, process = 100, used_in_pause_s
    meter.begin()
    wall, process, thread = 110, process + 8, 1
    assert meter.end() == expected_s


def test_data_makes_the_pauses_short_again_and_sinks_are_released_before_the_first():
    source, sink, ear, released = Arriving([[("a", 1)]]), ListSink(), Ear(), []
    clock = ManualClock(on_wait=lambda c: len(c.waits) in (200, 201) and source.arrive("b"))
    sink.idle = lambda: released.append(len(clock.waits))
    pipeline(source, {"out": sink}).run(None, until=windows(3), clock=clock, listeners=[ear])
    assert clock.waits[199:] == [0.05, 0.01]
    assert (released[0], released[-1]) == (0, 200)
    assert sum(clock.waits) < ear.heard.count("waiting") <= 2 * sum(clock.waits) + 2


@pytest.mark.parametrize(
    ("options", "late", "longest_s"),
    [
        ({}, [], 15),
        ({}, ["unfinished.txt"], 0.5),
        ({"trigger": every(0.2)}, [], 0.5),
        ({"until": windows(2, timeout_s=99)}, [], 0.5),
    ],
)
def test_costly_polls_are_rare_unless_data_is_expected(options, late, longest_s, monkeypatch):
    source = Arriving([[("a", 1)]])
    clock = ManualClock(on_wait=lambda c: c.monotonic_s() > 30 and source.arrive("b"))
    source.waiting = lambda bounds: clock.advance(0.1) or late
    monkeypatch.setattr(CpuMeter, "end", lambda self: 0.1)
    pipeline(source).run(None, clock=clock, **{"until": windows(2), **options})
    assert max(clock.waits) == pytest.approx(longest_s)


class Hurried(ManualClock, SystemClock):
    """Counts as real time, but skips the pauses. It records those that are not ended at once."""

    def wait(self, seconds, stop):
        if not stop.is_set():
            super().wait(seconds, stop)


@pytest.mark.parametrize(
    ("watch", "late", "expected_s"),
    [
        (lambda wake: True, [], [0.5] * 8),
        (lambda wake: False, [], [0.01] * 8),
        (lambda wake: True, ["unfinished.txt"], [0.01] * 8),
        (lambda wake: wake() or True, [], [0.01, 0.02, 0.04, 0.08, 0.16, 0.32, 0.5, 0.5]),
    ],
    ids=["watched", "not watched", "data is not ready", "false alarms"],
)
def test_an_input_that_reports_new_data_is_polled_rarely(watch, late, expected_s):
    source = Arriving([[("a", 1)]])
    source.watch, source.late = watch, late
    clock = Hurried(on_wait=lambda c: len(c.waits) == 8 and source.arrive("b"))
    pipeline(source).run(None, until=windows(2), clock=clock)
    assert clock.waits == expected_s


def test_stop_ends_a_pause_that_waits_for_an_input():
    pauses = Queue()
    clock = SystemClock()
    clock.wait = lambda seconds, event: (pauses.put("begun"), pauses.put(event.wait(60)))
    run = pipeline(Arriving([[("a", 1)]])).start(None, until=forever(), clock=clock)
    assert pauses.get(timeout=60) == "begun"
    run.stop()
    assert run.wait().stopped
    assert pauses.get_nowait() is True
