"""Each other spelling in spellings.md still works."""

import functools
import re
import sqlite3
from contextlib import closing
from datetime import UTC, datetime

import pytest
from typer.main import get_command

import windowed
from tests.architecture.source import ROOT
from windowed.commands.app import app, main
from windowed.testing import ListSink

pytestmark = pytest.mark.filterwarnings("error::windowed.KitWarning", "error::DeprecationWarning")

LIST = "docs/reference/spellings.md"
TABLE = re.findall(r"(?m)^\| (.*) \| `?(.*?)`? \| `?(.*?)`? \|$", (ROOT / LIST).read_text())[1:]
# For each argument, a JSON value that needs it, and the time that the value then means.
TIMES = {
    "time_zone": ('"2026-12-24 09:00:00"', datetime(2026, 12, 24, tzinfo=UTC)),
    "epoch_unit": ("86400000", datetime(1970, 1, 2, tzinfo=UTC)),
    "truncate_nanos": ('"2026-12-24T00:00:00.000000001Z"', datetime(2026, 12, 24, tzinfo=UTC)),
}


def rows_about(*things):
    rows = [row for row in TABLE if row[0] in things]
    assert rows
    return pytest.mark.parametrize(("thing", "taught", "other"), rows, ids=[row[2] for row in rows])


def arguments_of(code):
    names = {name: getattr(windowed, name) for name in re.findall(r"(\w+)\(", code)}
    return eval(f"dict({code})", names)


def read_rows(source, folder):
    sink = ListSink()
    pipeline = windowed.Pipeline("p", inputs={"i": source}, sinks={"s": sink}, log=folder / "log")
    return pipeline.run(progress=False), sink.rows


def test_every_kind_of_spelling_is_tried_below():
    tried = {"Import", "Mode", "Window size", "Reading times", "Flag"}
    assert {thing for thing, _, _ in TABLE} == {*tried, "Term"}


@rows_about("Import")
def test_both_imports_give_the_same_class(thing, taught, other):
    first, second = {}, {}
    exec(taught, first)
    exec(other, second)
    name = other.split()[-1]
    assert first[name] is second[name]


@rows_about("Mode")
@pytest.mark.parametrize("kind", ["JdbcSink", "DeltaSink"])
def test_a_ledger_stores_the_same_for_both_modes(thing, taught, other, kind, tmp_path):
    sinks = {
        "JdbcSink": functools.partial(windowed.JdbcSink, f"sqlite:///{tmp_path}/x.db", table="t"),
        "DeltaSink": functools.partial(windowed.DeltaSink, tmp_path / "t"),
    }
    first, second = (sinks[kind](**arguments_of(code)).identity() for code in (taught, other))
    assert first == second
    assert first.mode.startswith(arguments_of(other)["mode"])


@rows_about("Window size")
def test_both_limits_cut_five_rows_into_three_windows(thing, taught, other, tmp_path):
    with closing(sqlite3.connect(tmp_path / "x.db")) as database:
        database.executescript(
            "CREATE TABLE t (id INTEGER PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3), (4), (5)"
        )
    url = f"sqlite:///{tmp_path}/x.db"
    for name, code in {"taught": taught, "other": other}.items():
        source = windowed.TableInput(url, table="t", cursor="id", **arguments_of(code))
        summary, rows = read_rows(source, tmp_path / name)
        assert (summary.windows_run, len(rows)) == (3, 5)


@rows_about("Reading times")
def test_both_spellings_read_the_same_time(thing, taught, other, tmp_path):
    value, expected = TIMES[taught.partition("=")[0]]
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a.jsonl").write_text(f'{{"at": {value}}}\n')
    for name, code in {"taught": taught, "other": other}.items():
        arguments = {"format": "json", "schema": "at timestamp", **arguments_of(code)}
        _, rows = read_rows(windowed.FileInput(tmp_path / "in", **arguments), tmp_path / name)
        assert rows == [{"at": expected}]


@rows_about("Flag")
def test_both_flags_set_the_same_parameter(thing, taught, other):
    group = get_command(app)
    parent = group.context_class(group, **group.context_settings)

    def parse(line):
        _, name, *flags = line.split()
        arguments = ["job.py"] if name == "run" else ["in/", "out/"]
        return group.commands[name].make_context(name, [*arguments, *flags], parent).params

    assert parse(other) == parse(taught) != parse(taught.rpartition(" ")[0])


@pytest.mark.parametrize("argument", ["epoch_unit", "truncate_nanos"])
def test_a_copy_offers_the_taught_spelling_and_the_offer_works(
    argument, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a.jsonl").write_text(f'{{"at": {TIMES[argument][0]}}}\n')
    copy = ["copy", "in/", "sqlite:///x.db", "--table", "t", "--schema", "at timestamp"]
    assert main(copy) == 1
    offer = re.search(rf"-s {argument}=\w+", capsys.readouterr().err)
    assert main([*copy, *offer[0].split()]) == 0
    with closing(sqlite3.connect("x.db")) as database:
        assert database.execute("SELECT count(at) FROM t").fetchall() == [(1,)]
