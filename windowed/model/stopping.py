"""A run's clock, and how a run is stopped by a signal or another thread."""

from __future__ import annotations

import _thread
import ctypes
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Protocol

from windowed_base.spark.sessions import is_connect

if TYPE_CHECKING:
    pass


class Clock(Protocol):
    """A run's source of time. Tests use `windowed.testing.ManualClock`."""

    def now(self) -> datetime:
        """Return the current time, with a time zone."""

    def monotonic_s(self) -> float:
        """Return seconds that never decrease, for measuring durations."""

    def wait(self, seconds: float, stop: threading.Event) -> None:
        """Sleep, but return early when `stop` is set."""


class SystemClock:
    """The machine's clock."""

    def now(self) -> datetime:
        """Return the current time in UTC."""
        return datetime.now(UTC)

    def monotonic_s(self) -> float:
        """Return the seconds since an arbitrary point."""
        return time.monotonic()

    def wait(self, seconds: float, stop: threading.Event) -> None:
        """Sleep, unless stopped."""
        stop.wait(seconds)


# Long enough for a database statement. A Spark job may take longer, but does no harm at exit.
INTERRUPT_S = 2.0
# How long Spark's JVM may keep answering after a signal. Its shutdown takes about a second.
GONE_S = 5.0
_POLL_S = 0.1
# The errors of jobs during that shutdown.
_SHUTDOWN_ERRORS = ("SparkContext was shut down", "stopped SparkContext")


class StopFlag(threading.Event):
    """An event that a signal handler may set. Waiting threads wake a moment later.

    A handler interrupts the main thread, which may hold this event's lock just then. To avoid a
    deadlock, `set` leaves the locking to another thread.
    """

    def __init__(self) -> None:
        super().__init__()
        self._asked = False

    def is_set(self) -> bool:
        """Tell whether `set` was called, without taking a lock."""
        return self._asked

    def set(self) -> None:
        """Set the flag without taking a lock. Idempotent, and safe in any thread."""
        if not self._asked:
            self._asked = True
            _thread.start_new_thread(super().set, ())


@contextmanager
def interrupting(thread: threading.Thread, ended: threading.Event) -> Iterator[None]:
    """Forward a KeyboardInterrupt to `thread`, and give it INTERRUPT_S to end.

    If the interpreter exits while a thread is inside DuckDB, the process aborts with a core dump.
    """
    try:
        yield
    except KeyboardInterrupt:
        ident = ctypes.c_ulong(thread.ident or 0)
        raised = ctypes.py_object(KeyboardInterrupt)
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ident, raised)
        ended.wait(INTERRUPT_S)
        raise


class CutShort(Exception):
    """The stop signal also ended Spark. `window_id` is the unfinished window, if any."""

    def __init__(self, window_id: int | None) -> None:
        super().__init__(where_stopped(window_id))
        self.window_id = window_id


def where_stopped(window_id: int | None) -> str:
    """Return the text that follows "stopped" if a window was left unfinished."""
    if window_id is None:
        return ""
    return f" in window {window_id}, which is logged: the next run replays it"


def spark_is_gone(spark: Any, error: BaseException) -> bool:
    """Tell whether Spark's JVM has ended, as it does on a signal to the whole process group.

    Jobs and sockets then fail in many ways, so this probes Spark if the error is not conclusive.
    """
    # A Spark Connect server does not get our signals, and its client would retry for minutes.
    if spark is None or is_connect(spark):
        return False
    if any(word in str(error) for word in _SHUTDOWN_ERRORS):
        return True
    limit_s = time.monotonic() + GONE_S
    while time.monotonic() < limit_s:
        try:
            _ = spark.version
        except Exception:  # noqa: BLE001 (a dead JVM causes errors of many classes)
            return True
        time.sleep(_POLL_S)
    return False
