"""Writes the data files of an Iceberg table, in the driver or in Spark's tasks.

Tasks that run this need pyiceberg, which applies the partition transforms and adds the field ids
and statistics. No task contacts the catalog.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import pyarrow
from pyarrow.compute import if_else

from lake_sink.columns import BadRowsError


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

        keep_null_collections()
        metadata = TableMetadataUtil.parse_raw(self.metadata)
        io = load_file_io(dict(self.io_properties), metadata.location)
        files = list(_dataframe_to_data_files(metadata, rows, io))
        if (written := sum(file.record_count for file in files)) != len(rows):
            raise BadRowsError(f"pyiceberg made {written:,} rows out of {len(rows):,}")
        return files


def keep_null_collections() -> None:
    """Correct pyiceberg 0.12, which reads and writes a NULL list or map of structs as empty.

    It has no hook for this, so its two methods are wrapped for the whole process.
    """
    from pyiceberg.io.pyarrow import ArrowProjectionVisitor

    for name in ("list", "map"):
        method = getattr(ArrowProjectionVisitor, name)
        if not hasattr(method, "keeps_nulls"):
            setattr(ArrowProjectionVisitor, name, _keeping_nulls(method))


def _keeping_nulls(method: Callable[..., Any]) -> Callable[..., Any]:
    def corrected(visitor: object, kind: object, given: Any, *parts: object) -> Any:
        made = method(visitor, kind, given, *parts)
        if made is None or made.null_count == given.null_count:
            return made
        return made.take(if_else(given.is_valid(), pyarrow.array(range(len(made))), None))

    vars(corrected)["keeps_nulls"] = True
    return corrected
