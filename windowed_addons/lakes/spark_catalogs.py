"""Finds lake tables by their names in the catalogs of a Spark session."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from windowed_addons.lakes.arguments import name_parts
from windowed_base.spark.casts import quoted
from windowed_base.spark.sessions import session_setting

# What Spark's errors say of a missing table, and of a catalog that does not answer.
NO_TABLE = re.compile(
    "TABLE_OR_VIEW_NOT_FOUND|NoSuchTableException|DELTA_MISSING_DELTA_TABLE"
    "|PATH_DOES_NOT_EXIST|PATH_NOT_FOUND|DELTA_TABLE_NOT_FOUND"
)
CATALOG_AWAY = re.compile(
    "ServiceUnavailableException|ServiceFailureException|UncheckedSQLException"
    "|ConnectException|SocketTimeoutException|SocketException|UnknownHostException"
)
START_SESSION = (
    "Start a session with the format's jars first. For the kit's commands, start it in the"
    " module that defines the pipeline."
)
NO_SESSION = "it is named as a table of Spark, and there is no active Spark session"


def active_session() -> Any:
    """Return the active Spark session, or None. This does not import PySpark."""
    with suppress(Exception):  # PySpark's error for no session differs between versions
        return sys.modules["pyspark.sql"].SparkSession.active()
    return None


def qualified(spark: Any, parts: Sequence[str]) -> str:
    """Return a table's full name as SQL, so that it means the same after the user's next USE."""
    if len(parts) == 1:
        space = spark.catalog.currentDatabase()
        parts = [*(name_parts(space, space) if space else ()), *parts]
    elif len(parts) > 2 or parts[0].lower() == "delta" or _is_catalog(spark, parts[0]):
        return ".".join(map(quoted, parts))
    return ".".join(map(quoted, [spark.catalog.currentCatalog(), *parts]))


def _is_catalog(spark: Any, name: str) -> bool:
    return bool(session_setting(spark, f"spark.sql.catalog.{name}"))


def load_java_table(spark: Any, name: str) -> Any:
    """Return Iceberg's Java table, and bring the catalog's cached copy up to date."""
    loader = spark._jvm.org.apache.iceberg.spark.Spark3Util
    table = loader.loadIcebergTable(spark._jsparkSession, name)
    table.refresh()
    return table
