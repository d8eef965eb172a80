"""Decides whether a batch of a stream, or a run of a batch job, is tried again."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from windowed.model.components import error_name
from windowed_base.messages.errors import KitError, NotHeld, tell

if TYPE_CHECKING:
    from windowed.jobs.job import Job
    from windowed.progress import Listener

logger = logging.getLogger(__name__)


class Retries:
    """Counts the failures of one batch or run."""

    def __init__(self, job: Job, listener: Listener) -> None:
        self._job = job
        self._listener = listener
        self._batch_or_run = str(job.words)
        self._failures = 0
        self._failed_commits = 0

    def plan_retry(self, error: KitError) -> float | None:
        """Count a failure. Announce a retry and return the seconds to wait, or None to give up."""
        policy = self._job.retry
        self._failures += 1
        if isinstance(error, NotHeld):
            self._failed_commits += 1
            is_last_attempt = self._failed_commits >= policy.window_attempts
        else:
            is_last_attempt = (
                policy.run_attempts is not None and self._failures >= policy.run_attempts
            )
        if is_last_attempt or not error.passing:
            return None
        pause_s = policy.pause_s(self._failures)
        self._announce_retry(error, pause_s)
        return pause_s

    def _announce_retry(self, error: KitError, pause_s: float) -> None:
        """Tell the user, the log and the listener about the failure and the coming retry."""
        name = self._job.name
        reason = str(error).partition("\n")[0]
        user_text = f"{name}: trying {self._batch_or_run} again in {pause_s:g} s: {reason}"
        log_text = (
            f"{name}: {self._batch_or_run} failed with {error_name(error)};"
            f" retrying in {pause_s:g} s"
        )
        tell(user_text, logger, logging.WARNING, logged=log_text)
        self._listener.failed(error)
        self._listener.retrying(error, pause_s)
