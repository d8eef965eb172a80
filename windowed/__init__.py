"""Run pipelines one window at a time, so that each input record takes effect exactly once.

This package knows inputs, sinks and state stores only through `windowed_base.contracts`. It also
offers the shared names that an input or sink of your own needs.
"""

import logging
from typing import TYPE_CHECKING

# This comes first, because it decides which `windowlog` is imported.
import windowed.own_packages  # noqa: F401

# isort: split
from windowed.engine.pace import every
from windowed.engine.run import Run, drained, forever, windows
from windowed.notebooks import run_command
from windowed.pipeline import Pipeline
from windowed.progress import Listener, Summary, WindowMetrics
from windowed.recovery.refusals import Refused
from windowed.spark.session import local_session
from windowed.state import State
from windowed.version import __version__ as __version__
from windowed_base.contracts import Input, InputContext, Sink, SinkContext
from windowed_base.contracts.protection import Protection
from windowed_base.messages.errors import (
    PIPELINE,
    BadArgument,
    CommitUnknown,
    Fenced,
    KitError,
    KitWarning,
    NotHeld,
    PreviousFailure,
    SourceChanged,
)
from windowed_base.model.findings import Findings
from windowed_base.model.sink_place import SinkPlace
from windowed_base.model.values import Bounds, Json, Lag, Part, Plan, Seek, Skip
from windowed_base.model.window import Window
from windowed_base.model.wiring import Held, InputIdentity, SinkIdentity, TargetColumns, TargetState
from windowed_base.packages import offer_on_demand
from windowed_base.retries.retry import RetryPolicy
from windowed_base.spark.versions import to_arrow, to_dataframe
from windowlog.log import WindowLog

if TYPE_CHECKING:
    from windowed.jobs.batch import RunResult, write_once
    from windowed.jobs.checking import check
    from windowed.jobs.stream import exactly_once
    from windowed.jobs.writers.entry import OnceWriter, once
else:
    __getattr__, __dir__ = offer_on_demand(
        globals(),
        {
            "windowed.jobs.batch": ["RunResult", "write_once"],
            "windowed.jobs.checking": ["check"],
            "windowed.jobs.stream": ["exactly_once"],
            "windowed.jobs.writers.entry": ["OnceWriter", "once"],
        },
    )


logging.getLogger(__name__).addHandler(logging.NullHandler())

__all__ = [  # noqa: RUF022 (sorted as by `sorted`)
    "BadArgument",
    "Bounds",
    "CommitUnknown",
    "Fenced",
    "Findings",
    "Held",
    "Input",
    "InputContext",
    "InputIdentity",
    "Json",
    "KitError",
    "KitWarning",
    "Lag",
    "Listener",
    "NotHeld",
    "OnceWriter",
    "PIPELINE",
    "Part",
    "Pipeline",
    "Plan",
    "PreviousFailure",
    "Protection",
    "Refused",
    "RetryPolicy",
    "Run",
    "RunResult",
    "Seek",
    "Sink",
    "SinkContext",
    "SinkIdentity",
    "SinkPlace",
    "Skip",
    "SourceChanged",
    "State",
    "Summary",
    "TargetColumns",
    "TargetState",
    "Window",
    "WindowLog",
    "WindowMetrics",
    "check",
    "drained",
    "every",
    "exactly_once",
    "forever",
    "local_session",
    "once",
    "run_command",
    "to_arrow",
    "to_dataframe",
    "windows",
    "write_once",
]
