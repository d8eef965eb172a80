"""What a run is waiting for, and when it must give a wait up. Clients use `waiting.py`."""

from __future__ import annotations

import threading
import time
from dataclasses import dataclass, field

# Finding out whether the server is still working takes time too, and all must fit in two minutes.
SILENCE_TIMEOUT_S = 60.0
# A stopped run still finishes its window, unless that means waiting longer than this.
STOP_GRACE_S = 2.0
# After that, it closes its other connections, each of which may be silent too.
CLOSING_GRACE_S = 0.3
# Nobody reports that a repeated request has succeeded, so a failure counts for this long.
FAILURE_COUNTS_S = 15.0


class Stopped(BaseException):
    """The run was stopped while it waited. As with KeyboardInterrupt, only the run catches this."""


class ConnectionSilent(TimeoutError):
    """A server has given no sign of life for too long. Clients treat it as a broken connection."""


@dataclass(eq=False)
class Wait:
    """One thing that a run waits for.

    Attributes:
        what: The server or the file, as messages name it, without secrets.
        reason: Why the run waits. It may quote a server's message.
        since_s: When the wait began or the server last gave a sign of life, by `time.monotonic`.
        timeout_s: The client's own limit for a silence, in place of the run's.
    """

    what: str
    reason: str
    since_s: float = field(default_factory=lambda: time.monotonic())
    timeout_s: float | None = None

    @property
    def elapsed_s(self) -> float:
        """The seconds since `since_s`."""
        return time.monotonic() - self.since_s

    def note_life(self) -> None:
        """Note that the server has sent something, or is known to be working on the request."""
        self.since_s = time.monotonic()


@dataclass(eq=False)
class Waits:
    """The waits of one run, across its restarts. Any thread may use it.

    Attributes:
        stop: Set when the run was asked to stop. None outside a run.
        is_service: Whether the run follows its sources until it is stopped.
        silence_timeout_s: The seconds without a sign of life after which a request is given up.
        has_given_up: Whether a wait has already ended with Stopped.
        folders: The mount point of each path that `clients/folders.py` has a service wait for.
    """

    stop: threading.Event | None = None
    is_service: bool = False
    silence_timeout_s: float = SILENCE_TIMEOUT_S
    has_given_up: bool = False
    folders: dict[str, str] = field(default_factory=dict)
    _open: set[Wait] = field(default_factory=set)
    _failure: Wait | None = None
    _failed_s: float = 0.0
    _paused_after_stop_s: float = 0.0

    @property
    def is_stopping(self) -> bool:
        """Whether the run was asked to stop."""
        return self.stop is not None and self.stop.is_set()

    def begin(self, wait: Wait) -> None:
        """Note a request that has no answer yet."""
        self._open.add(wait)

    def end(self, wait: Wait) -> None:
        """Note that the request has ended."""
        self._open.discard(wait)

    def note_failure(self, wait: Wait) -> None:
        """Note that a request has failed. Raise Stopped if a stopped run must not repeat it."""
        if self.is_stopping:
            self._give_up_after(wait.elapsed_s)
        self._failed_s = time.monotonic()
        self._failure = wait

    def note_progress(self) -> None:
        """Note a commit or a poll, which shows that no request is being repeated any more."""
        self._failure = None

    def longest(self) -> Wait | None:
        """Return what the run has been waiting for longest, if anything."""
        waits = self._open.copy()
        failure = self._failure
        if failure is not None and time.monotonic() - self._failed_s < FAILURE_COUNTS_S:
            waits.add(failure)
        return min(waits, key=lambda wait: wait.since_s, default=None)

    def check_request(self, wait: Wait) -> None:
        """Raise Stopped or ConnectionSilent if a request without an answer must be given up."""
        if self.is_stopping:
            self._give_up_after(wait.elapsed_s)
        timeout_s = wait.timeout_s or self.silence_timeout_s
        if wait.elapsed_s >= timeout_s:
            raise ConnectionSilent(f"no answer for {timeout_s:g} s")

    def check_pause(self, seconds: float) -> None:
        """Raise Stopped if the run was stopped, and has no time left for such a pause."""
        if self.is_stopping:
            self._paused_after_stop_s += seconds
            self._give_up_after(self._paused_after_stop_s)

    def _give_up_after(self, waited_s: float) -> None:
        if waited_s >= (CLOSING_GRACE_S if self.has_given_up else STOP_GRACE_S):
            self.has_given_up = True
            raise Stopped
