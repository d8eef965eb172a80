"""Which columns can partition a table that deltalake writes. Unit tests may lack that library."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pyarrow

from lake_sink.delta.files import can_partition
from lake_sink.rows.columns import find_field
from lake_sink.table import Partition


def find_partition_problems(
    partitions: Sequence[Partition], columns: pyarrow.Schema
) -> Iterator[str]:
    """Check the types, and that a column is left for the data files."""
    for _, name in partitions:
        field = find_field(columns, name)
        if field and not can_partition(field.type) and field.type not in ("large_string", "null"):
            kinds = "a string, an integer, a boolean or a date"
            yield f"the partition column {name!r} is {field.type}, but must be {kinds}"
    wanted = {partition.column.lower() for partition in partitions}
    if wanted and {name.lower() for name in columns.names} <= wanted:
        yield "all columns are partition columns"
