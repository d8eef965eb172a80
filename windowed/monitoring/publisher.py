"""Decides when and where a run writes its health file. Trouble with it never fails the run."""

from __future__ import annotations

import logging
import math
import threading
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from windowed.model.health import Health, JobState
from windowed.monitoring.health_file import REWRITE_EVERY_S, HealthFile, ReportPlace, read_health
from windowed.monitoring.tracker import HealthTracker
from windowed_base.messages.waits import Waits

logger = logging.getLogger(__name__)

# Another thread may be stuck in a disk, which must not keep the run from ending.
_LOCK_WAIT_S = 1.0


class Publisher:
    """Writes the reports of one run.

    The report goes into the log's folder once that is known to be this job's. Until then, and with
    a log that is not local, a copy reports in its own folder. A mistaken start thus leaves no trace
    in the log of another job, and does not create the folder of a log that is missing.

    Attributes:
        earlier: What the job's previous run has reported.
        has_recovered: Whether the start was not refused, so that the log's folder is this job's.
        has_begun: Whether the run has had a folder to report in.
    """

    def __init__(self, tracker: HealthTracker, place: ReportPlace, waits: Waits) -> None:
        self.place = place
        self.earlier = place.read_health()
        self.has_recovered = False
        self.has_begun = False
        self._tracker = tracker
        self._waits = waits
        self._has_run_here = _has_report(place.log_folder, place.pipeline)
        self._lock = threading.Lock()
        self._file: HealthFile | None = None
        self._written: Health | None = None
        self._written_s = -math.inf

    def publish(self) -> None:
        """Write the file if that is due. After the run's end, also give it up."""
        if not self._lock.acquire(timeout=_LOCK_WAIT_S):
            return
        try:
            health = self._tracker.health()
            try:
                self._write_if_due(health)
            except OSError as error:
                logger.debug("Cannot write %s (%s)", error.filename, error.strerror)
            if not health.is_running:
                self.close()
        finally:
            self._lock.release()

    def close(self) -> None:
        """Give up the file's lock."""
        if self._file is not None:
            self._file.close()

    def _write_if_due(self, health: Health) -> None:
        folder = self._choose_folder(health)
        if folder is None:
            return
        self.has_begun = True
        file = self._switch_to(folder)
        # The start of a state is computed anew each time, and so it differs by microseconds.
        news = replace(health, since=None)
        if not self._is_due(file, news):
            return
        file.write(health)
        self._written = news
        self._written_s = time.monotonic()
        if health.state is JobState.ENDED and folder == self.place.copy_folder:
            _remove_unsaved_copy(file)

    def _is_due(self, file: HealthFile, news: Health) -> bool:
        if file.is_ours():
            return news != self._written or time.monotonic() - self._written_s >= REWRITE_EVERY_S
        # Of two drivers, the first keeps the file, unless only the second gets anything done.
        other = file.read_running_driver()
        return other is None or (self.has_recovered and news.is_well and not other.is_well)

    def _choose_folder(self, health: Health) -> Path | None:
        """Return the folder for this report. A new job gets one only if it has news."""
        log_folder = self.place.log_folder
        copy_folder = self.place.copy_folder
        is_own_log = self.has_recovered or self._has_run_here
        if log_folder is not None and is_own_log and log_folder.is_dir():
            return log_folder
        is_waiting = health.is_running and (health.state is not JobState.STARTING or health.reason)
        if copy_folder is not None:
            # A command that was only mistyped must not stay in the list of `status`.
            if is_waiting or self._tracker.has_met_outage:
                copy_folder.mkdir(parents=True, exist_ok=True)
            return copy_folder if copy_folder.is_dir() else None
        # A new service may wait for days before its log begins.
        if log_folder is not None and is_waiting and self._waits.is_service and not self.has_begun:
            with suppress(FileExistsError):
                log_folder.mkdir(parents=True)
                self._has_run_here = True
                return log_folder
        return None

    def _switch_to(self, folder: Path) -> HealthFile:
        """Return the file in this folder. Once the log has the report, the copy's is outdated."""
        if self._file is None or self._file.path.parent != folder:
            self.close()
            self._file = HealthFile(folder)
            copy_folder = self.place.copy_folder
            if copy_folder is not None and copy_folder != folder:
                HealthFile(copy_folder).path.unlink(missing_ok=True)
        return self._file


def _has_report(log_folder: Path | None, pipeline: str) -> bool:
    return log_folder is not None and read_health(log_folder, pipeline).since is not None


def _remove_unsaved_copy(file: HealthFile) -> None:
    """Leave nothing of a copy that was stopped before its job was saved."""
    folder = file.path.parent
    if list(folder.iterdir()) == [file.path]:
        file.path.unlink()
        folder.rmdir()
        with suppress(OSError):  # Other copies have their folders there.
            folder.parent.rmdir()
