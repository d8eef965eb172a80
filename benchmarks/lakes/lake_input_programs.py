"""The programs that lake_input.py starts. Their time includes their imports, so these are few."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from benchmarks.harness.memory import watched

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowed import Pipeline

# It keeps every row, but makes the rows pass through Spark.
_FILTER = "id >= 0"


def _pipeline(table: str, url: str, log: Path, scope: str, transform: Any = None) -> Pipeline:
    """Copy all rows, or the changes from version 1 on."""
    from connectors import DeltaInput
    from jdbc_sink import JdbcSink, append, apply_changes
    from windowed import Pipeline

    source = DeltaInput(table, key="id", start=1) if scope == "changes" else DeltaInput(table)
    sink = JdbcSink(url, table="orders", mode=apply_changes() if scope == "changes" else append())
    return Pipeline(
        "orders", inputs={"rows": source}, transform=transform, sinks={"db": sink}, log=log
    )


def on_spark(spark: SparkSession, table: str, url: str) -> None:
    """Load exactly once through a filter."""
    pipeline = _pipeline(table, url, Path.cwd() / "log", "new", lambda rows: rows.where(_FILTER))
    pipeline.run(spark, progress=False)


def stream(spark: SparkSession, table: str, url: str, jars: list[Path]) -> None:
    """Load at least once with Structured Streaming, the same filter and a tuned JDBC writer."""
    for jar in jars:
        spark.sql(f"ADD JAR '{jar}'")
    parts = urlsplit(url)
    address = f"jdbc:postgresql://{parts.hostname}:{parts.port}{parts.path}"
    options = {
        "driver": "org.postgresql.Driver",
        "user": parts.username or "",
        "password": parts.password or "",
        "batchsize": "10000",
        "reWriteBatchedInserts": "true",
    }
    writer = spark.readStream.load(table, "delta").where(_FILTER).writeStream
    writer = writer.foreachBatch(
        lambda rows, _: rows.write.jdbc(address, "orders", "append", options)
    )
    writer.trigger(availableNow=True).start(checkpointLocation="checkpoint").awaitTermination()


def without_spark(table: str, url: str, log: str, scope: str) -> None:
    """Load exactly once, and print the peak memory in MB."""
    with watched() as peaks:
        _pipeline(table, url, Path(log), scope).run(progress=False)
    print(peaks.own_mb)


if __name__ == "__main__":
    without_spark(*sys.argv[1:])
