"""IcebergSink keeps the contract of sinks with Iceberg's own REST catalog."""

import secrets
from contextlib import closing
from pathlib import Path

import pytest
from pyiceberg.catalog import load_catalog

from lake_sink import IcebergSink
from tests.copying import Tables, copy
from tests.lake_sink.rest_catalog import rest_catalog
from tests.machine import need_java
from windowed.testing import SinkContract

# The catalog is a JVM of its own.
pytestmark = [pytest.mark.soak, pytest.mark.usefixtures("outside")]


@pytest.fixture(scope="module")
def catalog(tmp_path_factory):
    need_java()
    with rest_catalog(tmp_path_factory.mktemp("rest")) as url:
        yield {"name": "rest", "type": "rest", "uri": url}


class TestRestCatalog(SinkContract):
    @pytest.fixture
    def place(self, catalog):
        return catalog, f"shop_{secrets.token_hex(4)}.words"

    def sink(self, place):
        return IcebergSink(place[0], table=place[1])

    def rows(self, place):
        with closing(load_catalog(**place[0])) as catalog:
            if not catalog.table_exists(place[1]):
                return []
            table = catalog.load_table(place[1])
        rows = table.scan().to_arrow().to_pylist() if table.schema().fields else []
        return [(row["word"], row["n"]) for row in rows]


def test_a_copy_cleans_up_through_the_catalog(catalog, tmp_path):
    source = Tables(*({"n": [number]} for number in range(20)))
    copy(source, IcebergSink(catalog, table="shop.kept", mode="overwrite", retention_s=0), tmp_path)
    with closing(load_catalog(**catalog)) as loaded:
        table = loaded.load_table("shop.kept")
    assert table.scan().to_arrow()["n"].to_pylist() == [19]
    folder = Path(table.location().removeprefix("file://"))
    assert len(list(folder.rglob("*.parquet"))) == len(table.snapshots()) == 1
