"""docs/tasks/existing_jobs.md: each program, before and after, against PostgreSQL."""

import re
from urllib.parse import urlsplit

import pyarrow.parquet
import pytest
from pyspark.errors import StreamingQueryException

from tests.docs.blocks import DOCS
from tests.servers import ask
from tests.windowed.jobs.queries import SparkQuery
from windowed.testing.services.daemon import fetch_jars

pytestmark = pytest.mark.spark

BLOCKS = re.findall(r"(?ms)^```python\n(.*?)^```$", (DOCS / "tasks/existing_jobs.md").read_text())
ONCE, STREAM_BEFORE, STREAM_AFTER, TRANSFORM, OWN_FUNCTION, BATCH_BEFORE, BATCH_AFTER = BLOCKS[1:]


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
    run(ONCE, 4)
    assert ask(postgresql_url, "SELECT n FROM orders WHERE n > 2 ORDER BY n") == [(3,), (4,)]


@pytest.mark.parametrize(
    ("block", "rows"), [(BATCH_BEFORE, 6), (BATCH_AFTER, 3)], ids=["before", "after"]
)
def test_a_retried_batch_job(spark, url, postgresql_url, block, rows):
    for _ in range(2):
        defined(block, "save")(spark.range(3), "2026-12-24", url)
    assert ask(postgresql_url, "SELECT count(*) FROM orders") == [(rows,)]


@pytest.mark.parametrize("block", [TRANSFORM, OWN_FUNCTION], ids=["transform", "own function"])
def test_several_sinks(spark, postgresql_url, tmp_path, block):
    query = SparkQuery(tmp_path, spark)
    query.shape = lambda stream: stream.toDF("amount")
    query.run(defined(block, "writer")(postgresql_url, tmp_path / "archive"), 99, 100)
    assert ask(postgresql_url, "SELECT amount FROM large_orders") == [(100,)]
    assert pyarrow.parquet.read_table(tmp_path / "archive")["amount"].to_pylist() == [99, 100]
