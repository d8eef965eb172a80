"""What all parts of a run know about the sink's folder, and the errors that they raise about it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace

from file_sink.errors import FolderNotReplaced, FolderTaken, FolderUnsuitable, ManifestDamaged
from file_sink.filesystems.tree import Tree
from file_sink.layout import Places
from file_sink.manifests import Manifest, Manifests, RunCommit
from file_sink.runs.own_reads import OwnReads
from file_sink.settings import Settings
from windowed_base.contracts import SinkContext
from windowed_base.messages.caller import sink_phrase, words
from windowed_base.messages.errors import Fenced, NotHeld, RecordTorn
from windowed_base.model.wiring import Held, SinkIdentity


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenFolder:
    """The folder or single file of an open FileSink, and the run that writes it."""

    tree: Tree
    places: Places
    settings: Settings
    identity: SinkIdentity
    context: SinkContext
    reads: OwnReads

    def of_batch_run(self, key: str | None) -> OpenFolder:
        """Return the same folder with the ledger of a batch run, or with None that of its job."""
        return replace(self, places=replace(self.places, batch_run=key))

    def open_manifests(self) -> Manifests:
        """Return the ledger, without reading or creating it."""
        return Manifests(self.tree.records(self.places.staging), self.fenced)

    @contextmanager
    def reading_ledger(self) -> Iterator[None]:
        """Report a torn manifest as ManifestDamaged."""
        try:
            yield
        except RecordTorn as torn:
            raise ManifestDamaged(
                sink=self.context.sink, where=self.places.staging_root, reason=torn
            ) from torn

    def pass_entry_to_run(self, commit: Manifest, run: RunCommit) -> None:
        """Copy the entry of a batch run that has committed among its job's manifests to its own."""
        manifests = self.of_batch_run(run.key).open_manifests()
        # If it is fenced, another driver has done the same.
        with closing(manifests), suppress(Fenced):
            with self.reading_ledger():
                newest = manifests.newest()
            if newest is not None and newest.number < run.number:
                manifests.move(newest, run.as_own_manifest(commit))

    def refresh_cache(self) -> None:
        """Renew Spark's cached frames of the folder."""
        self.reads.refresh(self.context.spark)

    # ------------------------------------------------------------------------
    # Messages

    def name_window(self, window_id: int) -> str:
        """Return the caller's words for a window, such as "window 42"."""
        return words().numbered(window_id, self.context.sink)

    def describe_entry(self, held: Held | None) -> str:
        """Say which window a ledger entry holds, and who has written it."""
        if held is None:
            return f"no {words().window}"
        identity = f"{held.identity.target}, {held.identity.mode}"
        return f"{self.name_window(held.window_id)} of {words().driver} {held.run_id} ({identity})"

    def describe_ledger(self, held: Held | None) -> str:
        """Say in a clause where the sink's ledger is."""
        return f"the ledger of {sink_phrase(self.context.sink)} is at {self.describe_entry(held)}"

    def fenced(self, evidence: str) -> Fenced:
        """Build the error for a driver that another one has overtaken."""
        return Fenced(pipeline=self.context.pipeline, evidence=evidence)

    def ledger_moved(self, held: Held | None, expected_window: int) -> Fenced:
        """Build the error for a ledger that is not at the expected window."""
        return self.fenced(f"{self.describe_ledger(held)}, not {self.name_window(expected_window)}")

    def not_held(self, window_id: int, reason: object) -> NotHeld:
        """Build the error for a window that is certainly not committed."""
        return NotHeld(sink=self.context.sink, window_id=window_id, reason=reason)

    def taken(self, reason: str, remedy: str) -> FolderTaken:
        """Build the error for a folder that has somebody else's files or ledger."""
        return FolderTaken(
            sink=self.context.sink, path=self.places.path, reason=reason, remedy=remedy
        )

    def unsuitable(self, reason: str, remedy: str) -> FolderUnsuitable:
        """Build the error for a folder that the sink cannot write."""
        return FolderUnsuitable(
            sink=self.context.sink, path=self.places.path, reason=reason, remedy=remedy
        )

    def not_replaced(self, reason: str, remedy: str) -> FolderNotReplaced:
        """Build the error for an overwrite that is refused."""
        return FolderNotReplaced(
            sink=self.context.sink, path=self.places.path, reason=reason, remedy=remedy
        )
