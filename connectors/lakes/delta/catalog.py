"""Asks Spark's catalog for the folder of a named table. The kit then reads the files itself."""

from __future__ import annotations

import re

from windowed_addons.lakes.arguments import name_parts
from windowed_addons.lakes.spark_catalogs import (
    NO_SESSION,
    START_SESSION,
    active_session,
    qualified,
)
from windowed_base.clients.buckets.object_store import is_object_url
from windowed_base.messages.errors import Outage

from .failures import USE_SPARK, Failures

_REASON_CHARS_MAX = 300


class NameInSpark:
    """A table's name, which keeps its meaning after the user's next USE."""

    def __init__(self, table: str) -> None:
        self.parts = name_parts(table, "main.shop.orders")
        self._full_name = ""

    def find_folder(self, failures: Failures) -> str:
        """Return the table's present folder. A table that is made again can get another one."""
        if (spark := active_session()) is None:
            raise failures.refusal(NO_SESSION, START_SESSION)
        try:
            self._full_name = self._full_name or qualified(spark, self.parts)
            rows = spark.sql(f"DESCRIBE TABLE EXTENDED {self._full_name}").collect()
        except Exception as error:  # Each catalog has errors of its own.
            cause = " ".join(str(error).split())[:_REASON_CHARS_MAX]
            remedy = "Check the name, the catalog, and that the session has Delta's jars."
            refusal = failures.refusal(f"Spark cannot describe it ({cause})", remedy)
            raise refusal.may_be(Outage.MISSING) from error
        # The details follow the columns, so they win over a column that is called Location.
        details = {row[0]: row[1] for row in rows}
        if details.get("Provider", "").lower() != "delta":
            raise failures.refusal("it is a view, or a table of another format", USE_SPARK)
        folder = re.sub("^file:/+", "/", details.get("Location", "")).rstrip("/")
        if not (folder.startswith("/") or is_object_url(folder)):
            reason = f"its folder {folder!r} is neither local nor in a bucket"
            raise failures.refusal(reason, USE_SPARK)
        return folder
