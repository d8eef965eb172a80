"""Finds the connector for one of Spark's formats, and imports only that one."""

from __future__ import annotations

import pkgutil
from typing import TYPE_CHECKING

from windowlog.declarations.writes import NotHonoured, TakesSparkWrites, WriteRequest, WriteTarget

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

_FILES = "file_sink.declaration:FileTarget"
_DECLARATIONS = {
    **dict.fromkeys(("parquet", "csv", "json", "orc", "text", "avro", "xml"), _FILES),
    "jdbc": "jdbc_sink.declaration:DatabaseTarget",
    "kafka": "connectors.kafka.declaration:KafkaTarget",
    "delta": "lake_sink.delta.declaration:DeltaTarget",
    "iceberg": "lake_sink.iceberg.declaration:IcebergTarget",
}


def translate_write(request: WriteRequest, frame: DataFrame) -> WriteTarget:
    """Let the connector of the request's format translate it."""
    if request.format not in _DECLARATIONS:
        raise NotHonoured(
            setting=f"format({request.format!r})",
            reason="no connector writes that format",
            remedy=f"Choose one of {', '.join(_DECLARATIONS)}, or keep Spark's writer.",
        )
    declaration: TakesSparkWrites = pkgutil.resolve_name(_DECLARATIONS[request.format])()
    return declaration.translate_write(request, frame)
