"""The example in docs/connectors/lake.md runs."""

import pytest

from tests.docs.blocks import module_of


@pytest.mark.spark
def test_the_example_fills_both_tables(spark, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "landing").mkdir()
    lines = ["id,state,changed", "7,paid,2026-12-24 10:00:00", "7,new,2026-12-24 09:00:00", ""]
    (tmp_path / "landing/a.csv").write_text("\n".join(lines))
    example = module_of("connectors/lake.md")
    for _ in range(2):
        example.pipeline.run(spark, progress=False)
    example.show()
    shown = capsys.readouterr().out
    assert (shown.count("paid"), shown.count("new")) == (2, 1)
