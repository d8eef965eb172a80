"""docs/tasks/save_as_table.md on DuckDB. tests/lake_sink/through_spark runs it with the jars."""

import pytest

from tests.docs.blocks import module_of
from windowed.testing import run_job

pytestmark = [pytest.mark.spark, pytest.mark.slow]
page = module_of("tasks/save_as_table.md", with_opening=False)


def test_the_functions_append_replace_and_upsert(spark):
    def job():
        page.append_day(spark.sql("VALUES (1, 'mon'), (2, 'tue') t(id, day)"), "tue")
        page.replace_days(spark.sql("SELECT 3 AS id, 'tue' AS day"))
        for name in ("ada", "bob"):
            page.save_customers(spark.sql(f"SELECT 1 AS id, '{name}' AS name"))

    with run_job(job, crash_after=1) as database:
        assert database.sql("FROM orders ORDER BY id").fetchall() == [(1, "mon"), (3, "tue")]
        assert database.sql("FROM customers").fetchall() == [(1, "bob")]
