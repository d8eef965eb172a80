"""The longest values of a source's key fit into its copy."""

import pyarrow
import pytest

from connectors import TableInput
from jdbc_sink import JdbcSink, overwrite, upsert
from tests.connectors.table.gear import ask
from tests.jdbc_sink.windows import Copy
from windowed import Pipeline
from windowed_base.messages.errors import NotHeld
from windowed_base.rows.declared import Declared, with_declared

# Each key's columns, with their type, the length of their prefix and their longest value.
KEYS = {
    "texts": [("char(2)", "", "'de'")] * 2 + [("varchar(764)", "", "repeat('😀', 764)")],
    "bytes": [("binary(16)", "", "'a'"), ("varbinary(3056)", "", "repeat(x'ff', 3056)")],
    "numbers": [("int", "", "7")] * 15 + [("varchar(753)", "", "repeat('x', 753)")],
    "unsigned": [("int unsigned", "", "7"), ("varchar(767)", "", "repeat('x', 767)")],
    "members": [("enum('a','bb')", "", "'bb'"), ("varchar(700)", "", "repeat('x', 700)")],
    "latin": [("char(2)", "", "'de'"), ("varchar(3000) CHARSET latin1", "", "repeat('é', 3000)")],
    "prefixes": [("text", "(50)", "repeat('x', 9000)"), ("blob", "(9)", "repeat(x'ff', 9000)")],
}


@pytest.mark.parametrize("name", KEYS)
def test_a_key_fits_into_its_copy_on_the_same_server(mariadb_url, tmp_path, name):
    columns = {f"c{at}": column for at, column in enumerate(KEYS[name])}
    types = ", ".join(f"{column} {kind}" for column, (kind, _, _) in columns.items())
    key = ", ".join(column + prefix for column, (_, prefix, _) in columns.items())
    values = ", ".join(value for _, _, value in columns.values())
    ask(mariadb_url, f"CREATE TABLE pages ({types}, PRIMARY KEY ({key})) CHARSET utf8mb4")
    ask(mariadb_url, f"INSERT INTO pages VALUES ({values})")
    for table, mode in [("replaced", overwrite()), *[("merged", upsert(list(columns)))] * 2]:
        inputs = {"pages": TableInput(mariadb_url, table="pages")}
        sinks = {"out": JdbcSink(mariadb_url, table=table, mode=mode)}
        Pipeline(table, inputs=inputs, sinks=sinks, log=tmp_path / table).run(None, progress=False)
        assert ask(mariadb_url, f"SELECT * FROM {table}") == ask(mariadb_url, "SELECT * FROM pages")
        assert len(ask(mariadb_url, f"SHOW INDEX FROM {table}")) == len(columns)


@pytest.mark.parametrize(
    ("short", "long", "length"),
    [
        ("varchar", "varchar(700)", 700),
        ("varbinary", "varbinary(3000)", 3000),
        ("varchar", "text", 900),
    ],
)
def test_a_full_load_follows_a_key_that_grows(mariadb_url, tmp_path, short, long, length):
    for kind, count in [(f"{short}(20)", 20), (long, length), (long, length)]:
        ask(
            mariadb_url,
            "DROP TABLE IF EXISTS pages",
            f"CREATE TABLE pages (site char(2), url {kind}, PRIMARY KEY (site, url(20)))",
            f"INSERT INTO pages VALUES ('de', repeat('x', {count}))",
        )
        inputs = {"pages": TableInput(mariadb_url, table="pages")}
        sinks = {"out": JdbcSink(mariadb_url, table="copied", mode=overwrite())}
        Pipeline("copy", inputs=inputs, sinks=sinks, log=tmp_path / "log").run(None, progress=False)
        assert ask(mariadb_url, "SELECT length(url) FROM copied") == [(count,)]
        assert len(ask(mariadb_url, "SHOW INDEX FROM copied")) == 2


def declared_rows(database, **columns):
    fields = [
        with_declared(pyarrow.field(name, "string"), Declared(database, kind))
        for name, (kind, _) in columns.items()
    ]
    return pyarrow.table([values for _, values in columns.values()], schema=pyarrow.schema(fields))


@pytest.mark.parametrize("database", ["mariadb"])
def test_the_lengths_of_postgresql_divide_the_key(tmp_path, database):
    rows = declared_rows(
        "postgresql",
        site=("uuid", ["6ba7b810-9dad-f1d1-00b4-00c04fd430c8"]),
        language=("character varying(2)", ["de"]),
        url=("character varying(700)", ["x" * 700]),
    )
    copy = Copy(tmp_path / "x.db", database, mode=upsert(rows.column_names))
    copy.hold_all(rows)
    assert copy.ask("SELECT length(url) FROM words") == [(700,)]


@pytest.mark.parametrize("database", ["mariadb"])
def test_keys_that_differ_only_after_the_prefix_are_never_merged(tmp_path, database):
    urls = ["x" * 9000 + end for end in "aab"]
    rows = declared_rows("mysql", url=("text", urls), version=("text", ["1", "2", "3"]))
    copy = Copy(tmp_path / "x.db", database, mode=upsert("url", order_by="version"))
    with pytest.raises(NotHeld, match="collides"):
        copy.hold_all(rows)
    assert copy.ask("SELECT version FROM words") == []
