"""The examples in docs/connectors/table_input.md run."""

import duckdb

from tests.connectors.table.gear import ids
from tests.docs.blocks import module_of
from tests.servers import ask
from windowed import Pipeline
from windowed.testing import ListSink


def test_the_copy_follows_an_update(postgresql_url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    columns = "id int PRIMARY KEY, state text, updated_at timestamptz DEFAULT now()"
    ask(postgresql_url, f"CREATE TABLE orders ({columns})")
    for change in (
        "INSERT INTO orders VALUES (1, 'new'), (2, 'new')",
        "UPDATE orders SET state = 'paid', updated_at = now() WHERE id = 1",
    ):
        ask(postgresql_url, change)
        module_of("connectors/table_input.md").copy_orders(postgresql_url).run(None, progress=False)
    with duckdb.connect("copy.duckdb") as copy:
        rows = copy.execute("SELECT id, state FROM orders ORDER BY id").fetchall()
    assert rows == [(1, "paid"), (2, "new")]


def test_the_outbox_is_emptied(postgresql_url, tmp_path):
    ask(postgresql_url, "CREATE TABLE outbox (id serial)")
    ask(postgresql_url, "INSERT INTO outbox VALUES (DEFAULT), (DEFAULT), (DEFAULT)")
    sink = ListSink()
    inputs = {"outbox": module_of("connectors/table_input.md").outbox(postgresql_url)}
    Pipeline(
        "relay", inputs=inputs, transform=lambda outbox: outbox, sinks={"out": sink}, log=tmp_path
    ).run(None, progress=False)
    assert (ids(sink.rows), ask(postgresql_url, "TABLE outbox")) == ([1, 2, 3], [])
