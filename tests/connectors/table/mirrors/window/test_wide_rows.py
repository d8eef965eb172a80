"""Rows that are much wider than those before them."""

import tracemalloc

from connectors.table.mirrors.window.planner import Planner

WIDENING = (
    "INSERT INTO orders SELECT n, 'new', CASE WHEN n > 1200 THEN repeat(md5(n::text), 8000) END"
    " FROM generate_series(1, {}) n"
)


def test_a_transaction_is_fetched_by_bytes_and_its_tables_stay_apart(mirror, monkeypatch):
    mirror.change("CREATE TABLE others (id int PRIMARY KEY)")
    mirror.tables.append("others")
    mirror.run()
    other = "INSERT INTO others VALUES ({})".format
    mirror.change(f"{other(1)}; {WIDENING.format(1450)}; {other(2)}")
    read, peaks = Planner.read_changes, []

    def measured(*arguments):
        tracemalloc.start()
        try:
            read(*arguments)
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()

    monkeypatch.setattr(Planner, "read_changes", measured)
    assert len(mirror.check(columns="id, md5(body)")) == 1450
    assert mirror.rows("others") == [(1,), (2,)]
    assert max(peaks) < 45_000_000  # of 64 MB


def test_the_copy_is_complete_and_compare_keeps_its_slot(mirror, tell):
    mirror.options = {"max_bytes_per_window": 4_000_000}
    mirror.change(WIDENING.format(1250))
    assert len(mirror.check(columns="id, md5(body)")) == 1250
    mirror.change("UPDATE orders SET state = 'paid' WHERE id = 1")
    assert "shows no difference" in tell("compare", status=3)
