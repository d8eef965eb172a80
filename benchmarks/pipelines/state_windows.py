"""Windows that change 1,000 keys of a state, against Structured Streaming's RocksDB state."""

from __future__ import annotations

import os
import random
import shutil
import time
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from pyspark.sql import functions as f

from benchmarks.harness.against_stream import Match, Sizes, Totals, against_stream, our_pipeline
from benchmarks.harness.by_hand import contents
from benchmarks.harness.command import alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.turns import Turns
from connectors import FileInput
from file_sink import FileState
from samples.session import local_session
from windowed import State, Window, windows

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


@dataclass(frozen=True, slots=True)
class Case:
    """A state of `keys` keys. With `scans`, the transform reads `state.frame` instead of `get`."""

    keys: int
    sizes: Sizes
    limit: float | None = None
    scans: bool = False
    has_rival: bool = True


EVERY = 10
# Whole checkpoint intervals are measured, so that the mean has its share of checkpoints.
# The second checkpoint copies the first window's rows, so it belongs to the warm-up.
_SIZES = Sizes(windows=60, warm_up=25, lines=1000)
SMALL, LARGE, GROWTH_MAX = 100_000, 10_000_000, 1.3
# The small state comes after the large one, so that a warmer JVM does not flatter the growth.
FULL = (
    Case(1_000_000, _SIZES, limit=1.0),
    Case(LARGE, _SIZES, has_rival=False),
    Case(SMALL, _SIZES, has_rival=False),
    Case(1_000_000, replace(_SIZES, windows=20), scans=True),
)
QUICK = (Case(SMALL, Sizes(windows=10, warm_up=4, lines=1000), limit=1.0),)
_ROCKSDB = {
    "providerClass": "org.apache.spark.sql.execution.streaming.state.RocksDBStateStoreProvider",
    "rocksdb.changelogCheckpointing.enabled": "true",
}


def _counts(lines: DataFrame) -> DataFrame:
    return lines.selectExpr("value AS word").groupBy("word").count()


def _files(folder: Path, case: Case) -> Path:
    """Write one file with all keys, then files with a random sample of them."""
    folder.mkdir(parents=True)
    chance, keys = random.Random(1), range(case.keys)
    # The stream plans one batch ahead, and each of the two starts takes a file.
    for number in range(case.sizes.warm_up + case.sizes.windows + 2):
        path = folder / f"{number:05d}.txt"
        chosen = chance.sample(keys, case.sizes.lines) if number else keys
        path.write_text("".join(f"user{key}\n" for key in chosen))
        os.utime(path, (number + 1, number + 1))  # the stream reads the oldest file first
    return folder


def _by_itself(spark: SparkSession, match: Match, sizes: Sizes, folder: Path) -> Result:
    """Time the pipeline alone. RocksDB would take minutes to load the largest state."""
    turns = Turns(rival=lambda _: None, seconds=dict, warm_up=sizes.warm_up)
    count = sizes.warm_up + sizes.windows
    our_pipeline(match, folder).run(spark, until=windows(count), listeners=[turns], progress=False)
    added = sum(total - 1 for _, total in contents(folder / "ours.duckdb"))
    if added != (count - 1) * sizes.lines:
        raise RuntimeError(f"the totals have grown by {added:,} in {count - 1} windows")
    row = "ours", max(turns.ours_s) * 1000, fmean(turns.ours_s) * 1000
    return Result(match.name, "", [], [Grid("time per window, ms", ("", "most", "mean"), [row])])


def _measure_case(spark: SparkSession, case: Case, folder: Path) -> Result:
    def totals(lines: DataFrame, state: State, window: Window) -> Any:
        words = lines.selectExpr("value AS word", "1L AS count")
        before = state.frame.join(words, "word", "left_semi") if case.scans else state.get(words)
        put = words.unionByName(before).groupBy("word").agg(f.sum("count").alias("count"))
        # The keys that fill the state stay out of the table, whose size would be measured too.
        return put.limit(0) if window.id == 1 else put, state.change(put=put)

    source = _files(folder / "in", case)
    lines = spark.readStream.format("text").option("maxFilesPerTrigger", 1).load(str(source))
    state = FileState(folder / "state", schema="word string, count long", key=["word"])
    match = Match(
        "state_windows",
        FileInput(source, max_files_per_window=1, max_bytes_per_window=2**30),
        _counts(lines),
        lambda counted: counted.where("count > 1"),
        limit=case.limit,
        totals=Totals(totals, state, EVERY),
    )
    with patch.dict(os.environ, XDG_CACHE_HOME=str(folder / "cache")):
        result = (against_stream if case.has_rival else _by_itself)(
            spark, match, case.sizes, folder
        )
        figures = list(result.figures)
        for index in () if case.scans else ("with", "without"):
            started_s = time.perf_counter()
            our_pipeline(match, folder).run(spark, until=windows(1), progress=False)
            taken_s = time.perf_counter() - started_s
            figures.append(Figure(f"a run of one window, {index} the index", taken_s, "s"))
            shutil.rmtree(folder / "cache", ignore_errors=True)
    return replace(result, figures=figures)


def measure(cases: tuple[Case, ...], folder: Path) -> Result:
    """Run both sides on the same files in one session, one window after the other."""
    spark = local_session("state_windows")
    for name, value in _ROCKSDB.items():
        spark.conf.set(f"spark.sql.streaming.stateStore.{name}", value)
    figures, grids, mean_ms = [], [], {}
    for number, case in enumerate(cases):
        result = _measure_case(spark, case, folder / str(number))
        label = f"{case.keys:,} keys{', state.frame' if case.scans else ''}"
        figures += [replace(each, name=f"{label}: {each.name}") for each in result.figures]
        grids += [replace(each, title=f"{label}: {each.title}") for each in result.grids[:2]]
        mean_ms[case.keys] = float(result.grids[0].rows[0][-1])
    if {SMALL, LARGE} <= mean_ms.keys():
        name = f"mean time with {LARGE:,} keys against {SMALL:,}"
        figures.append(Figure(name, mean_ms[LARGE] / mean_ms[SMALL], "x", GROWTH_MAX))
    return Result(
        "state_windows",
        "Window time only, warm JVM: how long does it take to change 1,000 keys of a state?",
        figures,
        grids,
        ["The stream keeps its state in RocksDB, with changelog checkpointing."],
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK)
