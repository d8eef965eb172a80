"""Looks for the column that identifies the rows of a copy's files, to offer it as --key."""

from __future__ import annotations

import re
from typing import Any

import pyarrow.compute as compute

from windowed.pipeline import Pipeline
from windowlog.caller import calling
from windowlog.errors import KitError
from windowlog.log import WindowLog

_ROWS_MAX = 100_000
# In a small file, a price may be unique by chance.
_KEY_NAME = re.compile(r"(?:^|[\W_])(?i:id|key|uuid|no|nr|number|code|sku)$|[a-z]I[dD]$")


def likely_key(copy: Pipeline) -> str | None:
    """Return the first column that is named like a key, and is filled and differs in each row."""
    [name] = copy.inputs
    trial = Pipeline(
        copy.name,
        inputs=copy.inputs,
        transform=lambda **frames: frames[name],
        sinks={"rows": _nowhere()},
        log=WindowLog.in_memory(),
    )
    try:
        with calling(warned=None, collects=True):
            rows: Any = trial.preview()["rows"]
    except KitError:
        return None
    rows = rows.slice(0, _ROWS_MAX)
    for column in filter(_KEY_NAME.search, rows.column_names):
        is_plain = not rows[column].type.num_fields and rows[column].null_count < len(rows)
        if is_plain and compute.count_distinct(rows[column]).as_py() == len(rows):
            return str(column)
    return None


def _nowhere() -> Any:
    from jdbc_sink import JdbcSink

    return JdbcSink("sqlite:///:memory:", table="rows")
