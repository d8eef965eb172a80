"""Storage: the place of a window log."""

from __future__ import annotations

from collections.abc import Sequence

from windowed_base.contracts.base import (
    Interface,
    required,
)
from windowed_base.model.driver_paths import DriverPath
from windowed_base.model.findings import Findings


class Storage(Interface):
    """A folder of durable records, in which the window log is kept.

    A record's name is a single path component. A change is durable when its method returns. If the
    method raises, the change may or may not have happened. An I/O error must be raised as such and
    never be reported as a missing record.

    Attributes:
        folder: The absolute path or URL, if the records are files. No input may read it.
        mirror: The storage of the log's replica, which has every record, if there is one.
        paths_on_driver: The local folder or file that has its records, without the replica.
    """

    folder: str | None = None
    mirror: Storage | None = None
    paths_on_driver: Sequence[DriverPath] = ()

    @required
    def read(self, name: str) -> bytes:
        """Return the whole record, or raise RecordNotFound."""

    @required
    def create(self, name: str, data: bytes) -> None:
        """Create a record atomically. Exactly one creator wins; the others get RecordExists."""

    @required
    def list(self) -> list[str]:
        """Return the sorted names of the records, without subfolders and unfinished records."""

    @required
    def rename(self, source: str, target: str) -> None:
        """Move a record to a free name, or raise RecordExists or RecordNotFound."""

    @required
    def delete(self, name: str, *, durable: bool = True) -> None:
        """Delete a record if it exists. Unless `durable`, it may reappear after a power cut."""

    @required
    def sync(self, name: str | None = None) -> None:
        """Make a record, or the listing, durable in case its writer died before doing so."""

    @required
    def within(self, folder: str) -> Storage:
        """Return the storage of a subfolder, which is created with its first record."""

    @required
    def describe(self) -> str:
        """Return the location for messages, without secrets."""

    @required
    def close(self) -> None:
        """Release connections and locks. Idempotent. The next call reopens the storage (I7)."""

    def preflight(self, findings: Findings) -> None:
        """Add to a check what would keep records from being written. It must change nothing."""
        if self.folder is None:
            findings.add("unchecked", f"The right to write to {self.describe()} was not tried.")
        else:
            findings.need_folder(self.folder)
        if self.mirror is not None:
            Storage.adapt(self.mirror).preflight(findings)

    def for_pipeline(self, pipeline: str) -> Storage | None:
        """Return one pipeline's part of a location that pipelines share, without any I/O.

        The default, None, means that this storage is already the place of a single log.
        """
        return None
