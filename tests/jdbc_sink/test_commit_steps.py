"""What a commit does when a step fails, or finds the ledger somewhere else than it expects."""

import sqlite3
from contextlib import closing, nullcontext
from dataclasses import replace

import duckdb
import pytest

from jdbc_sink import call, replace_window, upsert
from jdbc_sink.errors import CommitsLost, DatabaseFailed, LedgerUnsuitable, TransactionEnded
from tests.jdbc_sink.windows import Bench, ask, sink_on
from windowed.testing.sink_story import PIPELINE, frame, hold
from windowed_base.contracts import SinkContext
from windowed_base.messages.errors import CommitUnknown, Fenced, NotHeld

WORDS = "SELECT word FROM words ORDER BY word"
LEDGER_UPDATE = "UPDATE window_ledger"


@pytest.fixture
def bench(tmp_path):
    """A sink on SQLite that holds one window."""
    bench = Bench(tmp_path / "x.db", "sqlite")
    bench.hold(("a", 1))
    yield bench
    bench.sink.close()


def open_sink(bench, sink, **context):
    """Open a sink for the bench's log, as another process would."""
    sink.open(SinkContext(PIPELINE, "out", bench.story.log.header.log_id, "other", **context))
    return closing(sink)


def fail_once(monkeypatch, sink, method, error, *, statement=""):
    """Have the next call of a dialect's method raise, or the next one with this statement."""
    dialect = sink._connections.engine.dialect
    original = getattr(dialect, method)
    errors = [error]

    def fail(*arguments):
        if errors and (not statement or arguments[1].replace('"', "").startswith(statement)):
            raise errors.pop()
        return original(*arguments)

    monkeypatch.setattr(dialect, method, fail)
    return errors


def treat_as_server(monkeypatch, sink):
    monkeypatch.setattr(sink._database, "in_file", False)


# ----------------------------------------------------------------------------
# Reading and inserting the row


@pytest.mark.parametrize("observes", [False, True])
def test_only_an_observer_reads_the_ledger_without_its_lock(bench, monkeypatch, observes):
    """The lock waits for a killed driver's commit. `status` must not wait for a running job."""
    locked = []
    with open_sink(bench, bench.make(), observes=observes) as sink:
        transactions = sink._database.transactions
        monkeypatch.setattr(
            transactions, "locking_query", lambda query: locked.append(query) or query
        )
        assert sink.held().window_id == 1
    assert bool(locked) != observes


def test_a_ledger_that_has_become_unsafe_is_refused_at_the_next_start(bench, monkeypatch):
    bench.story.open(bench.sink)
    checks = bench.sink._database.checks
    monkeypatch.setattr(checks, "table_findings", lambda *_: ["it cannot roll back"])
    with pytest.raises(LedgerUnsuitable, match="it cannot roll back"):
        bench.sink.held()


def test_inserting_a_row_that_exists_is_answered_with_false(bench):
    with bench.sink._connections.transaction(reads=True) as connection:
        assert bench.sink._ledger.insert(connection, bench.story.beginning) is False


@pytest.mark.parametrize(("sqlstate", "expected"), [("23000", Fenced), ("53100", DatabaseFailed)])
def test_a_failed_first_row_means_another_driver_only_if_it_violates_the_key(
    bench, monkeypatch, sqlstate, expected
):
    """Some drivers have one class for all errors."""
    error = sqlite3.DatabaseError("the insert failed")
    error.sqlstate = sqlstate
    bench.story.open(bench.sink, name="new")
    fail_once(monkeypatch, bench.sink, "do_execute", error, statement="INSERT INTO window_ledger")
    with pytest.raises(expected):
        bench.sink.adopt(None, bench.story.beginning)
    assert bench.sink.held() is None


# ----------------------------------------------------------------------------
# A row that is somewhere else


def test_an_upsert_continues_from_a_row_that_apply_changes_wrote(tmp_path):
    bench = Bench(tmp_path / "x.db", "sqlite", mode=upsert("word"))
    bench.ask("UPDATE window_ledger SET mode = replace(mode, 'upsert', 'apply_changes')")
    bench.hold(("a", 1))
    assert bench.ask("SELECT window_id, mode FROM window_ledger") == [(1, "apply_changes by word")]


def test_a_sink_with_another_time_zone_than_its_rows_commits_nothing(bench):
    bench.ask(
        "UPDATE window_ledger SET positions = json_set(positions, '$.\"\".zone', 'Asia/Tokyo')"
    )
    sink = sink_on(bench.path, "sqlite", table="words", time_zone="Europe/Oslo")
    with open_sink(bench, sink):
        assert sink.held().identity.target.endswith("words with times in Asia/Tokyo")
        with pytest.raises(Fenced, match="Asia/Tokyo"):
            hold(sink, bench.story.window(), ("b", 2))
    assert bench.ask(WORDS) == [("a",)]


@pytest.mark.parametrize(
    ("is_server", "change", "expected"),
    [
        (True, "UPDATE window_ledger SET window_id = 0", CommitsLost),
        (False, "UPDATE window_ledger SET window_id = 0", Fenced),
        (True, "UPDATE window_ledger SET window_id = 0, log_id = 'another'", Fenced),
        (True, "UPDATE window_ledger SET window_id = 0, mode = 'another'", Fenced),
        (True, "UPDATE window_ledger SET digest = 'another'", Fenced),
        (True, "UPDATE window_ledger SET window_id = 2", Fenced),
        (True, "DELETE FROM window_ledger", Fenced),
    ],
    ids=["back", "back in a file", "other log", "other mode", "same window", "ahead", "no row"],
)
def test_only_a_server_that_is_back_at_an_earlier_window_has_lost_commits(
    bench, monkeypatch, is_server, change, expected
):
    """A service starts again after CommitsLost, but stops when it is fenced."""
    bench.ask(change)
    if is_server:
        treat_as_server(monkeypatch, bench.sink)
    with pytest.raises(expected):
        bench.hold(("b", 2))
    assert bench.ask(WORDS) == [("a",)]


def test_rows_that_the_users_code_writes_after_an_unnoticed_rollback_are_not_committed(
    tmp_path, monkeypatch
):
    """The ledger would not have them, so a replay would write them again."""

    def write(connection, rows, window):
        for statement in ("ROLLBACK", "BEGIN", "INSERT INTO words VALUES ('a', 1)"):
            connection.connection.driver_connection.execute(statement)

    bench = Bench(tmp_path / "x.db", "sqlite", mode=call(write))
    ask(bench.path, "sqlite", "CREATE TABLE words (word TEXT, n BIGINT)")
    # In a database that the kit does not know, the guard cannot see calls of the driver.
    monkeypatch.setattr(bench.sink._database.transactions, "guard", lambda _: nullcontext())
    with pytest.raises(TransactionEnded, match="rolled back the sink's transaction"):
        bench.hold(("a", 1))
    assert bench.ask(WORDS) == []


# ----------------------------------------------------------------------------
# Statements that fail


@pytest.mark.parametrize(
    "error", [duckdb.IOException("the disk is full"), RuntimeError("conflicting packages")], ids=str
)
def test_an_error_of_the_ledgers_update_is_not_taken_for_another_driver(
    tmp_path, monkeypatch, error
):
    bench = Bench(tmp_path / "x.db", "duckdb")
    window = bench.stage(frame(("a", 1)))
    fail_once(monkeypatch, bench.sink, "do_execute", error, statement=LEDGER_UPDATE)
    with closing(bench.sink), pytest.raises(NotHeld, match=str(error)):
        bench.sink.hold(window)


def test_a_connection_that_is_lost_at_the_ledgers_update_is_replaced(bench, monkeypatch):
    treat_as_server(monkeypatch, bench.sink)
    bench.sink.held()
    window = bench.stage(frame(("b", 2)))
    lost = sqlite3.ProgrammingError("Cannot operate on a closed database.")
    unraised = fail_once(monkeypatch, bench.sink, "do_execute", lost, statement=LEDGER_UPDATE)
    bench.sink.hold(window)
    assert not unraised
    assert bench.ask(WORDS) == [("a",), ("b",)]


def test_a_failed_window_whose_rollback_fails_keeps_no_lock(bench, monkeypatch):
    window = bench.stage(frame(("b", 2)))

    def fail(*_):
        raise RuntimeError("the statement failed")

    monkeypatch.setattr(bench.sink._database.loader, "append", fail)
    unraised = fail_once(monkeypatch, bench.sink, "do_rollback", RuntimeError("no rollback"))
    with pytest.raises(NotHeld, match="the statement failed"):
        bench.sink.hold(window)
    assert not unraised
    with closing(sqlite3.connect(bench.path, timeout=0)) as other:
        other.execute("BEGIN IMMEDIATE")
        assert other.execute("SELECT window_id FROM window_ledger").fetchall() == [(1,)]


def test_a_fenced_driver_whose_rollback_fails_still_learns_that_it_is_fenced(tmp_path, monkeypatch):
    bench = Bench(tmp_path / "x.db", "duckdb")
    bench.sink.adopt(bench.story.beginning, replace(bench.story.beginning, window_id=5))
    window = bench.stage(frame(("a", 1)))
    unraised = fail_once(monkeypatch, bench.sink, "do_rollback", RuntimeError("no rollback"))
    with closing(bench.sink), pytest.raises(Fenced, match="window 5"):
        bench.sink.hold(window)
    assert not unraised


@pytest.mark.parametrize("is_commit_sent", [False, True])
def test_an_unknown_outcome_is_caused_by_the_first_error(bench, monkeypatch, is_commit_sent):
    if not is_commit_sent:
        bench.ask("UPDATE window_ledger SET window_id = 5")
    window = bench.stage(frame(("b", 2)))

    def fail(*_, **__):
        raise RuntimeError("the read failed")

    def lose_commit(_):
        monkeypatch.setattr(bench.sink._ledger, "read", fail)
        raise RuntimeError("the commit failed")

    monkeypatch.setattr(bench.sink._connections.engine.dialect, "do_commit", lose_commit)
    if not is_commit_sent:
        monkeypatch.setattr(bench.sink._ledger, "read", fail)
    with pytest.raises(CommitUnknown, match="the read failed") as stop:
        bench.sink.hold(window)
    assert str(stop.value.__cause__) == f"the {'commit' if is_commit_sent else 'read'} failed"


def test_a_window_notes_its_table_as_the_sinks_own_when_it_commits(bench):
    query = "SELECT json_array_length(positions, '$.\"\".claims') FROM window_ledger"
    assert bench.ask(query) == [(1,)]


# ----------------------------------------------------------------------------
# Redos and batch runs


def redo(bench, number, window, word):
    with open_sink(bench, bench.make(), redo=number) as sink:
        sink.prepare(frame().schema)
        sink.stage(window, frame((word, 1)))
        sink.replace_rows(window)


def test_a_database_without_a_ledger_has_had_no_redo(bench):
    sink = sink_on(bench.path, "sqlite", table="totals", ledger_table="other_ledger")
    with open_sink(bench, sink):
        assert sink.redo_number() == 0


def test_a_redo_replaces_windows_until_a_newer_redo_has_begun(tmp_path):
    bench = Bench(tmp_path / "x.db", "sqlite", mode=replace_window())
    first = bench.hold(("a", 1))
    second = bench.hold(("b", 1))
    redo(bench, 2, first, "a2")
    redo(bench, 2, second, "b2")
    with pytest.raises(Fenced, match="its redo 2 has reached"):
        redo(bench, 1, second, "b1")
    assert bench.ask(WORDS) == [("a2",), ("b2",)]


def test_a_redo_does_not_write_a_window_that_the_sink_has_yet_to_commit(tmp_path):
    bench = Bench(tmp_path / "x.db", "sqlite", mode=replace_window())
    bench.hold(("a", 1))
    with pytest.raises(Fenced, match="is at window 1"):
        redo(bench, 1, bench.story.window(), "b")
    assert bench.ask(WORDS) == [("a",)]


def lock_row(bench):
    """Fail each UPDATE of the sink's row, as a server does after waiting for its lock."""
    bench.ask(
        "CREATE TRIGGER is_taken BEFORE UPDATE ON window_ledger WHEN old.sink = 'out'"
        " BEGIN SELECT raise(ABORT, 'another session has the row'); END"
    )


def test_a_redo_writes_nothing_while_another_session_has_the_sinks_row(tmp_path):
    """That session may be moving the sink back to before the window."""
    bench = Bench(tmp_path / "x.db", "sqlite", mode=replace_window())
    window = bench.hold(("a", 1))
    with open_sink(bench, bench.make(), redo=1) as sink:
        sink.prepare(frame().schema)
        sink.stage(window, frame(("a1", 1)))
        lock_row(bench)
        with pytest.raises(NotHeld, match="another session has the row"):
            sink.replace_rows(window)
    assert bench.ask(WORDS) == [("a",)]


def test_a_batch_run_writes_nothing_while_another_session_has_the_jobs_row(tmp_path):
    """The runs of one job take turns, or the user's own statements could lose updates."""
    calls = []
    bench = Bench(tmp_path / "x.db", "sqlite", mode=call(lambda *given: calls.append(given)))
    bench.ask("CREATE TABLE words (word TEXT, n BIGINT)")
    window = bench.story.window()
    with open_sink(bench, bench.make(), batch_run="monday") as sink:
        sink.adopt(None, bench.story.beginning)
        sink.prepare(frame().schema)
        sink.stage(window, frame(("a", 1)))
        lock_row(bench)
        with pytest.raises(NotHeld, match="another session has the row"):
            sink.hold(window)
    assert calls == []
