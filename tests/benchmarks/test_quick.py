"""Each benchmark runs from end to end with tiny sizes, and says what it should. No times are
judged: a busy machine must not fail a test."""

from __future__ import annotations

import json
from io import StringIO
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from rich.console import Console

from benchmarks import (
    batch_job,
    change_input,
    file_sink,
    file_windows,
    kafka_arrival,
    kafka_memory,
    kafka_readers,
    kafka_small_windows,
    kafka_throughput,
    log,
    log_hdfs,
    mariadb_append,
    overhead,
    postgresql_append,
    postgresql_log,
    postgresql_upsert,
    rabbit_input,
    recording,
    result,
    server_race,
    server_small_windows,
    servers,
    session_start,
    small_windows,
    state_windows,
    stream_batches,
    stream_overhead,
    table_input,
)
from benchmarks.against_stream import Sizes
from benchmarks.kafka_topic import filled
from benchmarks.machine import look
from benchmarks.result import Result, save
from benchmarks.table import show

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowed.testing.services import HdfsService, KafkaService


def _check(found: Result, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A table with every figure, and the same in JSON."""
    monkeypatch.setattr(result, "RESULTS", folder / "results")
    seen = look(folder)
    told = StringIO()
    show(found, seen, Console(file=told, width=200))
    body = json.loads(save(found, seen, quick=True).read_text())
    assert body["machine"]["cores"] == seen.cores
    assert [figure["name"] for figure in body["figures"]] == [f.name for f in found.figures]
    for figure in found.figures:
        assert figure.name in told.getvalue()
    promised = [figure for figure in found.figures if figure.limit is not None]
    said = told.getvalue().count(" met ")
    assert said == len(promised) > 0


@pytest.mark.slow
def test_overhead_without_spark(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both jobs without Spark; every window counts its steps."""
    monkeypatch.setattr(overhead, "WARM_UP", 2)
    found = overhead.measure(overhead.Sizes(windows=10, spark_windows=0), tmp_path)
    _check(found, tmp_path, monkeypatch)
    windows, by_step = found.grids
    assert [row[:2] for row in windows.rows] == [("memory", 10), ("files", 10)]
    steps = {row[0]: row[1] for row in by_step.rows}
    assert {"plan", "log", "read", "transform", "stage", "verify", "hold"} <= steps.keys()
    assert all(float(steps[step]) > 0 for step in ("log", "hold"))


@pytest.mark.spark
@pytest.mark.soak
def test_overhead_with_spark(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The third job is there too."""
    found = overhead.measure(overhead.Sizes(windows=5, spark_windows=3), tmp_path)
    _check(found, tmp_path, monkeypatch)
    assert [row[0] for row in found.grids[0].rows] == ["memory", "files", "spark"]


@pytest.mark.slow
@pytest.mark.spark
def test_small_windows(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Pipeline and query take turns to the end, and Spark's own phases are told."""
    sizes = Sizes(windows=2, warm_up=1, lines=50)
    found = small_windows.measure(sizes, tmp_path)
    _check(found, tmp_path, monkeypatch)
    assert [row[0] for row in found.grids[0].rows] == ["ours", "foreachBatch"]
    assert "walCommit" in {row[0] for row in found.grids[2].rows}
    assert not spark.streams.active


@pytest.mark.soak
@pytest.mark.spark
def test_state_windows(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Pipeline and query have the same totals, each from a state of its own."""
    case = state_windows.Case(100, Sizes(windows=3, warm_up=1, lines=50), limit=1.0)
    found = state_windows.measure((case,), tmp_path)
    _check(found, tmp_path, monkeypatch)
    assert {"stage", "hold"} <= {row[0] for row in found.grids[1].rows}
    assert not spark.streams.active


@pytest.mark.soak
@pytest.mark.spark
def test_session_start(tmp_path, monkeypatch):
    """Each session returns the right rows."""
    _check(session_start.measure(session_start.Sizes(rounds=1), tmp_path), tmp_path, monkeypatch)


def test_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Five logs, each with its numbers."""
    found = log.measure(log.Sizes(history=70, kept=50, starts=2, appends=40), tmp_path)
    _check(found, tmp_path, monkeypatch)
    names = [str(row[0]) for row in found.grids[0].rows]
    assert names[:2] == ["window 10", "window 1,000,000"]
    assert len(names) == 5
    newest = max((tmp_path / names[1] / "windows").iterdir()).name
    assert newest == f"{1_000_000 + 40:012d}.json"


def test_log_on_hdfs(hdfs: HdfsService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both ways, side by side."""
    found = log_hdfs.compare(log_hdfs.Sizes(appends=3, warm_up=1), hdfs.webhdfs_url)
    _check(found, tmp_path, monkeypatch)
    assert [row[0] for row in found.grids[0].rows] == ["log append", "write and rename by hand"]


@pytest.mark.slow
@pytest.mark.spark
def test_file_sink(spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both rivals write every row, and a window's steps are told."""
    found = file_sink.measure(file_sink.Sizes(rows=1000, rounds=1), tmp_path)
    _check(found, tmp_path, monkeypatch)
    assert [row[0] for row in found.grids[0].rows] == ["file sink", "df.write.parquet"]
    assert {"stage", "hold"} <= {row[0] for row in found.grids[1].rows}


@pytest.mark.spark
@pytest.mark.soak
def test_file_windows(spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both rivals have written the same lines, and go on after a past; each look finds all files,
    or the benchmark would say so."""
    sizes = file_windows.Sizes(windows=2, warm_up=1, lines=10, past=20, late=3)
    found = file_windows.measure(sizes, tmp_path)
    _check(found, tmp_path, monkeypatch)
    assert len(found.grids[0].rows) == 5
    # Spark has believed the past that was written for it: its next batch is the 21st.
    assert (tmp_path / "old-theirs/checkpoint/commits/20").exists()


@pytest.mark.soak
@pytest.mark.spark
def test_kafka_arrival(spark, kafka, tmp_path, monkeypatch):
    """Pipeline and stream have both counted every word that was sent."""
    sizes = kafka_arrival.Sizes(rounds=1, arrivals=2, warm_up=1, records=40, idle_s=0.1)
    _check(kafka_arrival.compare(kafka.bootstrap, sizes, tmp_path), tmp_path, monkeypatch)
    assert not spark.streams.active


@pytest.mark.soak
@pytest.mark.spark
def test_kafka_small_windows(
    spark: SparkSession, kafka: KafkaService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Pipeline and stream have counted the same records of the topic."""
    sizes = Sizes(windows=3, warm_up=1, lines=40)
    found = kafka_small_windows.compare(kafka.bootstrap, sizes, tmp_path)
    _check(found, tmp_path, monkeypatch)
    assert "latestOffset" in {row[0] for row in found.grids[2].rows}
    assert not spark.streams.active


@pytest.mark.soak
@pytest.mark.spark
def test_kafka_throughput(
    spark: SparkSession, kafka: KafkaService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All three have counted the same words, ours in several windows."""
    sizes = kafka_throughput.Sizes(4_000, window_records=2_000, rounds=1)
    found = kafka_throughput.compare(kafka.bootstrap, sizes, tmp_path)
    _check(found, tmp_path, monkeypatch)
    assert [row[0] for row in found.grids[0].rows][:1] == ["ours, 2 windows"]


@pytest.mark.soak
@pytest.mark.spark
def test_kafka_readers(
    spark: SparkSession, kafka: KafkaService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each reader has a row, each limit too."""
    sizes = kafka_readers.Sizes(4_000, rounds=1, limits=(100,), limit_rounds=1)
    found = kafka_readers.compare(kafka.bootstrap, sizes)
    _check(found, tmp_path, monkeypatch)
    assert [row[0] for row in found.grids[0].rows] == ["driver", "executors", "spark"]
    assert [row[0] for row in found.grids[2].rows] == [100]


@pytest.mark.soak
@pytest.mark.spark
def test_kafka_memory(
    spark: SparkSession, kafka: KafkaService, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Three processes, one for each reader."""
    topic = filled(spark, kafka.bootstrap, 1_000)
    found = kafka_memory.compare(topic, tmp_path)
    _check(found, tmp_path, monkeypatch)
    assert all(figure.value > 10 for figure in found.figures)


def test_postgresql_log(postgresql_url, tmp_path, monkeypatch):
    """Every append has become a row."""
    found = postgresql_log.compare(postgresql_url, log_hdfs.Sizes(appends=3, warm_up=1))
    _check(found, tmp_path, monkeypatch)


def test_server_small_windows(server_url, tmp_path, monkeypatch):
    """In each mode, the sink and the statement by hand leave the same rows."""
    _check(server_small_windows.compare({"server": server_url}, 2), tmp_path, monkeypatch)


def test_a_writer_that_repeats_a_row_and_loses_another_is_noticed(server_url):
    """The count alone would be right."""
    servers.create_table(server_url)
    row = "INSERT INTO orders VALUES ({0}, 1, 'a', 'b', 1, {0} * 0.25, true, now())"
    servers.ask(server_url, *map(row.format, range(3)))
    servers.check_table(server_url, 3)
    servers.ask(server_url, "DELETE FROM orders WHERE id = 2", row.format(1))
    with pytest.raises(AssertionError, match="the table has"):
        servers.check_table(server_url, 3)


@pytest.mark.soak
@pytest.mark.spark
@pytest.mark.parametrize(
    "module", [postgresql_append, postgresql_upsert, mariadb_append, batch_job]
)
def test_large_windows_on_servers(module, spark, request, tmp_path, monkeypatch):
    """Each load and each rival writes every row once."""
    url = request.getfixturevalue("mariadb_url" if module is mariadb_append else "postgresql_url")
    found = module.compare(url, server_race.Sizes(rows=1000, rounds=1), tmp_path)
    _check(found, tmp_path, monkeypatch)


@pytest.mark.soak
@pytest.mark.spark
@pytest.mark.parametrize("module", [stream_batches, stream_overhead])
def test_micro_batches_on_postgresql(module, spark, postgresql_url, tmp_path, monkeypatch):
    """Each writer writes every row of the stream once."""
    sizes = [stream_batches.Batches(rows=100, measured=2, warm_up=1)]
    found = module.compare(
        postgresql_url, sizes if module is stream_batches else sizes[0], tmp_path
    )
    _check(found, tmp_path, monkeypatch)
    assert not spark.streams.active


@pytest.mark.soak
@pytest.mark.spark
def test_recorded_rows(spark, postgresql_url, tmp_path, monkeypatch):
    """Each benchmark checks that its sides have all rows."""
    _check(recording.compare(spark, recording.Sizes(1000, 1, 2), tmp_path), tmp_path, monkeypatch)
    table = table_input.compare(postgresql_url, server_race.Sizes(rows=1000, rounds=1), tmp_path)
    _check(table, tmp_path, monkeypatch)
    _check(rabbit_input.measure(rabbit_input.Sizes(200, rounds=1), tmp_path), tmp_path, monkeypatch)


@pytest.mark.soak
def test_change_input(postgresql, tmp_path, monkeypatch):
    """Each side has counted all changes, and each commit has become visible."""
    _check(change_input.measure(change_input.Sizes(100, 1, 2), tmp_path), tmp_path, monkeypatch)
