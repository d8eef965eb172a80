"""What a fingerprint costs the first attempt of an append: `once` with and without one."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from benchmarks.harness.command import alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median
from benchmarks.sql.server_race import Sizes
from benchmarks.sql.servers import orders
from samples.session import local_session
from windowed import once

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

FULL = Sizes(rows=1_000_000, rounds=7)
QUICK = Sizes(rows=10_000, rounds=1)
_Choice = Literal["stop", "skip"]


def _append(frame: DataFrame, kind: str, folder: Path, choice: _Choice, run: int) -> None:
    writer = once(frame, "orders", run=run, on_retry=choice).mode("append")
    if kind == "duckdb":
        writer.jdbc(f"duckdb:///{folder}-{choice}.duckdb", "orders")
    else:
        writer.format(kind).save(f"{folder}-{choice}")


def _time_both(append: Callable[[_Choice, int], None], rounds: int) -> tuple[float, float]:
    """Return the median seconds with a fingerprint and without. The first round is discarded."""
    seconds: dict[_Choice, list[float]] = {"stop": [], "skip": []}
    for run in range(rounds + 1):
        for choice in sorted(seconds, reverse=run % 2 == 0):
            os.sync()
            start_s = time.perf_counter()
            append(choice, run)
            seconds[choice].append(time.perf_counter() - start_s)
    return median(seconds["stop"][1:]), median(seconds["skip"][1:])


def measure(sizes: Sizes, folder: Path) -> Result:
    """Append the rows of a Parquet folder to each kind of target."""
    spark = local_session("fingerprints")
    orders(spark, sizes.rows).write.parquet(str(folder / "source"))
    source = spark.read.parquet(str(folder / "source"))
    frames = {
        f"{sizes.rows:,} rows to Parquet": (source, "parquet"),
        f"{sizes.rows:,} rows to Delta, without its jars": (source, "delta"),
        f"{sizes.rows:,} rows to DuckDB": (source, "duckdb"),
        "10 rows to Parquet": (orders(spark, 10), "parquet"),
    }
    rows = [
        (name, *_time_both(partial(_append, frame, kind, folder / str(number)), sizes.rounds))
        for number, (name, (frame, kind)) in enumerate(frames.items())
    ]
    return Result(
        "fingerprints",
        "How much longer does an append of 8 columns take with a fingerprint?",
        [Figure(name, with_s / without_s, "times", 1.1) for name, with_s, without_s in rows],
        [Grid("medians", ("", "s, with", "s, without"), rows)],
        ['Without one, the call has on_retry="skip", and writes as version 0.5.0 did.'],
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK)
