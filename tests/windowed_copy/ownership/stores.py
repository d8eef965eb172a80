"""Targets of each kind, as a person reads and writes them without the kit."""

import json
from pathlib import Path
from uuid import uuid4

import deltalake
import pyarrow
import pyarrow.parquet

from tests.connectors.table.gear import ask
from tests.windowed_copy.gear import LITE, SHOP, put

COLUMNS = "id BIGINT, shop TEXT, amount BIGINT"
KINDS = ["sqlite", "duckdb", "postgresql", "mariadb", "delta", "folder"]


def sales(ids, shop="north"):
    return [(number, shop, 5) for number in ids]


def deliver(path, rows):
    put(path, "id,shop,amount\n" + "".join("{},{},{}\n".format(*row) for row in rows))


def insert(url, table, rows):
    ask(url, f"CREATE TABLE IF NOT EXISTS {table} ({COLUMNS})")
    if rows:
        ask(url, f"INSERT INTO {table} VALUES {', '.join(map(repr, rows))}")


def forget_claims(url):
    """Make the ledger that version 0.4.0 would have written."""
    for pipeline, text in ask(url, "SELECT pipeline, positions FROM window_ledger"):
        positions = json.loads(text)
        del positions[""]["claims"]
        stored = json.dumps(positions).replace("'", "''")
        ask(url, f"UPDATE window_ledger SET positions = '{stored}' WHERE pipeline = '{pipeline}'")


def _as_arrow(rows):
    return pyarrow.table(list(zip(*rows, strict=True)), names=["id", "shop", "amount"])


def _as_rows(table):
    return [(row.get("id"), row.get("shop"), row.get("amount")) for row in table.to_pylist()]


class Database:
    has_tables = True
    can_be_shared = True

    def __init__(self, url):
        self.url = url

    def target(self, name="sales"):
        return f"{self.url} --table {name}"

    def rows(self, name="sales"):
        try:
            return sorted(
                map(tuple, ask(self.url, f"SELECT id, shop, amount FROM {name}")), key=repr
            )
        except Exception as error:
            if "exist" not in str(error) and "no such table" not in str(error):
                raise
            return []

    def add(self, rows, name="sales"):
        insert(self.url, name, rows)


class Delta:
    has_tables = False
    can_be_shared = True

    def target(self, name="sales"):
        return f"delta:lake/{name}"

    def rows(self, name="sales"):
        if not any(Path("lake", name).glob("_delta_log/*.json")):
            return []
        return sorted(
            _as_rows(pyarrow.table(deltalake.DeltaTable(f"lake/{name}").scan())), key=repr
        )

    def add(self, rows, name="sales"):
        deltalake.write_deltalake(f"lake/{name}", _as_arrow(rows), mode="append")


class Folder:
    has_tables = False
    can_be_shared = False

    def target(self, name="sales"):
        return f"out/{name}/ -t layout=files"

    def rows(self, name="sales"):
        files = (pyarrow.parquet.ParquetFile(path) for path in Path("out", name).rglob("*.parquet"))
        return sorted((row for file in files for row in _as_rows(file.read())), key=repr)

    def add(self, rows, name="sales"):
        Path("out", name).mkdir(parents=True, exist_ok=True)
        pyarrow.parquet.write_table(_as_arrow(rows), f"out/{name}/budget-{uuid4().hex}.parquet")


def open_store(kind, request):
    """Return an empty target. Printed commands find a server's URL in a variable."""
    if kind in ("postgresql", "mariadb"):
        url = request.getfixturevalue(f"{kind}_url")
        request.getfixturevalue("monkeypatch").setenv("WINDOWED_TARGET", url)
        return Database(url)
    stores = {
        "sqlite": Database(LITE),
        "duckdb": Database(SHOP),
        "delta": Delta(),
        "folder": Folder(),
    }
    return stores[kind]
