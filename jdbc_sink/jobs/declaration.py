"""Declares the tables of a SQL database as a target of `once`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from jdbc_sink.copies.declaration import DatabaseTarget
from jdbc_sink.jobs import translation
from windowed_addons.copies.declarations.writes import TakesSparkWrites, WriteRequest, WriteTarget

if TYPE_CHECKING:
    from pyspark.sql import DataFrame


class JdbcFormat(DatabaseTarget, TakesSparkWrites):
    """Writes in place of Spark's format jdbc."""

    def translate_write(self, request: WriteRequest, frame: DataFrame) -> WriteTarget:
        """Return the table that Spark's format jdbc would write."""
        return translation.translate_write(request, frame)
