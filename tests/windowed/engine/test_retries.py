"""Pipeline(retry=...) governs windows, runs and the requests of connectors."""

import sqlite3
from contextlib import ExitStack, closing

import pytest

from jdbc_sink import JdbcSink
from jdbc_sink.errors import DatabaseLocked
from tests.windowed.made import HeardSink, On, pipeline, rows, words
from tests.windowed.state.world import World
from windowed import RetryPolicy, forever
from windowed.testing import ListSink, ManualClock
from windowed_base.messages.errors import BadArgument, CommitUnknown, NotHeld
from windowed_base.retries.retry import Backoff

NOT_HELD = NotHeld(sink="out", window_id=1, reason="locked")
UNKNOWN = CommitUnknown(sink="out", window_id=1, reason="the server is gone")
OWN_TIMEOUT_S = 30


def in_this_thread(made, clock=None):
    made.run(None, clock=clock, progress=False)


def in_the_background(made, clock=None):
    made.start(None, clock=clock).wait()


def in_an_own_loop(made, clock=None):
    with made.open(None, clock=clock) as run:
        while window := run.next():
            run.hold(window, window.frames["lines"])


each_way = pytest.mark.parametrize("drive", [in_this_thread, in_the_background, in_an_own_loop])


class Probe:
    """Wraps a connector, and records the timeouts that a Backoff gets in each of its methods."""

    def __init__(self, inner):
        self.inner = inner
        self.timeouts = {}

    def __getattr__(self, name):
        member = getattr(self.inner, name)

        def call(*arguments):
            self.timeouts.setdefault(name, set()).add(Backoff(OWN_TIMEOUT_S).timeout_s)
            return member(*arguments)

        return call if callable(member) else member

    def timeouts_in(self, names):
        return set().union(*(self.timeouts[name] for name in names.split()))


def test_retry_must_be_a_policy():
    with pytest.raises(BadArgument, match=r"retry=5 .*RetryPolicy\(window_attempts=5\)"):
        pipeline(rows(), retry=5)


@each_way
def test_a_window_is_retried_with_the_policys_pauses(drive):
    sink, clock = HeardSink("out", [], [NOT_HELD] * 4), ManualClock()
    retry = RetryPolicy(window_attempts=5, first_pause_s=3, max_pause_s=20)
    drive(pipeline(rows(["a"]), {"out": sink}, retry=retry), clock)
    assert (words(sink), clock.waits) == (["a"], [3, 6, 12, 20])


def test_one_attempt_means_no_retry():
    sink, clock = HeardSink("out", [], [NOT_HELD]), ManualClock()
    retry = RetryPolicy(window_attempts=1, run_attempts=1)
    with pytest.raises(NotHeld):
        pipeline(rows(["a"]), {"out": sink}, retry=retry).run(None, until=forever(), clock=clock)
    assert clock.waits == []


def test_forever_gives_up_after_run_attempts():
    sink, clock = HeardSink("out", [], [UNKNOWN] * 99), ManualClock()
    retry = RetryPolicy(run_attempts=4, first_pause_s=5, max_pause_s=15)
    with pytest.raises(CommitUnknown):
        pipeline(rows(["a"]), {"out": sink}, retry=retry).run(None, until=forever(), clock=clock)
    assert clock.waits == [5, 10, 15]


def test_without_a_limit_forever_outlasts_a_long_outage():
    sink, clock = HeardSink("out", [], [UNKNOWN] * 30), ManualClock()
    made = pipeline(rows(["a"]), {"out": sink}, retry=RetryPolicy(run_attempts=None))
    with pytest.raises(ZeroDivisionError):
        made.run(None, until=forever(), clock=clock, listeners=[On(committed=lambda: 1 // 0)])
    assert (words(sink), len(clock.waits)) == (["a"], 30)


@each_way
@pytest.mark.parametrize(("timeout_s", "expected"), [(7, 7), (None, OWN_TIMEOUT_S)])
def test_connectors_follow_the_policy_from_open_to_close(drive, timeout_s, expected):
    source, sink = Probe(rows(["a"])), Probe(ListSink())
    drive(pipeline(source, {"out": sink}, retry=RetryPolicy(request_timeout_s=timeout_s)))
    assert source.timeouts_in("open bounds plan read verify committed folded close") == {expected}
    assert sink.timeouts_in("open held adopt prepare stage hold committed close") == {expected}
    assert Backoff(OWN_TIMEOUT_S).timeout_s == OWN_TIMEOUT_S


def test_connectors_follow_the_policy_when_closed_after_a_failure():
    sink = Probe(HeardSink("out", [], [UNKNOWN]))
    with pytest.raises(CommitUnknown):
        in_an_own_loop(pipeline(rows(["a"]), {"out": sink}, retry=RetryPolicy(request_timeout_s=7)))
    assert sink.timeouts_in("close") == {7}


@pytest.mark.parametrize(
    "call", [("preview", None), ("read_state", None), ("read_window", None, 1)]
)
def test_read_only_calls_follow_the_policy(call):
    world = World("a")
    world.run()
    store = Probe(world.state())
    made = world.pipeline(state=store, retry=RetryPolicy(request_timeout_s=7))
    getattr(made, call[0])(*call[1:])
    assert store.timeouts_in("close") == {7}


def test_interleaved_own_loops_each_keep_their_policy():
    sinks = {7: Probe(ListSink()), 8: Probe(ListSink())}
    with ExitStack() as stack:
        runs = []
        for seconds, sink in sinks.items():
            retry = RetryPolicy(request_timeout_s=seconds)
            made = pipeline(rows(["a"]), {"out": sink}, retry=retry)
            runs.append(stack.enter_context(made.open(None)))
        for run in runs:
            window = run.next()
            assert Backoff(OWN_TIMEOUT_S).timeout_s == OWN_TIMEOUT_S
            run.hold(window, window.frames["lines"])
    assert [sink.timeouts_in("open hold close") for sink in sinks.values()] == [{7}, {8}]


@each_way
def test_the_policy_limits_the_wait_for_a_locked_database(drive, tmp_path):
    path = tmp_path / "words.db"
    sink = JdbcSink(f"sqlite:///{path}", table="words", lock_wait_s=OWN_TIMEOUT_S)
    made = pipeline(rows(["a"]), {"out": sink}, retry=RetryPolicy(request_timeout_s=0.1))
    with closing(sqlite3.connect(path, isolation_level=None)) as other:
        other.execute("CREATE TABLE theirs (n)")
        other.execute("BEGIN EXCLUSIVE")
        with pytest.raises(DatabaseLocked) as caught:
            drive(made)
        assert caught.value.values["waited_s"] == 0.1
        other.execute("ROLLBACK")
        drive(made)
        assert other.execute("SELECT word FROM words").fetchall() == [("a",)]


def test_a_first_pause_above_the_longest_is_refused():
    with pytest.raises(BadArgument, match=r"first_pause_s=120 .* max_pause_s=60"):
        RetryPolicy(first_pause_s=120)
    assert RetryPolicy(max_pause_s=0.2).pause_s(1) == 0.2


def test_a_healthy_poll_resets_the_count_of_failures():
    source = rows(["a"])
    polls = [None, OSError("brief")] * 5 + [None, OSError("long"), OSError("still down")]

    def waiting(bounds):
        if error := polls.pop(0):
            raise error
        return []

    source.waiting = waiting
    made = pipeline(source, retry=RetryPolicy(run_attempts=2))
    with pytest.raises(OSError, match="still down"):
        made.run(None, until=forever(), clock=ManualClock())


def test_an_os_error_in_the_transform_is_retried_until_run_attempts(tmp_path):
    clock, retry = ManualClock(), RetryPolicy(run_attempts=3)
    made = pipeline(rows(["a"]), transform=lambda _: (tmp_path / "typo").read_text(), retry=retry)
    with pytest.raises(FileNotFoundError):
        made.run(None, until=forever(), clock=clock)
    assert clock.waits == [1, 2]
