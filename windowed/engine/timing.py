"""Measures how long the steps of a run take, and names Spark's jobs after them."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from windowed.spark.labels import labelling_jobs

# A label costs three calls to the JVM, so the steps that start no jobs get none.
_STEPS_WITHOUT_JOBS = frozenset({"log", "purge"})


@dataclass
class Timing:
    """Seconds per step, summed over a run. Always measured with the system's clock.

    Attributes:
        spark: The session whose jobs are labelled, or None.
        subject: What the steps belong to, for those labels: "orders, window 7".
    """

    seconds: dict[str, float] = field(default_factory=dict)
    started_s: float = field(default_factory=time.perf_counter)
    spark: Any = None
    subject: str = ""

    def elapsed_s(self) -> float:
        """Return the seconds since the run was created, including those between steps."""
        return time.perf_counter() - self.started_s

    def since(self, before: Mapping[str, float]) -> dict[str, float]:
        """Return the seconds that steps have taken since `before`, a copy of `seconds`."""
        added = {name: now - before.get(name, 0.0) for name, now in self.seconds.items()}
        return {name: seconds for name, seconds in added.items() if seconds}

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Add the time spent inside to step `name`."""
        start = time.perf_counter()
        try:
            if self.spark is None or name in _STEPS_WITHOUT_JOBS:
                yield
            else:
                with labelling_jobs(self.spark, f"{self.subject}: {name}"):
                    yield
        finally:
            self.seconds[name] = self.seconds.get(name, 0.0) + time.perf_counter() - start
