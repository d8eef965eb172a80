"""Asks a Spark session's catalog where an Iceberg table's metadata is. The kit reads the files."""

from __future__ import annotations

from typing import Any

from pyiceberg.catalog.noop import NoopCatalog
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table

from windowed_addons.lakes.arguments import name_parts
from windowed_addons.lakes.fields import UnreadableError
from windowed_addons.lakes.iceberg.catalog import storage_settings
from windowed_addons.lakes.iceberg.file_io import open_io
from windowed_addons.lakes.spark_catalogs import CATALOG_AWAY, NO_TABLE, load_java_table, qualified
from windowed_base.spark.sessions import is_connect, without_jvm_logs

# Iceberg's Java library and pyiceberg share the names of these settings.
_STORAGE_SETTINGS = ("s3.", "client.", "gcs.", "adls.")


class SessionCatalog(NoopCatalog):
    """Offers one table of a session as a catalog of pyiceberg does."""

    def __init__(self, spark: Any, table: str) -> None:
        super().__init__("spark")
        self._spark = spark
        self._parts = name_parts(table, table)
        self._in_sql = qualified(spark, self._parts)

    def load_table(self, identifier: Any) -> Table:
        """Read the table's current metadata."""
        try:
            path, settings = self._locate_by_sql() if is_connect(self._spark) else self._locate()
        except Exception as error:
            if NO_TABLE.search(str(error)):
                raise NoSuchTableError(identifier) from None
            if CATALOG_AWAY.search(str(error)):
                raise ConnectionError(str(error)) from None
            raise
        io = open_io(settings | storage_settings(path, settings), path)
        return Table(self._parts, FromInputFile.table_metadata(io.new_input(path)), path, io, self)

    def _locate(self) -> tuple[str, dict[str, str]]:
        """Return the metadata's path, and the storage's settings with any keys of the catalog."""
        try:
            table = load_java_table(self._spark, self._in_sql)
        except TypeError:  # Py4J takes a missing class for a package, which it cannot call.
            raise UnreadableError("the Spark session does not have Iceberg's jars") from None
        # For TABLE.branch_NAME and the like, Iceberg returns TABLE.
        if not table.name().lower().endswith(f".{self._parts[-1].lower()}"):
            raise UnreadableError("it names a branch or a version, and the input reads only main")
        with without_jvm_logs():
            given = table.io().properties()
            settings = {name: given[name] for name in given if name.startswith(_STORAGE_SETTINGS)}
        return table.operations().current().metadataFileLocation(), settings

    def _locate_by_sql(self) -> tuple[str, dict[str, str]]:
        """The current file is the last row, even if a writer's clock is behind."""
        self._spark.catalog.refreshTable(self._in_sql)
        rows = self._spark.sql(f"SELECT file FROM {self._in_sql}.metadata_log_entries").collect()
        return rows[-1].file, {}
