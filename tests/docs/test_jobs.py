"""docs/reference/jobs.md: each program after its opening, against PostgreSQL."""

import re
from urllib.parse import urlsplit

import pyarrow.parquet
import pytest
from pyspark.errors import StreamingQueryException

from tests.docs.blocks import DOCS
from tests.servers import ask
from tests.windowed.jobs.queries import SparkQuery
from windowed import FileSink, JdbcSink, exactly_once, overwrite, write_once
from windowed.testing.services.daemon import fetch_jars

pytestmark = pytest.mark.spark

BLOCKS = re.findall(r"(?ms)^```python\n(.*?)^```$", (DOCS / "reference/jobs.md").read_text())
REDO, STREAM_BEFORE, STREAM_AFTER, TRANSFORM = BLOCKS[1:]
DAY = "2026-12-24"
NAMED_ONCE = """
from windowed import once

def start(stream, url, checkpoint):
    writer = once(stream, "orders_eu").format("jdbc")
    return writer.options(url=url, dbtable="orders", checkpointLocation=checkpoint).start()
"""


def defined(block, name):
    names = {}
    exec(block, names)
    return names[name]


@pytest.fixture
def url(postgresql_url, spark):
    jars = fetch_jars("The JDBC driver", "org.postgresql", "postgresql", "42.7.7")
    spark.sql(f"ADD JAR '{next(jars.glob('postgresql-*.jar'))}'")
    parts = urlsplit(postgresql_url)
    login = f"user={parts.username}&password={parts.password}"
    return f"jdbc:postgresql://{parts.hostname}:{parts.port}{parts.path}?{login}"


def test_a_redo_reloads_a_day_in_the_mode_overwrite(spark, url, postgresql_url):
    for day, ids in (("2026-12-23", (0, 3)), (DAY, (0, 3)), (DAY, (7, 8))):
        orders = spark.range(*ids).selectExpr("id", f"DATE '{day}' AS day")
        sink = JdbcSink(url, table="daily_orders", mode=overwrite(by=["day"]))
        write_once(orders, "daily_orders", run=day, sinks={"shop": sink}, redo=True)
    sums = "SELECT day::text, sum(id) FROM daily_orders GROUP BY day ORDER BY day"
    assert ask(postgresql_url, sums) == [("2026-12-23", 3), (DAY, 7)]


def test_a_redo_replaces_one_day(spark, url, postgresql_url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_sales = defined(REDO, "write_sales")
    write_sales(spark.range(3), DAY, url)
    write_sales(spark.range(3, 5), "2026-12-23", url)
    write_sales(spark.range(7, 8), DAY, url, redo=True)
    write_sales(spark.range(0), "2026-12-23", url, redo=True)
    assert ask(postgresql_url, "SELECT id, window_id FROM sales") == [(7, 1)]
    assert spark.read.parquet(str(tmp_path / "sales")).collect() == [(7, 1)]


def test_a_stream_duplicates_a_replay_until_it_is_taken_over(spark, url, postgresql_url, tmp_path):
    query = SparkQuery(tmp_path, spark)

    def run(block, *numbers):
        query.feed(*numbers)
        running = defined(block, "start")(query.stream(), url, str(query.checkpoint))
        try:
            running.processAllAvailable()
        finally:
            running.stop()
            spark.streams.resetTerminated()

    run(STREAM_BEFORE, 1)
    query.forget_last_commit()
    run(STREAM_BEFORE)
    with pytest.raises(StreamingQueryException, match="pass adopt=1 to exactly_once"):
        run(STREAM_AFTER, 2)
    run(STREAM_AFTER.replace("sinks=", "adopt=1, sinks="))
    query.forget_last_commit()
    run(STREAM_AFTER, 3)
    assert ask(postgresql_url, "SELECT n FROM orders ORDER BY n") == [(1,), (1,), (2,), (3,)]
    run(NAMED_ONCE, 4)
    assert ask(postgresql_url, "SELECT n FROM orders WHERE n > 2 ORDER BY n") == [(3,), (4,)]


def writer_with_hold(url, folder):
    sinks = {"large": JdbcSink(url, table="large_orders"), "archive": FileSink(folder)}
    write = exactly_once("orders", sinks=sinks)

    def process(frame, batch_id):
        large = frame.where("amount >= 100")
        write.hold(frame, batch_id, {"large": large, "archive": frame})

    return process


@pytest.mark.parametrize(
    "writer", [defined(TRANSFORM, "writer"), writer_with_hold], ids=["transform", "hold"]
)
def test_several_sinks(spark, postgresql_url, tmp_path, writer):
    query = SparkQuery(tmp_path, spark)
    query.shape = lambda stream: stream.toDF("amount")
    query.run(writer(postgresql_url, tmp_path / "archive"), 99, 100)
    assert ask(postgresql_url, "SELECT amount FROM large_orders") == [(100,)]
    assert pyarrow.parquet.read_table(tmp_path / "archive")["amount"].to_pylist() == [99, 100]
