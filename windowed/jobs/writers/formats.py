"""Finds the connector for one of Spark's formats, and imports only that one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from windowed_addons.copies.declarations.writes import (
    NotHonoured,
    TakesSparkWrites,
    WriteRequest,
    WriteTarget,
)
from windowed_base.packages import load_own

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

_FILES = "file_sink.jobs.declaration:SparkFileTarget"
_DECLARATIONS = {
    **dict.fromkeys(("parquet", "csv", "json", "orc", "text", "avro", "xml"), _FILES),
    "jdbc": "jdbc_sink.jobs.declaration:JdbcFormat",
    "kafka": "connectors.kafka.copies.declaration:KafkaTarget",
    "delta": "lake_sink.copies.delta:DeltaTarget",
    "iceberg": "lake_sink.copies.iceberg:IcebergTarget",
}
_LONG_NAMES = {
    "com.databricks.spark.avro": "avro",
    "com.databricks.spark.csv": "csv",
    "org.apache.spark.sql.jdbc": "jdbc",
    "org.apache.spark.sql.json": "json",
    "org.apache.spark.sql.parquet": "parquet",
}


def translate_write(request: WriteRequest, frame: DataFrame) -> WriteTarget:
    """Let the connector of the request's format translate it."""
    is_hive_table = request.format == "hive" and request.table is not None
    if request.format not in _DECLARATIONS and not is_hive_table:
        raise NotHonoured(
            setting=f"format({request.format!r})",
            reason="no connector writes that format",
            remedy=f"Choose one of {', '.join(_DECLARATIONS)}, or keep Spark's writer.",
        )
    name = _FILES if is_hive_table else _DECLARATIONS[request.format]
    declaration: TakesSparkWrites = load_own(name)()
    return declaration.translate_write(request, frame)


def choose_format(frame: DataFrame, given: str | None, table: str | None) -> str:
    """Return the short name of the format that Spark would write."""
    chosen = given
    if chosen is None and table is not None:
        chosen = _find_table_format(frame.sparkSession, table)
    if chosen is None:
        chosen = frame.sparkSession.conf.get("spark.sql.sources.default")
    name = str(chosen).lower()
    return _LONG_NAMES.get(name, name)


def _find_table_format(spark: SparkSession, table: str) -> str | None:
    """Return the format of an existing table, or that which a new one gets from its catalog."""
    first_part, has_more_parts, _ = table.partition(".")
    catalog_class = None
    if has_more_parts:
        catalog_class = spark.conf.get(f"spark.sql.catalog.{first_part.strip('`')}", None)
    if catalog_class is None:
        catalog_class = spark.conf.get(f"spark.sql.catalog.{spark.catalog.currentCatalog()}", None)
    if catalog_class == "org.apache.iceberg.spark.SparkCatalog":
        return "iceberg"
    # This call also refuses a text that is not a table's name, before it becomes part of SQL.
    if not spark.catalog.tableExists(table):
        return None
    description = spark.sql(f"DESCRIBE TABLE EXTENDED {table}").collect()
    # A column may be called Provider too, but the columns come first.
    providers = [str(row[1]) for row in description if row[0] == "Provider"]
    return providers[-1] if providers else None
