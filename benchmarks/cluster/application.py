"""Runs a driver and its executor on a cluster, and measures both from outside."""

from __future__ import annotations

import json
import os
import select
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from benchmarks.cluster.sources import Source
from benchmarks.cluster.targets import Target
from benchmarks.harness.cpu import own_seconds
from benchmarks.harness.memory import descendants
from benchmarks.harness.progress import say
from benchmarks.harness.versions import ROOT, environment_for
from windowed.testing.services import SparkClusterService

QUICK_COMPILER = "All JVMs use only Java's quick compiler, so that they are warm after one run."
# This only catches a driver that hangs.
_JOB_MAX_S = 600.0
_SAMPLE_EVERY_S = 0.25


@dataclass(frozen=True, slots=True)
class Usage:
    """What a job took. Each side's CPU includes its JVM and its Python, but no server."""

    seconds: float
    windows: int
    driver_cpu_s: float
    executors_cpu_s: float


class Application:
    """A driver with one executor, which lacks the kit. It starts again after a failed job."""

    _id: str
    _process: subprocess.Popen[str]

    def __init__(
        self,
        cluster: SparkClusterService,
        folder: Path,
        slots: int,
        *,
        kit: Path = ROOT,
        jars: str = "",
        optimizes: bool = False,
    ) -> None:
        folder.mkdir()
        self._cluster = cluster
        self._output = folder / "output.txt"
        self._environment = environment_for(kit) | {"PYSPARK_PYTHON": cluster.python}
        self._settings = cluster.settings() | {
            "spark.cores.max": str(slots),
            "spark.executor.cores": str(slots),
            "spark.executor.memory": "4g",
            "spark.driver.memory": "2g",
            "spark.scheduler.minRegisteredResourcesRatio": "1",
            "spark.scheduler.maxRegisteredResourcesWaitingTime": f"{_JOB_MAX_S:.0f}s",
            "spark.jars": jars,
            "spark.log.level": "ERROR",
        }
        # The test cluster's two partitions would leave most slots idle after a shuffle.
        del self._settings["spark.sql.shuffle.partitions"]
        if optimizes:
            del self._settings["spark.executor.defaultJavaOptions"]
        self._start()

    @property
    def pid(self) -> int:
        """The id of the driver's Python process."""
        return self._process.pid

    def run(
        self,
        source: Source,
        target: Target,
        *,
        is_plain: bool = False,
        waits: bool = False,
        limit_s: float = _JOB_MAX_S,
    ) -> Usage:
        """Run a pipeline or a plain Spark job. Raises RuntimeError if it fails or takes longer."""
        job = {
            "name": target.folder.name,
            "log": str(target.folder / "log"),
            "source": asdict(source.connector),
            "target": asdict(target.connector),
            "rows": source.orders.rows,
            "is_plain": is_plain,
            "waits": waits,
        }
        self._id = self._id or self._read_answer(_JOB_MAX_S)
        roots = {"driver": self.pid, "executor": self._find_executor()}
        with _metered(roots) as cpu_s:
            print(json.dumps(job), file=self._process.stdin, flush=True)
            seconds, windows = self._read_answer(limit_s)
        self._show_output()
        return Usage(seconds, windows, cpu_s["driver"], cpu_s["executor"])

    def close(self) -> None:
        """End the driver and its JVM. The cluster then ends the executor."""
        with self._process, suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)

    def _start(self) -> None:
        self._id = ""
        self._lines_shown = 0
        with self._output.open("w") as output:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "benchmarks.cluster.programs", json.dumps(self._settings)],
                cwd=self._output.parent,
                env=self._environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=output,
                text=True,
                start_new_session=True,
            )

    def _read_answer(self, limit_s: float) -> Any:
        assert self._process.stdout is not None
        ready, _, _ = select.select([self._process.stdout], [], [], limit_s)
        if ready and (line := self._process.stdout.readline()):
            if not self._id:
                self._lines_shown = len(self._output.read_text().splitlines())
            return json.loads(line)
        self.close()
        self._show_output()
        self._start()
        raise RuntimeError("The driver exited." if ready else f"It took over {limit_s:.0f} s.")

    def _show_output(self) -> None:
        """Pass on errors and warnings, such as one that the driver does the executors' work."""
        lines = self._output.read_text(errors="replace").splitlines()
        for line in lines[self._lines_shown :]:
            # Java's stack traces have hundreds of lines, and each run names its inferred schema.
            if not line.startswith(("\t", "Input orders: inferred")):
                say(f"  {line}")
        self._lines_shown = len(lines)

    def _find_executor(self) -> int:
        for pid in self._cluster.executor_pids():
            if self._id in Path(f"/proc/{pid}/cmdline").read_text():
                return pid
        raise RuntimeError(f"The application {self._id} has no executor.")


@contextmanager
def _metered(roots: Mapping[str, int]) -> Iterator[dict[str, float]]:
    """Yield a dict that gets the block's CPU seconds for each process with its descendants.

    It takes samples, because the time of a Python worker is lost when that worker exits.
    """
    readings: dict[str, dict[int, float]] = {name: {} for name in roots}
    over = threading.Event()

    def sample() -> dict[str, float]:
        for name, root in roots.items():
            for pid in (root, *descendants(root)):
                readings[name][pid] = max(readings[name].get(pid, 0.0), own_seconds(pid))
        return {name: sum(seconds.values()) for name, seconds in readings.items()}

    def keep_sampling() -> None:
        while not over.wait(_SAMPLE_EVERY_S):
            sample()

    before = sample()
    used: dict[str, float] = {}
    sampler = threading.Thread(target=keep_sampling)
    sampler.start()
    try:
        yield used
    finally:
        over.set()
        sampler.join()
    used.update({name: seconds - before[name] for name, seconds in sample().items()})
