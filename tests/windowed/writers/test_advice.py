"""What messages advise works under `once` as it is printed."""

import ast
import re

import duckdb
import pytest
from pyspark.errors import StreamingQueryException

from tests.windowed.jobs.targets import query
from windowed import BadArgument, KitError, once
from windowed.testing import run_job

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
