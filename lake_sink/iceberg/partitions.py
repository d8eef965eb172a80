"""Which columns can partition a table that pyiceberg writes. Unit tests may lack that library."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pyarrow
from pyarrow import types

from lake_sink.rows.columns import find_field, stored_type
from lake_sink.table import Partition

_TIMES = (types.is_date, types.is_timestamp)
_TRUNCATED = (types.is_integer, types.is_decimal, types.is_string, types.is_binary)
# These follow Iceberg's specification, except that floats are left out: pyiceberg fails on NaN as
# a partition value, and writes 0.0 and -0.0 twice.
_ICEBERG_TRANSFORMS = {
    "identity": (*_TRUNCATED, *_TIMES, types.is_boolean),
    "bucket": (*_TRUNCATED, *_TIMES),
    "truncate": _TRUNCATED,
    "year": _TIMES,
    "month": _TIMES,
    "day": _TIMES,
    "hour": (types.is_timestamp,),
}


def find_partition_problems(
    partitions: Sequence[Partition], columns: pyarrow.Schema
) -> Iterator[str]:
    """Yield a finding for each transform that does not suit its column."""
    for transform, name in partitions:
        field = find_field(columns, name)
        if field and not _can_transform(transform, field.type):
            yield f"the partition transform {transform} does not suit {name!r} of type {field.type}"


def _can_transform(transform: str, kind: pyarrow.DataType) -> bool:
    try:
        stored = stored_type(kind)
    except TypeError:
        return False
    return any(test(stored) for test in _ICEBERG_TRANSFORMS[transform.partition("[")[0]])
