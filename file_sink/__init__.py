"""Exactly-once file output (FileSink) and pipeline state in Parquet files (FileState)."""

import logging

# This comes first. Its errors explain an unusable pyarrow, and a hidden package of the kit.
import windowed_base  # noqa: F401

# isort: split
from file_sink.sink import FileSink
from file_sink.state.store import FileState
from windowed_base.rows.modes import append, overwrite

__all__ = ["FileSink", "FileState", "append", "overwrite"]

logging.getLogger(__name__).addHandler(logging.NullHandler())
