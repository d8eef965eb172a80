"""Short runs as whole programs, in which starting is nearly all the work, against release 0.5.0."""

from __future__ import annotations

import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.class_archive import write_archive
from benchmarks.harness.command import Options, alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median
from benchmarks.harness.versions import NOW, RELEASE_0_5, environment_for, prepare_kits

_FIRST_COPY = "a first copy of two rows"
_IDLE_COPY = "a copy with nothing new"
_IDLE_COUNT = "the word count with nothing new"
_TARGETS = {_FIRST_COPY: 0.6, _IDLE_COPY: 0.6, _IDLE_COUNT: 0.2}
_COMMANDS = ("copy", "run")

_ORDERS = "id,customer,amount\n1,north,9.50\n2,south,12.25\n"
_COPY = ("copy", "landing/", "duckdb:///sales.duckdb", "--table", "orders")
_RUN = ("run", "counts.py")
# This is the README's word count, with the imports that both releases have.
_WORD_COUNT = r"""
from pyspark.sql import DataFrame, functions as f
from connectors import FileInput
from jdbc_sink import JdbcSink, accumulate
from windowed import Pipeline

def count_words(lines: DataFrame) -> DataFrame:
    words = lines.select(f.explode(f.split("value", r"(?U)\W+")).alias("word")).where("word <> ''")
    return words.groupBy("word").agg(f.count("*").alias("count"))

mode = accumulate(key=["word"], add=["count"])
pipeline = Pipeline(
    "wordcount",
    inputs={"lines": FileInput("in/", format="lines")},
    transform=count_words,
    sinks={"counts": JdbcSink("duckdb:///counts.duckdb", table="word_counts", mode=mode)},
    log="state/wordcount",
)
"""


@dataclass(frozen=True, slots=True)
class Sizes:
    """Which commands are started, and how often."""

    rounds: int
    commands: Sequence[str] = _COMMANDS


OPTIONS: Options = {
    "rounds": "starts of each program",
    "commands": {"nargs": "+", "choices": _COMMANDS, "help": "`run` starts the word count"},
}


def measure(sizes: Sizes, folder: Path) -> Result:
    """Start each program on both kits in turn. Every other round reverses their order."""
    kits = prepare_kits(RELEASE_0_5, folder)
    if "run" in sizes.commands:
        _count_first_line(kits, folder)
    seconds: dict[tuple[str, str], list[float]] = defaultdict(list)
    for turn in range(sizes.rounds):
        for name, kit in list(kits.items())[:: -1 if turn % 2 else 1]:
            if "copy" in sizes.commands:
                place = _make_folder(folder / f"copy-{name}-{turn}", "landing/monday.csv", _ORDERS)
                seconds[_FIRST_COPY, name].append(_time(kit, place, _COPY, "2 records read"))
                seconds[_IDLE_COPY, name].append(_time(kit, place, _COPY, "nothing new"))
            if "run" in sizes.commands:
                place = folder / f"count-{name}"
                seconds[_IDLE_COUNT, name].append(_time(kit, place, _RUN, "nothing new"))
    rows = [
        (work, median(seconds[work, NOW]), median(seconds[work, RELEASE_0_5]))
        for work in _TARGETS
        if (work, NOW) in seconds
    ]
    return Result(
        "starts",
        "How long does a command take that has little or nothing to do?",
        [
            Figure(f"{work}, against 0.5.0", now / old, "x", _TARGETS[work])
            for work, now, old in rows
        ],
        [Grid(f"medians of {sizes.rounds}", ("work", "now, s", "0.5.0, s"), rows)],
        whole=True,
    )


def _count_first_line(kits: dict[str, Path], folder: Path) -> None:
    """Let each kit commit a window, so that its later runs find nothing new."""
    write_archive()
    for name, kit in kits.items():
        place = _make_folder(folder / f"count-{name}", "in/a.txt", "to be or not to be\n")
        (place / "counts.py").write_text(_WORD_COUNT)
        _time(kit, place, _RUN, "window 1")


def _make_folder(place: Path, file_name: str, text: str) -> Path:
    file = place / file_name
    file.parent.mkdir(parents=True)
    file.write_text(text)
    return place


def _time(kit: Path, place: Path, words: Sequence[str], expected: str) -> float:
    """Return the seconds until the command has exited. It must print the expected words."""
    start_s = time.perf_counter()
    with subprocess.Popen(
        [sys.executable, "-m", "windowed", *words],
        cwd=place,
        env=environment_for(kit),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        # The few lines fit the pipe. Reading them then waits for a JVM that is still ending.
        status = process.wait()
        seconds = time.perf_counter() - start_s
        output = process.communicate()[0]
    if status or expected not in output:
        raise RuntimeError(f"`windowed {words[0]}` of {kit} did not print {expected!r}:\n{output}")
    return seconds


if __name__ == "__main__":
    alone(measure, full=Sizes(3), quick=Sizes(1), options=OPTIONS)
