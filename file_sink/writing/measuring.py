"""Has tasks count and hash the files of a wide window, so that the driver need not read them."""

from __future__ import annotations

import hashlib
import logging
import os
from collections.abc import Callable, Sequence
from typing import Any, BinaryIO, NamedTuple

from file_sink.layout import join_path
from file_sink.manifests import StagedFile
from file_sink.settings import Settings, row_counter
from windowed_base.spark.tasks import count_tasks, is_cancelled, is_cluster, run_in_tasks

logger = logging.getLogger(__name__)

# The driver reads less than this from a mount in the time that one more Spark job would take.
TASKS_FROM_BYTES = 128 * 2**20


class _Written(NamedTuple):
    name: str
    path: str
    size: int
    count_rows: Callable[[BinaryIO], int] | None


class Measurer:
    """Measures the files that Spark has written to a mounted folder, for one run."""

    def __init__(self, settings: Settings, sink: str) -> None:
        self._settings = settings
        self._sink = sink
        self._has_failed = False

    def measure(
        self, spark: Any, folder: str, sizes: Sequence[tuple[str, int]]
    ) -> dict[str, StagedFile]:
        """Return the files that tasks have measured, by name. The driver must read the others."""
        size_bytes = sum(size for _, size in sizes)
        if size_bytes < TASKS_FROM_BYTES or self._has_failed or not is_cluster(spark):
            return {}
        files = [
            _Written(name, join_path(folder, name), size, row_counter(self._settings, name))
            for name, size in sizes
        ]
        count = min(count_tasks(spark, size_bytes), len(files))
        try:
            results = run_in_tasks(spark, _measure, [files[first::count] for first in range(count)])
        except Exception as error:
            if is_cancelled(error):
                raise
            self._has_failed = True
            logger.warning(
                "Sink %s reads its new files in the driver, which is slower, because its tasks"
                " failed with %s. `windowed check` says what the executors lack.",
                self._sink,
                type(error).__name__,
            )
            return {}
        measured = [StagedFile(*fields) for result in results for fields in result]
        return {file.name: file for file in measured}


def _measure(files: Sequence[_Written]) -> list[tuple[str, int, int | None, str]]:
    """Return the fields of each StagedFile. This runs in a task."""
    measured = []
    for file in files:
        # A mount's cache may not show yet what another machine has written or renamed.
        if not os.access(file.path, os.R_OK):
            continue
        with open(file.path, "rb") as stream:
            fingerprint = hashlib.file_digest(stream, "sha256").hexdigest()
            if stream.tell() != file.size:
                continue
            stream.seek(0)
            rows = file.count_rows(stream) if file.count_rows else None
        measured.append((file.name, file.size, rows, fingerprint))
    return measured
