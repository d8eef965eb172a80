"""When the windows of a run that follows its source begin."""

from itertools import pairwise
from types import SimpleNamespace

import pytest

from jdbc_sink import JdbcSink, upsert
from lake_sink import DeltaSink, IcebergSink
from tests.windowed.engine.test_run import Arriving
from tests.windowed.made import On, pipeline
from windowed import every, forever, windows
from windowed.engine.polling import Pauses
from windowed.testing import ListSink, ManualClock
from windowed_base.contracts import NeedsRest


class Enough(Exception):
    pass


class RestingSink(ListSink, NeedsRest):
    def begin_rest(self):
        return 60.0


def starts(sink, *, backlog=1, window_s=1, arrivals=None, clock=None, **options):
    """Return when five windows begin. By default, new data arrives during each window."""
    source = Arriving([[("a", 1)]] * backlog)
    found = []

    def deliver(clock):
        while arrivals and arrivals[0] <= clock.monotonic_s():
            source.arrive(f"at {arrivals.pop(0)}")

    def work():
        found.append(clock.monotonic_s())
        if len(found) == 5:
            raise Enough
        clock.advance(window_s)
        if arrivals is None and len(found) >= backlog:
            source.arrive("b")

    clock = clock or ManualClock(on_wait=deliver)
    options = {"until": forever(), "clock": clock, "progress": False, **options}
    with pytest.raises(Enough):
        pipeline(source, {"out": sink}).run(None, listeners=[On(held=work)], **options)
    return found


@pytest.mark.parametrize("window_s", [1, 20])
def test_a_busy_source_gets_a_rest_after_each_window_once_the_run_has_caught_up(window_s):
    found = starts(RestingSink(), window_s=window_s)
    assert [later - earlier - window_s for earlier, later in pairwise(found)] == [0, 60, 60, 60]


def test_a_backlog_is_not_delayed():
    assert starts(RestingSink(), backlog=3) == [0, 1, 2, 3, 64]
    found = starts(RestingSink(), arrivals=[10, 10, 10, 15])
    assert found == pytest.approx([0, 10, 11, 12, 15], abs=0.1)


def test_the_first_change_after_a_quiet_time_is_not_delayed():
    found = starts(RestingSink(), arrivals=[5, 80, 90, 300])
    assert found == pytest.approx([0, 5, 80, 141, 300], abs=1)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"until": windows(9)}, [0, 1, 2, 3, 4]),
        ({"trigger": every(0)}, [0, 1, 2, 3, 4]),
        ({"trigger": every(10)}, [0, 10, 20, 30, 40]),
        ({"trigger": every(10, catch_up=True)}, [0, 1, 2, 10, 20]),
    ],
)
def test_a_trigger_or_an_end_overrides_the_sinks(options, expected):
    assert starts(RestingSink(), backlog=3, **options) == expected


def _iceberg_sink(folder):
    catalog = {"uri": f"sqlite:///{folder}/catalog.db", "warehouse": str(folder / "lake")}
    return IcebergSink(catalog=catalog, table="shop.words")


@pytest.mark.parametrize(
    ("make_sink", "rest_s"),
    [
        (lambda folder: JdbcSink(f"duckdb:///{folder}/copy.duckdb", table="words"), 12),
        (lambda folder: JdbcSink("duckdb:///:memory:", table="words"), 0),
        (lambda folder: JdbcSink(f"sqlite:///{folder}/copy.db", table="words"), 0),
        (lambda folder: DeltaSink(folder / "lake", mode=upsert("word")), 60),
        (lambda folder: DeltaSink(folder / "lake"), 3),
        (_iceberg_sink, 60),
    ],
    ids=["locked file", "memory", "shared file", "Delta upsert", "Delta append", "Iceberg append"],
)
def test_each_target_has_its_pace(make_sink, rest_s, tmp_path, monkeypatch):
    clock = ManualClock()
    monkeypatch.setattr("jdbc_sink.connections.time", SimpleNamespace(monotonic=clock.monotonic_s))
    found = starts(make_sink(tmp_path), clock=clock)
    assert found[-1] - found[-2] == 1 + rest_s


@pytest.mark.parametrize(
    ("watched", "most_polls", "longest_s"), [(True, 300, 30), (False, 4500, 1)]
)
def test_an_idle_run_backs_off(watched, most_polls, longest_s):
    pauses = Pauses()
    waits = [pauses.after_poll(0, 0, watched=watched) for _ in range(most_polls)]
    assert sum(waits) > 3600
    assert max(waits) == longest_s
