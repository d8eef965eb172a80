"""A default pipeline against Spark's own reader and writer, on a simulated wide cluster.

An executor offers many more slots than the machine has cores. The transform waits instead of
computing, so a job's time shows how many of the slots it uses.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from benchmarks.cluster.application import Application, Usage
from benchmarks.cluster.orders import Orders
from benchmarks.cluster.programs import WAIT_MS_PER_ROW
from benchmarks.cluster.servers import Servers
from benchmarks.cluster.sources import Source, Sources
from benchmarks.cluster.targets import checked_target
from benchmarks.harness.command import Options, alone
from benchmarks.harness.progress import noting_failure, say
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.sql.server_race import jdbc_jars
from windowed.testing.services.kafka import jars_of_spark_kafka

SOURCES = ("csv", "parquet", "topic", "table")
_FILES = {"csv": 40, "parquet": 2}
_NOTE_BYTES = 1000
_RATIO_MAX = 1.5


@dataclass(frozen=True, slots=True)
class Sizes:
    """The amount of work. `OPTIONS` describes each field."""

    rows: int
    slots: int
    limit_s: int = 90
    sources: Sequence[str] = SOURCES


OPTIONS: Options = {
    "rows": "how many orders of 1 kB each source has",
    "slots": "how many tasks run at once",
    "limit_s": "after how many seconds a timed job is given up",
    "sources": {"nargs": "+", "choices": SOURCES, "help": "`table` is a full load from PostgreSQL"},
}
FULL = Sizes(rows=400_000, slots=32)
QUICK = Sizes(rows=40_000, slots=8, sources=("csv", "parquet"))


def measure(sizes: Sizes, folder: Path) -> Result:
    """Let both sides load each source in turn. Only Spark's side has jars."""
    orders = Orders(sizes.rows, _NOTE_BYTES)
    jars = ",".join([jars_of_spark_kafka(), *map(str, jdbc_jars("postgresql"))])
    pairs: dict[str, tuple[Usage, Usage]] = {}
    failures: list[str] = []
    # Java's quick compiler would slow Spark's readers, but not the kit's.
    start = partial(Application, slots=sizes.slots, optimizes=True)
    with (
        Servers(folder, sizes.slots) as servers,
        closing(start(servers.cluster, folder / "plain", jars=jars)) as plain,
        closing(start(servers.cluster, folder / "kit")) as kit,
    ):

        def time_side(label: str, side: Application, source: Source) -> Usage:
            with checked_target("files", source, servers) as target:
                side.run(source, target, is_plain=side is plain)
            with checked_target("files", source, servers) as target:
                used = side.run(
                    source, target, is_plain=side is plain, waits=True, limit_s=sizes.limit_s
                )
            cpu = f"CPU: driver {used.driver_cpu_s:.1f} s, executors {used.executors_cpu_s:.1f} s"
            say(f"{label}: {used.seconds:.1f} s; windows: {used.windows}; {cpu}")
            return used

        file_rows = {name: -(-sizes.rows // files) for name, files in _FILES.items()}
        sources = Sources(servers, file_rows)
        for name in sizes.sources:
            with noting_failure(name, failures):
                source = sources.filled(name, orders)
                theirs = time_side(f"{name}, Spark", plain, source)
                pairs[name] = time_side(f"{name}, kit", kit, source), theirs
    return _summarize(sizes, pairs, failures)


def _summarize(
    sizes: Sizes, pairs: Mapping[str, tuple[Usage, Usage]], failures: Sequence[str]
) -> Result:
    figures = []
    rows = []
    for name, (ours, theirs) in pairs.items():
        ratio = ours.seconds / theirs.seconds
        figures.append(Figure(f"{name}: time against Spark alone", ratio, "x", _RATIO_MAX))
        rows.append((name, ours.seconds, theirs.seconds, ours.windows))
    waits_s = sizes.rows * WAIT_MS_PER_ROW / 1000
    return Result(
        "wide_cluster",
        f"Does a default pipeline use {sizes.slots} slots as well as Spark alone does?",
        figures,
        [Grid(f"{sizes.rows:,} orders into Parquet", ("", "kit, s", "Spark, s", "windows"), rows)],
        [
            f"This simulates a wide cluster: the transform waits for {waits_s:,.0f} s in all.",
            "Spark is told to divide the topic and the table among all slots.",
            "Each side first loads the same source without waiting, which is not timed.",
        ],
        failures=failures,
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK, options=OPTIONS)
