"""Finds the data files that commits have changed, and the deletes that apply to each.

A commit is the difference of two lists of manifests, so the manifests that both have are not read.
There are two exceptions: the deletes of a removed file, and the data files of a new delete.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from pyiceberg.manifest import ManifestFile
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot

from windowed_addons.lakes.fields import UnreadableError
from windowed_addons.lakes.iceberg.reading import StoredFile

from ..table import RangeTest
from .columns import Columns
from .manifests import Entry, Manifests, lists_deletes
from .pieces import Delete, FilePiece, Storage


class NotParquetError(UnreadableError):
    """A file is in one of Iceberg's other formats."""


class FileChange(NamedTuple):
    """A data file with its deletes in two snapshots. None means that the snapshot lacks it."""

    file: Entry
    before: frozenset[Entry] | None
    after: frozenset[Entry] | None


class Files:
    """The files of a table's snapshots."""

    def __init__(self, metadata: TableMetadata, manifests: Manifests) -> None:
        self._manifests = manifests
        # An equality delete in one of these partitions applies to the whole table.
        self._global = {
            repr((spec.spec_id, (None,) * len(spec.fields)))
            for spec in metadata.partition_specs
            if all(str(field.transform) == "void" for field in spec.fields)
        }

    def all_of(self, snapshot: Snapshot, tests: Mapping[int, RangeTest]) -> list[FileChange]:
        """Return a snapshot's data files as added ones, unless their bounds fail a field's test."""
        data, deletes = self._split(snapshot)
        files = self._manifests.entries(data)
        for number, test in tests.items():
            files = [f for f in files if number not in f.ranges or test(*f.ranges[number])]
        _refuse_repeats(files)
        return [FileChange(file, None, self._deletes_of(file, deletes)) for file in files]

    def appended(self, snapshot: Snapshot) -> list[FileChange]:
        """Return the files of an append, without the help of its parent."""
        data, deletes = self._split(snapshot)
        own = (manifest for manifest in data if manifest.added_snapshot_id == snapshot.snapshot_id)
        return [
            FileChange(file, None, self._deletes_of(file, deletes))
            for file in _in_order(self._manifests.entries(own))
            if file.added_in == snapshot.snapshot_id
        ]

    def changed(self, parent: Snapshot | None, snapshot: Snapshot) -> list[FileChange]:
        """Return the files that a commit adds or removes, or whose deletes it changes."""
        old_data, old_deletes = ([], []) if parent is None else self._split(parent)
        data, deletes = self._split(snapshot)
        removed, added = self._compare(old_data, data)
        lifted, imposed = self._compare(old_deletes, deletes)
        changes = (
            FileChange(
                file,
                before=None if file in added else self._deletes_of(file, old_deletes),
                after=None if file in removed else self._deletes_of(file, deletes),
            )
            for file in _in_order({*removed, *added, *self._targets(lifted | imposed, data)})
        )
        return [change for change in changes if change.before != change.after]

    def _split(self, snapshot: Snapshot) -> tuple[list[ManifestFile], list[ManifestFile]]:
        """Return the manifests of data files, and those of deletes."""
        manifests = self._manifests.of(snapshot)
        data = [manifest for manifest in manifests if not lists_deletes(manifest)]
        return data, list(filter(lists_deletes, manifests))

    def _compare(
        self, old: Sequence[ManifestFile], new: Sequence[ManifestFile]
    ) -> tuple[set[Entry], set[Entry]]:
        """Return the removed and the added entries. Writers need not mark the removed ones."""
        before = set(self._manifests.entries(set(old) - set(new)))
        after = set(self._manifests.entries(set(new) - set(old)))
        return before - after, after - before

    def _targets(self, deletes: Collection[Entry], data: Sequence[ManifestFile]) -> Iterator[Entry]:
        """Yield the data files to which any of these deletes may apply."""
        paths = {delete.data_path for delete in deletes if delete.data_path}
        partitions = {delete.partition for delete in deletes if not delete.data_path}
        for listing in map(self._manifests.listing, data if deletes else ()):
            if partitions & self._global:
                yield from listing.entries
                continue
            for path in paths:
                yield from listing.by_data_path.get(path, ())
            for partition in partitions:
                yield from listing.by_partition.get(partition, ())

    def _deletes_of(self, file: Entry, manifests: Sequence[ManifestFile]) -> frozenset[Entry]:
        candidates: list[Entry] = []
        for manifest in manifests:
            if manifest.sequence_number >= file.sequence:
                listing = self._manifests.listing(manifest)
                candidates += listing.by_data_path.get(file.path, ())
                for partition in {file.partition, *self._global}:
                    candidates += listing.by_partition.get(partition, ())
        deletes = [delete for delete in candidates if _applies(delete, file)]
        # A deletion vector takes the place of all position deletes.
        if vectors := [delete for delete in deletes if delete.offset is not None]:
            deletes = vectors + [delete for delete in deletes if delete.equality_ids]
        return frozenset(deletes)


def _applies(delete: Entry, file: Entry) -> bool:
    if not delete.equality_ids:
        is_in_scope = delete.data_path is not None or delete.partition == file.partition
        return is_in_scope and file.sequence <= delete.sequence
    for number in delete.ranges.keys() & file.ranges.keys() & set(delete.equality_ids):
        lowers, uppers = zip(delete.ranges[number], file.ranges[number], strict=True)
        if max(lowers) > min(uppers):
            return False
    return file.sequence < delete.sequence


def _in_order(files: Iterable[Entry]) -> list[Entry]:
    return sorted(files, key=lambda file: (file.sequence, file.path))


def _refuse_repeats(files: Iterable[Entry]) -> None:
    """Iceberg does not define the rows of such a snapshot."""
    paths = set()
    for file in files:
        if file.path in paths:
            raise UnreadableError(f"its manifests list {file.path} twice")
        paths.add(file.path)


def net_changes(changes: Iterable[FileChange]) -> list[FileChange]:
    """Join the successive changes of each file, so that one that came and went is not read."""
    joined: list[FileChange] = []
    places: dict[Entry, int] = {}
    for change in changes:
        at = places.get(change.file)
        if at is not None and joined[at].after == change.before:
            joined[at] = joined[at]._replace(after=change.after)
        else:
            places[change.file] = len(joined)
            joined.append(change)
    return [change for change in joined if change.before != change.after]


def as_pieces(changes: Iterable[FileChange], columns: Columns, storage: Storage) -> list[FilePiece]:
    """Return a piece for each change. Raises UnreadableError for a file that it could not read."""
    decoder = columns.decoder()
    compared = cache(columns.compared)

    @cache
    def as_delete(entry: Entry) -> Delete:
        """Describe a delete file once, for all data files that it applies to."""
        _check_format(entry)
        file = StoredFile(entry.path, entry.size_bytes, {})
        ids = entry.equality_ids
        return Delete(file, entry.offset, compared(ids) if ids else None)

    def as_piece(change: FileChange) -> FilePiece:
        """Describe a data file with its deletes before and after the change."""
        file, before, after = change
        _check_format(file)
        return FilePiece(
            storage,
            decoder,
            StoredFile(file.path, file.size_bytes, columns.constants(file.spec_id, file.values)),
            row_count=file.row_count,
            before=None if before is None else list(map(as_delete, before)),
            after=None if after is None else list(map(as_delete, after)),
        )

    return list(map(as_piece, changes))


def _check_format(entry: Entry) -> None:
    if entry.is_encrypted:
        raise UnreadableError(f"{entry.path} is encrypted")
    if entry.format != ("PARQUET" if entry.offset is None else "PUFFIN"):
        raise NotParquetError(f"{entry.path} has the format {entry.format}, and not Parquet")
