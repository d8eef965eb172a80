"""Expires an Iceberg table's snapshots, and finds the files that the others do not need.

pyiceberg 0.12's own expiry deletes no files, and ignores the retention of branches.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from posixpath import basename
from typing import Any

from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table, update
from pyiceberg.table.snapshots import Snapshot

from lake_sink.iceberg import history
from lake_sink.iceberg.listing import list_files
from lake_sink.iceberg.ownership import find_other_owner
from lake_sink.iceberg.snapshots import FILES_FROM
from lake_sink.maintenance.cleaner import Cleaner
from lake_sink.maintenance.marks import Mark, read_mark
from windowed_base.retries.waiting import current_waits


class IcebergCleaner(Cleaner):
    """The history and the files of an Iceberg table.

    Args:
        commit: Sends updates on the condition that the table is unchanged, and moves `table` on.
        known_ids: The snapshots that the sink saw at its last commit, and has not expired.
    """

    own_command = "remove_orphan_files"

    def __init__(
        self, table: Table, mark: Mark, commit: Callable[[Sequence[Any]], None], known_ids: set[int]
    ) -> None:
        super().__init__(table.properties, mark)
        self._table = table
        self._commit = commit
        self._known_ids = known_ids

    def find_obstacle(self) -> str | None:
        """Also require the table's consent, the ownership of its location and its whole history."""
        if not history.may_delete(self._table.metadata):
            return "It has the property gc.enabled=false."
        obstacle = super().find_obstacle() or find_other_owner(self._table)
        if obstacle is None and not self._has_whole_history():
            return (
                "Its catalog does not show all of its snapshots. If the catalog's settings have"
                " snapshot-loading-mode, remove that."
            )
        return obstacle

    def _has_whole_history(self) -> bool:
        """A snapshot that is missing from the catalog's answer may still need its files."""
        table = self._table
        existing_ids = set(self._known_ids)
        # Any other catalog makes its answer itself, and may leave out what the file has.
        if not isinstance(table.catalog, MetastoreCatalog):
            stored = FromInputFile.table_metadata(table.io.new_input(table.metadata_location))
            existing_ids |= history.list_ids(stored)
        return existing_ids <= history.list_ids(table.metadata)

    def retention_s(self) -> float | None:
        """Return the retention of the branch main."""
        metadata = self._table.metadata
        return history.retention_ms(metadata) / 1000 if history.is_policy_clear(metadata) else None

    def own_retention_s(self, name: str) -> float | None:
        """Read a number of milliseconds."""
        text = self.properties.get(name, "")
        return int(text) / 1000 if text.isdecimal() else None

    def retention_properties(self, seconds: int) -> dict[str, str]:
        """Return the greatest age of snapshots."""
        return {history.MAX_AGE: str(seconds * 1000)}

    def set_properties(self, properties: Mapping[str, str]) -> None:
        """Commit the properties without a snapshot."""
        self._commit([update.SetPropertiesUpdate(updates=dict(properties))])

    def commit_time_s(self, version: int) -> float | None:
        """Look for the snapshot with this sequence number."""
        for snapshot in self._table.snapshots():
            if snapshot.sequence_number == version:
                return snapshot.timestamp_ms / 1000
        return None

    def file_count(self) -> int:
        """Return the total in the current snapshot's summary."""
        snapshot = self._table.current_snapshot()
        return int(history.summary(snapshot).get("total-data-files", 0)) if snapshot else 0

    def expire_history(self) -> None:
        """Remove the kit's old snapshots in one commit."""
        if expired := history.past_retention(self._table.metadata):
            self._commit([history.Expiry.of(expired)])

    def unused_files(self) -> Iterator[str]:
        """Compare names only, because a catalog and a listing may spell a folder differently."""
        versions, snapshots = self._split_history()
        names: set[str] = set()
        for snapshot in snapshots:
            if current_waits().is_stopping:
                return
            self._add_names(snapshot, names)
        io = self._table.io
        provider = self._table.location_provider()
        for folder in {provider.data_path, provider.metadata_path}:
            for path in list_files(io, folder):
                mark = read_mark(path)
                is_used = basename(path) in names or (mark is not None and mark.version in versions)
                if path.endswith((".parquet", ".avro")) and not is_used:
                    yield path

    def _split_history(self) -> tuple[set[int], list[Snapshot]]:
        """Return the versions whose marked files all stay, and the snapshots that must be read.

        A snapshot of the kit has only files of its parent, and new ones whose marks its summary
        gives. So a long history takes no more reading than a short one.
        """
        metadata = self._table.metadata
        retained = {snapshot.snapshot_id for snapshot in metadata.snapshots}
        versions: set[int] = set()
        to_read = []
        for snapshot in metadata.snapshots:
            first = history.summary(snapshot).get(FILES_FROM)
            if first is None or snapshot.parent_snapshot_id not in retained:
                to_read.append(snapshot)
            else:
                versions.update(range(int(first), snapshot.sequence_number or 0))
        return versions, to_read

    def _add_names(self, snapshot: Snapshot, names: set[str]) -> None:
        names.add(basename(snapshot.manifest_list))
        for manifest in snapshot.manifests(self._table.io):
            if basename(manifest.manifest_path) not in names:
                names.add(basename(manifest.manifest_path))
                entries = manifest.fetch_manifest_entry(self._table.io)
                names.update(basename(entry.data_file.file_path) for entry in entries)

    def delete(self, paths: Sequence[str]) -> None:
        """Delete data files, manifests and manifest lists."""
        for path in paths:
            with suppress(FileNotFoundError):
                self._table.io.delete(path)
