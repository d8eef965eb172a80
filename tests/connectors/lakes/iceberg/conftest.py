from contextlib import closing

import pytest

from connectors.lakes.iceberg.table import IcebergTable
from tests.lake_sink.lakes import IcebergLake


@pytest.fixture
def lake(tmp_path):
    return IcebergLake(tmp_path)


@pytest.fixture
def table(lake):
    with closing(IcebergTable(lake.settings, lake.name, 0)) as opened:
        opened.open("orders")
        yield opened
