"""The cost of `deterministic=False`: one pipeline into DuckDB, with and without the option."""

from __future__ import annotations

import os
import statistics
import time
from collections.abc import Generator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import duckdb

from benchmarks.command import alone
from benchmarks.result import Figure, Grid, Result
from benchmarks.servers import orders
from jdbc_sink import JdbcSink
from samples.session import local_session
from windowed import Pipeline
from windowed.testing import RowsInput

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SMALL_ROWS = 100


@dataclass(frozen=True)
class Sizes:
    """The rows of a large window, and how many windows of each size count."""

    rows: int
    large_windows: int
    small_windows: int


FULL = Sizes(rows=5_000_000, large_windows=3, small_windows=300)
QUICK = Sizes(rows=200_000, large_windows=1, small_windows=10)


def measure(sizes: Sizes, folder: Path) -> Result:
    """Run the benchmark in a local session."""
    # A large window passes through the driver, and does not fit into the default heap of 1 GiB.
    os.environ.setdefault("SPARK_DRIVER_MEMORY", "4g")
    return compare(local_session("recording"), sizes, folder)


def compare(spark: SparkSession, sizes: Sizes, folder: Path) -> Result:
    """Let the two pipelines take turns, first with small windows and then with large ones."""
    small = _median_seconds(spark, folder / "small", SMALL_ROWS, sizes.small_windows)
    large = _median_seconds(spark, folder / "large", sizes.rows, sizes.large_windows)
    rows = [
        (count, *(1000 * s for s in pair)) for count, pair in ((100, small), (sizes.rows, large))
    ]
    return Result(
        "recording",
        "How much slower is a window whose outputs are recorded before the commit?",
        [
            Figure(f"{SMALL_ROWS} rows, more time", 1000 * (small[1] - small[0]), "ms", 10.0),
            Figure(f"{sizes.rows:,} rows, speed", large[0] / large[1], "x", 0.8, at_least=True),
        ],
        [Grid("median of a window", ("rows", "direct, ms", "recorded, ms"), rows)],
        ["Spark, with a heap of 4 GiB, generates 8 columns and a uuid() for a DuckDB file."],
    )


def _median_seconds(spark: SparkSession, folder: Path, rows: int, windows: int) -> list[float]:
    """Return the time of a direct and of a recorded window. The first fifth only warms up."""
    warm_up = 1 + windows // 5
    folder.mkdir()
    with ExitStack() as stack:
        sides = [_windows(spark, folder, rows, warm_up + windows, flag) for flag in (True, False)]
        for side in sides:
            stack.callback(side.close)
        turns = list(zip(*sides, strict=True))
    return [statistics.median(seconds) for seconds in zip(*turns[warm_up:], strict=True)]


def _windows(
    spark: SparkSession, folder: Path, rows: int, windows: int, deterministic: bool
) -> Generator[float, None, None]:
    database = folder / f"{deterministic}.duckdb"
    pipeline = Pipeline(
        "orders",
        inputs={"ticks": RowsInput([[(n,)] for n in range(windows)], schema="n bigint")},
        sinks={"out": JdbcSink(f"duckdb:///{database}", table="orders")},
        log=folder / f"{deterministic}.log",
        deterministic=deterministic,
    )
    with pipeline.open(spark) as run:
        for _ in range(windows):
            started_s = time.perf_counter()
            window = run.next()
            assert window is not None, "the input has this many windows"
            run.hold(window, orders(spark, rows).selectExpr("*", "uuid() AS ticket"))
            yield time.perf_counter() - started_s
    with duckdb.connect(database) as connection:
        found = connection.sql("SELECT count(*) FROM orders").fetchone()
    assert found == (rows * windows,), f"the table has {found} rows"


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK)
