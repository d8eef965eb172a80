"""Exactly-once output to Delta Lake (DeltaSink) and Apache Iceberg (IcebergSink)."""

import logging

from lake_sink.delta import DeltaSink
from lake_sink.iceberg import IcebergSink

__all__ = ["DeltaSink", "IcebergSink"]

logging.getLogger(__name__).addHandler(logging.NullHandler())
