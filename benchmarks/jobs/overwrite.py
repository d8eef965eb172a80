"""Replace a local folder of Parquet files: `once` against Spark's own overwrite."""

from __future__ import annotations

import os
import time
from pathlib import Path

from benchmarks.files.file_sink import FULL, QUICK, Sizes, check, words
from benchmarks.harness.command import alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median
from samples.session import local_session
from windowed import once


def measure(sizes: Sizes, folder: Path) -> Result:
    """Run both in alternating order. The first round fills the folders and is discarded."""
    frame = words(local_session("overwrite"), sizes.rows)
    seconds: dict[str, list[float]] = {"once": [], "df.write": []}
    for run in range(sizes.rounds + 1):
        for name in sorted(seconds, reverse=run % 2 == 0):
            os.sync()  # Neither side pays for what the other has left in the page cache.
            start_s = time.perf_counter()
            if name == "once":
                once(frame).mode("overwrite").parquet(folder / name)
            else:
                frame.write.mode("overwrite").parquet(str(folder / name))
            if run:
                seconds[name].append(time.perf_counter() - start_s)
            check(folder / name, sizes.rows)
    ratios = [ours / plain for ours, plain in zip(*seconds.values(), strict=True)]
    rounds = [(name, median(taken), min(taken), max(taken)) for name, taken in seconds.items()]
    return Result(
        "overwrite",
        f"How long does it take to replace a folder with {sizes.rows:,} rows of Parquet?",
        [Figure("time against Spark's own, median", median(ratios), "times", 1.15, False)],
        [Grid("rounds", ("", "s, median", "shortest", "longest"), rounds)],
        ["FileSink syncs its files. Spark syncs nothing, and deletes the old rows first."],
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK)
