"""Load one large window in a process of its own. The arguments are DATABASE LOAD ROWS.

It prints the number of stored rows, the sum of their ids, and the driver's peak memory in MB.
That figure leaves out mapped files, whose pages the operating system can drop at any time.
"""

from __future__ import annotations

import sys

import duckdb

from benchmarks.harness.memory import watched
from jdbc_sink import JdbcSink
from samples.session import local_session
from windowed.testing.sink_story import Story
from windowed_base.spark.versions import to_arrow


def main(path: str, load: str, rows: int) -> None:
    """Ids, words, numbers and times."""
    spark = local_session("large window")
    frame = spark.range(0, rows, 1, 4).selectExpr(
        "id",
        "concat('word', id % 100000) AS word",
        "id / 3 AS number",
        "timestamp_seconds(id) AS at",
    )
    sink = JdbcSink(f"duckdb:///{path}", table="rows_of_ids", load=load)
    story = Story(sink)
    story.open(sink)
    sink.adopt(None, story.beginning)
    window = story.window()
    sink.prepare(to_arrow(frame.limit(0)).schema)
    with watched() as peaks:
        sink.stage(window, frame)
        sink.hold(window)
        sink.close()
    spark.stop()
    with duckdb.connect(path) as connection:
        found = connection.execute("SELECT count(*), sum(id) FROM rows_of_ids").fetchall()[0]
    sys.stdout.write(f"{found[0]} {found[1]} {peaks.own_mb:.0f}\n")


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
