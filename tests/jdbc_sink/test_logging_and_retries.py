"""What the sink logs, and how its lock waits follow the retry policy."""

import logging
import sqlite3
from contextlib import closing

import pytest

from jdbc_sink.errors import DatabaseLocked
from tests.jdbc_sink.windows import Bench
from tests.sleeps import instead_of_sleep
from windowlog.retry import RetryPolicy


def test_a_window_is_logged_once_and_without_its_rows(tmp_path, caplog):
    bench = Bench(tmp_path / "x.db", "sqlite", dead_letters="rejected", evolve="add_columns")
    bench.ask("CREATE TABLE words (word TEXT CHECK (word <> 'bad'))")
    with caplog.at_level(logging.INFO, "jdbc_sink"):
        bench.hold(("a", 1), ("bad", 2), ("b", 3))
    bench.sink.close()
    assert [(record.levelname, record.message) for record in caplog.records] == [
        ("INFO", "Sink out: adding column n to words."),
        ("INFO", "Sink out: committed window 1 with 2 row(s)."),
        ("WARNING", "Sink out: 1 row(s) of window 1 went to the dead-letter table."),
    ]


@pytest.fixture
def locked(tmp_path):
    bench = Bench(tmp_path / "x.db", "sqlite", lock_wait_s=1)
    with closing(bench.sink), closing(sqlite3.connect(bench.path)) as other:
        other.execute("BEGIN IMMEDIATE")
        yield bench, other


def test_the_policy_overrides_lock_wait_s(locked):
    bench, _ = locked
    policy = RetryPolicy(request_timeout_s=0)
    with policy.applied(), pytest.raises(DatabaseLocked, match="within 0 s") as error:
        bench.sink.held()
    assert "request_timeout_s" in str(error.value)
    assert "raise lock_wait_s" not in str(error.value)


def test_a_lock_wait_pauses_as_the_policy_says_and_warns_once(locked, monkeypatch, caplog):
    bench, other = locked
    pauses = []

    def pause(seconds):
        pauses.append(seconds)
        if len(pauses) == 3:
            other.rollback()

    instead_of_sleep(monkeypatch, pause)
    with RetryPolicy(request_timeout_s=3600, max_pause_s=0.01).applied():
        assert bench.sink.held().window_id == 0
    assert pauses == [0.01] * 3
    assert caplog.messages == [f"{bench.path} is locked. Waiting up to 3600 s."]
