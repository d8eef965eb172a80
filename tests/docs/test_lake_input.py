"""docs/connectors/lake_input.md: the program after its opening runs."""

import pyarrow
import pytest

from tests.docs.blocks import module_of
from tests.lake_sink.lakes import IcebergLake
from tests.windowed_copy.gear import rows

BEFORE = pyarrow.table({"id": [1, 2], "item": ["pen", "ink"]})
AFTER = pyarrow.table({"id": [1], "item": ["nib"]})
pytestmark = pytest.mark.slow


def test_the_program_keeps_the_history_of_an_iceberg_table(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pipeline = module_of("connectors/lake_input.md", with_opening=False).pipeline
    lake = IcebergLake(tmp_path)
    lake.create(BEFORE.schema)
    lake.append(BEFORE)
    pipeline.run()
    with lake.table() as table:
        table.overwrite(AFTER)
    pipeline.run()
    found = rows("order_versions", columns="id, item, valid_to IS NULL")
    assert found == [(1, "nib", 1), (1, "pen", 0), (2, "ink", 0)]
