"""An overwrite that reads its own table takes effect once, however the program names the table."""

import os

import pytest

from tests.lake_sink.through_spark.conftest import NamedTable
from windowed import once
from windowed.jobs.writers.rules import forget_appends

READS = {
    "name": lambda spark, name, folder: spark.table(name),
    "sql": lambda spark, name, folder: spark.sql(f"SELECT * FROM {name}"),
    "cache": lambda spark, name, folder: spark.table(name).cache(),
    "path": lambda spark, name, folder: spark.read.format("delta").load(folder),
}
WRITES = {
    "name": lambda writer, name, folder: writer.saveAsTable(name),
    "path": lambda writer, name, folder: writer.save(folder),
    "relative": lambda writer, name, folder: writer.save(os.path.relpath(folder)),
}
CASES = [
    *(("delta", read, "name") for read in READS),
    *(("delta", "path", write) for write in WRITES if write != "name"),
    *(("iceberg", read, "name") for read in READS if read != "path"),
]


@pytest.mark.sample(4)
@pytest.mark.parametrize(("kind", "read", "write"), CASES)
def test_a_retried_union_adds_its_row_once(session, tmp_path, kind, read, write):
    folder = str(tmp_path / "table")
    table = NamedTable(session, kind).create("id int", f"LOCATION '{folder}'" * (kind == "delta"))
    table.append("SELECT 1 AS id")
    for _ in range(2):
        forget_appends()
        rows = READS[read](session, table.name, folder).union(table.frame("SELECT 2"))
        WRITES[write](once(rows, "eu", run=1).format(kind).mode("overwrite"), table.name, folder)
    assert table.rows() == [(1,), (2,)]
