"""What a run lets go of, and when: source data, plans, recordings, and rows in memory."""

import threading
import weakref
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import replace
from uuid import uuid4

import pyarrow
import pytest

from tests.windowed.made import SCHEMA, On, pipeline, rows, words
from windowed import Pipeline, WindowLog, windows
from windowed.testing import ListSink, ListStore, RowsInput, StorageState
from windowed_base.contracts import ReleasesData
from windowed_base.messages.errors import Fenced
from windowed_base.model.values import Part
from windowed_base.spark import unused_rows
from windowlog.redos import Redo

HANG_S = 10


class Releasing(RowsInput, ReleasesData):
    """Has one word for each window, and notes each window that it may release."""

    def __init__(self, letters):
        super().__init__([[(letter, 1)] for letter in letters], schema=SCHEMA)
        self.released = []

    def release_windows(self, window_id):
        self.released.append(window_id)


class Recorded(RowsInput):
    """Records its rows while it plans, and reads only the recording."""

    is_recorded = True

    def __init__(self, letters):
        super().__init__([[(letter, 1)] for letter in letters], schema=SCHEMA)
        self.fetched = []

    def plan(self, after, bounds):
        plan = super().plan(after, bounds)
        if plan.empty:
            return plan
        table = super().read(plan, ())
        self.fetched.append(weakref.ref(table))
        return replace(plan, parts=(Part("rows", {"rows": self._context.recorder.record(table)}),))

    def read(self, plan, skips):
        return self._context.recorder.rows(plan.parts[0].detail["rows"])


def hold_next(run):
    window = run.next()
    run.hold(window, window.frames["lines"])


def kept_windows(log, folder="windows"):
    return sorted(int(name.partition(".")[0]) for name in log.storage.within(folder).list())


def restore(store, backup):
    store.windows, store.memory = backup.windows, backup.memory


# Source data


@pytest.mark.parametrize(
    ("keep", "after_windows"), [(0, [1, 2, 3]), (2, [0, 0, 1]), (9, [0, 0, 0])]
)
def test_data_is_released_after_each_window_after_an_empty_poll_and_at_the_end(keep, after_windows):
    source = Releasing("abc")
    last = after_windows[-1]
    with pipeline(source, keep=keep).open(None) as run:
        for _ in range(3):
            hold_next(run)
        assert source.released == after_windows
        assert run.next() is None
        assert source.released == [*after_windows, last]
    assert source.released == [*after_windows, last, last]


def test_a_poll_that_waits_for_a_dimension_is_not_an_empty_poll():
    source = Releasing("a")
    shops = RowsInput([], schema="shop string", dimension=True)
    shops.waiting = lambda bounds: ["shops.csv"]
    made = Pipeline(
        "made",
        inputs={"lines": source, "shops": shops},
        transform=lambda lines, shops: lines,
        sinks={"out": ListSink()},
        log=WindowLog.in_memory(),
    )
    with made.open(None) as run:
        assert run.next() is None
        assert source.released == []


# Redos


def begin_redo(made, *window_ids):
    """Log a redo as the command does in another process."""
    log = WindowLog(made.log.storage)
    log.open(made.name, "command")
    log.scan()
    assert log.redos.begin(Redo(1, tuple(map(log.read, window_ids))), "command")


def test_an_unfinished_redo_keeps_its_plans_and_data_and_each_run_says_so_once(capsys):
    source = Releasing("abcdef")
    made = pipeline(source, keep=9)
    made.run(None, until=windows(5), progress=False)
    begin_redo(made, 3, 4, 5)
    made = pipeline(source, made.sinks, log=made.log)
    made.run(None, progress=False)
    assert capsys.readouterr().err.count("windows 3..5 is unfinished") == 1
    assert max(source.released) == 2
    assert kept_windows(made.log) == [2, 3, 4, 5, 6]

    made.log.redos.end(1, "abandoned")
    made.run(None, progress=False)
    assert (max(source.released), kept_windows(made.log)) == (6, [6])


def test_a_redo_that_begins_beside_a_run_keeps_its_plans(capsys):
    made = pipeline(rows(["a"], ["b"], ["c"], ["d"]))

    def run_beside_redo():
        with made.open(None) as run:
            for _ in range(4):
                hold_next(run)
            begin_redo(made, 3)

    run_beside_redo()
    assert "windows 3..3 is unfinished" in capsys.readouterr().err
    assert kept_windows(made.log) == [2, 3, 4]


def test_a_redo_that_ends_beside_a_run_no_longer_keeps_its_plans(capsys):
    made = pipeline(rows(["a"], ["b"], ["c"], ["d"]), keep=9)
    made.run(None, until=windows(3), progress=False)
    begin_redo(made, 2)
    made = pipeline(made.inputs["lines"], made.sinks, log=made.log)
    with made.open(None) as run:
        hold_next(run)
        made.log.redos.end(1, "abandoned")
    assert capsys.readouterr().err.count("is unfinished") == 1
    assert kept_windows(made.log) == [4]


# Recordings


def test_recorded_rows_stay_in_the_log_as_long_as_their_plan():
    store = ListStore()
    made = pipeline(Recorded("abcd"), {"out": ListSink(store)}, keep=2)
    made.run(None, until=windows(2), progress=False)
    backup = deepcopy(store)
    made.run(None, progress=False)
    assert kept_windows(made.log, "rows") == [2, 3, 4]
    restore(store, backup)
    assert made.run(None, progress=False).windows_replayed == 2
    assert words(ListSink(store)) == ["a", "b", "c", "d"]


def test_the_recording_of_a_dimension_outlasts_the_window_that_made_it():
    shops = RowsInput([[("north",)]], schema="shop string", dimension=True)
    made = Pipeline(
        "made",
        inputs={"lines": rows(["a"], ["b"], ["c"]), "shops": shops},
        transform=lambda lines, shops: lines,
        sinks={"out": ListSink()},
        log=WindowLog.in_memory(),
    )
    made.run(None, progress=False)
    assert (kept_windows(made.log), kept_windows(made.log, "rows")) == ([3], [1])


def test_a_paused_driver_cannot_commit_a_second_decision_of_a_purged_window():
    """A sink that was restored from a backup would accept it, and then differ from the others."""
    storage, store, source = WindowLog.in_memory().storage, ListStore(), rows(["a"], ["b"])

    def driver(transform):
        sinks = {"out": ListSink(store)}
        log = WindowLog(storage)
        return pipeline(source, sinks, transform=transform, log=log, deterministic=False)

    def ticket(lines):
        return pyarrow.table({"word": [uuid4().hex]})

    def ticket_after_a_pause(lines):
        backup = deepcopy(store)
        driver(ticket).run(None, progress=False)
        restore(store, backup)
        return ticket(lines)

    with pytest.raises(Fenced, match="low-water mark has moved to 2"):
        driver(ticket_after_a_pause).run(None, progress=False)
    assert store.windows == {}


# Memory


def test_a_backlog_keeps_no_recorded_rows_of_earlier_windows_in_memory():
    source, alive = Recorded("abc"), []

    def count_alive():
        alive.append(sum(table() is not None for table in source.fetched))

    pipeline(source).run(None, progress=False, listeners=[On(planned=count_alive)])
    assert alive == [1, 1, 1]


def test_rows_that_a_window_stored_on_executors_are_collected_after_it(monkeypatch):
    monkeypatch.setattr(unused_rows, "_collector", unused_rows._Collector())
    monkeypatch.setattr(unused_rows, "_ROUNDS", 1)
    monkeypatch.setattr(unused_rows, "pause", lambda _: None)
    collected, threads = threading.Event(), []

    def collect_in_jvm():
        threads.append(threading.current_thread())
        collected.set()

    monkeypatch.setattr(unused_rows, "_collect_in_jvm", collect_in_jvm)
    with pipeline(rows(["a"])).open(None) as run:
        window = run.next()
        unused_rows._collector.note_storing(may_shrink=True)
        assert not collected.is_set()
        run.hold(window, window.frames["lines"])
        assert collected.wait(HANG_S)
    threads[0].join()


def test_the_keys_of_a_lookup_in_the_state_are_cached_only_for_their_window(monkeypatch):
    cache, seen = [], []

    @contextmanager
    def cached(frames):
        cache.extend(frames)
        yield
        cache.clear()

    def transform(lines, state):
        state.get(lines)
        seen.append([keys["word"].to_pylist() for keys in cache])
        return lines, state.change(put=lines)

    monkeypatch.setattr("windowed.stateful.keeper.cached", cached)
    state = StorageState(SCHEMA, key=["word"])
    source = rows(["a"], ["b"], ["c"])
    made = pipeline(source, transform=transform, state=state, deterministic=False)
    made.run(None, progress=False)
    # The first lookup needs no cache, because the state is empty.
    assert (seen, cache) == ([[], [["b"]], [["c"]]], [])
