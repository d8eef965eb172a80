"""How Spark spells the folder of a Delta table."""

from __future__ import annotations

import re
from typing import Any
from urllib.parse import unquote

from windowed_addons.lakes.arguments import name_parts
from windowed_base.clients.buckets.object_store import is_object_url
from windowed_base.spark.casts import quoted


def spell_for_spark(place: str) -> list[str]:
    """Return the URLs under which a session may know an absolute local path or a bucket's URL."""
    url = place if is_object_url(place) else f"file:{place}"
    # Hadoop calls S3 s3a, and managed platforms call it s3.
    return list(dict.fromkeys([url, re.sub("^s3:", "s3a:", url)]))


def find_database_folder(spark: Any, table: str) -> str:
    """Return the folder of a table's database, or "" if the catalog gives it none."""
    database = ".".join(map(quoted, name_parts(table, "shop.orders")[:-1]))
    database = database or quoted(spark.catalog.currentDatabase())
    description = dict(spark.sql(f"DESCRIBE NAMESPACE {database}").collect())
    return unquote(description.get("Location") or "").rstrip("/")
