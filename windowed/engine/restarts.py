"""Decides whether a run starts again after a failure, and when."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from windowed_base.messages.errors import ExecutorLost, Fenced, KitError, NotHeld, Outage, tell
from windowed_base.retries.retry import DEFAULT_POLICY, RetryPolicy

if TYPE_CHECKING:
    from windowed.model.stopping import Clock
    from windowlog.log import WindowLog

logger = logging.getLogger(__name__)

# Servers often lock an account after ten wrong passwords. These are six in a quarter of an hour.
LOGIN_PAUSES_S = (30.0, 60.0, 120.0, 240.0, 480.0)
# In a rolling update, the old instance of a service may run for this long beside the new one.
OVERLAP_S = 300.0
# The module that calls the user's listeners.
_LISTENERS = "windowed.progress"
# A restart keeps the user's session, so it cannot bring back a JVM that has ended.
_JVM = "py4j"


class Overlap:
    """The first minutes of a service, in which another driver may be the one that it replaces.

    Both instances may be new. Each lost race then means that the other one has made progress.
    """

    def __init__(self, pipeline: str, *, is_service: bool) -> None:
        self._pipeline = pipeline
        self._is_service = is_service
        self._clock: Clock | None = None
        self._end_s = 0.0
        self._is_closed = False
        self._late_news: Fenced | None = None

    def note_attempt(self, clock: Clock, policy: RetryPolicy) -> None:
        """Begin the minutes at the first attempt of a service with the default policy."""
        if self._clock is None and self._is_service and policy is DEFAULT_POLICY:
            self._clock = clock
            self._end_s = clock.monotonic_s() + OVERLAP_S

    def excuses(self, error: Fenced) -> bool:
        """Tell whether the other driver may be the old instance, so that the run restarts."""
        return self._lasts() or error is self._late_news

    def close_if_due(self, log: WindowLog) -> None:
        """After the minutes, look once for windows of the old instance, and raise Fenced for any.

        A run that has had nothing to load, or that pauses for an hour, has not met them yet.
        """
        if self._clock is None or self._is_closed or self._lasts():
            return
        self._is_closed = True
        self._late_news = self._find_other_driver(log)
        if self._late_news is not None:
            raise self._late_news

    @contextmanager
    def blaming_other_driver(self, log: WindowLog) -> Iterator[None]:
        """Raise Fenced for a final error of a run whose positions have become outdated.

        The old instance releases what it has committed: it advances a slot, or moves a file away.
        """
        try:
            yield
        except KitError as error:
            fenced = None
            if self._lasts() and not (error.passing or isinstance(error, Fenced)):
                with suppress(KitError, OSError):
                    fenced = self._find_other_driver(log)
            if fenced is None:
                raise
            raise fenced from error

    def _lasts(self) -> bool:
        return self._clock is not None and self._clock.monotonic_s() < self._end_s

    def _find_other_driver(self, log: WindowLog) -> Fenced | None:
        known_id = log.newest
        try:
            newest_id = log.scan().newest
        except Fenced as fenced:
            return fenced  # The other driver has purged a window while the log was read.
        if newest_id <= known_id:
            return None
        return Fenced(pipeline=self._pipeline, evidence=f"it has logged window {newest_id}")


class Restarts:
    """Counts the failures of one run.

    Attributes:
        failures: The failures since the last progress.
        has_worked: Whether the run has reached its log, sinks and inputs at some time.
        overlap: The time in which the run outlasts another driver.
    """

    def __init__(self, pipeline: str, *, is_service: bool) -> None:
        self._pipeline = pipeline
        self._is_service = is_service
        self.failures = 0
        self.has_worked = False
        self.overlap = Overlap(pipeline, is_service=is_service)
        self._limited_failures = 0
        self._refused_logins = 0
        self._transform_error: OSError | None = None

    def note_progress(self) -> None:
        """Forget the failures, because a window was committed or the inputs had nothing new."""
        self.failures = 0
        self._limited_failures = 0
        self._refused_logins = 0
        self._transform_error = None

    @contextmanager
    def transforming(self) -> Iterator[None]:
        """Remember an I/O error of the user's transform, so that it is not taken for an outage."""
        try:
            yield
        except OSError as error:
            self._transform_error = error
            raise

    def plan_restart(self, error: Exception, policy: RetryPolicy) -> float | None:
        """Count a failure. Return the seconds until the restart, or None if the run must fail."""
        self.failures += 1
        if not self._may_pass(error):
            return None
        if policy is not DEFAULT_POLICY or not self._is_outage(error):
            self._limited_failures += 1
            if self._limited_failures == policy.run_attempts:
                return None
        if isinstance(error, KitError) and error.outage is Outage.LOGIN:
            return self._plan_login(policy)
        return policy.pause_s(self.failures)

    def _may_pass(self, error: Exception) -> bool:
        if not self._is_service:
            # Spark's own jobs outlast the loss of an executor, so every run does.
            return isinstance(error, ExecutorLost)
        if isinstance(error, Fenced):
            return self.overlap.excuses(error)
        if isinstance(error, KitError):
            return error.passing or (error.outage is not None and self.has_worked)
        return isinstance(error, OSError)

    def _is_outage(self, error: Exception) -> bool:
        """Tell whether the cause is a source, a target or the log, and not the job itself."""
        if isinstance(error, ExecutorLost) or _has_lost_jvm(error):
            return False
        if isinstance(error, NotHeld):
            return not (error.refuses_rows or error.values.get("in_own_code"))
        if isinstance(error, KitError):
            return True
        return error is not self._transform_error and not _came_through(error, _LISTENERS)

    def _plan_login(self, policy: RetryPolicy) -> float | None:
        self._refused_logins += 1
        if self._refused_logins > len(LOGIN_PAUSES_S):
            text = (
                f"{self._pipeline}: giving up after {self._refused_logins} refused logins, because"
                " more could lock the account."
            )
            tell(text, logger, logging.WARNING)
            return None
        pause_s = LOGIN_PAUSES_S[self._refused_logins - 1]
        return pause_s if policy is DEFAULT_POLICY else min(pause_s, policy.max_pause_s)


def _has_lost_jvm(error: Exception) -> bool:
    causes = error, error.__cause__, error.__context__
    return any(isinstance(cause, OSError) and _came_through(cause, _JVM) for cause in causes)


def _came_through(error: Exception, package: str) -> bool:
    return any(
        f"{frame.f_globals.get('__name__')}.".startswith(f"{package}.")
        for frame, _ in traceback.walk_tb(error.__traceback__)
    )
