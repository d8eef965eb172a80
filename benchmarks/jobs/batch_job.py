"""A batch job's rows into PostgreSQL: `once` against `df.write.jdbc`."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from uuid import uuid4

from benchmarks.harness.command import alone
from benchmarks.harness.result import Result
from benchmarks.sql.postgresql_append import TUNED
from benchmarks.sql.server_race import Race, Sizes, jdbc_login
from benchmarks.sql.servers import DURABLE, TABLE, orders, postgresql
from samples.session import local_session
from windowed import Listener, WindowMetrics, once

FULL = Sizes(rows=1_000_000, rounds=2)
QUICK = Sizes(rows=100_000, rounds=1)


class _Steps(Listener):
    seconds: Mapping[str, float]

    def measured(self, metrics: WindowMetrics) -> None:
        self.seconds = metrics.seconds


class _JobRace(Race):
    def ours(self, load: str, rows: int) -> Mapping[str, float]:
        """Append a new run, with the same call and options as the tuned rival."""
        steps = _Steps()
        frame = orders(self.spark, rows)
        address, login = jdbc_login(self.spark, self.url)
        writer = once(frame, uuid4().hex, run=1, listeners=[steps], sink_arguments={"load": load})
        writer.jdbc(address, TABLE, "append", {**TUNED, **login})
        return steps.seconds


def measure(sizes: Sizes, folder: Path) -> Result:
    """Run the benchmark on a temporary local server."""
    with postgresql(folder) as url:
        return compare(url, sizes, folder)


def compare(url: str, sizes: Sizes, folder: Path) -> Result:
    """Run the benchmark in an empty database."""
    race = _JobRace(local_session("batch_job"), url, sizes, folder)
    race.run({"default JDBC": race.spark_jdbc(), "tuned JDBC": race.spark_jdbc(**TUNED)})
    return Result(
        "batch_job",
        f"How fast does once append {sizes.rows:,} rows of 8 columns to PostgreSQL?",
        [
            *race.figures("once", "default JDBC", 2.0),
            *race.figures("once", "tuned JDBC", 1.0),
        ],
        race.grids(),
        [f"JDBC is df.write.jdbc from two partitions. Tuned, it has {TUNED}.", DURABLE],
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK)
