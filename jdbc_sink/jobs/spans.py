"""The day that names a run, as a span of time in a column of timestamps."""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import UTC, date, datetime, timedelta
from functools import reduce
from typing import TypeAlias

import pyarrow
import pyarrow.compute as compute

from jdbc_sink.casts.times import instants_of

# The first microsecond since 1970, and the one after the last. Local times count as UTC.
Span: TypeAlias = tuple[int, int]

_DATE = re.compile(r"(?<!\d)(\d{4})-?(\d{2})-?(\d{2})(?!\d)")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_DAY = timedelta(days=1)
_SECOND_US = 10**6


def find_span(column: pyarrow.ChunkedArray, run: str, zone: str | None) -> Span | None:
    """Return the run's day, in the job's time zone or in UTC, if all values are times in it."""
    day = _find_date(run)
    if day is None or not pyarrow.types.is_timestamp(column.type) or column.null_count:
        return None
    ends = compute.min_max(_to_microseconds(column)).as_py()
    midnights = pyarrow.array([day, day + _DAY]).cast(pyarrow.timestamp("us"))
    for candidate in (zone or "UTC", "UTC") if column.type.tz else ("UTC",):
        start, end = instants_of(midnights, candidate, distinct=False).cast("int64").to_pylist()
        if start <= ends["min"] and ends["max"] < end:
            # A column may round the day's last second up to midnight.
            return start, end + 1 if ends["max"] > end - _SECOND_US else end
    return None


def _find_date(run: str) -> date | None:
    match = _DATE.search(run)
    try:
        return date(*map(int, match.groups())) if match else None
    except ValueError:
        return None


def build_wider_condition(column: str, span: Span) -> str:
    """Return SQL for a few days around the span, which holds in every time zone and database."""
    start, end = (_EPOCH + timedelta(microseconds=bound) for bound in span)
    return f"({column} >= '{start - _DAY:%Y-%m-%d}' AND {column} < '{end + 2 * _DAY:%Y-%m-%d}')"


def select_within(rows: pyarrow.Table, spans: Mapping[str, Span]) -> pyarrow.Table:
    """Return the rows that lie in the span of any of these columns, or all if there is none."""
    masks = []
    for name, (start, end) in spans.items():
        times = _to_microseconds(rows[name])
        masks.append(compute.and_(compute.greater_equal(times, start), compute.less(times, end)))
    return rows.filter(reduce(compute.or_kleene, masks)) if masks else rows


def _to_microseconds(column: pyarrow.ChunkedArray) -> pyarrow.ChunkedArray:
    return column.cast(pyarrow.timestamp("us", column.type.tz), safe=False).cast("int64")
