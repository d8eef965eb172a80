"""Declares `delta:PATH` as a target of `windowed copy` and of `once`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lake_sink.copies.declaration import LakeTarget, select_shared_options
from lake_sink.delta.writes import translate_delta_write
from windowed_addons.copies.declarations import Call, CopyRequest, Frames, LocalPath, Location
from windowed_addons.copies.declarations.places import name_rejects_folder, parse_local_path
from windowed_addons.copies.declarations.table_targets import WRITE_FLAGS, build_write_options
from windowed_addons.copies.declarations.writes import WriteRequest, WriteTarget

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class DeltaTarget(LakeTarget):
    """Builds a DeltaSink."""

    schemes = ("delta",)
    flags = WRITE_FLAGS

    def find_local_path(self, place: str) -> LocalPath | None:
        """Return the table's folder, unless it is in a bucket."""
        return parse_local_path(place)

    def build_sink(self, request: CopyRequest, frames: Frames) -> Call:
        """Return the sink of the table at the path."""
        options = build_write_options(request, frames)
        return Call("lake_sink.DeltaSink", (request.target.place,), options)

    def build_rejects_sink(self, target: Location, sink_call: Call) -> Call | None:
        """Return the sink of a second table, in a folder beside that of the target."""
        folder = name_rejects_folder(target.place.rstrip("/"))
        if folder is None:
            return None
        return Call(sink_call.function, (folder,), select_shared_options(sink_call))

    def translate_write(self, request: WriteRequest, frame: DataFrame) -> WriteTarget:
        """Return the table that Spark's writer would write."""
        return translate_delta_write(request, frame)
