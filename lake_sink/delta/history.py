"""Tells from a Delta table's history which commits may have removed a sink's rows."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from lake_sink.ledger import Entry
from lake_sink.table import Commit

_REMOVING = re.compile("REPLACE TABLE|TRUNCATE|DELETE|CLONE")


def describe_commit(info: Mapping[str, Any], entry: Entry | None, key: str) -> Commit:
    """Describe a row of the history for the sink with this key. `entry` is that of the commit."""
    parameters = info.get("operationParameters") or {}
    removes_rows = (
        bool(_REMOVING.search(info.get("operation") or ""))
        or parameters.get("mode") == "Overwrite"
        or parameters.get("outputMode") == "Complete"
    )
    if parameters.get("predicate") == "false":
        removes_rows = False  # A sink has entered the table in a catalog.
    if entry is not None:
        # The history shows the kit's overwrite of groups as a merge or an append.
        overwrites = entry.held.identity.mode.startswith("overwrite")
        removes_rows = entry.key != key and (removes_rows or overwrites)
    return Commit(
        number=info["version"],
        removes_rows=removes_rows,
        query_id=parameters.get("queryId"),
        batch_id=parameters.get("epochId"),
    )
