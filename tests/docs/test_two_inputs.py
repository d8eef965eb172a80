"""The example of docs/tasks/two_inputs.md."""

from tests.docs.blocks import module_of
from tests.jdbc_sink.windows import ask
from tests.samples.test_regions import export


def test_the_orders_of_every_run_get_their_region(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    export("shops/shops.csv", "shop,region\n1,north\n")
    for number in (1, 2):
        export(f"orders/{number}.csv", f"id,shop\n{number},1\n")
        module_of("tasks/two_inputs.md")
    stored = ask(tmp_path / "shop.duckdb", "duckdb", "SELECT id, region FROM sales ORDER BY id")
    assert stored == [(1, "north"), (2, "north")]
