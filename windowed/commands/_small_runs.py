"""Remembers whether a job takes long even with little input, as one with a costly join does.

A short-lived JVM starts sooner but computes more slowly, so it does not suit such a job. The mark
is an empty file. It decides only the speed of a run, so it may be deleted, and no error matters.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING

from windowed.monitoring.json_lines import local_folder
from windowed.spark.class_archive import cache_folder

if TYPE_CHECKING:
    from windowed.pipeline import Pipeline

SLOW_FILE = ".slow"
# Without Spark's start. A short-lived JVM saves a second or two, and loses as much in this time.
SLOW_FROM_S = 15.0


class SmallRuns:
    """The runs of one job that have little input."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline

    def was_last_slow(self) -> bool:
        """Tell whether the last such run took long."""
        with suppress(OSError, RuntimeError):
            return self._mark().exists()
        return False

    @contextmanager
    def timing(self) -> Iterator[None]:
        """Note whether the block's run took long, unless it fails."""
        started_s = monotonic()
        yield
        with suppress(OSError, RuntimeError):
            mark = self._mark()
            if monotonic() - started_s < SLOW_FROM_S:
                mark.unlink(missing_ok=True)
            else:
                mark.parent.mkdir(parents=True, exist_ok=True)
                mark.touch()

    def _mark(self) -> Path:
        """Prefer the log's folder, which outlives a container."""
        log = self._pipeline.log
        if folder := local_folder(log):
            return folder / SLOW_FILE
        job = hashlib.sha256(repr((log.describe(), self._pipeline.name)).encode())
        return cache_folder() / "slow" / job.hexdigest()[:16]
