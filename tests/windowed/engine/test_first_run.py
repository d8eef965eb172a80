"""What a user is told about a target that is new to a pipeline."""

import shlex
import sqlite3
from contextlib import closing

import pytest

from connectors import FileInput
from jdbc_sink import JdbcSink
from tests.windowed.made import pipeline, rows, words
from tests.windowed.worlds import command
from windowed.errors import TargetChanged, TargetNotEmpty
from windowed.testing import ListSink
from windowed_base.model.wiring import TargetState

pytestmark = pytest.mark.filterwarnings("error::windowed.errors.TargetNotEmpty")


def sink_with(count):
    sink = ListSink()
    sink.target = lambda: TargetState(exists=True, rows=count)
    return sink


def job(folder, table="t", **options):
    sinks = {"out": JdbcSink(f"sqlite:///{folder}/out.db", table=table)}
    locator = f"{__name__}:job('{folder}', '{table}')"
    return pipeline(
        FileInput(f"{folder}/in"), sinks, log=f"{folder}/log", locator=locator, **options
    )


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a").write_text("old\n")
    return tmp_path


def test_only_the_first_run_warns_of_existing_rows_and_it_continues():
    sink = sink_with(1200)
    made = pipeline(rows(["a"]), {"out": sink})
    with pytest.warns(TargetNotEmpty, match="already has 1,200 rows.* from its beginning"):
        made.run(None)
    made.run(None)
    assert words(sink) == ["a"]


@pytest.mark.parametrize("count", [0, None])
def test_an_empty_or_uncounted_target_causes_no_warning(count):
    assert pipeline(rows(["a"]), {"out": sink_with(count)}).run(None).windows_run == 1


def test_the_printed_command_prevents_duplicates(folder):
    with closing(sqlite3.connect(folder / "out.db")) as database:
        database.executescript(
            "CREATE TABLE t (value TEXT, path TEXT, offset INTEGER);"
            "INSERT INTO t VALUES ('old', 'a', 0)"
        )
        with pytest.raises(TargetNotEmpty, match=r"table t .* already has 1 row\.") as caught:
            job(folder).run(None)
        assert command(*shlex.split(str(caught.value).splitlines()[1])[3:]) == 0
        (folder / "in/b").write_text("new\n")
        job(folder).run(None)
        assert database.execute("SELECT value FROM t").fetchall() == [("old",), ("new",)]


def test_a_sink_may_change_until_it_has_written(folder):
    with pytest.raises(ZeroDivisionError):
        job(folder, "other", transform=lambda lines: 1 / 0).run(None)
    job(folder).run(None)
    with pytest.raises(TargetChanged, match="sink out wrote to"):
        job(folder, "other").run(None)


def test_a_sink_that_is_changed_after_a_failure_can_continue_where_it_stopped(folder):
    job(folder).run(None)
    (folder / "in/b").write_text("new\n")
    with pytest.raises(ZeroDivisionError):
        job(folder, transform=lambda lines: 1 / 0).run(None)
    with pytest.raises(TargetChanged) as caught:
        job(folder, "other").run(None)
    [offer] = [line for why, line in caught.value.choices if "unfinished window" in why]
    assert command(*shlex.split(offer)[3:], "--apply") == 0
    job(folder, "other").run(None)
    with closing(sqlite3.connect(folder / "out.db")) as database:
        assert database.execute("SELECT value FROM other").fetchall() == [("new",)]


@pytest.mark.parametrize(("count", "text"), [(9_999, "9,999"), (10_000, "at least 10,000")])
def test_a_count_that_may_have_stopped_early_is_not_given_as_exact(count, text):
    with pytest.warns(TargetNotEmpty, match=f"already has {text} rows"):
        pipeline(rows(["a"]), {"out": sink_with(count)}).run(None)
