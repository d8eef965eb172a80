"""The tables and targets of the race, from as many measurements as there are."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field

from benchmarks.harness.result import Figure, Grid, Result
from benchmarks.harness.stats import median
from benchmarks.harness.table import number
from benchmarks.loading.latency import RECORDS_A_SECOND, Latency
from benchmarks.loading.process import Usage
from benchmarks.loading.sources import FORMATS, TOPICS
from benchmarks.sql.servers import DURABLE

PROGRAMS = {
    "kit": "kit",
    "kit_python": "kit with kafka-python",
    "kit_spark": "kit on an equal session",
    "kit_session": "kit on its own session",
    "stream": "Structured Streaming",
    "by_hand": "by hand",
}
FOLLOWERS = ("kit", "stream")
SCALE = 10
_WORDS = {"seconds": "time", "peak_mb": "memory", "p50_ms": "p50", "p99_ms": "p99"}
# The quantity, our program, the rival, and the highest ratio that meets each source's target.
_RATIOS = (
    ("seconds", "kit", "by_hand", {**dict.fromkeys(TOPICS, 1.3), "csv": 1.4, "jsonl": 1.6}),
    ("seconds", "kit_python", "stream", dict.fromkeys(FORMATS, 0.5)),
    (
        "seconds",
        "kit_spark",
        "stream",
        {**dict.fromkeys(TOPICS, 0.6), "csv": 0.7, "jsonl": 0.7},
    ),
    ("seconds", "kit_session", "stream", {"csv": 0.55, "jsonl": 0.6}),
    ("peak_mb", "kit_spark", "stream", dict.fromkeys(FORMATS, 1.3)),
)
_PEAK_MB_MAX = 500.0
_SCALED_MAX = {"seconds": 11.0, "peak_mb": 1.1}
_LATENCY_RATIO_MAX = 0.1


@dataclass
class Findings:
    """The rounds of each load by source, program and rows, and of each latency by program."""

    rows: int
    loads: dict[tuple[str, str, int], list[Usage]] = field(
        default_factory=lambda: defaultdict(list)
    )
    latencies: dict[str, list[Latency]] = field(default_factory=lambda: defaultdict(list))
    failures: list[str] = field(default_factory=list)

    def result(self) -> Result:
        """Summarize by medians. A target is left out unless both of its sides were measured."""
        figures = [figure for source in FORMATS for figure in self._load_figures(source)]
        grids = [self._load_grid(self.rows), self._load_grid(self.rows * SCALE)]
        grids.append(self._latency_grid())
        return Result(
            "loading",
            "How fast do orders get from Kafka and from files into PostgreSQL?",
            [*figures, *self._latency_figures()],
            [grid for grid in grids if grid.rows],
            [
                "The kit has no transform, except on a session, where it has the stream's filter.",
                "An equal session has the stream's settings. The kit's own is `local_session()`.",
                "Times include the start. Memory and CPU include the JVM and Python workers.",
                DURABLE,
            ],
            whole=True,
            failures=self.failures,
        )

    def _load(self, source: str, program: str, scale: int = 1) -> dict[str, float]:
        return _medians(self.loads.get((source, program, self.rows * scale), []))

    def _load_figures(self, source: str) -> Iterator[Figure]:
        for what, program, rival, limits in _RATIOS:
            if (ours := self._load(source, program)) and (theirs := self._load(source, rival)):
                name = f"{source}: {_WORDS[what]}, {PROGRAMS[program]} against {PROGRAMS[rival]}"
                yield Figure(name, ours[what] / theirs[what], "x", limits.get(source))
        if usual := self._load(source, "kit"):
            yield Figure(f"{source}: memory, kit", usual["peak_mb"], "MB", _PEAK_MB_MAX)
        if usual and (large := self._load(source, "kit", SCALE)):
            for what, limit in _SCALED_MAX.items():
                name = f"{source}: {_WORDS[what]}, kit with {SCALE} times the rows"
                yield Figure(name, large[what] / usual[what], "x", limit)
            name = f"{source}: peak memory with {SCALE} times the rows"
            yield Figure(name, large["peak_mb"], "MB", _PEAK_MB_MAX)

    def _latency_figures(self) -> Iterator[Figure]:
        ours, theirs = (_medians(self.latencies.get(name, [])) for name in FOLLOWERS)
        for what in ("p50_ms", "p99_ms") if ours and theirs else ():
            name = f"send to visible row: {_WORDS[what]}, kit against {PROGRAMS['stream']}"
            yield Figure(name, ours[what] / theirs[what], "x", _LATENCY_RATIO_MAX)

    def _load_grid(self, rows: int) -> Grid:
        lines: list[tuple[str | float, ...]] = [
            (
                f"{source}: {label}",
                *_medians(rounds).values(),
                ", ".join(number(one.seconds) for one in rounds),
            )
            for source in FORMATS
            for program, label in PROGRAMS.items()
            if (rounds := self.loads.get((source, program, rows)))
        ]
        columns = ("", "seconds", "CPU seconds", "peak MB", "seconds by round")
        return Grid(f"{rows:,} orders", columns, lines)

    def _latency_grid(self) -> Grid:
        return Grid(
            f"send to visible row, at {RECORDS_A_SECOND:,} records a second",
            ("", "p50, ms", "p99, ms", "feeder and observer, % of a core"),
            [(PROGRAMS[name], *_medians(one).values()) for name, one in self.latencies.items()],
        )


def _medians(rounds: list[Usage] | list[Latency]) -> dict[str, float]:
    values = [asdict(one) for one in rounds]
    return {name: median([one[name] for one in values]) for name in values[0]} if values else {}
