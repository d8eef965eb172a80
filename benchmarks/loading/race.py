"""The parts of the race, and the options that choose among them."""

from __future__ import annotations

import compileall
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.class_archive import write_archive
from benchmarks.harness.command import Options
from benchmarks.harness.progress import noting_failure, say
from benchmarks.harness.result import Result
from benchmarks.harness.versions import ROOT
from benchmarks.loading.latency import latency
from benchmarks.loading.process import started
from benchmarks.loading.report import FOLLOWERS, PROGRAMS, SCALE, Findings
from benchmarks.loading.sources import FORMATS, TOPICS, Sources
from windowed.testing.services import PostgresService

PARTS = ("backlog", "latency", "scale")
_IMPORTED = (
    "benchmarks",
    "connectors",
    "jdbc_sink",
    "windowed",
    "windowlog",
    "windowed_base",
    "windowed_addons",
)


@dataclass(frozen=True, slots=True)
class Sizes:
    """The amount of work. `OPTIONS` describes each field."""

    rows: int
    rounds: int
    warm_up_s: int
    timed_s: int
    latency_rounds: int = 1
    scale_rounds: int = 1
    parts: Sequence[str] = PARTS
    sources: Sequence[str] = tuple(FORMATS)
    programs: Sequence[str] = tuple(PROGRAMS)
    keep: Path | None = None
    fill_only: bool = False


OPTIONS: Options = {
    "parts": {"nargs": "+", "choices": PARTS, "help": f"`scale` loads {SCALE} times the rows"},
    "sources": {"nargs": "+", "choices": list(FORMATS), "help": "for `backlog` and `scale`"},
    "programs": {"nargs": "+", "choices": list(PROGRAMS), "help": "for `backlog` and `latency`"},
    "rows": "how many orders each source has",
    "rounds": "how often each program loads the backlog; the tables show medians",
    "latency_rounds": "how often each latency is measured",
    "scale_rounds": f"how often the kit loads {SCALE} times the rows",
    "warm_up_s": "for how many seconds records are sent before their latency counts",
    "timed_s": "for how many seconds their latency counts",
    "keep": {"type": Path, "metavar": "FOLDER", "help": "keep the sources here for later runs"},
    "fill_only": {"action": "store_true", "help": "fill the sources for --keep; measure nothing"},
}
FULL = Sizes(rows=2_000_000, rounds=2, warm_up_s=20, timed_s=20)
QUICK = Sizes(rows=20_000, rounds=1, warm_up_s=3, timed_s=3)


def measure(sizes: Sizes, folder: Path) -> Result:
    """Run the chosen parts. After a failure or Ctrl-C, the result has what was measured."""
    for package in _IMPORTED:  # as pip does, and as it has done for the rivals' libraries
        compileall.compile_dir(ROOT / package, quiet=2)
    if "backlog" in sizes.parts and "kit_session" in sizes.programs:
        write_archive()
    with (
        Sources(sizes.keep or folder / "sources") as sources,
        PostgresService(folder / "postgresql") as server,
    ):
        race = Race(sizes, sources, server, folder, Findings(sizes.rows))
        try:
            for part in sizes.parts:
                {"backlog": race.backlog, "latency": race.latency, "scale": race.scale}[part]()
        except KeyboardInterrupt:
            race.findings.failures.append("The run was interrupted.")
    return race.findings.result()


@dataclass(frozen=True, slots=True)
class Race:
    """Runs one program at a time, and prints each measurement as soon as its table is checked."""

    sizes: Sizes
    sources: Sources
    server: PostgresService
    folder: Path
    findings: Findings

    def backlog(self) -> None:
        """Have each program load each source. Every other round reverses their order."""
        for turn in range(self.sizes.rounds):
            for source in self.sizes.sources:
                for program in self.sizes.programs[:: -1 if turn % 2 else 1]:
                    if program != "kit_python" or source in TOPICS:
                        self._load(source, program, self.sizes.rows)

    def scale(self) -> None:
        """Have the kit load many more rows, and the usual number unless it has done so."""
        for turn in range(self.sizes.scale_rounds):
            for source in self.sizes.sources:
                if len(self.findings.loads.get((source, "kit", self.sizes.rows), [])) <= turn:
                    self._load(source, "kit", self.sizes.rows)
                self._load(source, "kit", self.sizes.rows * SCALE)

    def latency(self) -> None:
        """Feed the programs that can follow a topic."""
        sizes = self.sizes
        chosen = [name for name in FOLLOWERS if name in sizes.programs and not sizes.fill_only]
        for program in chosen * sizes.latency_rounds:
            label = f"latency, {PROGRAMS[program]}"
            with noting_failure(label, self.findings.failures):
                found = latency(
                    program,
                    self.sources.broker,
                    self.server,
                    self.folder,
                    warm_up_s=sizes.warm_up_s,
                    timed_s=sizes.timed_s,
                )
                self.findings.latencies[program].append(found)
                say(f"{label}: p50 {found.p50_ms:.1f} ms, p99 {found.p99_ms:.1f} ms")

    def _load(self, source: str, program: str, rows: int) -> None:
        label = f"{source}, {rows:,} rows, {PROGRAMS[program]}"
        with noting_failure(label, self.findings.failures):
            job = self.sources.filled(source, rows)
            if self.sizes.fill_only:
                return
            with started(program, job, self.server, self.folder) as running:
                used = running.finish()
            self.findings.loads[source, program, rows].append(used)
            say(f"{label}: {used.seconds:.2f} s, {used.cpu_s:.1f} CPU s, {used.peak_mb:,.0f} MB")
