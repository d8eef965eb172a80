"""Count the words of the text files in `in/` into a DuckDB table, exactly once.

Copy this file anywhere and run `python job.py`. You can kill it at any point and run it again:
no line is lost or counted twice. A later run counts only new files and appended lines.
test_job.py is its unit test.
"""

from typing import Any

from pyspark.sql import DataFrame
from pyspark.sql import functions as f

from windowed import FileInput, Input, JdbcSink, Pipeline, accumulate

TABLE = "word_counts"


def count_words(lines: DataFrame) -> DataFrame:
    """Count the runs of ASCII letters, digits and underscores in one window, in lower case."""
    # Split first: lower-casing would turn the Kelvin sign into an ASCII "k".
    words = lines.select(f.explode(f.split("value", "[^A-Za-z0-9_]+")).alias("word"))
    return words.where("word <> ''").groupBy(f.lower("word").alias("word")).count()


def build(lines: Input, database: Any, log: Any) -> Pipeline:
    """Return the job. A test passes its own lines, database and log."""
    counts = JdbcSink(database, table=TABLE, mode=accumulate(key=["word"], add=["count"]))
    return Pipeline(
        "wordcount",
        inputs={"lines": lines},
        transform=count_words,
        sinks={"counts": counts},
        log=log,
    )


pipeline = build(FileInput("in", format="lines"), "duckdb:///counts.duckdb", log="state")

if __name__ == "__main__":
    print(pipeline.run())
