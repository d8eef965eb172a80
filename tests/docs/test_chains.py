"""docs/tasks/chains.md: its example runs."""

import sqlite3
from contextlib import closing

import pyarrow

from tests.docs.blocks import module_of


def test_a_corrected_day_replaces_its_total(tmp_path):
    page = module_of("tasks/chains.md")
    for day, amounts in [("mon", [1, 2]), ("tue", [3, 4]), ("mon", [1, 20])]:
        page.store(tmp_path, pyarrow.table({"day": [day, day], "amount": amounts}), day)
        page.totals(tmp_path).run(None, progress=False)
    with closing(sqlite3.connect(tmp_path / "shop.db")) as db:
        assert dict(db.execute("select day, amount_sum from totals")) == {"mon": 21, "tue": 7}
