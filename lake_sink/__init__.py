"""Exactly-once output to Delta Lake (DeltaSink) and Apache Iceberg (IcebergSink)."""

import logging

# This comes first. Its errors explain an unusable pyarrow, and a hidden package of the kit.
import windowed_base  # noqa: F401

# isort: split
from lake_sink.delta.sink import DeltaSink
from lake_sink.iceberg.sink import IcebergSink
from windowed_base.rows.modes import accumulate, append, apply_changes, history, overwrite, upsert

__all__ = [
    "DeltaSink",
    "IcebergSink",
    "accumulate",
    "append",
    "apply_changes",
    "history",
    "overwrite",
    "upsert",
]

logging.getLogger(__name__).addHandler(logging.NullHandler())
