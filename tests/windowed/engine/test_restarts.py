"""Which failures a service outlasts, and for how long."""

import pickle
import socket
import sqlite3
from contextlib import closing

import pytest
from py4j.clientserver import JavaClient, JavaParameters, PythonParameters
from py4j.java_gateway import GatewayProperty

from jdbc_sink import JdbcSink, sql
from tests.windowed.made import HeardSink, On, pipeline, rows, words
from windowed import RetryPolicy, forever
from windowed.testing import ListSink, ManualClock
from windowed_base.messages.errors import (
    CommitUnknown,
    ExecutorLost,
    NotHeld,
    Outage,
    StorageFailed,
    StorageUnsuitable,
)

LONG = 120


class Recovered(Exception):
    pass


def _raise(error):
    raise error


def unsuitable(outage):
    return StorageUnsuitable(where="log", reason="it is gone", remedy="").may_be(outage)


def follow(made, expected, listeners=()):
    """Run until a window is committed or the run fails, and return its pauses."""
    clock = ManualClock(on_wait=lambda clock: len(clock.waits) > LONG and pytest.fail("endless"))
    listeners = [*listeners, On(committed=lambda: _raise(Recovered()))]
    with pytest.raises(expected):
        made.run(None, until=forever(), clock=clock, listeners=listeners, progress=False)
    return clock.waits


def failing(errors, **options):
    sink = HeardSink("out", [], errors)
    return pipeline(rows(["a"]), {"out": sink}, **options), sink


OUTAGES = [
    CommitUnknown(sink="out", window_id=1, reason="the server is gone"),
    NotHeld(sink="out", window_id=1, reason="locked"),
    StorageFailed(where="log", reason="the disk is full", remedy=""),
    ConnectionRefusedError(),
    unsuitable(Outage.MISSING),
]
each_outage = pytest.mark.parametrize("error", OUTAGES, ids=lambda error: type(error).__name__)


@each_outage
def test_the_default_policy_waits_for_as_long_as_it_takes(error):
    made, sink = failing([error] * LONG)
    assert max(follow(made, Recovered)) == 60
    assert words(sink) == ["a"]


@each_outage
def test_a_policy_that_was_passed_keeps_its_limits(error):
    made, sink = failing([error] * LONG, retry=RetryPolicy())
    follow(made, type(error))
    assert words(sink) == []


@pytest.mark.parametrize(
    "error",
    [
        NotHeld(sink="out", window_id=1, reason="NULL", refuses_rows=True),
        ExecutorLost(reason="killed"),
    ],
    ids=["refused rows", "lost executors"],
)
def test_a_window_that_is_at_fault_itself_ends_the_run(error):
    follow(failing([error] * LONG)[0], type(error))


def test_an_io_error_of_the_transform_ends_the_run(tmp_path):
    made = pipeline(rows(["a"]), transform=lambda _: (tmp_path / "typo").read_text())
    assert len(follow(made, FileNotFoundError)) == 9


def test_an_io_error_of_a_listener_ends_the_run(tmp_path):
    listener = On(planned=(tmp_path / "typo").read_text)
    assert len(follow(pipeline(rows(["a"])), FileNotFoundError, [listener])) == 9


def test_a_mistake_in_the_users_own_sql_ends_the_run(tmp_path):
    with closing(sqlite3.connect(tmp_path / "copy.db")) as database:
        database.execute("CREATE TABLE words (word)")
    mode = sql("INSERT INTO mistyped SELECT * FROM {rows}")
    sink = JdbcSink(f"sqlite:///{tmp_path}/copy.db", table="words", mode=mode)
    follow(pipeline(rows(["a"]), {"out": sink}), NotHeld)


def test_a_jvm_that_has_ended_is_not_awaited():
    sink = ListSink()
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        client = JavaClient(
            JavaParameters(port=closed_port.getsockname()[1]),
            PythonParameters(),
            GatewayProperty(False, None),
        )
        sink.hold = lambda window: client.send_command("c")
        assert len(follow(pipeline(rows(["a"]), {"out": sink}), ConnectionRefusedError)) == 9


@pytest.mark.parametrize("outage", Outage)
def test_what_has_never_worked_is_a_mistake(outage):
    source = rows(["a"])
    source.bounds = lambda: _raise(unsuitable(outage))
    assert follow(pipeline(source), StorageUnsuitable) == []


def test_a_refused_login_is_tried_slowly_and_for_a_limited_time(capsys):
    refused = unsuitable(Outage.LOGIN)
    assert follow(failing([refused] * 2)[0], Recovered) == [30, 60]
    assert follow(failing([refused] * LONG)[0], StorageUnsuitable) == [30, 60, 120, 240, 480]
    assert "giving up after 6 refused logins" in capsys.readouterr().err


def test_a_long_outage_does_not_use_up_the_other_attempts():
    errors = [ConnectionRefusedError()] * 9 + [ExecutorLost(reason="killed")] * 9
    assert len(follow(failing(errors)[0], Recovered)) == 18


def test_an_error_from_a_task_keeps_its_kind_of_outage():
    assert pickle.loads(pickle.dumps(unsuitable(Outage.LOGIN))).outage is Outage.LOGIN
