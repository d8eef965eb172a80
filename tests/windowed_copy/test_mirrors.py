"""`copy --changes` for whole databases."""

import warnings
from pathlib import Path

import pytest

from tests.connectors.table.gear import ask
from tests.windowed_copy.gear import FIRST, LITE, SHOP, rows
from windowed_copy.job import build_job
from windowlog.declarations import CommandLine, UsageError

PG = "postgresql://db/shop"


def fill(url, *tables):
    for table in tables:
        ask(url, f"CREATE TABLE {table} (id int PRIMARY KEY, item text, hash text)")
        ask(url, f"INSERT INTO {table} VALUES (1, 'pen', 'x'), (2, 'ink', 'y')")


@pytest.mark.parametrize(
    ("target", "from_table", "table", "template"),
    [
        (SHOP, (), ("public.*", "stock"), "{table}"),
        (SHOP, (), ("crm.*",), "crm.{table}"),
        (LITE, (), ("crm.*",), "{table}"),
        (SHOP, (), ("*.*",), "{table}"),
        (SHOP, (), ("a.orders", "b.orders"), "{table}"),
        (PG, ("public.*",), ("mirror.*",), "mirror.{table}"),
        (PG, ("orders",), ("raw_{table}",), "raw_{table}"),
    ],
)
def test_the_names_of_the_targets_tables(target, from_table, table, template):
    job = build_job(CommandLine(PG, target, from_table, table, changes=True))
    assert f'table="{template}"' in job.text


@pytest.mark.parametrize("pattern", ["public.*", "*", "crm.*", "*.*"])
def test_a_mirror_cannot_write_the_tables_that_it_reads(pattern):
    with pytest.raises(UsageError, match="the source itself"):
        build_job(CommandLine(PG, PG, table=(pattern,), changes=True))


def test_a_mirror_grows_from_one_table_to_a_whole_schema(copy, source, monkeypatch):
    fill(source, "orders", "stock")
    line = f"{source} {SHOP} --changes --exclude-columns hash --table"
    copy(f"{line} orders")
    copy(f"{line} orders --table stock")
    ask(source, "DELETE FROM orders WHERE id = 2")
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        copy(f"{line} 'public.*'")
    fill(source, "notes")
    monkeypatch.setenv("WINDOWED_SOURCE", source)
    [job] = map(str, Path(".windowed").glob("*/job.py"))
    copy(job, verb="run")
    found = [rows(table, SHOP, "*") for table in ("orders", "stock", "notes")]
    assert found == [FIRST[:1], FIRST, FIRST]


def test_a_misspelt_column_is_corrected_by_the_printed_command(copy, source):
    fill(source, "orders")
    copy(f"{source} {LITE} --changes --table '*' --exclude-columns orders.hsah", 1)
    assert "--exclude-columns orders.hash" in copy.commands[0]
    copy(f"{source} {copy.commands[0].split(' ', 2)[2]}")
    assert rows(columns="*") == FIRST


@pytest.mark.parametrize("tables", ["'public.*'", "orders --table stock"])
@pytest.mark.sample(1)
def test_the_printed_command_sets_a_value_aside(copy, source, monkeypatch, tables):
    monkeypatch.setenv("APP", source)
    fill(source, "orders", "stock")
    ask(source, "ALTER TABLE orders ADD price numeric(5, 2)")
    copy(line := f"$APP {SHOP} --changes --table {tables}")
    ask(source, "UPDATE orders SET price = 'NaN', item = 'nib' WHERE id = 1", "DELETE FROM stock")
    assert "column price of table orders" in copy(line, 1)
    assert "-s on_bad_record=set_aside" in copy.paste()
    assert "1 record set aside" in copy.said
    assert rows("orders", SHOP, "item, price") == [("ink", None), ("nib", None)]
    assert rows("stock", SHOP, "*") == []
    assert rows("changes_rejects", SHOP, "table_name, value") == [("orders", "NaN")]
