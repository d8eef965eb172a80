"""docs/tasks/notebooks.md: its cells are run, and the first one twice."""

import re

import duckdb
import pytest

from tests.connectors.kafka.broker import until
from tests.docs.blocks import DOCS


@pytest.mark.slow
def test_the_cells_load_each_line_once_and_skip_the_rest(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    text = (DOCS / "tasks/notebooks.md").read_text()
    start, _deliver, stop, skip = re.findall(r"```python\n(.*?)```", text, re.DOTALL)
    variables = {}
    try:
        for word in ("one", "two"):
            exec(start, variables)
            (tmp_path / "in" / word).write_text(f"{word}\n")
            until(lambda: variables["run"].progress.records)
    finally:
        exec(stop, variables)
    (tmp_path / "in/three").write_text("three\n")
    exec(skip, variables)
    variables["pipeline"].run(progress=False)
    with duckdb.connect("notes.duckdb") as database:
        assert database.sql("SELECT value FROM notes ORDER BY 1").fetchall() == [("one",), ("two",)]
