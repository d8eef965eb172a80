"""Reads Delta tables through the format's interface, and writes logs by the protocol."""

import base64
import json
import struct
import uuid
import zlib
from collections import Counter

import pyarrow
from pyarrow import parquet

from connectors.lakes.delta.table import DeltaTable

TO_Z85 = bytes.maketrans(
    b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz!#$%&()*+-;<=>?@^_`{|}~",
    b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#",
)


def opened(path):
    return DeltaTable(path, None, 0)


def counted(rows):
    return Counter(map(repr, rows.to_pylist()))


def signed_rows(pieces, columns):
    total = Counter()
    for piece in pieces:
        for sign, rows in piece.read(columns):
            assert rows.schema == columns
            (total.update if sign == 1 else total.subtract)(counted(rows))
    return total


def all_rows(table):
    head = table.head()
    pieces = sorted(table.files(head.version), key=lambda piece: piece.path)
    tables = [rows for piece in pieces for _, rows in piece.read(head.columns)]
    return [tuple(row.values()) for rows in tables for row in rows.to_pylist()]


def changes(table, after, until):
    """Return the sign and the values of each row that is read, without cancelling any."""
    columns = table.head().columns
    pieces = table.difference(table.version(after), table.version(until))
    signed = [pair for piece in pieces for pair in piece.read(columns)]
    return sorted((sign, *row.values()) for sign, rows in signed for row in rows.to_pylist())


def kinds(table, after):
    until = table.head().version
    return [commit.kind for commit in table.commits(table.version(after), until)]


def field(name, kind, physical=None, number=None):
    mapping = {"delta.columnMapping.physicalName": physical, "delta.columnMapping.id": number}
    return {"name": name, "type": kind, "nullable": True, "metadata": mapping if physical else {}}


def struct_of(*fields):
    return {"type": "struct", "fields": fields}


def metadata(*fields, partition_by=(), mapping="none"):
    action = {
        "id": "orders",
        "schemaString": json.dumps(struct_of(*fields)),
        "partitionColumns": partition_by,
        "configuration": {"delta.columnMapping.mode": mapping},
    }
    return {"metaData": action}


def protocol(*features, version=3):
    return {"protocol": {"minReaderVersion": version, "readerFeatures": features}}


def add(file, **more):
    return {"add": file | more}


def remove(file, **more):
    return {"remove": file | more}


def z85(data):
    return base64.b85encode(data, pad=True).translate(TO_Z85).decode()


class HandWritten:
    """A table with what deltalake cannot write. Version 0 has its definition."""

    def __init__(self, folder, *fields, **options):
        self.folder = folder
        self.log = folder / "_delta_log"
        self.log.mkdir(parents=True)
        self.table = opened(folder)
        self.version = -1
        self.definition = [protocol(), metadata(*fields or [field("id", "long")], **options)]
        self.commit(*self.definition)

    def commit(self, *actions, operation="WRITE", **info):
        self.version += 1
        lines = [{"commitInfo": {"operation": operation, **info}}, *actions]
        self.path_of(self.version).write_text("\n".join(map(json.dumps, lines)))

    def path_of(self, version, ending="json"):
        return self.log / f"{version:020}.{ending}"

    def file(self, rows, partition=(), **options):
        path = self.folder / f"{len(list(self.folder.iterdir())):03} ü.parquet"
        parquet.write_table(pyarrow.table(rows), path, **options)
        return {
            "path": path.name.replace(" ", "%20"),
            "size": path.stat().st_size,
            "partitionValues": dict(partition),
            "dataChange": True,
        }

    def append(self, *ids):
        file = self.file({"id": ids})
        self.commit(add(file))
        return file

    def without(self, file, positions, storage="u"):
        """Give a file a vector, whose bitmap has one bucket with one array."""
        count = len(positions)
        data = struct.pack("<IQI", 1681511377, 1, 0)
        data += struct.pack(f"<IIHHI{count}H", 12346, 1, 0, count - 1, 16, *positions)
        name = uuid.uuid4()
        path = self.folder / f"ab/deletion_vector_{name}.bin"
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(struct.pack(f">BI{len(data)}sI", 1, len(data), data, zlib.crc32(data)))
        texts = {"i": z85(data), "u": f"ab{z85(name.bytes)}", "p": path.as_uri()}
        vector = {
            "storageType": storage,
            "pathOrInlineDv": texts[storage],
            "offset": None if storage == "i" else 1,
            "sizeInBytes": len(data),
            "cardinality": count,
        }
        return file | {"deletionVector": vector}
