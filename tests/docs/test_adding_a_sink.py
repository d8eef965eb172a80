"""docs/tasks/adding_a_sink.md: its sink passes the contract that the page tells authors to use."""

from __future__ import annotations

import pytest

from tests.docs.blocks import module_of
from windowed import Pipeline, WindowLog
from windowed.testing import CRASH, Crash, RowsInput

PAGE = module_of("tasks/adding_a_sink.md")
TestSqliteSink = PAGE.TestSqliteSink


def test_a_pipeline_with_the_sink_continues_after_a_crash(tmp_path):
    path = tmp_path / "words.sqlite"
    lines = RowsInput([[("a", 1)], CRASH, [("b", 2)]], schema="word string, n bigint")
    pipeline = Pipeline(
        "words",
        inputs={"lines": lines},
        transform=lambda lines: lines,
        sinks={"words": PAGE.SqliteSink(path, table="words")},
        log=WindowLog.in_memory(),
    )
    with pytest.raises(Crash):
        pipeline.run(None, progress=False)
    pipeline.run(None, progress=False)
    assert TestSqliteSink().rows(path) == [("a", 1), ("b", 2)]
