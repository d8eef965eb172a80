"""A job's health: whether it is well, how far behind it is, and what to do."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum

from windowlog.values import Lag


class JobState(StrEnum):
    """What a job is doing. The first five are the states of a running job."""

    STARTING = "starting"
    WORKING = "working"
    UP_TO_DATE = "up to date"
    # It waits for a server or a lock, or its data is held back.
    STALLED = "stalled"
    # Its last attempt has failed, and it will try again.
    FAILING = "failing"
    ENDED = "ended"
    FAILED = "failed"
    # Its process has gone without reporting an end.
    KILLED = "killed"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class Health:
    """A job's health at one moment. It has no rows and no secrets, so anybody may see it.

    Attributes:
        pipeline: The job's name.
        state: What the job is doing.
        since: When that state began.
        reason: Why the job is not well, in full sentences.
        advice: What to do about it, in full sentences.
        last_commit: When the job last committed a window, in this run or an earlier one.
        rows: The records that the current or last run has read.
        lag: What each input has left to read.
        last_error: The class and the code of the last error, even if the job has recovered.
        last_error_time: When that error happened.
    """

    pipeline: str
    state: JobState
    since: datetime | None = None
    reason: str = ""
    advice: str = ""
    last_commit: datetime | None = None
    rows: int = 0
    lag: Mapping[str, Lag] = field(default_factory=dict)
    last_error: str = ""
    last_error_time: datetime | None = None

    @property
    def is_well(self) -> bool:
        """Whether the job needs nobody's attention, as far as is known."""
        unwell = JobState.STALLED, JobState.FAILING, JobState.FAILED, JobState.KILLED
        return self.state not in unwell
