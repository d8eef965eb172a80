"""docs/tasks/history.md: its example gives the table below it."""

import re
from pathlib import Path

from tests.jdbc_sink.windows import ask

TEXT = (Path(__file__).parents[2] / "docs" / "tasks/history.md").read_text()


def test_the_example_gives_its_table(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    exec(re.search(r"(?s)```python\n(.*?)```", TEXT)[1], {})
    query = "SELECT city, valid_from, coalesce(valid_to, 'NULL') FROM customers ORDER BY 2"
    shown = re.findall(r"\| 7 \| (\S+) \| (\S+) \| (\S+) \|", TEXT)
    assert ask(tmp_path / "shop.db", "sqlite", query) == shown
