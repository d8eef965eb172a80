"""Writes the manifests of an Iceberg table's next snapshot.

pyiceberg 0.12's own transactions cannot make a snapshot that only joins files. They also reset the
retention of the branch main, and take minutes to remove files from some hundred partitions.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from pyiceberg.manifest import (
    DataFile,
    DataFileContent,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    write_manifest,
    write_manifest_list,
)
from pyiceberg.schema import Schema
from pyiceberg.table import Table
from pyiceberg.table.snapshots import (
    Operation,
    Snapshot,
    Summary,
    UpdateMetrics,
    update_snapshot_summaries,
)

from lake_sink.errors import NeedsSpark
from lake_sink.maintenance.marks import Mark, read_mark

# In a snapshot's summary, this is the lowest version in the marks of the files that it adds.
FILES_FROM = "windowed.files-from"
# Each append adds a manifest. So many small ones are merged into one.
_MERGE_COUNT = 16
# A manifest with so many files is not merged again, which keeps a merge in Python short.
_MANIFEST_FILES = 200


def needs_spark(table: Table, reason: str) -> NeedsSpark:
    """Build the error for a feature that the library cannot write, or would not leave intact."""
    name = f"Iceberg table {'.'.join(table.name())}"
    return NeedsSpark(table=name, reason=reason, uuid=str(table.metadata.table_uuid))


class NextSnapshot:
    """The files that one commit adds to the table's current snapshot, and those that it removes."""

    def __init__(self, table: Table, mark: Mark) -> None:
        self._mark = mark
        self.added: list[DataFile] = []
        self._removed: dict[str, DataFile] = {}
        self._table, self._metadata = table, table.metadata
        self._parent = table.current_snapshot()
        self._id = table.metadata.new_snapshot_id()
        self._compression: Any = table.properties.get("write.avro.compression-codec", "gzip")
        manifests = self._parent.manifests(table.io) if self._parent else []
        self._manifests = [m for m in manifests if m.has_added_files() or m.has_existing_files()]
        self._entries: dict[str, list[ManifestEntry]] = {}

    def entries(self) -> Iterator[ManifestEntry]:
        """Yield the data files and delete files of the current snapshot."""
        for manifest in self._manifests:
            yield from self._read(manifest)

    def _read(self, manifest: ManifestFile) -> list[ManifestEntry]:
        if manifest.manifest_path not in self._entries:
            self._entries[manifest.manifest_path] = manifest.fetch_manifest_entry(self._table.io)
        return self._entries[manifest.manifest_path]

    def remove(self, file: DataFile) -> None:
        """Remove a data file that `entries` has yielded."""
        self._removed[file.file_path] = file

    def remove_paths(self, paths: set[str]) -> None:
        """Remove the data files that have these paths."""
        for entry in self.entries():
            if entry.data_file.file_path in paths:
                self.remove(entry.data_file)

    def remove_all(self) -> None:
        """Remove all rows. Delete files may stay, because they apply to no later data file."""
        for entry in self.entries():
            if entry.data_file.content == DataFileContent.DATA:
                self.remove(entry.data_file)

    def write(self, properties: Mapping[str, str], *, keeps_rows: bool = False) -> Snapshot:
        """Write the manifests and their list, and return the snapshot for a commit."""
        manifests, sequence = list(self._next_manifests()), self._metadata.next_sequence_number()
        parent_id = None if self._parent is None else self._parent.snapshot_id
        output = self._output(f"snap-{self._id}-0-{uuid.uuid4()}-{self._mark}.avro")
        with write_manifest_list(
            2, output, self._id, parent_id, sequence, self._compression
        ) as writer:
            writer.add_manifests(manifests)
        return Snapshot.model_validate(
            {
                "snapshot-id": self._id,
                "parent-snapshot-id": parent_id,
                "sequence-number": sequence,
                "manifest-list": output.location,
                "summary": self._summary(properties, keeps_rows),
                "schema-id": self._metadata.current_schema_id,
            }
        )

    def _summary(self, properties: Mapping[str, str], keeps_rows: bool) -> Summary:
        metrics = UpdateMetrics()
        for file in self.added:
            metrics.add_file(file)
        for file in self._removed.values():
            metrics.remove_file(file)
        marks = [self._mark, *(read_mark(file.file_path) for file in self.added)]
        first = min(mark.version for mark in marks if mark is not None)
        properties = {**properties, FILES_FROM: str(first)}
        changes = Summary(Operation.OVERWRITE, **metrics.to_dict(), **properties)
        totals = update_snapshot_summaries(changes, self._parent.summary if self._parent else None)
        operation = Operation.APPEND
        if self._removed:
            operation = Operation.REPLACE if keeps_rows else Operation.OVERWRITE
        return Summary(operation, **totals.additional_properties)

    def _next_manifests(self) -> Iterator[ManifestFile]:
        spec_id, merged = self._metadata.default_spec_id, self._to_merge()
        if self.added:
            yield self._write_manifest(spec_id, self.added, ())
        if merged:
            yield self._write_manifest(spec_id, (), [e for m in merged for e in self._read(m)])
        for manifest in (each for each in self._manifests if each not in merged):
            entries = self._read(manifest) if self._removed else []
            if any(entry.data_file.file_path in self._removed for entry in entries):
                yield self._write_manifest(manifest.partition_spec_id, (), entries)
            else:
                yield manifest

    def _to_merge(self) -> list[ManifestFile]:
        if self._metadata.properties.get("commit.manifest-merge.enabled", "").lower() == "false":
            return []
        small = [
            each
            for each in self._manifests
            if each.content == ManifestContent.DATA
            and each.partition_spec_id == self._metadata.default_spec_id
            and (each.added_files_count or 0) + (each.existing_files_count or 0) < _MANIFEST_FILES
        ]
        return small[:_MANIFEST_FILES] if len(small) >= _MERGE_COUNT else []

    def _write_manifest(
        self, spec_id: int, added: Sequence[DataFile], entries: Sequence[ManifestEntry]
    ) -> ManifestFile:
        spec, schema = self._metadata.specs()[spec_id], self._schema_of(spec_id)
        output = self._output(f"{uuid.uuid4()}-{self._mark}-m0.avro")
        with write_manifest(2, spec, schema, output, self._id, self._compression) as writer:
            for file in added:
                status = ManifestEntryStatus.ADDED
                writer.add(ManifestEntry.from_args(status=status, data_file=file))
            for entry in entries:
                if entry.data_file.file_path in self._removed:
                    writer.delete(entry)
                else:
                    writer.existing(entry)
        return writer.to_manifest_file()

    def _schema_of(self, spec_id: int) -> Schema:
        """Return the newest schema with a partitioning's columns, which may have been dropped."""
        sources = {field.source_id for field in self._metadata.specs()[spec_id].fields}
        for schema in (self._metadata.schema(), *reversed(self._metadata.schemas)):
            if sources <= schema.field_ids:
                return schema
        raise needs_spark(self._table, "it has files that are partitioned by a dropped column")

    def _output(self, name: str) -> Any:
        location = self._table.location_provider().new_metadata_location(name)
        return self._table.io.new_output(location)
