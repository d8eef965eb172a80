"""Every row that a sink was given shows as applied, as a reject, or as ignored."""

import json

import pyarrow
import pytest
from prometheus_client import CollectorRegistry

from jdbc_sink import JdbcSink, append
from tests.windowed.jobs.queries import Query
from windowed import FileSink, Pipeline, RunResult, write_once
from windowed.model.accounts import NOTICE_EVERY_S, Account
from windowed.monitoring import JsonLinesListener, PrometheusListener
from windowed.monitoring.json_lines import read_events
from windowed.testing import ListSink, RowsInput
from windowed_base.model.wiring import RowCounts


class Picky(ListSink):
    """Sets negative numbers aside, and ignores zeros."""

    def stage(self, window, frame):
        numbers = frame["n"].to_pylist()
        kept = [n for n in numbers if n > 0]
        self.counts = RowCounts(len(kept), sum(n < 0 for n in numbers), numbers.count(0))
        super().stage(window, pyarrow.table({"n": kept}))

    def held_counts(self):
        return self.counts


class Silent(ListSink):
    def held_row_count(self):
        return None


NUMBERS = [5, -1, -2, -3, 0, 0]


def pipeline(folder, sinks, *windows):
    source = RowsInput([[(n,) for n in numbers] for numbers in windows], schema="n bigint")
    parts = {"inputs": {"rows": source}, "sinks": sinks, "log": folder / "log"}
    return Pipeline("orders", transform=lambda rows: rows, **parts)


def write(kind, folder, sinks, numbers=NUMBERS, **options):
    if kind == "window 1":
        return pipeline(folder, sinks, numbers).run(None, progress=False, **options)
    if kind == "batch 0":
        return Query(folder).write(*numbers, sinks=sinks, **options)
    return write_once(pyarrow.table({"n": numbers}), "orders", run="monday", sinks=sinks, **options)


KINDS = pytest.mark.parametrize("kind", ["window 1", "batch 0", "run monday"])


@KINDS
def test_every_report_tells_the_rows_apart(kind, tmp_path, capsys):
    registry, path = CollectorRegistry(), tmp_path / "events.jsonl"
    listeners = [PrometheusListener(registry=registry), JsonLinesListener(path)]
    write(kind, tmp_path, {"a": Picky(), "b": ListSink(), "c": Silent()}, listeners=listeners)
    notice = f"orders: sink a rejected 3 of 6 rows in {kind}\n"
    assert capsys.readouterr().err == notice
    labels = {"pipeline": "orders", "sink": "a"}
    names = "written", "applied", "dead_letter", "ignored"
    samples = [registry.get_sample_value(f"windowed_{n}_rows_total", labels) for n in names]
    assert samples == [6, 1, 3, 2]
    line = json.loads(path.read_text().splitlines()[0])
    assert line["counts"]["a"] == {"applied": 1, "dead_letters": 3, "ignored": 2}
    metrics = next(read_events(path, "orders")).metrics
    assert metrics.written == {"a": 6, "b": 6}
    assert metrics.counts == {"a": RowCounts(1, 3, 2), "b": RowCounts(6)}


@KINDS
def test_a_database_reports_its_dead_letters(kind, tmp_path, capsys):
    query = Query(tmp_path)
    query.ask("CREATE TABLE out (n bigint NOT NULL)")
    sink = JdbcSink(f"sqlite:///{query.database}", table="out", dead_letters="rejected")
    write(kind, tmp_path, {"shop": sink}, [1, None, None])
    assert query.stored() == [1]
    assert f"rejected 2 of 3 rows in {kind}" in capsys.readouterr().err


def test_a_sink_with_several_tables_counts_the_applied_rows_of_each(tmp_path):
    query = Query(tmp_path)
    query.ask("CREATE TABLE strict (n bigint NOT NULL)")
    query.ask("CREATE TABLE distinct_only (n bigint PRIMARY KEY)")
    query.ask("INSERT INTO distinct_only VALUES (1)")
    url = f"sqlite:///{query.database}"
    modes = {"strict": append(), "distinct_only": append(on_conflict="ignore"), "idle": append()}
    sinks = {
        "listed": JdbcSink(url, tables=modes, dead_letters="rejected"),
        "routed": JdbcSink(f"sqlite:///{tmp_path}/raw.db", table="raw_{table}"),
        "folders": FileSink(f"{tmp_path}/out/{{table}}"),
    }
    numbers = {"strict": [1, None], "distinct_only": [1, 2, 3], "idle": []}
    frames = {
        table: pyarrow.table({"n": pyarrow.array(values, "int64")})
        for table, values in numbers.items()
    }
    Pipeline(
        "orders",
        inputs={"rows": RowsInput([[(1,)]], schema="n bigint")},
        transform=lambda rows: dict.fromkeys(sinks, frames),
        sinks=sinks,
        log=tmp_path / "log",
    ).run(None, progress=False, listeners=[JsonLinesListener(tmp_path / "events")])
    counts = next(read_events(tmp_path / "events", "orders")).metrics.counts
    assert {sink: one.tables for sink, one in counts.items()} == {
        "listed": {"strict": 1, "distinct_only": 2},
        "routed": {"raw_strict": 2, "raw_distinct_only": 3},
        "folders": {"strict": 2, "distinct_only": 3},
    }


@KINDS
def test_dead_letters_are_reported_although_a_later_sink_fails(kind, tmp_path, capsys):
    class Broken(ListSink):
        def hold(self, window):
            raise RuntimeError("broken")

    with pytest.raises(RuntimeError):
        write(kind, tmp_path, {"a": Picky(), "b": Broken()})
    assert "rejected 3 of 6 rows" in capsys.readouterr().err


def test_a_result_does_not_call_dead_letters_written(tmp_path):
    result = write("run monday", tmp_path, {"a": Picky()})
    assert str(result) == "orders, run monday: wrote 1 row to a (3 rejects, 2 rows ignored)"
    assert result.counts == {"a": RowCounts(1, 3, 2)}
    assert result == RunResult("orders", "monday", {"a": 6}, (), (), {"a": 1})


def test_a_long_run_sums_up_its_dead_letters(tmp_path, capsys):
    summary = pipeline(tmp_path, {"a": Picky()}, *[[1, -1]] * 30).run(None, progress=False)
    assert summary.counts == {"a": RowCounts(30, 30)}
    assert str(summary).endswith("; a: 30 rows applied, 30 rejects")
    assert capsys.readouterr().err.splitlines()[1:] == [
        "orders: sink a rejected 29 rows from window 2 to window 30"
    ]


def test_a_stream_reports_the_rest_when_it_is_closed(tmp_path, capsys):
    query = Query(tmp_path)
    writer = query.writer(sinks={"a": Picky()})
    for _ in range(4):
        query.run(writer, -1)
    writer.close()
    _, rest = capsys.readouterr().err.splitlines()
    assert rest.endswith("3 rows from batch 1 to batch 3")


def test_waiting_dead_letters_are_reported_with_a_later_healthy_window(capsys):
    now = [0.0]
    account = Account("orders", lambda: now[0])
    account.add("a", RowCounts(0, 1), "window 1")
    account.add("a", RowCounts(0, 1), "window 2")
    assert "window 2" not in capsys.readouterr().err
    now[0] = NOTICE_EVERY_S
    account.add("a", RowCounts(1), "window 3")
    assert "1 of 1 row in window 2" in capsys.readouterr().err
