"""Each job of docs/tasks/recipes.md runs as it stands, and does what its text says."""

import runpy
from contextlib import closing
from datetime import date
from pathlib import Path

import pyarrow
import pytest
from pyarrow import parquet

from tests.connectors.kafka.broker import Broker
from tests.connectors.table.gear import ask
from tests.connectors.table.mirrors.conftest import logical, source  # noqa: F401 (fixtures)
from tests.docs.blocks import DOCS
from tests.docs.terminal import follow, shell

pytestmark = pytest.mark.slow
# test_openings.py runs the first recipe.
RECIPES = (DOCS / "tasks/recipes.md").read_text().split("\n## ")[2:]


def run(name):
    [recipe] = [text for text in RECIPES if f"# Save as {name}\n" in text]
    follow(recipe)


def deliver(name, text):
    path = Path(name)
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def database(postgresql_url, monkeypatch):
    monkeypatch.setenv("POSTGRESQL_URL", postgresql_url)
    return postgresql_url


def test_the_newest_version_of_an_order_wins(kafka, database, monkeypatch):
    with closing(Broker(kafka.bootstrap)) as broker:
        topic = broker.create()
        monkeypatch.setenv("KAFKA_BOOTSTRAP", kafka.bootstrap)
        monkeypatch.setenv("TOPIC", topic)
        broker.send(topic, b'{"id":1,"status":"paid","version":2}', b"{broken")
        run("orders.py")
        broker.send(topic, b'{"id":1,"status":"new","version":1}')
        run("orders.py")
    assert ask(database, "SELECT * FROM orders") == [(1, "paid", 2)]
    assert ask(database, "SELECT count(*) FROM orders_rejects") == [(1,)]


def test_the_delta_table_follows_an_update(database):
    from deltalake import DeltaTable

    columns = "id int PRIMARY KEY, city text, updated_at timestamptz DEFAULT now()"
    ask(database, f"CREATE TABLE customers ({columns})")
    ask(database, "INSERT INTO customers VALUES (1, 'Oslo'), (2, 'Bern')")
    run("customers.py")
    ask(database, "UPDATE customers SET city = 'Rome', updated_at = now() WHERE id = 1")
    run("customers.py")
    rows = parquet.read_table(DeltaTable("lake/customers").file_uris()).to_pylist()
    assert sorted((row["id"], row["city"]) for row in rows) == [(1, "Rome"), (2, "Bern")]


@pytest.mark.soak
def test_updates_and_deletes_close_versions(source, monkeypatch):  # noqa: F811
    monkeypatch.setenv("POSTGRESQL_URL", source)
    ask(source, "CREATE TABLE prices (id int PRIMARY KEY, cents int)")
    ask(source, "INSERT INTO prices VALUES (1, 10), (2, 20)")
    run("prices.py")
    ask(source, "UPDATE prices SET cents = 11 WHERE id = 1", "DELETE FROM prices WHERE id = 2")
    run("prices.py")
    rows = ask("duckdb:///audit.duckdb", "SELECT cents, valid_to IS NULL FROM prices ORDER BY 1")
    assert rows == [(10, False), (11, True), (20, False)]


@pytest.mark.soak
def test_a_click_counts_once_within_and_across_runs(spark):
    deliver("events/a.json", '{"id":"a","page":"home"}\n' * 2)
    run("clicks.py")
    deliver("events/b.json", '{"id":"b","page":"home"}\n{"id":"a","page":"home"}\n')
    # The shared session saves the start of another JVM.
    runpy.run_path("clicks.py")["pipeline"].run(spark)
    assert ask("duckdb:///site.duckdb", "SELECT * FROM pages") == [("home", 2)]


def test_a_day_is_replaced_only_with_redo(database):
    Path("exports").mkdir()
    for units in (5, 6):
        rows = pyarrow.table({"day": [date(2026, 3, 1)], "units": [units]})
        parquet.write_table(rows, "exports/2026-03-01.parquet")
        run("nightly.py")
    assert ask(database, "SELECT units FROM stock") == [(5,)]
    shell("python nightly.py 2026-03-01 --redo")
    assert ask(database, "SELECT units FROM stock") == [(6,)]


def test_no_recipe_is_untested():
    names = [text.partition("# Save as ")[2].split()[0] for text in RECIPES]
    assert [name for name in names if f'run("{name}")' not in Path(__file__).read_text()] == []
