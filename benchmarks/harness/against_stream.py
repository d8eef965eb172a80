"""A pipeline against Structured Streaming's foreachBatch, window by window, into the same kind of
DuckDB table."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import TYPE_CHECKING, Any

from benchmarks.harness.by_hand import TABLE, ByHand, check_equal
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median, percentile, steps
from benchmarks.harness.stream import Stream
from benchmarks.harness.turns import Turns
from jdbc_sink import JdbcSink, accumulate, upsert
from windowed import Pipeline, Run, windows

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from windowed_base.contracts import Input, StateStore

_UNIT = "x baseline"


@dataclass(frozen=True, slots=True)
class Sizes:
    """`windows` are measured after `warm_up` windows have warmed up the JVM."""

    windows: int
    warm_up: int
    lines: int


@dataclass(frozen=True, slots=True)
class Match:
    """The same data as a pipeline input and as a stream, with the pipeline's target `limit`.

    With `totals`, each side computes running totals from its own state.
    """

    name: str
    ours: Input
    theirs: DataFrame
    count: Callable[[DataFrame], DataFrame]
    limit: float | None
    totals: Totals | None = None


@dataclass(frozen=True, slots=True)
class Totals:
    """Our transform with state, and where that is kept."""

    transform: Callable[..., Any]
    state: StateStore
    checkpoint_every: int


def against_stream(spark: SparkSession, match: Match, sizes: Sizes, folder: Path) -> Result:
    """Alternate both, window by window, in one session. Raise RuntimeError if results differ."""
    by_hand = ByHand(folder / "stream.duckdb", totals=match.totals is not None)
    stream = Stream(by_hand, match.count)
    stream.start(match.theirs, folder / "checkpoint", "update" if match.totals else "append")
    pipeline = our_pipeline(match, folder)
    started: list[Run] = []
    turns = Turns(
        rival=lambda _: stream.turn(),
        seconds=lambda: started[0].progress.seconds if started else {},
        warm_up=sizes.warm_up,
    )
    until = windows(sizes.windows + sizes.warm_up)
    try:
        started.append(pipeline.start(spark, until=until, listeners=[turns]))
        started[0].wait()
        phases = stream.durations()
    finally:
        stream.stop()
        by_hand.close()
    check_equal(folder / "ours.duckdb", folder / "stream.duckdb")
    return _result(match, sizes, turns, phases)


def our_pipeline(match: Match, folder: Path) -> Pipeline:
    """Return the pipeline that `against_stream` runs in this folder."""
    totals = match.totals
    mode = upsert(["word"]) if totals else accumulate(key=["word"], add=["count"])
    return Pipeline(
        match.name,
        inputs={"lines": match.ours},
        transform=totals.transform if totals else lambda lines: match.count(lines),
        sinks={"counts": JdbcSink(f"duckdb:///{folder}/ours.duckdb", table=TABLE, mode=mode)},
        log=folder / "log",
        state=totals.state if totals else None,
        checkpoint_every=totals.checkpoint_every if totals else None,
    )


def _result(match: Match, sizes: Sizes, turns: Turns, phases: dict[str, list[float]]) -> Result:
    ratios = [ours / rival for ours, rival in zip(turns.ours_s, turns.rival_s, strict=True)]
    rows = [_row("ours", turns.ours_s), _row("foreachBatch", turns.rival_s)]
    by_step = [_row(step, taken) for step, taken in steps(turns.snapshots).items()]
    by_phase = [
        _row(phase, [ms / 1000 for ms in taken[-sizes.windows :]])
        for phase, taken in phases.items()
    ]
    told, ratio = "window time against foreachBatch, median of pairs", median(ratios)
    if match.totals:
        # A median would hide the checkpoints.
        told, ratio = "mean time against foreachBatch", sum(turns.ours_s) / sum(turns.rival_s)
    return Result(
        match.name,
        f"How long does a window of {sizes.lines:,} lines take, {_what(match)} into DuckDB?",
        [Figure(told, ratio, _UNIT, match.limit)],
        [
            Grid("time per window, ms", ("", "median", "p99", "mean"), rows),
            Grid("pipeline time by step, ms", ("step", "median", "p99", "mean"), by_step),
            Grid("foreachBatch time by phase, ms", ("phase", "median", "p99", "mean"), by_phase),
        ],
        ["Both use the same session, lines and query. The stream has a hand-written Arrow sink."],
    )


def _what(match: Match) -> str:
    return "totals from a state" if match.totals else "word count"


def _row(name: str, seconds: Sequence[float]) -> tuple[str, float, float, float]:
    return name, median(seconds) * 1000, percentile(seconds, 99) * 1000, fmean(seconds) * 1000
