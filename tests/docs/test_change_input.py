"""The example in docs/connectors/change_input.md runs."""

from tests.connectors.table.changes.conftest import logical, mirror, source  # noqa: F401 (fixtures)
from tests.connectors.table.gear import ask
from tests.docs.blocks import module_of


def test_the_mirror(source, tmp_path, monkeypatch):  # noqa: F811
    monkeypatch.chdir(tmp_path)
    ask(source, *(f"CREATE TABLE {name} (id int PRIMARY KEY)" for name in ("orders", "customers")))
    for statement in ("INSERT INTO orders VALUES (1), (2)", "DELETE FROM orders WHERE id = 1"):
        ask(source, statement)
        module_of("connectors/change_input.md").mirror(source).run(progress=False)
    assert ask("duckdb:///copy.duckdb", "SELECT * FROM orders") == [(2,)]


def test_the_filter(mirror, spark):  # noqa: F811
    def transform(orders):
        return {"copy": {"orders": module_of("connectors/change_input.md").only_open(orders)}}

    mirror.change("INSERT INTO orders VALUES (1, 'open'), (2, 'open'), (3, 'paid'), (4, NULL)")
    mirror.run(spark, transform)
    mirror.change("DELETE FROM orders WHERE id = 1", "UPDATE orders SET state = '' WHERE id = 2")
    mirror.change("UPDATE orders SET state = 'open' WHERE id = 3")
    mirror.run(spark, transform)
    assert mirror.rows() == [(3, "open", None)]
