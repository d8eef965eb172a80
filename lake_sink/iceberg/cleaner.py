"""Expires an Iceberg table's snapshots, and finds the files that the others do not need.

pyiceberg 0.12's own expiry deletes no files, and ignores the retention of branches.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from posixpath import basename
from typing import Any

from pyiceberg.catalog import MetastoreCatalog
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table, update
from pyiceberg.table.snapshots import Snapshot

from lake_sink.iceberg import history
from lake_sink.iceberg.commands import describe_call
from lake_sink.iceberg.listing import list_files
from lake_sink.iceberg.ownership import find_other_owner
from lake_sink.iceberg.snapshots import FILES_FROM
from lake_sink.maintenance.cleaner import Cleaner
from lake_sink.maintenance.marks import Mark, read_mark
from windowed_base.retries.waiting import current_waits

# Expired data is worth a line from this share of the table's current size, or from so many bytes.
_KEPT_SHARE_TOLD = 0.5
_KEPT_BYTES_TOLD = 2**30
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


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
        # `unused_files` finds other programs' old snapshots, and the data that only they need.
        self._left_by_others: list[Snapshot] = []
        self._kept_bytes = 0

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
        left = history.left_by_others(self._table.metadata)
        left_ids = {snapshot.snapshot_id for snapshot in left}
        versions, snapshots = self._split_history(left_ids)
        names: set[str] = set()
        kept_bytes = 0
        for snapshot in (*snapshots, *left):
            if current_waits().is_stopping:
                return
            sizes = self._add_names(snapshot, names)
            if snapshot.snapshot_id in left_ids:
                kept_bytes += sum(size for name, size in sizes if not _has_version(name, versions))
        self._left_by_others = left
        self._kept_bytes = kept_bytes
        io = self._table.io
        provider = self._table.location_provider()
        for folder in {provider.data_path, provider.metadata_path}:
            for path in list_files(io, folder):
                is_used = basename(path) in names or _has_version(path, versions)
                if path.endswith((".parquet", ".avro")) and not is_used:
                    yield path

    def _split_history(self, left_out: set[int]) -> tuple[set[int], list[Snapshot]]:
        """Return the versions whose marked files all stay, and the snapshots that must be read.

        A snapshot of the kit has only files of its parent, and new ones whose marks its summary
        gives. So a long history takes no more reading than a short one.
        """
        metadata = self._table.metadata
        retained = history.list_ids(metadata) - left_out
        versions: set[int] = set()
        to_read = []
        for snapshot in (each for each in metadata.snapshots if each.snapshot_id in retained):
            first = history.summary(snapshot).get(FILES_FROM)
            if first is None or snapshot.parent_snapshot_id not in retained:
                to_read.append(snapshot)
            else:
                versions.update(range(int(first), snapshot.sequence_number or 0))
        return versions, to_read

    def _add_names(self, snapshot: Snapshot, names: set[str]) -> list[tuple[str, int]]:
        """Add the names of a snapshot's files, and return the new data files with their sizes."""
        sizes = []
        names.add(basename(snapshot.manifest_list))
        for manifest in snapshot.manifests(self._table.io):
            if basename(manifest.manifest_path) not in names:
                names.add(basename(manifest.manifest_path))
                for entry in manifest.fetch_manifest_entry(self._table.io):
                    name = basename(entry.data_file.file_path)
                    if name not in names:
                        names.add(name)
                        sizes.append((name, entry.data_file.file_size_in_bytes))
        return sizes

    def describe_kept_data(self) -> str | None:
        """Give the size of the data files that only other programs' old snapshots need."""
        snapshot = self._table.current_snapshot()
        if snapshot is None or not self._kept_bytes:
            return None
        current_bytes = int(history.summary(snapshot).get("total-files-size", 0))
        if self._kept_bytes < min(current_bytes * _KEPT_SHARE_TOLD, _KEPT_BYTES_TOLD):
            return None
        return (
            f"Other programs' snapshots that are past the retention ({len(self._left_by_others):,}"
            f" of them) keep {_describe_size(self._kept_bytes)} of expired data files. This job"
            " expires only the kit's snapshots. Once the others are expired too, its next clean-up"
            f" deletes the files that it has written, and {self.own_command} deletes the rest."
            " If no program needs those snapshots, expire them. To do so,"
            f" {self._describe_expiry()}"
        )

    def _describe_expiry(self) -> str:
        """A time is shorter than a list of ids, but pyiceberg then spares only refs' heads."""
        metadata = self._table.metadata
        ids = [snapshot.snapshot_id for snapshot in self._left_by_others]
        end_ms = max(snapshot.timestamp_ms for snapshot in self._left_by_others) + 1
        older_ids = {each.snapshot_id for each in metadata.snapshots if each.timestamp_ms < end_ms}
        head_ids = {ref.snapshot_id for ref in metadata.refs.values()}
        call = "maintenance.expire_snapshots().{}.commit()"
        # A branch may have another head by the time that the user runs the command.
        branches = [ref for ref in metadata.refs.values() if ref.snapshot_ref_type == "branch"]
        if len(branches) > 1 or older_ids - head_ids != set(ids):
            return describe_call(self._table, call.format(f"by_ids({ids})"))
        end = (_EPOCH + timedelta(milliseconds=end_ms)).isoformat(timespec="milliseconds")
        choice = f'older_than(datetime.fromisoformat("{end}"))'
        return describe_call(self._table, call.format(choice), "from datetime import datetime; ")

    def delete(self, paths: Sequence[str]) -> None:
        """Delete data files, manifests and manifest lists."""
        for path in paths:
            with suppress(FileNotFoundError):
                self._table.io.delete(path)


def _has_version(path: str, versions: set[int]) -> bool:
    mark = read_mark(path)
    return mark is not None and mark.version in versions


def _describe_size(size: int) -> str:
    units = (("GiB", 2**30), ("MiB", 2**20))
    unit, unit_size = next((each for each in units if size >= each[1]), ("KiB", 2**10))
    return f"{size / unit_size:,.1f} {unit}"
