"""A keyed topic with deletes into PostgreSQL: `windowed copy` against Kafka Connect."""

from __future__ import annotations

import compileall
import os
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.command import alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median
from benchmarks.harness.versions import ROOT
from benchmarks.queues import connect_records
from benchmarks.queues.kafka_topic import PARTITIONS, broker
from benchmarks.sql.servers import DURABLE, ask, postgresql
from tests.debezium.connect import CONNECT_VERSION, SINK_VERSION, ConnectWorker


@dataclass(frozen=True, slots=True)
class Sizes:
    """The records of the topic, how often each side loads them, and the worker's tasks."""

    records: int
    rounds: int
    tasks: int = min(os.cpu_count() or 1, PARTITIONS)


FULL = Sizes(records=2_000_000, rounds=1)
QUICK = Sizes(records=100_000, rounds=1)
_KIT, _CONNECT = "windowed copy", "Kafka Connect"
_BATCH_RECORDS = 10_000
# Without the reduction buffer, each delete would end a batch.
_TUNED = {
    "use.reduction.buffer": "true",
    "batch.size": _BATCH_RECORDS,
    "consumer.override.max.poll.records": _BATCH_RECORDS,
}
# The worker's warm-up has one record for this many.
_WARM_UP = 20
_URL_OPTIONS = "reWriteBatchedInserts=true"
_JAVA_OPTIONS = ("-Xms2g", "-Xmx2g", "-XX:+UseParallelGC")
_IMPORTED = (
    "connectors",
    "jdbc_sink",
    "windowed",
    "windowed_copy",
    "windowlog",
    "windowed_base",
    "windowed_addons",
)


def measure(sizes: Sizes, folder: Path) -> Result:
    """Run the benchmark on temporary local servers."""
    for package in _IMPORTED:  # as pip does
        compileall.compile_dir(ROOT / package, quiet=2)
    with broker() as bootstrap, postgresql(folder) as url:
        return compare(bootstrap, url, sizes, folder)


def compare(bootstrap: str, url: str, sizes: Sizes, folder: Path) -> Result:
    """Have each side create and fill a table, in turns, and compare the tables."""
    topic = connect_records.filled(bootstrap, connect_records.keyed(sizes.records))
    expected = _expected(sizes.records)
    seconds: dict[str, list[float]] = {_KIT: [], _CONNECT: []}
    for turn in range(sizes.rounds):
        for name in list(seconds)[:: -1 if turn % 2 else 1]:
            # Neither side should pay for what the other has written.
            ask(url, "CHECKPOINT")
            place = Path(tempfile.mkdtemp(dir=folder))
            if name == _KIT:
                table, taken_s = "ours", _copy(bootstrap, topic, url, place)
            else:
                table, taken_s = "theirs", _connect(bootstrap, topic, url, place, sizes)
            seconds[name].append(taken_s)
            print(f"  {name}: {taken_s:.1f} s", file=sys.stderr, flush=True)
            ask(url, f"ALTER TABLE {table} SET (autovacuum_enabled = false)")
        _check(url, expected)
        ask(url, "DROP TABLE ours, theirs, warm_up, window_ledger")
    return _result(sizes, seconds, expected[0])


def _copy(bootstrap: str, topic: str, url: str, folder: Path) -> float:
    command = [sys.executable, "-m", "windowed", "copy", f"kafka://{bootstrap}/{topic}", url]
    command += ["--table", "ours", "--key", "id", "--deletes", "apply"]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    start_s = time.perf_counter()
    subprocess.run(command, cwd=folder, env=environment, stdout=subprocess.DEVNULL, check=True)
    return time.perf_counter() - start_s


def _connect(bootstrap: str, topic: str, url: str, folder: Path, sizes: Sizes) -> float:
    """A worker is a standing service, so it first loads a small topic that does not count."""
    small = connect_records.filled(bootstrap, connect_records.keyed(sizes.records // _WARM_UP + 1))
    with ConnectWorker(bootstrap, folder, _JAVA_OPTIONS) as worker:
        for source, table in (small, "warm_up"), (topic, "theirs"):
            name = f"{table}-{folder.name}"
            properties = _TUNED | {"tasks.max": sizes.tasks, "collection.name.format": table}
            start_s = time.perf_counter()
            with worker.sink(name, [source], url, properties, _URL_OPTIONS):
                worker.wait(name, [source])
                taken_s = time.perf_counter() - start_s
    return taken_s


def _expected(records: int) -> tuple[int, int, int]:
    """Return the number of rows that remain, and the sums of their ids and versions."""
    versions: dict[int, int] = {}
    for one in connect_records.changes(records):
        versions[one.id] = one.version
        if one.operation == "d":
            del versions[one.id]
    return len(versions), sum(versions), sum(versions.values())


def _check(url: str, expected: tuple[int, int, int]) -> None:
    for table in ("ours", "theirs"):
        [found] = ask(url, f"SELECT count(*), sum(id), sum(version) FROM {table}")
        assert found == expected, f"{table} has the count and sums {found} instead of {expected}"
    same = " AND ".join(f"ours.{name} = theirs.{name}" for name in connect_records.COLUMNS)
    [(equal,)] = ask(url, "SET TIME ZONE UTC", f"SELECT count(*) FROM ours JOIN theirs ON {same}")
    assert equal == expected[0], f"only {equal} of {expected[0]} rows are equal"


def _result(sizes: Sizes, seconds: dict[str, list[float]], rows: int) -> Result:
    grid = [
        (name, median(each), min(each), max(each), sizes.records / median(each))
        for name, each in seconds.items()
    ]
    tuned = ", ".join(f"{name}={value}" for name, value in _TUNED.items())
    notes = [
        (
            "Half of the records are inserts, 40% updates and 10% tombstones. They are JSON with"
            f" schemas, in {PARTITIONS} partitions. Both tables have the same {rows:,} rows."
        ),
        (
            f"Connect {CONNECT_VERSION} runs Debezium's JDBC sink {SINK_VERSION} with {sizes.tasks}"
            f" tasks, {tuned}, {_URL_OPTIONS} and {' '.join(_JAVA_OPTIONS)}."
        ),
        (
            "Connect is timed from the connector's creation in a warm worker to its last committed"
            " offset. The copy has its defaults, and is timed from Python's start to its exit."
        ),
        DURABLE,
    ]
    return Result(
        "kafka_keyed",
        f"How fast do {sizes.records:,} keyed records reach a table in PostgreSQL?",
        [
            Figure(
                "time against Connect", median(seconds[_KIT]) / median(seconds[_CONNECT]), "x", 0.5
            )
        ],
        [Grid("backlog", ("", "median s", "least s", "most s", "records a second"), grid)],
        notes,
        whole=True,
    )


if __name__ == "__main__":
    options = {
        "records": "the records of the topic",
        "rounds": "how often each side loads them",
        "tasks": "Connect's tasks.max. Default: one for each core",
    }
    alone(measure, full=FULL, quick=QUICK, options=options)
