"""The unit test of topic_to_topic.py. Copy both files into one folder, and run `pytest`."""

from topic_to_topic import build, lines

from windowed import JdbcSink, append
from windowed.testing import KafkaRecords


def test_each_window_sends_the_new_totals(windowed_spark, windowed_duckdb, tmp_path):
    records = KafkaRecords(lines, [["To be, or"], ["to"]])
    sent = JdbcSink(windowed_duckdb, table="sent", mode=append())

    build(records, sent, str(tmp_path)).run(windowed_spark)

    totals = windowed_duckdb.sql("FROM sent ORDER BY ALL").fetchall()
    assert totals == [("be", 1), ("or", 1), ("to", 1), ("to", 2)]
