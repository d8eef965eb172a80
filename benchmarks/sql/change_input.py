"""ChangeInput: a backlog against Debezium and pg_recvlogical, a first copy, and latency."""

from __future__ import annotations

import multiprocessing
import random
import subprocess
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pyarrow

from benchmarks.harness.command import alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median, percentile
from benchmarks.sql.servers import DURABLE, TABLE, ask, create_table
from benchmarks.sql.table_input import insert_sql
from connectors import ChangeInput, TableInput
from jdbc_sink import JdbcSink, apply_changes, upsert
from tests.debezium.engine import VERSION, Debezium
from windowed import Pipeline, forever
from windowed.testing import ListSink
from windowed.testing.services import PostgresService
from windowed_base.contracts import Input, Sink


@dataclass(frozen=True, slots=True)
class Sizes:
    """The changes of the backlog, which are also the rows of the copy, and the timed commits."""

    rows: int
    rounds: int
    commits: int


FULL = Sizes(rows=1_000_000, rounds=2, commits=60)
QUICK = Sizes(rows=100_000, rounds=1, commits=20)
_ROWS_PER_TRANSACTION = 10
_NAMES = {"publication.name": "shop", "snapshot.mode": "no_data"}
_TUNED = {"max.batch.size": 32_768, "max.queue.size": 131_072, "poll.interval.ms": 10}
_RIVALS: Mapping[str, Mapping[str, object]] = {"Debezium": {}, "Debezium, tuned": _TUNED}
_FLOOR = "pg_recvlogical"
_DROP_SLOTS = (
    "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active"
)
_PAUSE_S_MAX = 0.3


def measure(sizes: Sizes, folder: Path) -> Result:
    """Run the benchmark on a temporary local server."""
    settings = {"wal_level": "logical", "max_replication_slots": "100"}
    with PostgresService(folder / "postgresql", settings=settings) as server:
        url = server.create_database()
        create_table(url)
        ask(url, f"ALTER TABLE {TABLE} ADD PRIMARY KEY (id)")
        ask(url, f"CREATE PUBLICATION shop FOR TABLE {TABLE}")
        backlogs, copies = _backlogs(server, url, sizes, folder), _copies(url, sizes, folder)
        ask(url, _DROP_SLOTS)
        ask(url, f"TRUNCATE {TABLE}")
        delays = _delays(url, server.create_database(), sizes.commits, folder)
    return _result(sizes, backlogs, copies, delays)


def receiver(server: PostgresService, url: str, slot: str) -> list[str]:
    """Return the command with which pg_recvlogical reads the publication `shop` from a slot."""
    options = ["--option=proto_version=1", "--option=publication_names=shop", "--fsync-interval=0"]
    program = str(server.program.with_name(_FLOOR))
    return [program, f"--dbname={url}", f"--slot={slot}", "--start", "--no-loop", *options]


def _changes(url: str) -> ChangeInput:
    return ChangeInput(url, tables=[TABLE], publication="shop")


def _pipeline(source: Input, sink: Sink | None, folder: Path) -> Pipeline:
    """Without a sink, the rows are only counted."""
    log = Path(tempfile.mkdtemp(dir=folder, prefix="log"))
    count = None if sink else lambda orders: pyarrow.table({"rows": [len(orders)]})
    sinks = {"out": sink or ListSink()}
    return Pipeline(log.name, inputs={TABLE: source}, transform=count, sinks=sinks, log=log)


def _seconds(pipeline: Pipeline, rows: int) -> float:
    start_s = time.perf_counter()
    records = pipeline.run(None, progress=False).records
    assert records == rows, f"{records} rows were read instead of {rows}"
    return time.perf_counter() - start_s


def _backlogs(
    server: PostgresService, url: str, sizes: Sizes, folder: Path
) -> dict[str, list[float]]:
    """Every reading has a slot of its own, from before the same changes."""
    pipelines = [_pipeline(_changes(url), None, folder) for _ in range(sizes.rounds)]
    for each in pipelines:
        _seconds(each, 0)
    ask(url, "SELECT pg_create_logical_replication_slot('start', 'pgoutput')")
    insert = insert_sql("i", f"least(i + {_ROWS_PER_TRANSACTION - 1}, {sizes.rows})")
    loop = f"FOR i IN 1..{sizes.rows} BY {_ROWS_PER_TRANSACTION} LOOP {insert}; COMMIT; END LOOP"
    with psycopg.connect(url, autocommit=True, options="-c synchronous_commit=off") as writer:
        for statement in (f"DO $$ BEGIN {loop}; END $$", "VACUUM ANALYZE", "CHECKPOINT"):
            writer.execute(statement.encode())
        [(end,)] = writer.execute("SELECT pg_current_wal_flush_lsn()::text")
    seconds: dict[str, list[float]] = {name: [] for name in ("ChangeInput", _FLOOR, *_RIVALS)}
    for at, each in enumerate(pipelines):
        seconds["ChangeInput"].append(_seconds(each, sizes.rows))
        ask(url, f"SELECT pg_copy_logical_replication_slot('start', 'floor_{at}')")
        command = [*receiver(server, url, f"floor_{at}"), f"--endpos={end}", "--file=-"]
        start_s = time.perf_counter()
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        seconds[_FLOOR].append(time.perf_counter() - start_s)
        for number, (name, options) in enumerate(_RIVALS.items()):
            slot = f"rival_{at}_{number}"
            ask(url, f"SELECT pg_copy_logical_replication_slot('start', '{slot}')")
            engine = Debezium(url, folder / slot, {**_NAMES, **options, "slot.name": slot})
            seconds[name].append(engine.count(sizes.rows).from_first_record)
    return seconds


def _copies(url: str, sizes: Sizes, folder: Path) -> dict[str, list[float]]:
    seconds: dict[str, list[float]] = {"ChangeInput": [], "TableInput": []}
    for at in range(sizes.rounds + 1):
        sides = [
            (_changes(url), apply_changes()),
            (TableInput(url, table=TABLE, cursor="id", lag_s=0), upsert("id")),
        ]
        for source, mode in sides if at % 2 else reversed(sides):
            name = type(source).__name__
            sink = JdbcSink(f"duckdb:///{folder}/{name}{at}.duckdb", table=TABLE, mode=mode)
            seconds[name].append(_seconds(_pipeline(source, sink, folder), sizes.rows))
    return {name: taken[1:] for name, taken in seconds.items()}  # The first is a warm-up.


def _follow(url: str, target: str, folder: Path) -> None:
    sink = JdbcSink(target, table=TABLE, mode=apply_changes())
    _pipeline(_changes(url), sink, folder).run(until=forever(), progress=False)


def _delays(url: str, target: str, commits: int, folder: Path) -> list[float]:
    """Commit single rows at random moments, and look for each in another database."""
    create_table(target)
    ask(target, f"ALTER TABLE {TABLE} ADD PRIMARY KEY (id)")
    job = multiprocessing.get_context("spawn").Process(target=_follow, args=(url, target, folder))
    job.start()
    delays, rng = [], random.Random(1)
    try:
        with (
            psycopg.connect(url, autocommit=True) as writer,
            psycopg.connect(target, autocommit=True) as reader,
        ):
            for number in range(commits + 1):
                time.sleep(rng.uniform(0, _PAUSE_S_MAX))
                writer.execute(insert_sql(number, number).encode())
                start_s = time.perf_counter()
                while not reader.execute(f"SELECT FROM {TABLE} WHERE id = {number}").rowcount:
                    assert job.is_alive(), "the job has ended"
                    time.sleep(0.002)
                delays.append(time.perf_counter() - start_s)
    finally:
        job.kill()
        job.join()
    return delays[1:]  # The first has waited for the job's start.


def _result(
    sizes: Sizes,
    backlogs: Mapping[str, list[float]],
    copies: Mapping[str, list[float]],
    delays: list[float],
) -> Result:
    def grid(title: str, seconds: Mapping[str, list[float]]) -> Grid:
        rows = [(name, median(each), min(each), max(each)) for name, each in seconds.items()]
        return Grid(title, ("", "median s", "least s", "most s"), rows)

    backlog = median(backlogs["ChangeInput"]) / min(median(backlogs[name]) for name in _RIVALS)
    floor = median(backlogs["ChangeInput"]) / median(backlogs[_FLOOR])
    copy = median(copies["ChangeInput"]) / median(copies["TableInput"])
    method = (
        f"All sides read inserts of eight columns, {_ROWS_PER_TRANSACTION} in each transaction."
        f" Debezium {VERSION} runs without a converter, and is timed from its first record."
        f" {_FLOOR} discards the messages unparsed."
        " ChangeInput's time is a whole run, which also records the rows in its log."
    )
    return Result(
        "change_input",
        f"How fast does ChangeInput read {sizes.rows:,} changes, and copy as many rows?",
        [
            Figure("backlog, time against the faster Debezium", backlog, "x", 0.5),
            Figure(f"backlog, time against {_FLOOR}", floor, "x"),
            Figure("first copy, time against TableInput", copy, "x", 1.2),
            Figure("commit to visible row, median", median(delays) * 1000, "ms"),
            Figure("commit to visible row, 99th percentile", percentile(delays, 99) * 1000, "ms"),
        ],
        [grid("backlog", backlogs), grid("first copy into DuckDB, by key", copies)],
        [method, DURABLE],
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK, options={"rows": "rows", "rounds": "measured rounds"})
