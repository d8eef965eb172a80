"""From the start of Python to the first result: a plain Spark session against `local_session`."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.class_archive import write_archive
from benchmarks.harness.command import alone
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median

_PLAIN = "plain session"
_DEFAULT = "local_session()"
_SHORT_LIVED = "local_session(short_lived=True)"
_STARTS = {
    _PLAIN: "from pyspark.sql import SparkSession; spark = SparkSession.builder.getOrCreate()",
    _DEFAULT: f"from windowed import local_session; spark = {_DEFAULT}",
    _SHORT_LIVED: f"from windowed import local_session; spark = {_SHORT_LIVED}",
}
_QUERY = """
rows = spark.range(100).selectExpr("id % 2 AS odd").groupBy("odd").count().collect()
assert sorted(rows) == [(0, 50), (1, 50)], rows
import time
done_s = time.time()
from benchmarks.harness.cpu import spent
print(done_s, spent().all_s)
"""


@dataclass(frozen=True, slots=True)
class Sizes:
    """How often each session is started."""

    rounds: int


def measure(sizes: Sizes, folder: Path) -> Result:
    """Start the sessions in turn, each in a new process, after the archive was written."""
    has_archive = write_archive()
    rounds = [{name: _start(name, folder) for name in _STARTS} for _ in range(sizes.rounds)]
    wall_s = {name: median([each[name][0] for each in rounds]) for name in _STARTS}
    cpu_s = {name: median([each[name][1] for each in rounds]) for name in _STARTS}
    figures = [
        Figure(f"{name} against a plain session", wall_s[name] / wall_s[_PLAIN], "x", limit)
        for name, limit in ((_DEFAULT, 0.6), (_SHORT_LIVED, None))
    ]
    rows = [(name, wall_s[name], cpu_s[name]) for name in _STARTS]
    return Result(
        "session_start",
        "How long does it take from the start of Python to the first result?",
        figures,
        [Grid(f"medians of {sizes.rounds}", ("session", "time, s", "CPU, s"), rows)],
        [] if has_archive else ["The class archive could not be written, so it was not used."],
        whole=True,
    )


def _start(name: str, folder: Path) -> tuple[float, float]:
    """Return the elapsed and the CPU seconds up to the first result."""
    started_s = time.time()
    done = subprocess.run(
        [sys.executable, "-c", _STARTS[name] + _QUERY],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])},
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"{name} failed:\n{done.stderr}")
    done_s, cpu_s = map(float, done.stdout.split())
    return done_s - started_s, cpu_s


if __name__ == "__main__":
    alone(measure, full=Sizes(5), quick=Sizes(1), options={"rounds": "starts of each session"})
