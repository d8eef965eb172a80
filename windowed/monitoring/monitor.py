"""Reports a run's health from a thread of its own: to the health file, and when it is stalled."""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime

from windowed.components import Parts
from windowed.monitoring.health import Health, JobState
from windowed.monitoring.health_file import REWRITE_EVERY_S, HealthFile, read_health
from windowed.monitoring.held_back import HeldBackNotices
from windowed.monitoring.json_lines import history_path
from windowed.monitoring.tracker import HealthTracker, WatchesHealth
from windowed.progress import Listener
from windowlog.access.urls import redacted
from windowlog.errors import tell
from windowlog.waits import Waits

logger = logging.getLogger(__name__)

LOOK_EVERY_S = 1.0
# A stall is told again after this many times the wait that makes one: five minutes by default.
_REMINDER_FACTOR = 10
# The thread may be stuck in a disk or in a full pipe, which must not keep the run from ending.
_THREAD_WAIT_S = 1.0


class HealthMonitor:
    """Keeps one run's tracker, and reports its verdicts inside `running`."""

    def __init__(self, pipeline: str, waits: Waits) -> None:
        self.tracker = HealthTracker(pipeline, waits)
        self.held_back = HeldBackNotices(waits)
        self._waits = waits
        self._notices = _StallNotices(self.tracker)
        self._publisher: _Publisher | None = None
        self._is_running = False
        self._is_attached = False

    @contextmanager
    def running(self) -> Iterator[None]:
        """Report while the block runs, and then report how it has ended."""
        ended = threading.Event()
        thread = threading.Thread(
            target=self._report_until, args=(ended,), name="windowed-health", daemon=True
        )
        self._is_running = True
        try:
            # Python 3.12 starts no thread while it exits, and an exit handler may still run a job.
            with suppress(RuntimeError):
                thread.start()
            yield
        except BaseException as error:
            self.tracker.note_end(error)
            raise
        else:
            self.tracker.note_end(None)
            for watcher in self._notices.watchers:
                watcher.finished()
        finally:
            ended.set()
            if thread.is_alive():
                thread.join(_THREAD_WAIT_S)
            if self._publisher is not None:
                self._publisher.publish()
            self.held_back.tell_at_end(self.tracker.health())

    def attach(self, parts: Parts, listeners: Sequence[Listener]) -> None:
        """Take the pipeline and the listeners of a start or restart. This writes nothing."""
        self.held_back.parts = parts
        if not self._is_attached:
            self._is_attached = True
            self._begin(parts)
        watchers = [listener for listener in listeners if isinstance(listener, WatchesHealth)]
        for watcher in watchers:
            watcher.watch_health(self.tracker)
        self._notices.watchers = watchers

    def note_recovery(self) -> None:
        """Note that the start was not refused, so that the log's folder is this job's."""
        if self._publisher is not None:
            self._publisher.has_recovered = True
            self.publish_once()

    def publish_once(self) -> None:
        """Write the run's first report without waiting for the thread, so that any kill shows."""
        if self._publisher is not None and not self._publisher.has_begun:
            self._publisher.publish()

    def _begin(self, parts: Parts) -> None:
        history = history_path(parts)
        if history is None or not self._is_running:
            self.tracker.note_start(parts.inputs, Health(parts.pipeline, JobState.UNKNOWN))
            return
        earlier = read_health(history.parent, parts.pipeline)
        self.tracker.note_start(parts.inputs, earlier)
        self._publisher = _Publisher(
            self.tracker,
            HealthFile(history.parent),
            has_run_here=earlier.since is not None,
            is_service=self._waits.is_service,
        )

    def _report_until(self, ended: threading.Event) -> None:
        while not ended.wait(min(LOOK_EVERY_S, self.tracker.stalled_after_s)):
            self._notices.tell_if_due()
            if self._publisher is not None:
                self._publisher.publish()
            self.held_back.tell_if_due(self.tracker.health())


class _Publisher:
    """Decides when a run writes the health file. Trouble with that file never fails the run."""

    def __init__(
        self, tracker: HealthTracker, file: HealthFile, *, has_run_here: bool, is_service: bool
    ) -> None:
        self.has_recovered = False
        self.has_begun = False
        self._tracker = tracker
        self._file = file
        self._has_run_here = has_run_here
        self._is_service = is_service
        self._lock = threading.Lock()
        self._written: Health | None = None
        self._written_s = -math.inf

    def publish(self) -> None:
        """Write the file if that is due. After the run's end, also give it up."""
        if not self._lock.acquire(timeout=_THREAD_WAIT_S):
            return
        try:
            health = self._tracker.health()
            try:
                self._make_folder_if_waiting(health)
                self._write_if_due(health)
            except OSError as error:
                logger.debug("Cannot write %s (%s)", self._file.path, error.strerror)
            if not health.is_running:
                self._file.close()
        finally:
            self._lock.release()

    def _write_if_due(self, health: Health) -> None:
        if not self._may_write():
            return
        self.has_begun = True
        # The start of a state is computed anew each time, and so it differs by microseconds.
        news = replace(health, since=None)
        if self._is_due(news):
            self._file.write(health)
            self._written = news
            self._written_s = time.monotonic()

    def _is_due(self, news: Health) -> bool:
        if self._file.is_ours():
            return news != self._written or time.monotonic() - self._written_s >= REWRITE_EVERY_S
        # Of two drivers, the first keeps the file, unless only the second gets anything done.
        other = self._file.read_running_driver()
        return other is None or (self.has_recovered and news.is_well and not other.is_well)

    def _may_write(self) -> bool:
        """Tell whether the folder is this job's. A mistaken start must leave no trace elsewhere."""
        return self._file.path.parent.is_dir() and (self.has_recovered or self._has_run_here)

    def _make_folder_if_waiting(self, health: Health) -> None:
        """Make the folder for a new service, which may wait for days before its log begins."""
        is_new = self._is_service and not (self._has_run_here or self.has_begun)
        if is_new and health.is_running and health.state is not JobState.STARTING:
            with suppress(FileExistsError):
                self._file.path.parent.mkdir(parents=True)
                self._has_run_here = True


class _StallNotices:
    """Tells standard error and the watchers why a run is stalled, and when it goes on."""

    def __init__(self, tracker: HealthTracker) -> None:
        self.watchers: Sequence[WatchesHealth] = ()
        self._tracker = tracker
        self._trouble_began: datetime | None = None
        self._told_s = -math.inf

    def tell_if_due(self) -> None:
        health = self._tracker.health()
        if not health.is_running or health.since is None:
            return
        limit_s = self._tracker.stalled_after_s
        if health.state is JobState.STALLED:
            self._trouble_began = self._trouble_began or health.since
            if time.monotonic() - self._told_s >= _REMINDER_FACTOR * limit_s:
                self._tell_stalled(health, _seconds_since(self._trouble_began))
        elif health.state is JobState.FAILING:
            # The run itself prints each failure.
            if _seconds_since(health.since) >= limit_s:
                self._trouble_began = self._trouble_began or health.since
        elif self._trouble_began is not None:
            self._tell_resumed(health, _seconds_since(self._trouble_began))

    def _tell_stalled(self, health: Health, seconds: float) -> None:
        self._told_s = time.monotonic()
        line = f"{health.pipeline}: stalled for {seconds:,.0f} s. {health.reason}"
        wait = self._tracker.long_wait()
        detailed = f"{line.removesuffix('.')} ({redacted(wait.reason)})." if wait else line
        tell(detailed, logger, logging.WARNING, logged=line)
        for watcher in self.watchers:
            watcher.stalled(health)

    def _tell_resumed(self, health: Health, seconds: float) -> None:
        self._trouble_began = None
        self._told_s = -math.inf
        tell(f"{health.pipeline}: going on after {seconds:,.0f} s.", logger)
        for watcher in self.watchers:
            watcher.resumed(health)


def _seconds_since(moment: datetime) -> float:
    return (datetime.now(UTC) - moment).total_seconds()
