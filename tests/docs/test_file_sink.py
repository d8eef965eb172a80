"""docs/connectors/file_sink.md: its overwrite runs."""

from __future__ import annotations

from pathlib import Path

from tests.docs.blocks import module_of
from windowed.testing.sink_story import frame


def test_the_overwrite_leaves_the_last_report(tmp_path: Path) -> None:
    page = module_of("connectors/file_sink.md", with_opening=False)
    for day in (1, 2):
        page.save(frame(("a", day)), tmp_path / "report", day)
    assert [file.read_text() for file in tmp_path.glob("report/*.csv")] == ['"word","n"\n"a",2\n']
