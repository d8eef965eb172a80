"""Writes the data files of an Iceberg table, in the driver or in Spark's tasks.

This module is sent to the workers by value. They need pyiceberg, which applies the partition
transforms and adds the field ids and statistics. No task contacts the catalog.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import pyarrow


@dataclass(frozen=True)
class IcebergFiles:
    """Writes for the table whose metadata is this JSON text, through a FileIO of its own."""

    metadata: str
    io_properties: Mapping[str, Any] = field(repr=False)

    def __call__(self, rows: pyarrow.Table) -> list[Any]:
        """Write files with random names, and return pyiceberg's description of each."""
        from pyiceberg.io import load_file_io
        from pyiceberg.io.pyarrow import _dataframe_to_data_files
        from pyiceberg.table.metadata import TableMetadataUtil

        metadata = TableMetadataUtil.parse_raw(self.metadata)
        io = load_file_io(dict(self.io_properties), metadata.location)
        return list(_dataframe_to_data_files(metadata, rows, io))
