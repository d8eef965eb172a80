"""Reads manifests and their lists, and keeps those that the next commit is likely to need.

pyiceberg 0.12's own functions leave out where a deletion vector is, and what it belongs to.
"""

from __future__ import annotations

import io
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

from pyiceberg import manifest as spec
from pyiceberg.avro.file import AvroFile
from pyiceberg.manifest import ManifestFile
from pyiceberg.schema import Schema
from pyiceberg.table.snapshots import Snapshot

from windowed_addons.lakes.fields import UnreadableError

from .pieces import Storage

# The field id of the column file_path in position deletes.
_PATH_ID = 2147483546
_AT = {column.name: at for at, column in enumerate(spec.DATA_FILE_TYPE[3].fields)}
_LISTS_KEPT = 4


@dataclass(frozen=True, slots=True)
class Entry:
    """A data file, a delete file, or one deletion vector in a file.

    Attributes:
        sequence: The data sequence number, which says to which data files a delete applies.
        offset: Where a deletion vector begins.
        added_in: The snapshot that has added it, if its manifest lists it as added.
        equality_ids: The fields that an equality delete compares.
        data_path: The only data file to which a delete applies, if that is known.
        ranges: The bounds of some fields that have no NULL, by field id.
    """

    path: str
    sequence: int
    offset: int | None
    added_in: int | None = field(compare=False)
    format: str = field(compare=False)
    is_encrypted: bool = field(compare=False)
    size_bytes: int = field(compare=False)
    row_count: int = field(compare=False)
    spec_id: int = field(compare=False)
    values: tuple[Any, ...] = field(compare=False)
    equality_ids: tuple[int, ...] = field(compare=False)
    data_path: str | None = field(compare=False)
    ranges: Mapping[int, tuple[Any, Any]] = field(compare=False)

    @property
    def partition(self) -> str:
        """The partition as text. As in Iceberg, NaN then equals NaN, and -0.0 differs from 0.0."""
        return repr((self.spec_id, self.values))


class Listing:
    """The live entries of one manifest, with an index by data file and one by partition."""

    def __init__(self, entries: Iterable[Entry], *, has_deletes: bool) -> None:
        self.entries = list(entries)
        self.by_data_path: dict[str, list[Entry]] = defaultdict(list)
        self.by_partition: dict[str, list[Entry]] = defaultdict(list)
        for entry in self.entries:
            if path := entry.data_path if has_deletes else entry.path:
                self.by_data_path[path].append(entry)
            if entry.data_path is None:
                self.by_partition[entry.partition].append(entry)


class Manifests:
    """The manifests of one table. At first, only the identifier fields have their bounds kept."""

    def __init__(self, storage: Storage, schema: Schema) -> None:
        self._storage = storage
        self._key_types = {n: str(schema.find_type(n)) for n in schema.identifier_field_ids}
        self._lists: dict[str, list[ManifestFile]] = {}
        self._listings: dict[ManifestFile, Listing] = {}

    def keep_ranges(self, types: Mapping[int, str]) -> None:
        """Also keep the bounds of the fields with these ids and types."""
        if types.keys() - self._key_types.keys():
            self._key_types.update(types)
            self._listings.clear()

    def of(self, snapshot: Snapshot) -> list[ManifestFile]:
        """Return a snapshot's manifests that have live entries."""
        path = snapshot.manifest_list
        manifests = self._lists.pop(path, None)
        if manifests is None:
            records = self._records(path, spec.MANIFEST_LIST_FILE_SCHEMAS[2], {-1: ManifestFile})
            manifests = [m for m in records if m.has_added_files() or m.has_existing_files()]
        self._lists[path] = manifests
        if len(self._lists) > _LISTS_KEPT:
            del self._lists[next(iter(self._lists))]
            for unused in set(self._listings).difference(*self._lists.values()):
                del self._listings[unused]
        return manifests

    def listing(self, manifest: ManifestFile) -> Listing:
        """Return the live entries of a manifest."""
        if manifest not in self._listings:
            classes = {-1: spec.ManifestEntry, 2: spec.DataFile}
            records = self._records(manifest.manifest_path, spec.MANIFEST_ENTRY_SCHEMAS[3], classes)
            live = (each for each in records if each.status != spec.ManifestEntryStatus.DELETED)
            entries = (self._entry(record, manifest) for record in live)
            self._listings[manifest] = Listing(entries, has_deletes=lists_deletes(manifest))
        return self._listings[manifest]

    def entries(self, manifests: Iterable[ManifestFile]) -> Sequence[Entry]:
        """Return the live entries of these manifests."""
        return [entry for manifest in manifests for entry in self.listing(manifest).entries]

    def _records(self, path: str, schema: Schema, classes: dict[int, Any]) -> Iterator[Any]:
        with self._storage.file(path).open() as stream:
            content = stream.read()
        # Avro repeats the header's marker after each block. pyiceberg would ignore a missing end.
        marker = content[-16:]
        source: Any = SimpleNamespace(open=lambda: io.BytesIO(content))
        with ExitStack() as stack:
            try:
                reader = stack.enter_context(AvroFile[Any](source, schema, classes))
            except TypeError:
                # BigQuery has exported manifests in which the entries of a map may be null.
                raise UnreadableError(f"pyiceberg cannot read the Avro schema of {path}") from None
            if reader.header.sync != marker:
                raise UnreadableError(f"{path} is cut off")
            yield from reader

    def _entry(self, record: spec.ManifestEntry, manifest: ManifestFile) -> Entry:
        file = record.data_file
        content = spec.DataFileContent(file.content)
        is_added = record.status == spec.ManifestEntryStatus.ADDED
        sequence = record.sequence_number
        equality_ids: tuple[int, ...] = ()
        if content == spec.DataFileContent.EQUALITY_DELETES:
            equality_ids = tuple(sorted(set(file.equality_ids or ())))
        return Entry(
            path=file.file_path,
            sequence=manifest.sequence_number if sequence is None else sequence,
            offset=file[_AT["content_offset"]],
            added_in=(record.snapshot_id or manifest.added_snapshot_id) if is_added else None,
            format=file.file_format.upper(),
            is_encrypted=bool(file.key_metadata),
            size_bytes=file.file_size_in_bytes,
            row_count=file.record_count,
            spec_id=manifest.partition_spec_id,
            values=tuple(file.partition[at] for at in range(len(file.partition))),
            equality_ids=equality_ids,
            data_path=_data_path(file)
            if content == spec.DataFileContent.POSITION_DELETES
            else None,
            ranges=dict(self._ranges(file)),
        )

    def _ranges(self, file: spec.DataFile) -> Iterator[tuple[int, Any]]:
        for number, kind in self._key_types.items():
            bounds = _bounds(file, number)
            if None in bounds or (file.null_value_counts or {}).get(number) != 0:
                continue
            if kind == "string":
                yield number, bounds
            elif kind in ("int", "long"):
                yield number, tuple(int.from_bytes(end, "little", signed=True) for end in bounds)


def lists_deletes(manifest: ManifestFile) -> bool:
    """Tell whether a manifest lists delete files instead of data files."""
    return spec.ManifestContent(manifest.content) == spec.ManifestContent.DELETES


def _bounds(file: spec.DataFile, number: int) -> tuple[Any, Any]:
    return (file.lower_bounds or {}).get(number), (file.upper_bounds or {}).get(number)


def _data_path(file: spec.DataFile) -> str | None:
    lower, upper = _bounds(file, _PATH_ID)
    by_bounds = lower.decode() if lower and lower == upper else None
    return file[_AT["referenced_data_file"]] or by_bounds
