"""Guesses whether a frame is large enough for a staging table, before Spark has computed it.

Tasks write side by side, but each row is written twice. The driver and the tasks both take a frame
of any size, so a wrong guess costs only time.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from windowed_base.model.width import DRIVER_WINDOW_BYTES
from windowed_base.spark.batches import estimated_bytes, is_summary

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from windowed_base.model.window import Window

# A local session's tasks use the driver's own cores, so they gain little.
EXECUTORS_FROM_BYTES = 256 * 2**20
# The driver needs longer for this much than a cluster needs to start the tasks.
CLUSTER_FROM_BYTES = 16 * 2**20
# Even a tiny record takes about 100 bytes with its metadata.
_TINY_RECORD_BYTES = 100


@dataclass(frozen=True, slots=True)
class Fetched:
    """The size of a table's rows in one window, and of that window's input."""

    input_bytes: int
    output_bytes: int


def planned_bytes(window: Window) -> int:
    """Return the size of those inputs that know theirs."""
    plans = window.plans.values()
    return sum(max(plan.bytes or 0, (plan.records or 0) * _TINY_RECORD_BYTES) for plan in plans)


def is_large_locally(frame: DataFrame, window: Window, last: Fetched | None) -> bool:
    """Guess for a local session. `last` describes the table's previous window."""
    return _rough_bytes(frame, window, last) >= EXECUTORS_FROM_BYTES


def is_large_on_cluster(frame: DataFrame, window: Window, last: Fetched | None) -> bool:
    """Guess for a cluster, where the small result of a large input should not count."""
    if last is None or last.input_bytes < CLUSTER_FROM_BYTES or _lacks_size(window):
        size_bytes = _rough_bytes(frame, window, last)
        if size_bytes < CLUSTER_FROM_BYTES:
            return False
        was_large = last is not None and last.output_bytes >= CLUSTER_FROM_BYTES
        return was_large or size_bytes >= EXECUTORS_FROM_BYTES or not is_summary(frame)
    input_bytes = planned_bytes(window)
    # A filter that dropped the previous window may pass all of this one.
    if input_bytes > DRIVER_WINDOW_BYTES and not is_summary(frame):
        return True
    return input_bytes * last.output_bytes / last.input_bytes >= CLUSTER_FROM_BYTES


def _rough_bytes(frame: DataFrame, window: Window, last: Fetched | None) -> float:
    """Go by the window's input and the previous window, or else by Spark's estimate."""
    if last is not None:
        return max(planned_bytes(window), last.output_bytes)
    return max(planned_bytes(window), estimated_bytes(frame) if _lacks_size(window) else 0)


def _lacks_size(window: Window) -> bool:
    """Tell whether some input is of unknown size. The plans of streams and batch jobs are empty."""
    plans = window.plans.values()
    unknown = [plan for plan in plans if plan.bytes is None and plan.records is None]
    return len(unknown) == len(plans) or any(plan.parts for plan in unknown)
