"""The snapshots in one reading of an Iceberg table's metadata, as versions and commits."""

from __future__ import annotations

import hashlib
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

import pyarrow
from pyiceberg.manifest import ManifestFile
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot

from windowed_addons.lakes.fields import UnreadableError

from ..table import BEFORE_FIRST, Commit, Head, RangeTest, Version, VersionGone
from .columns import Columns
from .files import FileChange, Files, as_pieces, net_changes
from .manifests import Manifests
from .pieces import FilePiece, Storage

_REMOVALS = ("deleted-data-files", "added-delete-files", "removed-delete-files")
# These begin a key in the summaries of Iceberg's Java library and of the kit's sink. Both leave
# no snapshot from the middle of a transaction in the snapshot log, as pyiceberg does.
_EXACT_LOGGERS = ("iceberg-version", "spark.", "flink.", "trino", "windowed.")


class Link(NamedTuple):
    """A snapshot between its neighbours. `parent` is None if it has expired, or if `is_first`."""

    parent: Snapshot | None
    snapshot: Snapshot
    child: Snapshot | None
    is_first: bool


class History:
    """Answers for the branch main. The methods are those of `Table`."""

    def __init__(
        self,
        metadata: TableMetadata,
        manifests: Manifests,
        storage: Storage,
        hidden_history: str | None = None,
    ) -> None:
        self._storage = storage
        self._hidden_history = hidden_history
        self.metadata = metadata
        self._columns = Columns(metadata)
        self._manifests = manifests
        self._files = Files(metadata, manifests)
        self._by_id: dict[int | None, Snapshot] = {s.snapshot_id: s for s in metadata.snapshots}
        self._current_since_ms: dict[int, int] = {}
        for entry in metadata.snapshot_log:
            self._current_since_ms.setdefault(entry.snapshot_id, entry.timestamp_ms)
        self._metadata_times_ms = sorted(entry.timestamp_ms for entry in metadata.metadata_log)

    # ------------------------------------------------------------------------
    # Versions

    def head(self) -> Head:
        """Return the current snapshot, marked with a digest of its manifests."""
        version = BEFORE_FIRST
        if self.metadata.current_snapshot_id is not None:
            snapshot = self._snapshot(self.metadata.current_snapshot_id)
            version = _version(snapshot)._replace(mark=_digest(self._manifests.of(snapshot)))
        return Head(
            table_id=table_id(self.metadata),
            version=version,
            columns=self._columns.schema(),
            key=self._columns.key(),
            hidden_history=self._hidden_history,
        )

    def version(self, number: int) -> Version:
        """Return the current snapshot or one of its ancestors."""
        for snapshot in self._ancestors(self.metadata.current_snapshot_id):
            if snapshot.snapshot_id == number:
                return _version(snapshot)
        raise VersionGone(f"snapshot {number} is not in the table's history")

    def version_before(self, time_us: int) -> Version:
        """Go by when a snapshot became current, which on a branch is later than its own time."""
        oldest = None
        since_ms = None
        for oldest in self._ancestors(self.metadata.current_snapshot_id):
            if since_ms is None or not self._is_in_logged_time(oldest):
                since_ms = oldest.timestamp_ms
            since_ms = self._current_since_ms.get(oldest.snapshot_id, since_ms)
            if since_ms * 1000 < time_us:
                return _version(oldest)
        if oldest is None or self._follows(oldest, BEFORE_FIRST):
            return BEFORE_FIRST
        raise VersionGone(f"the snapshots before {oldest.snapshot_id} have expired")

    def _is_in_logged_time(self, snapshot: Snapshot) -> bool:
        log = self.metadata.snapshot_log
        return bool(log) and log[0].timestamp_ms <= snapshot.timestamp_ms

    def columns_of(self, version: Version) -> pyarrow.Schema:
        """Return the columns that a snapshot was written with."""
        if version.number != BEFORE_FIRST.number:
            return self._written_columns(self._snapshot(version.number))
        ancestors = list(self._ancestors(self.metadata.current_snapshot_id))
        return self._written_columns(ancestors[-1]) if ancestors else self._columns.schema()

    def _written_columns(self, snapshot: Snapshot) -> pyarrow.Schema:
        """The kit's sink commits before it knows the columns. Their first schema stands in."""
        ids = [snapshot.schema_id, *(schema.schema_id for schema in self.metadata.schemas)]
        return next(filter(len, map(self._columns.schema, ids)), pyarrow.schema([]))

    def _snapshot(self, number: int) -> Snapshot:
        if number not in self._by_id:
            raise VersionGone(f"snapshot {number} has expired")
        return self._by_id[number]

    def _ancestors(self, number: int | None) -> Iterator[Snapshot]:
        while snapshot := self._by_id.get(number):
            yield snapshot
            number = snapshot.parent_snapshot_id

    # ------------------------------------------------------------------------
    # Commits

    def commits(self, after: Version, until: Version) -> Iterator[Commit]:
        """Yield the commits, oldest first. The last one keeps the mark of `until`."""
        for link in self._links(after, until):
            commit = self._describe(link)
            yield replace(commit, version=until) if link.child is None else commit

    def _links(self, after: Version, until: Version) -> list[Link]:
        """Return the snapshots that lead from one version to another, oldest first."""
        if after.number == until.number:
            return []
        if until.number == BEFORE_FIRST.number:
            raise VersionGone("the table was replaced with an empty one")
        chain = []
        for snapshot in self._ancestors(self._snapshot(until.number).snapshot_id):
            chain.append(snapshot)
            if snapshot.parent_snapshot_id == after.number:
                break
        chain.reverse()
        if not self._follows(chain[0], after):
            raise VersionGone(self._explain_gap(after))
        parents = [self._by_id.get(after.number), *chain[:-1]]
        children = [*chain[1:], None]
        is_from_start = after.number == BEFORE_FIRST.number
        return [
            Link(parent, snapshot, child, is_first=is_from_start and parent is None)
            for parent, snapshot, child in zip(parents, chain, children, strict=True)
        ]

    def _follows(self, snapshot: Snapshot, version: Version) -> bool:
        """Tell whether a snapshot was committed on top of this version's files.

        pyiceberg erases the id of a parent that expires. Then only the manifests can tell.
        """
        if snapshot.parent_snapshot_id == version.number:
            return True
        manifests = self._manifests.of(snapshot)
        inherited = [
            manifest
            for manifest in manifests
            if manifest.added_snapshot_id != snapshot.snapshot_id or manifest.existing_files_count
        ]
        if version.number == BEFORE_FIRST.number:
            is_first = snapshot.parent_snapshot_id is None and not _removes_files(snapshot)
            return not inherited and (is_first or _is_append(snapshot))
        return _is_append(snapshot) and _digest(inherited) == version.mark

    def _explain_gap(self, after: Version) -> str:
        if self._hidden_history:
            return "its newest snapshot is not just an append to the last one that was read"
        if after.number == BEFORE_FIRST.number:
            return "the table's first snapshots have expired"
        if after.number not in self._by_id:
            return f"snapshot {after.number} has expired"
        on_main = {each.snapshot_id for each in self._ancestors(self.metadata.current_snapshot_id)}
        if any(each.snapshot_id in on_main for each in self._ancestors(after.number)):
            return f"the table was rolled back to before snapshot {after.number}"
        return f"the table was replaced, or the snapshots after {after.number} have expired"

    def _describe(self, link: Link) -> Commit:
        """Describe a snapshot. Its manifests are read only if its summary does not say enough."""
        snapshot = link.snapshot
        commit = Commit(
            version=_version(snapshot),
            kind="append" if _is_append(snapshot) else "change",
            operation=_operation(snapshot),
            size_bytes=_total(snapshot, "added-files-size", "removed-files-size"),
            row_count=_total(snapshot, "added-records", "deleted-records"),
            columns=None if self._keeps_columns(link) else self._written_columns(snapshot),
        )
        if not commit.size_bytes or link.parent is None or commit.operation == "replace":
            files = [change.file for change in self._changes(link)]
            commit = replace(
                commit,
                kind=commit.kind if files else "none",
                size_bytes=sum(file.size_bytes for file in files),
                row_count=sum(file.row_count for file in files),
            )
        deleted = _total(snapshot, "added-position-deletes", "added-equality-deletes")
        if commit.kind != "change":
            return commit
        row_count = (commit.row_count or 0) + deleted
        return replace(commit, row_count=row_count, is_partial=self._may_be_partial(link))

    def _keeps_columns(self, link: Link) -> bool:
        """A writer that has missed a new column names an older schema, but drops nothing."""
        if link.parent is None or link.snapshot.schema_id is None:
            return False
        if link.parent.schema_id == link.snapshot.schema_id:
            return True
        ids = self._columns.field_ids
        lacking = ids(link.parent.schema_id) - ids(link.snapshot.schema_id)
        return not lacking.isdisjoint(ids())

    def _may_be_partial(self, link: Link) -> bool:
        """An overwrite by pyiceberg is a delete and then an append, in one metadata file."""
        if link.child is None:
            return False
        snapshot = link.snapshot
        if any(key.startswith(_EXACT_LOGGERS) for key in _summary(snapshot)):
            is_logged = snapshot.snapshot_id in self._current_since_ms
            return not is_logged and self._is_in_logged_time(snapshot)
        times = self._metadata_times_ms
        return bisect_left(times, snapshot.timestamp_ms) >= bisect_left(
            times, link.child.timestamp_ms
        )

    # ------------------------------------------------------------------------
    # Files

    def files(self, version: Version, tests: Mapping[int, RangeTest]) -> list[FilePiece]:
        """Return the files of a version, except those whose bounds fail the test of a field."""
        if version.number == BEFORE_FIRST.number:
            return []
        self._manifests.keep_ranges({number: self._columns.type_name(number) for number in tests})
        changes = self._files.all_of(self._snapshot(version.number), tests)
        return as_pieces(changes, self._columns, self._storage)

    def difference(self, after: Version, until: Version) -> list[FilePiece]:
        """Return what the commits between two versions have changed, in their order."""
        links = self._links(after, until)
        changes = net_changes(change for link in links for change in self._changes(link))
        return as_pieces(changes, self._columns, self._storage)

    def _changes(self, link: Link) -> list[FileChange]:
        snapshot = link.snapshot
        number = snapshot.snapshot_id
        if _operation(snapshot) == "replace" and not link.is_first:
            return []
        if link.parent is None and not link.is_first:
            if not _is_append(snapshot):
                raise VersionGone(f"the snapshot before {number} has expired")
            return self._files.appended(snapshot)
        changes = self._files.changed(link.parent, snapshot)
        if _is_append(snapshot) and any(change.before is not None for change in changes):
            raise UnreadableError(f"snapshot {number} is called an append, but it removes rows")
        return changes


def table_id(metadata: TableMetadata) -> str:
    """Return the table's UUID. Format version 1 may have none, and pyiceberg then invents one."""
    has_uuid = "table_uuid" in metadata.model_fields_set
    return str(metadata.table_uuid) if has_uuid else metadata.location


def _version(snapshot: Snapshot) -> Version:
    return Version(snapshot.snapshot_id, snapshot.timestamp_ms * 1000)


def _digest(manifests: Iterable[ManifestFile]) -> str:
    paths = sorted(manifest.manifest_path for manifest in manifests)
    return hashlib.sha256("\n".join(paths).encode()).hexdigest()[:32]


def _summary(snapshot: Snapshot) -> Mapping[str, str]:
    return {} if snapshot.summary is None else snapshot.summary.additional_properties


def _total(snapshot: Snapshot, *keys: str) -> int:
    return sum(int(_summary(snapshot).get(key, 0)) for key in keys)


def _operation(snapshot: Snapshot) -> str:
    return "overwrite" if snapshot.summary is None else str(snapshot.summary.operation.value)


def _removes_files(snapshot: Snapshot) -> bool:
    return _total(snapshot, "deleted-data-files") > 0


def _is_append(snapshot: Snapshot) -> bool:
    return _operation(snapshot) == "append" and not _total(snapshot, *_REMOVALS)
