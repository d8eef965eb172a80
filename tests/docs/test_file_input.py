"""docs/connectors/file_input.md: its examples run."""

from datetime import date
from decimal import Decimal

import duckdb

from tests.docs.blocks import module_of


def test_the_example_format_decodes_a_file():
    numbers = module_of("connectors/file_input.md").FORMAT
    [batch] = numbers.decode(lambda length, at: b"[1, 2]"[at : at + length], "a.json", 0, 6)
    assert batch.to_pydict() == {"number": [1, 2]}


def test_the_example_job_loads_only_new_records(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "landing").mkdir()
    for text in ("id,day,amount\n1,2026-12-24,19.99\n", "2,2026-12-25,5.00\n"):
        with (tmp_path / "landing" / "orders.csv").open("a") as file:
            file.write(text)
        module_of("connectors/file_input.md").pipeline.run(progress=False)
    with duckdb.connect("shop.duckdb") as shop:
        rows = shop.execute("SELECT id, day, amount FROM orders ORDER BY id").fetchall()
    assert rows == [(1, date(2026, 12, 24), Decimal("19.99")), (2, date(2026, 12, 25), 5)]
