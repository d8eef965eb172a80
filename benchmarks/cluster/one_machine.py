"""The loading race and the arrival of small windows, against an earlier commit.

What helps a cluster must not slow down a job on one machine.
"""

from __future__ import annotations

import tempfile
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from benchmarks.harness.command import Options, alone
from benchmarks.harness.progress import noting_failure, say
from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median
from benchmarks.harness.table import number
from benchmarks.harness.versions import AGAINST, NOW, RELEASE_0_4, prepare_kits
from benchmarks.loading.latency import latency
from benchmarks.loading.process import started
from benchmarks.loading.sources import FORMATS, Sources
from benchmarks.wordcount import end_to_end
from windowed.testing.services import PostgresService

_ON_SPARK = "spark-"
_CASES = [prefix + name for prefix in ("", _ON_SPARK) for name in (*FORMATS, "arrival")]
_WARM_UP_S = 2
_RATIO_MAX = 1.1
_JUDGED = ("seconds", "p50, ms")


@dataclass(frozen=True, slots=True)
class Sizes:
    """The amount of work. `OPTIONS` describes each field."""

    rows: int
    rounds: int
    timed_s: int
    arrivals: int
    spark_rounds: int = 1
    cases: Sequence[str] = (*FORMATS, "arrival", "spark-csv", "spark-arrival")
    against: str = RELEASE_0_4


OPTIONS: Options = {
    "cases": {"nargs": "+", "choices": _CASES, "help": "the race's sources, and small windows"},
    "rows": "how many orders each source has",
    "rounds": "how often each case without Spark runs; the targets compare medians",
    "spark_rounds": "how often each case on Spark runs",
    "timed_s": "for how many seconds `arrival` times the records of a topic",
    "arrivals": "how many small files `spark-arrival` times",
    "against": AGAINST,
}
FULL = Sizes(rows=1_000_000, rounds=2, timed_s=4, arrivals=30)
QUICK = Sizes(rows=20_000, rounds=1, timed_s=1, arrivals=3, cases=("csv", "arrival"))


def measure(sizes: Sizes, folder: Path) -> Result:
    """Let the two versions take turns. Every other round reverses their order."""
    kits = prepare_kits(sizes.against, folder)
    samples: dict[tuple[str, str, str], list[float]] = defaultdict(list)
    failures: list[str] = []
    with Sources(folder / "sources") as sources, PostgresService(folder / "postgresql") as server:
        cases = _Cases(sizes, sources, server, folder)
        for case in sizes.cases:
            for turn in range(sizes.spark_rounds if case.startswith(_ON_SPARK) else sizes.rounds):
                for version in list(kits)[:: -1 if turn % 2 else 1]:
                    with noting_failure(label := f"{case}, {version}", failures):
                        for quantity, value in cases.run(case, kits[version]).items():
                            samples[case, quantity, version].append(value)
                            say(f"{label}: {quantity}: {number(value)}")
    return summarize(sizes.against, samples, failures)


@dataclass(frozen=True, slots=True)
class _Cases:
    sizes: Sizes
    sources: Sources
    server: PostgresService
    folder: Path

    def run(self, case: str, kit: Path) -> dict[str, float]:
        """Run a program of another benchmark, which checks its table, and return its values."""
        if case == "arrival":
            return self._follow_topic(kit)
        if case == "spark-arrival":
            return self._follow_folder(kit)
        program = "kit_spark" if case.startswith(_ON_SPARK) else "kit"
        job = self.sources.filled(case.removeprefix(_ON_SPARK), self.sizes.rows)
        with started(program, job, self.server, self.folder, kit=kit) as running:
            used = running.finish()
        return {"seconds": used.seconds, "CPU seconds": used.cpu_s}

    def _follow_topic(self, kit: Path) -> dict[str, float]:
        found = latency(
            "kit",
            self.sources.broker,
            self.server,
            self.folder,
            warm_up_s=_WARM_UP_S,
            timed_s=self.sizes.timed_s,
            kit=kit,
        )
        return {"p50, ms": found.p50_ms, "p99, ms": found.p99_ms}

    def _follow_folder(self, kit: Path) -> dict[str, float]:
        sizes = replace(end_to_end.QUICK, arrivals=self.sizes.arrivals, idle_files=1, idle_s=1)
        found = end_to_end.time_arrivals(sizes, "kit", Path(tempfile.mkdtemp(dir=self.folder)), kit)
        return {"p50, ms": found["p50"], "p95, ms": found["p95"]}


def summarize(
    against: str, samples: Mapping[tuple[str, str, str], Sequence[float]], failures: Sequence[str]
) -> Result:
    """Build the table and targets from all rounds, by case, quantity and version."""
    figures = []
    rows = []
    for (case, quantity, version), now in samples.items():
        if version == NOW and (before := samples.get((case, quantity, against))):
            name = f"{case}: {quantity}"
            limit = _RATIO_MAX if quantity in _JUDGED else None
            ratio = median(now) / median(before)
            figures.append(Figure(f"{name}, against {against}", ratio, "x", limit))
            rows.append((name, *("; ".join(map(number, side)) for side in (now, before))))
    return Result(
        "one_machine",
        f"Are loads and small windows on one machine as fast as at {against}?",
        figures,
        [Grid("each round", ("", NOW, against), rows)],
        ["`spark-arrival` is the word count of `end_to_end`. The other cases are from `loading`."],
        whole=True,
        failures=failures,
    )


if __name__ == "__main__":
    alone(measure, full=FULL, quick=QUICK, options=OPTIONS)
