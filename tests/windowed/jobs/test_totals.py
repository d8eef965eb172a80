"""`accumulate` is warned of where Spark delivers running totals, and only there."""

import warnings

import pytest
from pyspark.sql import functions

from jdbc_sink import JdbcSink, accumulate, append, upsert
from lake_sink import DeltaSink, IcebergSink
from tests.machine import on_spark_4
from tests.windowed.jobs.queries import SparkQuery
from windowed.errors import CountsTwice
from windowed.jobs import classic
from windowed.jobs.totals import sinks_with_sums

SUMS = accumulate(["n"], add=["count"])


def test_every_sink_that_adds_is_recognised(tmp_path):
    url = f"sqlite:///{tmp_path}/x.db"
    adding = {
        "table": JdbcSink(url, table="t", mode=accumulate(["k"], add=["n"], max=["m"])),
        "tables": JdbcSink(url, tables={"a": append(), "b": SUMS}),
        "delta": DeltaSink(tmp_path / "delta", mode=SUMS),
        "iceberg": IcebergSink("lake", table="shop.t", mode=SUMS),
    }
    others = {
        "greatest": JdbcSink(url, table="t", mode=accumulate(["k"], max=["sum"])),
        "upsert": JdbcSink(url, table="t", mode=upsert(["k"])),
    }
    assert sinks_with_sums(adding | others) == list(adding)


def counted(stream):
    return stream.groupBy("n").count()


def counted_by_time(stream):
    timed = stream.withColumn("at", functions.timestamp_seconds("n")).withWatermark("at", "0 hours")
    return timed.groupBy("at", "n").count().drop("at")


def distinct(stream):
    return stream.dropDuplicates().withColumn("count", functions.lit(1))


def joined(stream):
    return stream.join(counted(stream.sparkSession.range(9).toDF("n")), "n")


@pytest.mark.sample(2)
@pytest.mark.spark
@pytest.mark.slow
@pytest.mark.parametrize(
    ("shape", "mode", "sees_query", "expected"),
    [
        (counted, "update", True, 1),
        (counted, "complete", True, 1),
        (counted_by_time, "append", True, 0),
        (distinct, "update", True, 0),
        (joined, "update", True, 0),
        # The checkpoints of Spark 3.5 do not name their operators.
        *on_spark_4((counted_by_time, "update", False, 1)),
        (counted_by_time, "append", False, 0),
        (distinct, "update", False, 0),
    ],
)
def test_a_query_is_warned_once_if_it_counts_twice(
    shape, mode, sees_query, expected, spark, tmp_path, monkeypatch
):
    if not sees_query:
        monkeypatch.setattr(classic.QueryRun, "find", lambda *_: None)
    query = SparkQuery(tmp_path, spark)
    query.shape, query.mode = shape, mode
    query.feed(1, 1, 5)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", CountsTwice)
        query.write(sinks={"out": query.sink(mode=SUMS)}, checkpoint=query.checkpoint)
    told = [str(one.message) for one in caught if one.category is CountsTwice]
    assert len(told) == expected
    assert all(mode in text and "Use upsert" in text for text in told)
