"""docs/connectors/lake_input.md: its command and its program run."""

import re

import pyarrow
import pytest

from tests.docs.blocks import DOCS, module_of
from tests.lake_sink.lakes import IcebergLake
from tests.windowed_copy.gear import SHOP, Terminal, rows
from tests.windowed_copy.source_lake import SourceLake

BEFORE = pyarrow.table({"id": [1, 2], "item": ["pen", "ink"]})
AFTER = pyarrow.table({"id": [1], "item": ["nib"]})
pytestmark = pytest.mark.slow


def test_the_command_mirrors_a_delta_table(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    [line] = re.findall(r"(?m)^windowed copy (.*)", (DOCS / "connectors/lake_input.md").read_text())
    lake = SourceLake("delta", "lake")
    for state in (BEFORE, AFTER):
        lake.overwrite(state)
        Terminal(capsys)(line)
    assert rows(url=SHOP) == [(1, "nib")]


def test_the_program_keeps_the_history_of_an_iceberg_table(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pipeline = module_of("connectors/lake_input.md").pipeline
    lake = IcebergLake(tmp_path)
    lake.create(BEFORE.schema)
    lake.append(BEFORE)
    pipeline.run()
    with lake.table() as table:
        table.overwrite(AFTER)
    pipeline.run()
    found = rows("order_versions", columns="id, item, valid_to IS NULL")
    assert found == [(1, "nib", 1), (1, "pen", 0), (2, "ink", 0)]
