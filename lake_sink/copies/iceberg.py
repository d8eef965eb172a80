"""Declares `iceberg:CATALOG` as a target of `windowed copy` and of `once`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lake_sink.copies.declaration import LakeTarget, select_shared_options
from lake_sink.iceberg.writes import translate_iceberg_write
from windowed_addons.copies.declarations import Call, CopyRequest, Frames, Location
from windowed_addons.copies.declarations.table_targets import (
    WRITE_FLAGS,
    build_write_options,
    name_rejects_table,
)
from windowed_addons.copies.declarations.writes import WriteRequest, WriteTarget

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class IcebergTarget(LakeTarget):
    """Builds an IcebergSink."""

    schemes = ("iceberg",)
    flags = ("--table", *WRITE_FLAGS)
    suggested_schema = "default"

    def build_sink(self, request: CopyRequest, frames: Frames) -> Call:
        """Return the sink of the table that --table names in the catalog."""
        options = {
            "catalog": request.target.place,
            "table": request.target.tables[0],
            **build_write_options(request, frames),
        }
        return Call("lake_sink.IcebergSink", options=options)

    def build_rejects_sink(self, target: Location, sink_call: Call) -> Call:
        """Return the sink of a second table in the same catalog."""
        options = {"table": name_rejects_table(target), **select_shared_options(sink_call)}
        return Call(sink_call.function, options=options)

    def translate_write(self, request: WriteRequest, frame: DataFrame) -> WriteTarget:
        """Return the table that Spark's writer would write."""
        return translate_iceberg_write(request, frame)
