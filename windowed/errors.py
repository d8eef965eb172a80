"""The errors of the `windowed` package. Refusals are in `refusals.py` and `jobs/refusals.py`.

KitError
├── Refused                 WD0   the base of all refusals at a start; each prints its choices
│   ├── LogCorrupted        WD1   row A
│   ├── PositionLost        WD2   row B
│   ├── LogMismatch         WD3   row C
│   ├── TargetLost          WD4   row T
│   ├── TargetChanged       WD5   row U
│   ├── LedgerLost          WD6   row V
│   ├── SinkRenamed         WD7   row S
│   ├── NewSink             WD8   row W
│   ├── InputChanged        WD9   row X
│   ├── MemoryLost          WD10  row Y
│   ├── PlansPurged         WD11  row D
│   └── StateLost           WD22  row Z
├── WrongOutputs            WD12  the transform did not return a frame for each sink
├── TimedOut                WD13  `windows(n, timeout_s=)` timed out
├── NotLocated              WD14  MODULE:PIPELINE does not name a pipeline
├── ChoiceRefused           WD15  a command is invalid, or would lose or duplicate records
├── OutOfTurn               WD16  a custom loop called `next` and `hold` in the wrong order
├── InUse                   WD17  one Pipeline object was used for two things at once
├── RunsOnImport            WD18  a module runs its pipeline while a command imports it
├── BatchRefused            WD23  the base of all refusals of a stream's micro-batch
│   ├── NotAdopted          WD24  the query has run before without this sink
│   ├── OtherQuery          WD25  the ledger is another query's
│   ├── CheckpointBehind    WD26  the sink holds later batches
│   ├── BatchesMissing      WD27  the sink lacks earlier batches
│   ├── BatchDiffers        WD28  the same batch id with another digest
│   ├── SinkChanged         WD29  another target or mode
│   └── TargetMissing       WD30  the table or folder is gone
├── WrongCheckpoint         WD31  `checkpoint=` is not the running query's
├── StreamingFrame          WD32  a frame from `readStream` where rows are needed
├── JobNameTaken            WD33  a ledger entry is not this batch job's
├── JobSinkChanged          WD34  a batch job's target is gone, or its target or mode has changed
├── RedoUnsupported         WD35  a sink cannot replace a run's rows
├── DecisionRefused         WD36  a sink refuses rows that were recorded and decided
├── SparkTooOld             WD45  the job runs on Spark 3
└── WorkersUnfit            WD21  Spark's Python workers lack what the pipeline needs
"""

from __future__ import annotations

from windowed.jobs.refusals import (
    BatchDiffers,
    BatchesMissing,
    BatchRefused,
    CheckpointBehind,
    NotAdopted,
    OtherQuery,
    SinkChanged,
    TargetMissing,
)
from windowed.jobs.runs import JobNameTaken, JobSinkChanged, RedoUnsupported
from windowed.refusals import (
    InputChanged,
    LedgerLost,
    LogCorrupted,
    LogMismatch,
    MemoryLost,
    NewSink,
    PlansPurged,
    PositionLost,
    Refused,
    SinkRenamed,
    StateLost,
    TargetChanged,
    TargetLost,
)
from windowed.spark_version import SparkTooOld
from windowlog.errors import KitError

__all__ = [
    "BatchDiffers",
    "BatchRefused",
    "BatchesMissing",
    "CheckpointBehind",
    "ChoiceRefused",
    "DecisionRefused",
    "InUse",
    "InputChanged",
    "JobNameTaken",
    "JobSinkChanged",
    "KitError",
    "LedgerLost",
    "LogCorrupted",
    "LogMismatch",
    "MemoryLost",
    "NewSink",
    "NotAdopted",
    "NotDeterministic",
    "NotLocated",
    "OtherQuery",
    "OutOfTurn",
    "PlansPurged",
    "PositionLost",
    "RedoUnsupported",
    "Refused",
    "RunsOnImport",
    "SinkChanged",
    "SinkRenamed",
    "SparkTooOld",
    "StateLost",
    "StreamingFrame",
    "TargetChanged",
    "TargetLost",
    "TargetMissing",
    "TargetNotEmpty",
    "TimedOut",
    "WorkersUnfit",
    "WrongCheckpoint",
    "WrongOutputs",
]


class WrongOutputs(KitError):
    """{what} pipeline {pipeline!r} {gave} {found}; {allowed}. The window was not written. Correct
    the code and run the pipeline again to replay it."""

    code = "WD12"


class TimedOut(KitError):
    """Pipeline {pipeline!r} timed out after {timeout_s} s: it ran {ran} of {wanted} windows. Those
    are committed, and the next run continues after them. Increase timeout_s=, or use
    until=drained() to stop when no data is left."""

    code = "WD13"


class NotLocated(KitError):
    """Cannot load a pipeline from {locator!r}: {reason}. Pass MODULE:NAME or FILE.py:NAME, where
    NAME is a Pipeline or a call that returns one, for example jobs/counts.py:pipeline or
    "jobs.counts:build('in')"."""

    code = "WD14"


class ChoiceRefused(KitError):
    """The command `{command}` was refused: {reason}. Nothing was changed. {remedy} {looked}"""

    code = "WD15"


class OutOfTurn(KitError):
    """{what}. Call next(), then hold() with the window that it returned, then next() again."""

    code = "WD16"


class InUse(KitError):
    """Pipeline {pipeline!r} is already running in this process. Nothing was changed. Stop that run
    first, or create a second Pipeline object to inspect it."""

    code = "WD17"


class RunsOnImport(KitError):
    """The module of pipeline {pipeline!r} tried to run it while a command was importing it. The
    pipeline was not run. Move the call under `if __name__ == "__main__":` and try again."""

    code = "WD18"


class WorkersUnfit(KitError):
    """Spark's Python workers cannot run this pipeline: {reason}. The workers use {workers}; the
    driver uses {driver}. The window was not committed, and the next run replays it. Before the
    session is created, set PYSPARK_PYTHON to a Python that has the driver's packages and the same
    path on every machine that runs tasks: `export PYSPARK_PYTHON={driver}`.{also}"""

    code = "WD21"


class WrongCheckpoint(KitError):
    """Stream {name!r} is running batch {batch_id}, but not from the checkpoint {where}: {reason}.
    Nothing was written. Set checkpoint= to the query's checkpointLocation, pass on Spark's batch id
    unchanged, and run only one driver on a checkpoint."""

    code = "WD31"


class StreamingFrame(KitError):
    """{what} is a streaming DataFrame, which only a streaming query can read. Nothing was written.
    For a stream, use stream.writeStream.foreachBatch(windowed.exactly_once(NAME, sinks=…)). For a
    batch job, use spark.read and windowed.write_once(frame, NAME, run=…, sinks=…). See
    docs/existing_jobs.md."""

    code = "WD32"


class DecisionRefused(KitError):
    """{what} of {pipeline!r} is decided, but its recorded rows cannot be written. {standing}
    Running again does not call the transform. The cause: {cause}"""

    code = "WD36"


class NotDeterministic(UserWarning):
    """Several sinks, or a sink and a state, get rows that a replay would compute differently."""


class TargetNotEmpty(UserWarning):
    """A pipeline's first run writes to a target that already has rows."""
