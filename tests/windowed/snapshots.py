"""Snapshots of folders and databases, and the comparison of a check with a real run."""

import sqlite3
from contextlib import closing

import duckdb
import pytest

from tests import servers
from windowed import KitError, RetryPolicy

ONCE = RetryPolicy(window_attempts=1, request_timeout_s=0.2)


def files(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


def ask(url, *statements):
    dialect, _, path = url.partition(":///")
    if not path:
        return [servers.ask(url, each) for each in statements][-1]
    with closing({"sqlite": sqlite3, "duckdb": duckdb}[dialect].connect(path)) as connection:
        results = [connection.execute(each).fetchall() for each in statements]
        connection.commit()
    return results[-1]


def dump(url):
    """All columns, rows and counters of a server's database, and its slots and publications."""
    is_postgresql = url.startswith("postgres")
    here = f"table_schema = {'current_schema()' if is_postgresql else 'database()'}"
    about = "table_name, column_name, data_type"
    columns = sorted(ask(url, f"SELECT {about} FROM information_schema.columns WHERE {here}"))
    queries = [f"SELECT * FROM {name}" for name in sorted({row[0] for row in columns})]
    if is_postgresql:
        queries += ["TABLE pg_sequences", "TABLE pg_publication", "TABLE pg_replication_slots"]
    else:
        queries += [f"SELECT auto_increment FROM information_schema.tables WHERE {here}"]
    return columns, [ask(url, query) for query in queries]


def texts(findings, level="error"):
    return "\n".join(each.text for each in findings if each.level == level)


def agreed(pipeline, snapshot, spark=None):
    """Return the findings of a check that changed nothing, and whose verdict a run confirmed."""
    before = snapshot()
    findings = pipeline.check(spark)
    assert snapshot() == before
    if findings.ok:
        pipeline.run(spark, progress=False)
    else:
        with pytest.raises(KitError):
            pipeline.run(spark, progress=False)
    return findings
