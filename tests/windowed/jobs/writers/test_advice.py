"""What messages advise works under `once` as it is printed."""

import ast
import re

import duckdb
import pytest
from pyspark.errors import StreamingQueryException

from tests.windowed.jobs.targets import query
from windowed import BadArgument, KitError, once
from windowed.testing import run_job
from windowed_addons.copies.declarations.writes import NotHonoured

pytestmark = [pytest.mark.spark, pytest.mark.slow]


@pytest.mark.parametrize("is_stream", [False, True])
def test_a_missing_column_is_added_as_advised(spark, tmp_path, is_stream):
    url = f"sqlite:///{tmp_path}/shop.db"
    query(url, "CREATE TABLE t (id int)")
    (tmp_path / "in.txt").write_text("a")
    rows = (spark.readStream if is_stream else spark.read).text(f"{tmp_path}/*.txt")

    def write(**settings):
        writer = once(rows, "eu", run=None if is_stream else 1, **settings)
        writer.format("jdbc").options(url=url, dbtable="t", checkpointLocation=tmp_path / "point")
        if is_stream:
            writer.trigger(availableNow=True).start().awaitTermination()
        else:
            writer.save(mode="append")

    with pytest.raises((KitError, StreamingQueryException), match="write to table t:") as refusal:
        write()
    advice = re.search("sink_arguments=({.*?})", str(refusal.value))[1]
    write(sink_arguments=ast.literal_eval(advice))
    assert query(url, "SELECT value FROM t") == [("a",)]


def test_slips_in_the_changed_line_are_explained(spark):
    with pytest.raises(BadArgument, match=r"sink_arguments={'evolve'"):
        once(spark.range(1), evolve="widen")
    for name in ("write", "writeStream"):
        with pytest.raises(AttributeError, match=r"Remove \.write"):
            getattr(once(spark.range(1)), name)


def test_the_second_version_of_sparks_writer_is_refused_by_name(spark):
    with pytest.raises(NotHonoured, match=r"writeTo.*saveAsTable\('orders'\)"):
        once(spark.range(1)).writeTo("orders")
    with pytest.raises(NotHonoured, match=r"mergeInto.*upsert"):
        once(spark.range(1)).mergeInto("orders", "id = 1")


def test_a_parquet_table_shows_the_rows_that_are_written_as_advised(spark, tmp_path, request):
    request.addfinalizer(lambda: spark.sql("DROP TABLE advised"))
    definition = f"USING parquet PARTITIONED BY (day) LOCATION '{tmp_path}/orders'"
    spark.sql(f"CREATE TABLE advised (id INT, day INT) {definition}")
    writer = once(spark.sql("SELECT 7 AS id, 1 AS day"), "eu", run=1).mode("append")
    with pytest.raises(NotHonoured, match=r"table's path.*partitionBy") as refusal:
        writer.insertInto("advised")
    writer.partitionBy("day").parquet(tmp_path / "orders")
    name = re.search(r"spark\.catalog\.recoverPartitions\('(.*?)'\)", str(refusal.value))[1]
    spark.catalog.recoverPartitions(name)
    assert spark.table("advised").collect() == [(7, 1)]


def test_run_job_rounds_unasked_only_in_a_table_of_the_user(spark):
    def append(table, value, **settings):
        def job():
            writer = once(spark.sql(f"SELECT {value} AS n"), "eu", run=value, **settings)
            writer.jdbc("jdbc:postgresql://127.0.0.1/shop", table, "append")

        return run_job(job, database=database).sql(f"FROM {table}").fetchall()

    with duckdb.connect() as database:
        database.sql("CREATE TABLE theirs (n int)")
        assert append("theirs", "3.5D") == [(4,)]
        append("ours", "1")
        with pytest.raises(KitError, match=r"write to table ours.*{'exact': False}"):
            append("ours", "3.5D")
        assert append("ours", "3.5D", sink_arguments={"exact": False}) == [(1,), (4,)]
