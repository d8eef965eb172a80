"""Run pipelines one window at a time, so that each input record takes effect exactly once.

This package knows inputs, sinks and state stores only through `windowlog.contracts`.
"""

import logging

from windowed.engine.run import Run, drained, every, forever, windows
from windowed.errors import Refused
from windowed.jobs.batch import RunResult, write_once
from windowed.jobs.stream import exactly_once
from windowed.pipeline import Pipeline
from windowed.progress import Listener, Summary, WindowMetrics
from windowed.spark.session import local_session
from windowed.state import State
from windowlog.retry import RetryPolicy

logging.getLogger(__name__).addHandler(logging.NullHandler())

__all__ = [
    "Listener",
    "Pipeline",
    "Refused",
    "RetryPolicy",
    "Run",
    "RunResult",
    "State",
    "Summary",
    "WindowMetrics",
    "drained",
    "every",
    "exactly_once",
    "forever",
    "local_session",
    "windows",
    "write_once",
]
