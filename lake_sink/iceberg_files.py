"""Writes the data files of an Iceberg table, in the driver or in Spark's tasks.

Tasks that run this need pyiceberg, which applies the partition transforms and adds the field ids
and statistics. No task contacts the catalog.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from types import FunctionType
from typing import Any

import pyarrow
from pyarrow.compute import if_else

from lake_sink.columns import BadRowsError

# The functions through which pyiceberg reaches ArrowProjectionVisitor.
_CALLERS = (
    "_dataframe_to_data_files",
    "write_file",
    "_task_to_record_batches",
    "_to_requested_schema",
)


@dataclass(frozen=True)
class IcebergFiles:
    """Writes for the table whose metadata is this JSON text, through a FileIO of its own."""

    metadata: str
    io_properties: Mapping[str, Any] = field(repr=False)

    def __call__(self, rows: pyarrow.Table) -> list[Any]:
        """Write files with random names, and return pyiceberg's description of each."""
        from pyiceberg.io import load_file_io
        from pyiceberg.table.metadata import TableMetadataUtil

        metadata = TableMetadataUtil.parse_raw(self.metadata)
        io = load_file_io(dict(self.io_properties), metadata.location)
        files = list(corrected_io()["_dataframe_to_data_files"](metadata, rows, io))
        if (written := sum(file.record_count for file in files)) != len(rows):
            raise BadRowsError(f"pyiceberg made {written:,} rows out of {len(rows):,}")
        return files


def corrected_io() -> dict[str, Any]:
    """Return a private copy of the names in `pyiceberg.io.pyarrow`, with one fault corrected.

    pyiceberg 0.12 reads and writes a NULL list or map of structs as empty, and has no hook for
    this. The copied functions find a corrected subclass, and pyiceberg itself stays unchanged.
    """
    from pyiceberg.io import pyarrow as original

    names = dict(vars(original))

    def copied(function: Callable[..., Any]) -> Callable[..., Any]:
        """Return the same function, with `names` as its globals."""
        return FunctionType(function.__code__, names, None, function.__defaults__)

    def override(name: str, change: Callable[[Any], Any], *methods: str) -> None:
        """Replace a class in `names` with a subclass whose methods are changed."""
        base = names[name]
        names[name] = type(name, (base,), {each: change(getattr(base, each)) for each in methods})

    names |= {name: copied(names[name]) for name in _CALLERS}
    override("ArrowProjectionVisitor", _keeping_nulls, "list", "map")
    override("ArrowScan", copied, "_record_batches_from_scan_tasks_and_deletes")
    return names


def _keeping_nulls(method: Callable[..., Any]) -> Callable[..., Any]:
    def corrected(visitor: object, kind: object, given: Any, *parts: object) -> Any:
        made = method(visitor, kind, given, *parts)
        if made is None or made.null_count == given.null_count:
            return made
        return made.take(if_else(given.is_valid(), pyarrow.array(range(len(made))), None))

    return corrected
