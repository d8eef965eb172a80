"""docs/connectors/file_sink.md: its example runs."""

from __future__ import annotations

from pathlib import Path

from tests.docs.blocks import module_of
from tests.file_sink.readers import rows_by_duckdb
from windowed.testing import RowsInput
from windowed.testing.sink_story import frame


def test_the_overwrite_leaves_the_last_report(tmp_path: Path) -> None:
    for day in (1, 2):
        module_of("connectors/file_sink.md").save(frame(("a", day)), tmp_path / "report", day)
    assert [file.read_text() for file in tmp_path.glob("report/*.csv")] == ['"word","n"\n"a",2\n']


def test_the_example_runs(tmp_path: Path) -> None:
    """Without Spark."""
    rows = RowsInput([[("a", 1)], [("b", 2)]], schema="word string, n bigint")
    module_of("connectors/file_sink.md").pipeline(tmp_path, rows).run(None, progress=False)
    assert sorted(rows_by_duckdb(tmp_path / "words")) == [("a", 1), ("b", 2)]
