"""The example and the commands of docs/operating/redo.md."""

import os
import re
import sys

from tests.docs.blocks import DOCS, module_of
from tests.jdbc_sink.windows import ask
from windowed.commands.app import main


def test_the_commands_correct_the_example(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "landing").mkdir()
    for number in (1, 2, 3):
        (path := tmp_path / f"landing/{number}.csv").write_text(f"id,euros\n{number},{number}\n")
        os.utime(path, (number, number))
        module_of("operating/redo.md").pipeline.run(progress=False)
    page = (DOCS / "operating/redo.md").read_text()
    code = page.split("```python\n")[1].split("```")[0]
    (tmp_path / "job.py").write_text(code.replace(", 10)", ", 100)"))
    for line in re.findall(r"^windowed ([^#\n]+)", page, re.MULTILINE):
        assert main(line.split()) == 0
    query = "SELECT cents FROM orders ORDER BY id"
    assert ask(tmp_path / "shop.db", "sqlite", query) == [(10,), (200,), (300,)]
