"""What an open FileSink does in one run of a batch job."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from file_sink import layout
from file_sink.filesystems.tree import walk
from file_sink.manifests import Manifest, RunCommit, Staged
from file_sink.publishing.columns import FolderColumns
from file_sink.publishing.overwriting import (
    replaced_folders,
)
from file_sink.runs.folder import OpenFolder
from file_sink.runs.guard import Guard
from file_sink.runs.overwrites import Overwrites, require_exchange
from file_sink.runs.redo import despite_driver
from file_sink.runs.windows import SinkRun
from file_sink.writing.staging import Staging
from windowed_base.messages.errors import (
    Fenced,
)
from windowed_base.model.wiring import Held

if TYPE_CHECKING:
    from windowed_base.contracts import Frame
    from windowed_base.model.values import Json
    from windowed_base.model.window import Window

_OTHER_COLUMNS = "another run has changed the folder's columns"


class BatchRun(SinkRun):
    """One run of a batch job. Its manifests and staged files are its own, so runs do not race.

    The job's manifests hand out window ids, and record the columns that all runs share. A rewrite
    repeats the window's id, so staged folders are numbered by the manifest that would hold them.
    """

    def __init__(self, folder: OpenFolder, guard: Guard) -> None:
        super().__init__(folder, guard)
        self._job = folder.of_batch_run(None).open_manifests()
        self._staging.number = 0

    def _check_adoption(self, held: Held | None, after: Held) -> None:
        """The folder was checked when the id was handed out. Later windows may exist by now."""

    def _job_manifest(self) -> Manifest:
        while True:
            # It is fenced if another run has just replaced the newest one.
            with suppress(Fenced), self.folder.reading_ledger():
                newest = self._job.newest()
                break
        if newest is None:
            raise self.folder.fenced(f"{self._job.describe()} was deleted")
        return newest

    def _manifest_with_columns(self) -> Manifest:
        return self._job_manifest()

    def _write(self, window: Window, frame: Frame) -> tuple[Staged, FolderColumns]:
        newest = self.newest()
        assert newest is not None, "adopt() comes first"
        self._staging.number = newest.number + 1
        if newest.held.window_id < window.id or self.folder.settings.overwrites:
            return super()._write(window, frame)
        # Once its files are replaced, an earlier manifest could no longer be published.
        self.committed(window.id)
        require_exchange(self.folder, self._staging)
        staged, columns = super()._write(window, frame)
        return self._staging.as_replacement(staged, window.id), columns

    def hold(self, window: Window, *, is_rewrite: bool = False) -> None:
        """Record new columns for the other runs, then commit."""
        assert self._attempt is not None, "stage() comes first"
        staged = self._attempt.staged
        ours = self._attempt.columns.to_json()
        if staged.rows and ours != self.columns.seen and not staged.overwrite:
            while (newest := self._job_manifest()).columns != ours:
                if newest.columns != self.columns.seen or newest.run is not None:
                    raise self.folder.not_held(window.id, _OTHER_COLUMNS)
                with suppress(Fenced):
                    self._job.move(newest, replace(newest, columns=ours))
        super().hold(window, is_rewrite=is_rewrite)

    def close(self) -> None:
        """Close the job's manifests too."""
        super().close()
        self._job.close()


class BatchOverwrites(Overwrites):
    """The overwrites of a batch job, whose frame may have been read from the folder itself."""

    def plan(self, staging: Staging, window: Window, staged: Staged) -> Staged:
        """Refuse a frame that may have outdated rows first."""
        self.refuse_outdated(staged)
        return super().plan(staging, window, staged)


class OverwritingRun(BatchRun):
    """A batch run that overwrites. Such runs need one order, so they commit in the job's manifests.

    Whoever publishes that commit also copies its ledger entry to the run's own manifests. This is
    done before the job gets another manifest, so only the job's newest can be ahead of a run's.
    """

    _overwrites_kind = BatchOverwrites

    def __init__(self, folder: OpenFolder, guard: Guard) -> None:
        super().__init__(folder, guard)
        self._publisher = SinkRun(folder.of_batch_run(None), guard)

    def newest(self) -> Manifest | None:
        """Return the run's newest manifest, which may still be among the job's."""
        job = self._job_manifest()  # First, because the entry moves from there to the run.
        own = super().newest()
        run = job.run
        if own and run and run.key == self.folder.places.batch_run and run.number > own.number:
            return run.as_own_manifest(job)
        return own

    def _published_job(self) -> Manifest:
        """Return the job's newest manifest, after finishing any run's overwrite in it."""
        job = self._job_manifest()
        if job.run is not None:
            despite_driver(lambda: self._publisher.committed(job.held.window_id))
        return job

    def _write(self, window: Window, frame: Frame) -> tuple[Staged, FolderColumns]:
        job = self._published_job()
        if self.folder.settings.replaces_all:
            self._refuse_late(job, window.id, Staged())
            self.overwrites.refuse_outdated(Staged())
        return super()._write(window, frame)

    def _refuse_late(self, job: Manifest, window_id: int, staged: Staged) -> None:
        later = range(window_id + 1, job.last_run + 1)
        for below in (
            replaced_folders(staged.files, len(self.folder.settings.mode.by)) if later else ()
        ):
            found = walk(self.folder.tree, self.folder.places.path, below) if below else []
            if not below or any(layout.overwrite_window(name) in later for name, _ in found):
                raise self.folder.not_replaced(
                    f"{below or 'it'} has the rows of a run that began after this one",
                    "Skip this run. To replace the newer rows anyway, pass a new value as run=.",
                )

    def _move(
        self,
        newest: Manifest | None,
        after: Held,
        staged: Staged,
        columns: Json,
        *,
        replaces: bool = False,
    ) -> None:
        if newest is None:
            super()._move(newest, after, staged, columns)
            return
        context = self._context
        is_whole = self.folder.settings.replaces_all
        run = RunCommit(str(context.batch_run), newest.number + 1, after)
        while True:
            job = self._published_job()
            if (held := self.held()) != newest.held:
                if held is not None and held.digest == after.digest:
                    return  # Another run has published our manifest before we saw it created.
                raise self.folder.fenced(self.folder.describe_ledger(held))
            moved = Manifest(0, context.pipeline, context.sink, job.ledgers, staged, run=run)
            moved = replace(moved, columns=job.columns)
            if staged.overwrite is not None:
                if is_whole or not replaces:
                    self._refuse_late(job, after.window_id, staged)
                if not is_whole and job.columns not in (self.columns.seen, columns):
                    raise self.folder.not_held(after.window_id, _OTHER_COLUMNS)
                moved = replace(moved, columns=columns, last_run=after.window_id)
            with suppress(Fenced):
                self._job.move(job, moved)
                return

    def committed(self, window_id: int) -> None:
        """Publish through the job's manifests, then delete this run's leftovers."""
        self._check_usable()
        self._published_job()
        self._committing.committed(window_id)
        self.folder.reads.outdated.clear()

    def close(self) -> None:
        """Close the publisher too."""
        super().close()
        self._publisher.close()
