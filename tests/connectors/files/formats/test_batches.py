"""Parquet, ORC and Avro are decoded in batches of limited bytes, however small their files are."""

import io
import random

import pyarrow as pa
import pyarrow.orc
import pytest

from connectors.files.formats import _batches, avro, find_format, orc, parquet
from tests.connectors.files.formats.test_binary_formats import reading, saved

LIMIT = 2**16
LONG = b"x" * 5000
SAME = [None] * 500 + [b""] * 500 + [LONG] * 2000
DISTINCT = [b""] * 1000 + [LONG + b"%d" % number for number in range(2000)]
SMALL_PAGES = {"use_dictionary": False, "data_page_size": 2**14, "write_batch_size": 4}
CODED = pa.dictionary(pa.int32(), pa.binary())
MAP = pa.map_(pa.string(), pa.binary())
DELTA = {"use_dictionary": False, "column_encoding": "DELTA_BYTE_ARRAY"}
FILES = {
    "repeated": ("parquet", SAME, None, {}),
    "plain": ("parquet", DISTINCT, None, SMALL_PAGES),
    "prefixes": ("parquet", DISTINCT, None, DELTA),
    "categories": ("parquet", SAME, CODED, {}),
    "fixed": ("parquet", [LONG] * 2000, pa.binary(len(LONG)), {}),
    "list": ("parquet", [[]] + [[each] for each in SAME], None, {}),
    "listed categories": ("parquet", [[each] for each in SAME], pa.list_(CODED), {}),
    "numbers": ("parquet", [[]] * 1000 + [[0] * 600] * 1000, None, {}),
    "struct": ("parquet", [{"n": 1, "a.b": each} for each in SAME], None, {}),
    "map": ("parquet", [[("k", each)] for each in SAME], MAP, {}),
    "stripe": ("orc", SAME, None, {"compression": "zstd"}),
    "block": ("avro", DISTINCT, None, {"codec": "deflate", "sync_interval": 2**30}),
}


def decoded(name, data):
    reader = find_format(name)
    reader = reader.replace(schema=reader.infer(reading(data), len(data)))
    return reader.decode(reading(data), "a", 0, len(data))


@pytest.mark.sample(6)
@pytest.mark.parametrize(("name", "values", "kind", "options"), FILES.values(), ids=FILES)
def test_long_values_after_short_ones_come_in_small_batches(
    monkeypatch, name, values, kind, options
):
    for module in (_batches, orc, parquet):
        monkeypatch.setattr(module, "DECODED_BYTES", LIMIT)
    monkeypatch.setattr(avro, "_STEP_BYTES", LIMIT // 8)
    data = saved(name, pa.table({"value": pa.array(values, kind)}), **options)
    is_streamed = name != "orc" or hasattr(pa.orc.ORCFile, "iter_batches")
    before = pa.total_allocated_bytes()
    found = []
    for batch in decoded(name, data):
        assert batch.nbytes <= LIMIT * 1.1
        assert pa.total_allocated_bytes() - before < 3_000_000 or not is_streamed
        found += batch["value"].to_pylist()
    assert found == values


@pytest.mark.parametrize("seed", range(10))
def test_short_rows_are_cut_at_the_same_places_whatever_the_steps(seed):
    chance = random.Random(seed)
    table = pa.table({"n": range(250)})
    found = list(_batches.limited(table.to_batches(chance.randint(1, 250)), 100))
    assert list(map(len, found)) == [100, 100, 50]
    assert pa.Table.from_batches(found) == table


@pytest.mark.parametrize("seed", range(20))
def test_the_sizes_of_columns_are_found_in_an_orc_footer(seed):
    chance = random.Random(seed)
    texts = [
        "é" * chance.randrange(4 ** chance.randrange(7)) for _ in range(chance.randint(1, 300))
    ]
    columns = {"text": texts, "x": [chance.random() for _ in texts]}
    data = saved("orc", pa.table(columns | {"bytes": [text.encode() for text in texts]}))
    tail = pa.orc.ORCFile(io.BytesIO(data)).reader.serialized_file_tail()
    fixed = 8 * len(texts)
    sizes = list(map(orc._decoded_bytes, orc._fields(tail, orc._STATISTICS)))
    assert sizes == [fixed, fixed + 2 * sum(map(len, texts))] * 2


def test_pyarrow_takes_a_new_batch_size_within_a_row_group(monkeypatch):
    monkeypatch.setattr(parquet, "limited", lambda steps, _: steps)
    data = saved("parquet", pa.table({"n": range(1000)}))
    assert list(map(len, decoded("parquet", data))) == [1, 999]
