"""docs/tasks/recordings.md: both examples leave the same tickets in the folder and in the table."""

import re

import duckdb
import pyarrow.parquet
import pytest

from tests.docs.blocks import DOCS

pytestmark = pytest.mark.spark


@pytest.mark.slow
def test_the_examples(spark, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a.txt").write_text("one\ntwo\n")
    blocks = re.findall(r"(?ms)^```python\n(.*?)^```$", (DOCS / "tasks/recordings.md").read_text())
    exec("\n".join(blocks), {"spark": spark})
    for folder, table, count in (("archive", "tickets", 2), ("exports", "exports", 3)):
        with duckdb.connect("shop.duckdb") as database:
            stored = {
                ticket for (ticket,) in database.sql(f"SELECT ticket FROM {table}").fetchall()
            }
        assert set(pyarrow.parquet.read_table(folder)["ticket"].to_pylist()) == stored
        assert len(stored) == count
