"""load="executors" on real servers: the same results as through the driver, and nothing left."""

import json
import secrets
import sys
from dataclasses import replace

import pyarrow
import pytest
import sqlalchemy

from jdbc_sink import accumulate, append, call, replace_window, sql, upsert
from jdbc_sink.errors import AmbiguousKey, BadValue, StagingFailed, TargetUnsuitable, TooManyRejects
from jdbc_sink.loads import staging_table_tasks
from tests.jdbc_sink.loads.world import Tasks, staging_tables, words
from tests.pgbouncer import pooled
from tests.proxy import Proxy
from tests.servers import ask
from windowed.testing.sink_story import frame
from windowed_base.messages.errors import Fenced, NotHeld
from windowed_base.model.values import Plan

ROWS = [("a", 1), ("b", 2), ("c", 3)]
APPENDED = [("a", 1), ("a", 5), ("a", 5), ("b", 2), ("c", 3)]
BOTH = pytest.mark.parametrize("load", ["driver", "executors"])


def three(**options):
    return Tasks(frame(*ROWS[:2]), frame(), frame(ROWS[2]), **options)


def insert(connection, rows, window):
    for row in rows.to_pylist():
        connection.execute(sqlalchemy.text("INSERT INTO words VALUES (:word, :n)"), row)


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("mode", "expected"),
    [
        (append(), APPENDED),
        (replace_window(), APPENDED),
        (upsert(["word"]), [("a", 5), ("b", 2), ("c", 3)]),
        (accumulate(["word"], add=["n"]), [("a", 11), ("b", 2), ("c", 3)]),
        (sql("INSERT INTO words SELECT mine.* FROM {rows} AS mine"), APPENDED),
        (call(insert), APPENDED),
    ],
    ids=["append", "replace_window", "upsert", "accumulate", "sql", "call"],
)
def test_each_mode_takes_only_the_rows_of_the_winning_attempts(server_url, start, mode, expected):
    if mode.name in ("sql", "call"):
        ask(server_url, "CREATE TABLE words (word TEXT, n BIGINT)")
    driver = start(server_url, load="executors", mode=mode)
    for rows in (three(attempts=2), Tasks(frame()), Tasks(frame(("a", 5)), frame(("a", 5)))):
        driver.hold(rows)
    assert words(server_url) == expected
    assert staging_tables(server_url) == []


def test_several_tables_become_visible_together(server_url, start):
    driver = start(server_url, load="executors", tables={"words": append(), "more": append()})
    window = driver.stage({"words": three(), "more": Tasks(frame(("z", 9)))})
    assert (words(server_url), len(staging_tables(server_url))) == ([], 2)
    driver.sink.hold(window)
    assert (words(server_url), ask(server_url, "SELECT * FROM more")) == (ROWS, [("z", 9)])


@BOTH
@pytest.mark.parametrize(
    ("row", "error", "text"),
    [
        ((None, 1), BadValue, "column word holds NULL"),
        (("b", 2**40), TargetUnsuitable, "1099511627776 cannot be stored unchanged"),
        (("abc ", 1), BadValue, "column word holds 'abc '"),
        (("a", 2), AmbiguousKey, "word='a'"),
    ],
)
def test_a_bad_row_stops_the_window(postgresql_url, start, load, row, error, text):
    ask(postgresql_url, "CREATE TABLE words (word VARCHAR(3) PRIMARY KEY, n INTEGER)")
    driver = start(postgresql_url, load=load, mode=upsert(["word"]))
    with pytest.raises(error, match=text):
        driver.hold(Tasks(frame(("a", 1)), frame(("y", 1), row, ("z", 1))))
    driver.sink.close()
    assert words(postgresql_url) == staging_tables(postgresql_url) == []


@BOTH
def test_dead_letters_come_from_checks_and_constraints(server_url, start, load, monkeypatch):
    monkeypatch.setattr(staging_table_tasks, "PIECE_BYTES", 40)
    monkeypatch.setattr(staging_table_tasks, "_ORIGINAL_BYTES", 20)
    ask(server_url, "CREATE TABLE words (word VARCHAR(9) PRIMARY KEY, n INTEGER CHECK (n > 0))")
    first = frame(("a", 1), ("big", 2**40), ("b", 2), ("minus", -1), ("b", 7))
    rows = Tasks(first, frame(("a", 8), ("c", 3)), frame(("c", 9)), attempts=2)
    start(server_url, load=load, dead_letters="rejected").hold(rows)
    letters = [json.loads(row) for (row,) in ask(server_url, "SELECT r.row FROM rejected r")]
    expected = [("a", 8), ("b", 7), ("big", 2**40), ("c", 9), ("minus", -1)]
    assert sorted((each["word"], each["n"]) for each in letters) == expected
    assert words(server_url) == ROWS
    assert rows.ways == [load]


@pytest.mark.parametrize("bad", [(3,), (2, 1)])
def test_max_rejects_counts_over_all_tasks(postgresql_url, start, bad):
    driver = start(postgresql_url, load="executors", dead_letters="rejected", max_rejects=2)
    driver.hold(Tasks(frame(("\0", 1), ("\0", 2), *ROWS)))
    with pytest.raises(TooManyRejects):
        driver.hold(Tasks(*(frame(*[("\0", 1)] * count, ("z", 1)) for count in bad)))
    assert words(postgresql_url) == ROWS


def test_text_is_cast_and_names_are_matched(postgresql_url, start):
    ask(postgresql_url, "CREATE TABLE words (attempt uuid PRIMARY KEY, c0 jsonb)")
    rows = pyarrow.table({"Attempt": ["0" * 32], "c0": ['{"a": 1}']})
    start(postgresql_url, load="executors", mode=upsert(["Attempt"])).hold(Tasks(rows))
    ((key, value),) = ask(postgresql_url, "SELECT * FROM words")
    assert (key.int, value) == (0, {"a": 1})


def test_a_crash_that_empties_the_staging_table_loses_no_rows(postgresql, postgresql_url, start):
    driver = start(postgresql_url, load="executors")
    window = driver.stage(three())
    postgresql.restart(kill=True)
    with pytest.raises(NotHeld, match="has 0 of the 3 rows"):
        driver.sink.hold(window)
    driver.sink.abandon(window)
    assert staging_tables(postgresql_url) == []
    driver.hold(three(), window)
    assert words(postgresql_url) == ROWS


def test_a_load_that_breaks_off_can_be_repeated(server_url, start):
    def drop():
        ask(server_url, f"DROP TABLE {staging_tables(server_url)[0]}")

    driver = start(server_url, load="executors")
    window = driver.story.window()
    with pytest.raises(NotHeld, match="a task could not fill the staging table"):
        driver.stage(three(before=drop), window)
    driver.hold(three(), window)
    assert words(server_url) == ROWS


def test_a_rivals_table_stays_until_its_window_is_committed(server_url, start):
    start(server_url, load="executors", name="other", table="others").stage(three())
    of_another_sink = staging_tables(server_url)
    rival = start(server_url, load="executors")
    window = rival.stage(three())
    driver = start(server_url, rival.story, load="executors")
    driver.stage(three(), window)
    assert len(staging_tables(server_url)) == 3
    driver.sink.hold(window)
    driver.sink.committed(window.id)
    assert staging_tables(server_url) == of_another_sink
    with pytest.raises(Fenced):
        rival.sink.hold(window)
    assert words(server_url) == ROWS


def test_a_missing_package_is_named_with_its_pip_line(postgresql_url, start, monkeypatch):
    rows = three(before=lambda: monkeypatch.setitem(sys.modules, "pgpq", None))
    with pytest.raises(StagingFailed, match=r'executor, run: pip install "psycopg\[binary\]" pgpq'):
        start(postgresql_url, load="executors").stage(rows)


@pytest.mark.parametrize(
    ("limit", "remedy"),
    [
        ("REVOKE CREATE ON SCHEMA public FROM PUBLIC, {}", "Allow this user to CREATE and DROP"),
        ("ALTER ROLE {} CONNECTION LIMIT 1", "one connection for each running task"),
    ],
)
def test_without_a_right_only_auto_goes_on(postgresql_url, start, caplog, limit, remedy):
    user, password = f"u{secrets.token_hex(4)}", secrets.token_hex(8)
    ask(postgresql_url, f"CREATE USER {user} PASSWORD '{password}'")
    ask(postgresql_url, f"GRANT CREATE ON SCHEMA public TO {user}")
    url = f"postgresql://{user}:{password}@{postgresql_url.partition('@')[2]}"
    strict, auto = start(url, load="executors"), start(url, name="auto")
    strict.sink.prepare(frame().schema)
    ask(postgresql_url, limit.format(user))
    with pytest.raises(StagingFailed, match=remedy) as raised:
        strict.stage(three())
    auto.hold(three())
    assert words(postgresql_url) == ROWS
    assert remedy in caplog.text
    assert password not in caplog.text + str(raised.value)


@pytest.mark.parametrize(
    ("plans", "ways"),
    [
        ([(1000, None), (2**30, None), (1000, None)], ["driver", "executors", "driver"]),
        ([(None, 100), (None, 10_000), (None, 10**7)], ["driver", "driver", "executors"]),
        ([(None, None), (None, None)], ["executors", "driver"]),
    ],
    ids=["bytes", "records", "unknown"],
)
def test_auto_goes_by_the_plan_and_the_previous_window(postgresql_url, start, plans, ways):
    driver, rows = start(postgresql_url), three()
    for size_bytes, records in plans:
        plan = Plan((), 1, size_bytes, records)
        driver.hold(rows, replace(driver.story.window(), plans={"lines": plan}))
    assert rows.ways == ways


def test_auto_lets_tasks_write_after_a_window_that_was_large(postgresql_url, start, monkeypatch):
    monkeypatch.setattr("jdbc_sink.loads.sizes.EXECUTORS_FROM_BYTES", 20)
    driver, rows = start(postgresql_url), three()
    for _ in range(2):
        driver.hold(rows, replace(driver.story.window(), plans={"lines": Plan((), 1, 1)}))
    assert rows.ways == ["driver", "executors"]


def test_a_task_whose_commit_is_unconfirmed_adds_no_rows(server_url, start):
    with Proxy(server_url) as proxy:
        driver = start(proxy.url, load="executors")
        window = driver.story.window()
        with pytest.raises(NotHeld):
            driver.stage(three(before=lambda: proxy.cut_after(b"COMMIT")), window)
        driver.hold(three(), window)
    assert (words(server_url), staging_tables(server_url)) == (ROWS, [])


def test_tasks_load_through_pgbouncer(postgresql, postgresql_url, start):
    with pooled(postgresql, postgresql_url) as url:
        start(url, load="executors", mode=upsert(["word"])).hold(three(attempts=2))
    assert (words(postgresql_url), staging_tables(postgresql_url)) == (ROWS, [])
