"""Counts the rows of pieces, and writes the delete files that pyiceberg cannot write."""

import uuid
import zlib
from collections import Counter

import fastavro
import pyarrow
import pyarrow.parquet
from pyiceberg.table.snapshots import Snapshot
from pyiceberg.table.update import AddSnapshotUpdate, SetSnapshotRefUpdate
from pyroaring import BitMap64

DATA, POSITIONS, EQUALITY = range(3)


def counted(pieces, columns):
    """Return how often each row is added, less how often it is removed."""
    counts = Counter()
    for piece in pieces:
        for sign, rows in piece.read(columns):
            assert rows.schema == columns
            for row in rows.to_pylist():
                counts[tuple(row.values())] += sign
    return {row: count for row, count in counts.items() if count}


def all_rows(table):
    head = table.head()
    slices = [rows for piece in table.files(head.version) for _, rows in piece.read(head.columns)]
    return sorted((tuple(row.values()) for rows in slices for row in rows.to_pylist()), key=repr)


def _record(name, **fields):
    described = [{"name": key, "field-id": n, "type": kind} for key, (n, kind) in fields.items()]
    return {"type": "record", "name": name, "fields": described}


def _map(key_id, kind):
    pair = _record(f"pair{key_id}", key=(key_id, "int"), value=(key_id + 1, kind))
    return ["null", {"type": "array", "logicalType": "map", "items": pair}]


def _entry_schema(partition):
    file = _record(
        "file",
        content=(134, "int"),
        file_path=(100, "string"),
        file_format=(101, "string"),
        partition=(102, _record("values", **dict.fromkeys(partition, (1000, ["null", "string"])))),
        record_count=(103, "long"),
        file_size_in_bytes=(104, "long"),
        null_value_counts=(110, _map(121, "long")),
        lower_bounds=(125, _map(126, "bytes")),
        upper_bounds=(128, _map(129, "bytes")),
        key_metadata=(131, ["null", "bytes"]),
        equality_ids=(135, ["null", {"type": "array", "items": "int", "element-id": 136}]),
        referenced_data_file=(143, ["null", "string"]),
        content_offset=(144, ["null", "long"]),
    )
    return _record("entry", status=(0, "int"), data_file=(2, file))


_LIST_SCHEMA = _record(
    "manifest",
    manifest_path=(500, "string"),
    manifest_length=(501, "long"),
    partition_spec_id=(502, "int"),
    content=(517, "int"),
    sequence_number=(515, "long"),
    min_sequence_number=(516, "long"),
    added_snapshot_id=(503, "long"),
    added_files_count=(504, "int"),
    existing_files_count=(505, "int"),
    deleted_files_count=(506, "int"),
    added_rows_count=(512, "long"),
    existing_rows_count=(513, "long"),
    deleted_rows_count=(514, "long"),
)


class RawWriter:
    """Writes one manifest for each file, and no counts in summaries. Spec 1 has a partition."""

    def __init__(self, lake):
        self._lake = lake
        self._manifests = {}
        self._added = []

    def add_parquet(self, content, rows, partition=None, **more):
        path = self._new_path()
        pyarrow.parquet.write_table(rows, path, row_group_size=2)
        if "id" in rows.column_names:
            more["null_value_counts"] = [{"key": 1, "value": 0}]
            for name, end in {"lower_bounds": min, "upper_bounds": max}.items():
                bound = end(rows["id"].to_pylist()).to_bytes(8, "little", signed=True)
                more[name] = [{"key": 1, "value": bound}]
        return self._add(path, partition, content=content, record_count=len(rows), **more)

    def add_vector(self, data_path, positions, partition=None):
        vector = b"\xd1\xd3\x39\x64" + BitMap64(positions).serialize()
        path = self._new_path()
        checksum = zlib.crc32(vector).to_bytes(4, "big")
        path.write_bytes(b"PFA1" + len(vector).to_bytes(4, "big") + vector + checksum)
        more = {"file_format": "puffin", "referenced_data_file": data_path, "content_offset": 4}
        return self._add(path, partition, content=POSITIONS, record_count=len(positions), **more)

    def remove(self, path):
        del self._manifests[path]

    def commit(self, schema_id=None):
        with self._lake.table() as table:
            number = table.metadata.new_snapshot_id()
            sequence = table.metadata.next_sequence_number()
            for manifest in self._added:
                manifest.update(sequence_number=sequence, added_snapshot_id=number)
            self._added = []
            snapshot = Snapshot(
                snapshot_id=number,
                parent_snapshot_id=table.metadata.current_snapshot_id,
                sequence_number=sequence,
                manifest_list=self._write_avro(_LIST_SCHEMA, self._manifests.values()),
                summary={"operation": "overwrite"},
                schema_id=schema_id,
            )
            move = SetSnapshotRefUpdate(ref_name="main", type="branch", snapshot_id=number)
            table._do_commit((AddSnapshotUpdate(snapshot=snapshot), move), ())

    def _add(self, path, partition, **more):
        partition = partition or {}
        file = {"file_path": str(path), "file_format": "PARQUET", "partition": partition}
        file |= {"file_size_in_bytes": path.stat().st_size, **more}
        manifest = {field["name"]: 0 for field in _LIST_SCHEMA["fields"]}
        entries = [{"status": 1, "data_file": file}]
        manifest.update(
            manifest_path=self._write_avro(_entry_schema(partition), entries),
            partition_spec_id=len(partition),
            content=int(file["content"] != DATA),
            added_files_count=1,
        )
        self._added.append(manifest)
        self._manifests[str(path)] = manifest
        return str(path)

    def _write_avro(self, schema, records):
        with self._new_path().open("wb") as stream:
            fastavro.writer(stream, schema, records)
        return stream.name

    def _new_path(self):
        return self._lake.folder / uuid.uuid4().hex
