"""Counts the stored rows that a source no longer has, before a copy first replaces them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

import pyarrow
import pyarrow.compute as compute

from windowed.mirrors.comparison import count_surplus

# In a small file, a price may be unique by chance.
_KEY_NAME = re.compile(r"(?:^|[\W_])(?i:id|key|uuid|no|nr|number|code|sku)$|[a-z]I[dD]$")
_KEY_SAMPLE_ROWS = 100_000


def guess_key(rows: pyarrow.Table) -> str | None:
    """Return the first column that is named like a key, and is filled and differs in each row."""
    rows = rows.slice(0, _KEY_SAMPLE_ROWS)
    for column in filter(_KEY_NAME.search, rows.column_names):
        is_plain = not rows[column].type.num_fields and rows[column].null_count < len(rows)
        if is_plain and compute.count_distinct(rows[column]).as_py() == len(rows):
            return str(column)
    return None


def count_lacking_rows(
    source: pyarrow.Table, stored: Iterator[pyarrow.Table], key: Sequence[str]
) -> int | None:
    """Count the stored rows that have neither an equal nor a corrected row in the source.

    A corrected row has the same `key`. Without one, a column that looks like a key counts only if
    most rows are unchanged, since the ids of two unrelated files may well be equal. None means
    that the two have no column in common.
    """
    is_known = bool(key) and set(key) <= set(source.column_names)
    key = key if is_known else list(filter(None, [guess_key(source)]))
    if (surplus := count_surplus(source, stored, key)) is None:
        return None
    is_same_data = is_known or 2 * surplus.by_row <= surplus.stored
    return min(surplus.by_key, surplus.by_row) if key and is_same_data else surplus.by_row
