"""What a run does when it starts, when it starts again by itself, and when it replays."""

from dataclasses import replace

import pytest

from jdbc_sink.errors import BadValue
from tests.windowed.made import SCHEMA, HeardInput, HeardSink, On, pipeline, rows, words
from tests.windowed.recorded.shop import DiesAfter
from windowed import Listener, Pipeline, WindowLog, forever
from windowed.engine.add_ons import Starter
from windowed.engine.loop import Loop, opened_loop
from windowed.errors import DimensionNotChosen
from windowed.model.components import Guard, close
from windowed.state import Made
from windowed.testing import Crash, ListSink, ManualClock, RowsInput, StorageState
from windowed_base.contracts import RereadsData, Sink
from windowed_base.contracts.base import required_methods
from windowed_base.messages.errors import KitError, LedgerNotMoved, SourceChanged
from windowed_base.model.values import Part, Plan, Seek
from windowed_base.model.wiring import SinkIdentity


def crash():
    raise Crash


def crash_after_planning(made, **options):
    with pytest.raises(Crash):
        made.run(None, progress=False, listeners=[On(planned=crash)], **options)


def with_shops(lines, shops, sink):
    return Pipeline(
        "made",
        inputs={"lines": lines, "shops": shops},
        transform=lambda lines, shops: lines,
        sinks={"out": sink},
        log=WindowLog.in_memory(),
    )


def loop_of(components, clock=None, **options):
    return Loop(components, None, "run", clock or ManualClock(), Listener(), **options)


# The start


def test_a_whole_source_beside_another_input_stops_until_dimension_is_chosen():
    shops = RowsInput([[("north",)]], schema="shop string")
    shops.is_full = True
    with pytest.raises(DimensionNotChosen, match="input shops has rows only in the windows"):
        with_shops(rows(["a"]), shops, ListSink()).run(None, progress=False)
    shops.dimension = False
    assert with_shops(rows(["a"]), shops, ListSink()).run(None, progress=False).windows_run == 1


def test_a_new_second_copy_of_the_log_has_a_plan_before_a_sink_commits_its_replay(tmp_path):
    local, second = tmp_path / "log", tmp_path / "second"
    source, sinks = rows(["a"]), {"s": ListSink()}
    crash_after_planning(pipeline(source, sinks, log=WindowLog(local)))
    with pipeline(source, sinks, log=WindowLog(local, mirror=second)).open(None) as run:
        window = run.next()
        assert (second / "windows/000000000001.json").exists()
        run.hold(window, window.frames["lines"])


def test_an_input_that_withdraws_a_plan_is_closed_before_it_is_opened_again():
    class Withdrawing(HeardInput, RereadsData):
        has_withdrawn = False

        def open(self, context):
            super().open(context)
            self.heard.append("input open")

        def reread(self, plan, name, after):
            return None

        def withdraw(self, plan, after):
            if self.has_withdrawn:
                return None
            self.has_withdrawn = True
            return Seek(0, again=1, passed_over=0)

        def is_withdrawn(self, plan):
            return self.has_withdrawn

    source = Withdrawing([[("a", 1)]], [])
    made = pipeline(source)
    crash_after_planning(made)
    source.heard.clear()
    made.run(None, progress=False)
    events = [event for event in source.heard if event in ("input open", "input close")]
    assert events == ["input open", "input close"] * 2
    assert words(made.sinks["out"]) == ["a"]


# Starting again within a run


class Export(RowsInput):
    """A whole source that has only its newest rows. It cannot be read while these are "bad"."""

    is_full = True
    read_count = 0

    def plan(self, after, bounds):
        count = len(self.windows)
        return Plan((), after) if after == count else Plan((Part("all", {"at": count - 1}),), count)

    def read(self, plan, skips):
        self.read_count += 1
        if plan.end < len(self.windows) or self.windows[-1] == [("bad", 1)]:
            raise SourceChanged(
                input="lines", part="all", window_id=0, expected="rows", found="none", remedy=""
            )
        return super().read(plan, skips)


class Overwritten(ListSink):
    def identity(self):
        return SinkIdentity("memory", "overwrite")

    def hold(self, window):
        super().hold(window)
        self.store.windows = {window.id: self.store.windows[window.id]}


def test_a_full_load_begins_anew_after_a_failed_replay_but_not_after_a_failed_new_window():
    source, sink = Export([], schema=SCHEMA), Overwritten()
    made = pipeline(source, {"out": sink}, transform=None)

    def load(word):
        source.windows.append([(word, 1)])
        source.read_count = 0
        made.run(None, progress=False)

    load("a")
    load("b")
    with pytest.raises(SourceChanged):
        load("bad")
    assert (words(sink), source.read_count) == (["b"], 1)
    load("c")
    assert words(sink) == ["c"]


def test_a_full_load_whose_first_window_has_lost_its_source_begins_anew():
    source, sink = Export([[("a", 1)]], schema=SCHEMA), Overwritten()
    made = pipeline(source, {"out": sink}, transform=None)
    crash_after_planning(made)
    source.windows.append([("b", 1)])
    made.run(None, progress=False)
    assert words(sink) == ["b"]


@pytest.mark.parametrize("is_replay", [False, True])
@pytest.mark.parametrize("is_source_lost", [False, True])
def test_only_a_replay_that_has_lost_its_source_turns_to_the_archive(is_replay, is_source_lost):
    """The archive holds the window, and the other sink has failed to commit it."""
    lost = SourceChanged(
        input="lines", part="all", window_id=1, expected="rows", found="none", remedy=""
    )
    error = lost if is_source_lost else KitError()
    failing = HeardSink("out", [], [Crash(), Crash()])
    made = pipeline(rows(["a"]), {"archive": ListSink(), "out": failing})
    components = replace(made.parts, archives={"archive": "lines"})
    asked = []

    def catch_up(_loop, error):
        asked.append(error)
        return False

    def fail_in_window(loop):
        window = loop.next(loop.planner.bounds)
        with pytest.raises(Crash):
            loop.work(window, lambda: Made(dict.fromkeys(made.sinks, loop.read(window)["lines"])))

    if is_replay:
        with opened_loop(loop_of(components)) as loop:
            fail_in_window(loop)
    with opened_loop(loop_of(components, catch_up=catch_up)) as loop:
        fail_in_window(loop)
        assert not loop.open_anew(error)
    assert asked == ([error] if is_replay and is_source_lost else [])


def test_connectors_that_were_opened_again_hear_of_the_last_commit_again():
    class Reopening(Starter):
        def recover_changed_target(self, components, run_id, spark):
            close(components)
            return self.recover(components, run_id, spark)

    heard = []
    made = pipeline(HeardInput([[("a", 1)]], heard), {"s": HeardSink("s", heard)})
    made.run(None, progress=False)
    with opened_loop(loop_of(made.parts, starter=Reopening())) as loop:
        heard.clear()
        assert loop.open_for_reload()
        assert heard[-3:] == ["s open", "input committed [1]", "s committed 1"]


# Replays


def test_the_monitor_learns_the_age_of_a_replayed_window():
    made, clock, ages_s = pipeline(rows(["a"])), ManualClock(), []
    crash_after_planning(made, clock=clock)
    clock.advance(600)
    loop = loop_of(made.parts, clock)
    loop.report.monitor.note_replay = lambda window, age_s: ages_s.append(age_s)
    with opened_loop(loop):
        loop.next(loop.planner.bounds)
    assert ages_s == [600]


def test_a_replay_from_recorded_outputs_counts_the_planned_records():
    made = pipeline(rows(["x", "y"]), {"a": ListSink(), "b": ListSink()}, deterministic=False)
    with pytest.raises(Crash):
        made.run(None, progress=False, listeners=[DiesAfter("a")])
    assert made.run(None, progress=False).records == 2


@pytest.mark.parametrize(("good_windows", "offers_skip"), [(0, False), (1, True)])
def test_a_refused_value_offers_a_dimensions_current_rows_once_a_sink_holds_a_window(
    good_windows, offers_skip
):
    refusal = BadValue(
        sink="out", table="t", column="word", value="x", window_id=1, reason="long", remedy="Cut it"
    )
    sink = HeardSink("out", [], [*[None] * good_windows, refusal])
    shops = RowsInput([[("north",)]], schema="shop string", dimension=True)
    with pytest.raises(BadValue) as caught:
        with_shops(rows(["a"], ["b"]), shops, sink).run(None, progress=False)
    assert ("shops --part rows --reason outdated" in str(caught.value)) == offers_skip


def test_a_window_that_an_own_sink_did_not_commit_is_not_reported_as_committed():
    inner, heard = ListSink(), []
    methods = {name: staticmethod(getattr(inner, name)) for name in required_methods(Sink)}
    forgetful = type("Forgetful", (Sink,), methods | {"hold": lambda self, window: None})
    with pytest.raises(LedgerNotMoved, match="Sink out returned from hold"):
        pipeline(HeardInput([[("a", 1)]], heard), {"out": forgetful()}).run(None, progress=False)
    assert "input committed [1]" not in heard


# While a run goes on


def test_the_guard_looks_for_deletions_before_a_window_at_most_every_ten_seconds():
    clock, looks_s = ManualClock(), []

    class Looking(Guard):
        def look_for_deletions(self, components):
            looks_s.append(clock.monotonic_s())

    clock.advance(100)
    made = pipeline(rows(*[["a"]] * 6))
    with opened_loop(loop_of(replace(made.parts, guard=Looking()), clock)) as loop:
        for pause_s in (0, 9, 1, 9, 2, 0):
            clock.advance(pause_s)
            loop.next(loop.planner.bounds)
    assert looks_s == [110, 121]


def test_keys_that_expired_while_a_service_was_idle_stay_expired_after_a_kill():
    def drop_repeats(lines, state):
        new = lines.join(state.get(lines).select(["word"]), "word", join_type="left anti")
        return new, state.change(put=new)

    def kill_after_two_hours(clock):
        if len(clock.waits) > 4:
            raise Crash
        clock.advance(1800)

    source, clock = rows(["a"]), ManualClock(on_wait=kill_after_two_hours)
    state = StorageState(SCHEMA, key=["word"], expire_after_s=3600)
    made = pipeline(source, transform=drop_repeats, state=state)
    with pytest.raises(Crash):
        made.run(None, until=forever(), clock=clock, progress=False)
    source.windows.append([("a", 1)])
    made.run(None, clock=clock, progress=False)
    assert words(made.sinks["out"]) == ["a", "a"]
