"""A window's text and rows are freed when it is committed, without Python's garbage collector.

The collector counts objects and not bytes, so it runs rarely in a load. Whatever a reference cycle
holds would pile up, and a long load would need more memory than a short one.
"""

import gc
import gzip
import io
import json
from collections import Counter
from contextlib import contextmanager
from itertools import product

import fastavro
import pyarrow
import pyarrow.orc
import pyarrow.parquet
import pytest

from connectors import FileInput
from connectors.files.reading import cache
from jdbc_sink import JdbcSink
from windowed import Pipeline

FILES, ROWS, NOTE_BYTES = 3, 100, 500
# Half of one file's notes. A run may keep a few pages, such as the end of each compressed file.
HELD_BYTES_MAX = ROWS * NOTE_BYTES // 2
DDL = "id bigint, amount double, day date, note string"
ARROW = (pyarrow.Buffer, pyarrow.Array, pyarrow.ChunkedArray, pyarrow.RecordBatch, pyarrow.Table)


def as_csv(records):
    lines = [records[0], *(record.values() for record in records)]
    return "".join(",".join(map(str, line)) + "\n" for line in lines).encode()


def as_json_lines(records):
    return "".join(f"{json.dumps(record)}\n" for record in records).encode()


def as_avro(records):
    kinds = {"id": "long", "amount": "double", "day": "string", "note": "string"}
    fields = [{"name": name, "type": kind} for name, kind in kinds.items()]
    fastavro.writer(
        file := io.BytesIO(), {"type": "record", "name": "R", "fields": fields}, records
    )
    return file.getvalue()


def written_by(module):
    def write(records):
        module.write_table(pyarrow.Table.from_pylist(records), file := io.BytesIO())
        return file.getvalue()

    return write


# For each ending of a file's name, the format and what writes it.
FORMS = {
    "txt": ("lines", as_csv),
    "txt.gz": ("lines", lambda records: gzip.compress(as_csv(records))),
    "csv": ("csv", as_csv),
    "csv.gz": ("csv", lambda records: gzip.compress(as_csv(records))),
    "jsonl": ("json", as_json_lines),
    "jsonl.gz": ("json", lambda records: gzip.compress(as_json_lines(records))),
    "json": ("json", lambda records: json.dumps(records, indent=1).encode()),
    "parquet": ("parquet", written_by(pyarrow.parquet)),
    "orc": ("orc", written_by(pyarrow.orc)),
    "avro": ("avro", as_avro),
}
ARGUMENTS = {
    "declared": {"schema": DDL},
    "inferred": {},
    "rejects": {"schema": DDL, "on_bad_record": "set_aside"},
}
CASES = [
    (ending, way)
    for ending, way in product(FORMS, ARGUMENTS)
    if way == "inferred" or FORMS[ending][0] != "lines"
]


@contextmanager
def cycles_kept():
    """Yield a list, which then has the objects that only the collector would have freed."""
    found = []
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        yield found
        gc.collect()
        found += gc.garbage
    finally:
        gc.set_debug(0)
        gc.garbage.clear()


def data_held_by(garbage):
    """Count the bytes of long texts and of Arrow's data, by the classes of holder and data."""
    held, seen = Counter(), set()
    holders = list(garbage)
    for holder in holders:
        for each in gc.get_referents(holder):
            if id(each) in seen:
                continue
            seen.add(id(each))
            size = 0
            if isinstance(each, (bytes, str, bytearray, memoryview, pyarrow.Buffer)):
                size = len(each)
            elif isinstance(each, ARROW):
                size = each.get_total_buffer_size()
            elif isinstance(each, (dict, tuple)) and not gc.is_tracked(each):
                holders.append(each)  # The collector does not list a container of plain values.
            if size >= NOTE_BYTES:
                held[type(holder).__name__, type(each).__name__] += size
    return held


@pytest.mark.parametrize(("ending", "way"), CASES)
def test_no_reference_cycle_holds_the_text_or_the_rows_of_a_window(
    tmp_path, monkeypatch, ending, way
):
    monkeypatch.setattr(cache, "WINDOW_BYTES_MIN", 0)
    file_format, encode = FORMS[ending]
    (tmp_path / "in").mkdir()
    for number in range(FILES):
        records = [
            {"id": n, "amount": n + 0.25, "day": "2026-01-02", "note": f"n{n:0{NOTE_BYTES}}"}
            for n in range(number * ROWS, (number + 1) * ROWS)
        ]
        if way == "rejects":
            records[5]["day"] = "never"
        (tmp_path / f"in/{number}.{ending}").write_bytes(encode(records))
    url = f"sqlite:///{tmp_path}/shop.sqlite"
    orders = FileInput(
        tmp_path / "in", format=file_format, max_files_per_window=1, quiet_s=0, **ARGUMENTS[way]
    )
    names = ["orders", "orders_rejects"] if way == "rejects" else ["orders"]
    pipeline = Pipeline(
        "orders",
        inputs={"orders": orders},
        transform=lambda **frames: frames,
        sinks={name: JdbcSink(url, table=name) for name in names},
        log=tmp_path / "log",
    )

    with cycles_kept() as garbage:
        summary = pipeline.run(None, progress=False)

    assert summary.records >= FILES * (ROWS - 1)
    held = data_held_by(garbage)
    assert held.total() < HELD_BYTES_MAX, held
