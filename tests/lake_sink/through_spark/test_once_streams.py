"""A stream of `once` creates its table, or takes it over from Spark's own sink."""

import pytest

from tests.lake_sink.through_spark.conftest import NamedTable
from tests.windowed.jobs.queries import SparkQuery
from windowed import once


@pytest.fixture(params=["delta", "iceberg"])
def table(request, session):
    return NamedTable(session, request.param)


def run(query, writer, table, *numbers):
    query.feed(*numbers)
    writer.format(table.format).trigger(availableNow=True)
    writer.toTable(table.name, checkpointLocation=str(query.checkpoint)).awaitTermination()


def test_the_table_is_readable_before_the_first_batch(table, session, tmp_path):
    query = SparkQuery(tmp_path, session)
    run(query, once(query.stream()), table)
    assert table.sql("SELECT n FROM {}") == []
    run(query, once(query.stream()), table, 1)
    assert table.sql("SELECT n FROM {}") == [(1,)]


def test_a_batch_that_sparks_sink_has_committed_is_not_repeated(table, session, tmp_path):
    query = SparkQuery(tmp_path, session)
    run(query, query.stream().writeStream, table, 1)
    query.forget_last_commit()
    run(query, once(query.stream()), table, 2)
    assert table.sql("SELECT n FROM {} ORDER BY n") == [(1,), (2,)]
