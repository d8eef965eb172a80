"""docs/tasks/once.md: the functions after its opening."""

import duckdb
import pytest

from tests.docs.blocks import module_of
from windowed.jobs.writers.rules import forget_appends

pytestmark = [pytest.mark.spark, pytest.mark.slow]
page = module_of("tasks/once.md", with_opening=False)


def test_the_examples_for_a_database(spark, tmp_path):
    url = f"duckdb:///{tmp_path}/shop.duckdb"
    for _ in range(2):
        forget_appends()
        page.save_customers(spark.range(1), url)
    (tmp_path / "in").mkdir()
    (tmp_path / "in/a.csv").write_text("7\n")
    query = page.start(spark.readStream.csv(f"{tmp_path}/in", "id long"), url, tmp_path / "state")
    try:
        query.processAllAvailable()
    finally:
        query.stop()
    with duckdb.connect(tmp_path / "shop.duckdb") as database:
        assert database.sql("FROM orders ORDER BY id").fetchall() == [(7,)]
        assert database.sql("FROM customers").fetchall() == [(0,)]


def test_the_overwrite_keeps_other_days(spark, tmp_path):
    for rows in ("(1, 1), (2, 2)", "(3, 2)"):
        page.replace_days(spark.sql(f"VALUES {rows} t(id, day)"), tmp_path / "out")
    with duckdb.connect() as reader:
        rows = reader.sql(f"FROM '{tmp_path}/out/*/*.parquet' ORDER BY id").fetchall()
    assert rows == [(1, 1), (3, 2)]
