"""Every kind of source and target, each filled or read by another program than the kit."""

import csv
import io
import json
import sqlite3
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

import duckdb
import pyarrow
import pyarrow.parquet

from tests import servers
from tests.connectors.table.gear import ask
from tests.windowed_copy.answers.columns import COLUMNS, DATABASES, RECORDS
from tests.windowed_copy.answers.queries import literal
from tests.windowed_copy.gear import put
from tests.windowed_copy.source_lake import SourceLake

TARGETS = (*DATABASES, "delta", "iceberg", "parquet")
_TYPES = {
    "postgresql": "SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute"
    " WHERE attrelid = 'items'::regclass",
    "mariadb": "SHOW COLUMNS FROM items",
}
_ALTER = {"mariadb": "ALTER TABLE items MODIFY {} {}"}


@contextmanager
def querying(url):
    """Yield a function that returns the rows of a query."""
    dialect, _, path = url.partition(":///")
    if dialect in ("sqlite", "duckdb"):
        with closing((sqlite3 if dialect == "sqlite" else duckdb).connect(path)) as connection:
            yield lambda query: connection.execute(query).fetchall()
    else:
        with servers.connect(url) as connection:
            yield partial(servers.run, connection)


@contextmanager
def _querying_in_duckdb(relation, rows=None):
    with duckdb.connect() as connection:
        if rows is not None:
            connection.register(relation, rows)
        connection.execute(f"CREATE TABLE items AS FROM {relation}")
        yield lambda query: connection.execute(query).fetchall()


def create_database(request, database, name):
    if database in ("sqlite", "duckdb"):
        return f"{database}:///{name}.{database}"
    server = request.getfixturevalue(database)
    url = server.create_database()
    request.addfinalizer(partial(server.drop_database, url))
    return url


def _rows_of_day(columns, day):
    values = [column.second if day else column.first for column in columns]
    names = [column.name for column in columns]
    return [
        {"id": number, **dict(zip(names, row, strict=True))}
        for number, row in enumerate(zip(*values, strict=True), 1 + 2 * day)
    ]


# ----------------------------------------------------------------------------
# Sources


class TableSource:
    def __init__(self, database, url, flags):
        self.family = database
        self.columns = [column for column in COLUMNS if database in column.types]
        self.arguments = f"'{url}'", f"--from-table items {flags}"
        self._url = url
        if database == "postgresql":
            ask(url, "CREATE TYPE shirt_size AS ENUM ('small', 'medium', 'large')")
        definitions = ", ".join(f"{one.name} {one.types[database]}" for one in self.columns)
        ask(url, f"CREATE TABLE items (id integer PRIMARY KEY, {definitions})")

    def add_day(self, day):
        alter = _ALTER.get(self.family, "ALTER TABLE items ALTER {} TYPE {}")
        statements = [
            alter.format(column.name, column.later_types[self.family])
            for column in self.columns
            if day and self.family in column.later_types
        ]
        for row in _rows_of_day(self.columns, day):
            statements.append(f"INSERT INTO items VALUES ({', '.join(map(literal, row.values()))})")
        ask(self._url, *statements)

    def querying(self):
        return querying(self._url)


class LakeSource:
    """The table has the types that DuckDB gives to the records of both days."""

    family = RECORDS

    def __init__(self, kind, flags):
        self.columns = [column for column in COLUMNS if RECORDS in column.types]
        self._lake = SourceLake(kind)
        self.arguments = self._lake.arguments, flags
        records = [row for day in range(2) for row in _rows_of_day(self.columns, day)]
        put("all.jsonl", "\n".join(map(as_json, records)))
        with duckdb.connect() as connection:
            query = "SELECT * REPLACE (made::timestamp AS made) FROM 'all.jsonl'"
            self._rows = pyarrow.table(connection.sql(query))
        self._lake.table.create(self._rows.schema)

    def add_day(self, day):
        self._lake.table.append(self._rows.slice(2 * day, 2))

    def querying(self):
        return _querying_in_duckdb("stored", self._lake.table.read())


class RecordSource:
    """Records cannot answer a query, so DuckDB's reader of all of them speaks for the source."""

    family = RECORDS

    def __init__(self, address, deliver):
        self.columns = [column for column in COLUMNS if RECORDS in column.types]
        self.arguments = address, ""
        self._deliver = deliver
        self._rows = []

    def add_day(self, day):
        rows = _rows_of_day(self.columns, day)
        self._rows += rows
        self._deliver(day, rows)

    def querying(self):
        put("all.jsonl", "\n".join(map(as_json, self._rows)))
        return _querying_in_duckdb("read_json('all.jsonl')")


def as_json(row):
    return json.dumps(row, default=float)


def write_json(day, rows):
    put(f"in/{day}.jsonl", "".join(as_json(row) + "\n" for row in rows))


def write_csv(day, rows):
    text = io.StringIO()
    writer = csv.DictWriter(text, rows[0])
    writer.writeheader()
    writer.writerows(rows)
    put(f"in/{day}.csv", text.getvalue())


def write_parquet(day, rows):
    """Each file has the types that its own values suggest, as when pandas writes it."""
    data = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows), data)
    put(f"in/{day}.parquet", data.getvalue())


# ----------------------------------------------------------------------------
# Targets


class Target:
    def __init__(self, request, kind):
        self._kind = kind
        self._catalog = {
            "uri": "sqlite:///catalog.db",
            "warehouse": Path("lake").absolute().as_uri(),
        }
        if kind in DATABASES:
            self.url = create_database(request, kind, "copy")
            self.arguments = f"'{self.url}' --table items"
        elif kind == "iceberg":
            options = " ".join(f"-t catalog.{key}={value}" for key, value in self._catalog.items())
            self.arguments = f"iceberg: --table shop.items {options}"
        else:
            self.arguments = {"delta": "delta:out", "parquet": "out/"}[kind]

    def querying(self):
        if self._kind in DATABASES:
            return querying(self.url)
        if self._kind == "parquet":
            return _querying_in_duckdb("read_parquet('out/**/*.parquet', union_by_name = true)")
        return _querying_in_duckdb("stored", self._read_lake())

    def column_types(self):
        """Return the types by column, as a database or Delta prints them."""
        if self._kind == "delta":
            from deltalake import DeltaTable

            return {field.name: field.type.type for field in DeltaTable("out").schema().fields}
        query = _TYPES.get(self._kind, "SELECT name, type FROM pragma_table_info('items')")
        return {
            name: kind.lower().removesuffix(" without time zone")
            for name, kind, *_ in ask(self.url, query)
        }

    def _read_lake(self):
        if self._kind == "delta":
            from deltalake import DeltaTable

            return pyarrow.table(DeltaTable("out").scan())
        from pyiceberg.catalog import load_catalog

        with load_catalog("default", **self._catalog) as catalog:
            return catalog.load_table("shop.items").scan().to_arrow()
