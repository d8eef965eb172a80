"""Lets a copy with --follow wait for what it must see before it can build its job."""

from __future__ import annotations

import logging
import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from windowed.monitoring.monitor import HealthMonitor
from windowed_addons.copies.declarations import CommandLine
from windowed_addons.copies.declarations.command_line import SourceEmpty
from windowed_base.messages.errors import KitError, Outage, tell
from windowed_base.messages.redaction import redacted
from windowed_base.messages.waits import Stopped
from windowed_base.retries.waiting import pause
from windowed_copy.job import build_job
from windowed_copy.job_file import JobFile

logger = logging.getLogger(__name__)

# An idle run lists a bucket as often.
POLL_S = 2.0


def await_job(line: CommandLine, monitor: HealthMonitor) -> JobFile | None:
    """Return the job once the source shows its format, or None if a signal comes first."""
    try:
        with _stopping_at_signals():
            return _build_when_ready(line, monitor)
    except Stopped:
        tell("The copy was stopped before it began. Nothing was changed.", logger)
        return None


def _build_when_ready(line: CommandLine, monitor: HealthMonitor) -> JobFile:
    has_seen_source = False
    told: type[Exception] | None = None
    while True:
        try:
            return build_job(line)
        except (SourceEmpty, KitError) as error:
            is_news = type(error) is not told
            told = type(error)
            if isinstance(error, SourceEmpty):
                has_seen_source = True
                notice = f"There is no file at {redacted(line.source)} yet. The copy waits for one."
                monitor.tracker.note_awaiting(notice)
            elif error.passing or (has_seen_source and error.outage is Outage.MISSING):
                notice = f"{error.summary} The copy waits, and begins when that works again."
                if is_news:
                    monitor.note_failed_attempt(error)
            else:
                raise
            if is_news:
                tell(notice, logger)
        pause(POLL_S)


@contextmanager
def _stopping_at_signals() -> Iterator[None]:
    """Raise Stopped wherever the block is, since it writes nothing. An ignored signal stays so."""

    def stop(*_: object) -> None:
        raise Stopped

    is_main = threading.current_thread() is threading.main_thread()
    with ExitStack() as restoring:
        for number in (signal.SIGTERM, signal.SIGINT):
            if is_main and signal.getsignal(number) is not signal.SIG_IGN:
                restoring.callback(signal.signal, number, signal.signal(number, stop))
        yield
