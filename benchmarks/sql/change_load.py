"""What a running ChangeInput costs: the server beside an open transaction, and idle tables."""

from __future__ import annotations

import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from benchmarks.harness.command import alone
from benchmarks.harness.cpu import ended_children_seconds, exact_seconds
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median
from benchmarks.sql.change_input import receiver
from connectors import ChangeInput
from jdbc_sink import JdbcSink, apply_changes
from windowed import Pipeline, every, forever
from windowed.testing.services import PostgresService


@dataclass(frozen=True, slots=True)
class Sizes:
    """The rows of the open transaction, the idle tables, and the commits beside them."""

    rows: int
    tables: int
    commits: int
    rounds: int


FULL = Sizes(rows=600_000, tables=200, commits=40, rounds=3)
QUICK = Sizes(rows=60_000, tables=20, commits=10, rounds=1)
_SETTINGS = {"wal_level": "logical", "autovacuum": "off"}
_COLUMNS = "id int PRIMARY KEY, a text, b text, c int, d timestamptz"
_OPEN_COMMITS = 10
_PAUSE_S, _POLL_S = 0.1, 0.005
_READERS = (
    "SELECT pid FROM pg_stat_activity WHERE backend_type IN ('client backend', 'walsender')"
    " AND application_name <> 'writer'"
)
# Returns how many inserts have arrived.
_Count = Callable[[], int]


def measure(sizes: Sizes, folder: Path) -> Result:
    """Run the benchmark on a temporary local server."""
    loads: dict[str, list[tuple[float, float]]] = {"ChangeInput": [], "pg_recvlogical": []}
    with PostgresService(folder / "postgresql", settings=_SETTINGS) as server:
        for _ in range(sizes.rounds):
            for name, taken in loads.items():
                taken.append(_load(server, name, sizes.rows, folder))
        costs = _costs(server, sizes, folder)
    return _result(sizes, loads, costs)


@contextmanager
def _database(server: PostgresService, tables: list[str]) -> Iterator[tuple[str, Any]]:
    url = server.create_database()
    with psycopg.connect(url, autocommit=True, application_name="writer") as writer:
        for name in tables:
            writer.execute(f"CREATE TABLE {name} ({_COLUMNS}); INSERT INTO {name} VALUES (-1)")
        yield url, writer


@contextmanager
def _following(url: str, tables: list[str], target: str, folder: Path) -> Iterator[_Count]:
    sinks = {"copy": JdbcSink(target, tables=dict.fromkeys(tables, apply_changes()))}
    inputs = {"changes": ChangeInput(url, tables=tables)}
    pipeline = Pipeline("shop", inputs=inputs, sinks=sinks, log=tempfile.mkdtemp(dir=folder))
    pipeline.run(None, progress=False)
    run = pipeline.start(None, until=forever(), trigger=every(0), progress=False)
    try:
        yield lambda: run.progress.records
    finally:
        run.stop()
        run.wait()


@contextmanager
def _receiving(server: PostgresService, url: str, writer: Any, file: Path) -> Iterator[_Count]:
    slot = writer.info.dbname
    writer.execute("CREATE PUBLICATION shop FOR TABLE orders")
    writer.execute(f"SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')")
    file.touch()
    with subprocess.Popen([*receiver(server, url, slot), f"--file={file}"]) as process:
        try:
            yield lambda: file.read_bytes().count(b"arrived")
        finally:
            process.kill()


def _commit(writer: Any, count: _Count) -> None:
    """Insert a row, wait until it has arrived, and pause."""
    number, end_s = count(), time.monotonic() + 120
    writer.execute(f"INSERT INTO orders VALUES ({number}, 'arrived')")
    while count() == number:
        assert time.monotonic() < end_s, "the row has not arrived"
        time.sleep(_POLL_S)
    time.sleep(_PAUSE_S)


def _load(server: PostgresService, reader: str, rows: int, folder: Path) -> tuple[float, float]:
    """Return the CPU seconds of the reader's sessions: in all, and once the rows are decoded."""
    parent = int((server.data / "postmaster.pid").read_text().split()[0])

    def spent_s() -> float:
        living = sum(exact_seconds(pid) for (pid,) in writer.execute(_READERS))
        return living + ended_children_seconds(parent)

    with _database(server, ["orders", "imports"]) as (url, writer):
        file = folder / writer.info.dbname
        with (
            _following(url, ["orders"], f"duckdb:///{file}.duckdb", folder)
            if reader == "ChangeInput"
            else _receiving(server, url, writer, file) as count,
            psycopg.connect(url, application_name="writer") as batch,
        ):
            _commit(writer, count)
            start_s = spent_s()
            batch.execute(f"INSERT INTO imports SELECT generate_series(1, {rows})")
            _commit(writer, count)
            decoded_s = spent_s()
            for _ in range(_OPEN_COMMITS):
                _commit(writer, count)
            end_s = spent_s()
    return end_s - start_s, end_s - decoded_s


def _costs(server: PostgresService, sizes: Sizes, folder: Path) -> dict[int, list[float]]:
    """Return the driver's CPU seconds for a commit, by the number of idle tables."""
    costs: dict[int, list[float]] = {}
    for idle in (0, sizes.tables):
        tables = ["orders", *(f"idle_{number}" for number in range(idle))]
        with (
            _database(server, tables) as (url, writer),
            _following(url, tables, server.create_database(), folder) as count,
        ):
            _commit(writer, count)
            for _ in range(sizes.rounds):
                start_s = time.process_time() - time.thread_time()
                for _ in range(sizes.commits):
                    _commit(writer, count)
                used_s = time.process_time() - time.thread_time() - start_s
                costs.setdefault(idle, []).append(used_s / sizes.commits)
    return costs


def _result(
    sizes: Sizes, loads: dict[str, list[tuple[float, float]]], costs: dict[int, list[float]]
) -> Result:
    server = {
        name: [median(each) * 1000 for each in zip(*taken, strict=True)]
        for name, taken in loads.items()
    }
    whole, after = (ours / theirs for ours, theirs in zip(*server.values(), strict=True))
    driver = [(idle, median(each) * 1000) for idle, each in costs.items()]
    method = (
        f"A transaction writes {sizes.rows:,} rows to a table that is not published, and stays"
        f" open. {_OPEN_COMMITS} one-row commits follow, {_PAUSE_S} s apart. The server's CPU is"
        " that of the reader's sessions, and the driver's includes its polls."
    )
    return Result(
        "change_load",
        "What does a running ChangeInput cost its server, and what do idle tables cost it?",
        [
            Figure("server CPU against pg_recvlogical, in all", whole, "x", 2),
            Figure("server CPU against pg_recvlogical, the commits alone", after, "x", 2),
            Figure(
                f"a commit beside {sizes.tables} idle tables", driver[1][1] / driver[0][1], "x", 1.5
            ),
        ],
        [
            Grid(
                "server CPU",
                ("", "in all ms", "commits ms"),
                [(n, *ms) for n, ms in server.items()],
            ),
            Grid("driver CPU for a commit", ("idle tables", "ms"), driver),
        ],
        [method],
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK, options={"rounds": "measured rounds"})
