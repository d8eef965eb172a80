"""Declares a folder, and a table of files, as targets of `once`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from file_sink.copies.declaration import FileTarget
from file_sink.jobs.tables.translation import translate_table_write
from file_sink.jobs.target import translate_file_write
from windowed_addons.copies.declarations.writes import TakesSparkWrites, WriteRequest, WriteTarget

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class SparkFileTarget(FileTarget, TakesSparkWrites):
    """Stands for Spark's file formats."""

    def translate_write(self, request: WriteRequest, frame: DataFrame) -> WriteTarget:
        """Return the table or folder that Spark would write."""
        if request.table is not None:
            return translate_table_write(request, frame)
        return translate_file_write(request, frame)
