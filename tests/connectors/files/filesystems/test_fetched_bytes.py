"""How many bytes of an object a reader fetches."""

import io
import random
from functools import partial

import pyarrow.orc
import pyarrow.parquet
import pytest

from connectors.files.filesystems import object_readers
from connectors.files.formats import find_format

NAMES = [f"c{number}" for number in range(6)]
ROWS = 6000


@pytest.fixture(scope="module", params=["parquet", "orc"])
def stored(request):
    """Two row groups, in which each column has 1.5 MB."""
    chance = random.Random(1)
    table = pyarrow.table({name: [chance.randbytes(500) for _ in range(ROWS)] for name in NAMES})
    file = io.BytesIO()
    if request.param == "parquet":
        pyarrow.parquet.write_table(table, file, row_group_size=ROWS // 2, compression="none")
    else:
        pyarrow.orc.write_table(table, file, batch_size=ROWS // 2, stripe_size=1)
    return find_format(request.param), table, file.getvalue()


@pytest.mark.parametrize("groups", [1, 2])
@pytest.mark.parametrize("names", [NAMES, ["c0"], ["c1", "c4"]])
def test_only_the_wanted_columns_and_groups_are_fetched_once(stored, monkeypatch, names, groups):
    file_format, table, data = stored
    monkeypatch.setattr(object_readers, "CACHE_BYTES", 12 * 2**20)
    sizes = []

    def fetch(version, start, end):
        sizes.append(end - start)
        return data[start:end]

    read = partial(object_readers.BlockCache(fetch).read, ("a", "1"), len(data))
    wanted = table.select(names)[: groups * ROWS // 2]
    reader = file_format.replace(schema=wanted.schema, columns=tuple(names), groups=range(groups))
    assert pyarrow.Table.from_batches(reader.decode(read, "a", 0, len(data))) == wanted
    assert sum(sizes) < 1.1 * wanted.nbytes + 2**18
    assert sum(sizes) / len(sizes) > 2**17, "Each request costs money."


def test_reading_ahead_stops_at_a_cached_block():
    size = 6 * 2**20
    sizes = []

    def fetch(version, start, end):
        sizes.append(end - start)
        return bytes(end - start)

    read = partial(object_readers.BlockCache(fetch).read, ("a", "1"), size)
    for offset in reversed(range(0, size, 2**20)):
        read(2**20, offset)
    assert sum(sizes) == size
