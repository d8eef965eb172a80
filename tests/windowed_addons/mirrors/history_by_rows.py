"""The rules of `history`, for one value and one key at a time, in plain Python."""

import math
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from itertools import groupby, pairwise
from typing import NamedTuple


def text_of(value):
    """Return the text that a digest has for a Python value. A map is a list of tuples."""
    if isinstance(value, dict):
        texts = {name: text_of(value[name]) for name in sorted(value) if value[name] is not None}
        return "".join(f"{name}={len(text)}:{text}" for name, text in texts.items())
    if isinstance(value, tuple):
        return text_of({"key": value[0], "value": value[1]})
    if isinstance(value, list):
        items = ["-" if item is None else f"{len(text_of(item))}:{text_of(item)}" for item in value]
        return "".join(sorted(items) if value and isinstance(value[0], tuple) else items)
    if isinstance(value, date | time | timedelta):
        return str(_since_1970(value) // timedelta(microseconds=1) * 1000)
    if isinstance(value, int | float | Decimal):
        return _number_text(value)
    return value.hex() if isinstance(value, bytes) else value


def _since_1970(value):
    if isinstance(value, time):
        value = datetime.combine(date(1970, 1, 1), value)
    if isinstance(value, datetime):
        return value.replace(tzinfo=UTC) - datetime(1970, 1, 1, tzinfo=UTC)
    return value - date(1970, 1, 1) if isinstance(value, date) else value


def _number_text(value):
    if not math.isfinite(value):
        return {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}[str(value)]
    if not value:
        return "0"
    exact = Decimal(repr(value) if isinstance(value, float) else value)
    whole, _, fraction = f"{exact:f}".partition(".")
    return f"{whole}.{fraction.rstrip('0')}".removesuffix(".")


class Row(NamedTuple):
    """A delete has no values, and a truncation has no origin either."""

    order: int
    time: int
    values: str | None
    origin: int | None


class Version(NamedTuple):
    start: int
    end: int | None
    confirmed: int
    values: str
    origin: int


def has_tie(rows):
    return any(a.order == b.order and a.values != b.values for a, b in pairwise(rows))


def after_rows(stored, rows):
    """Return a key's versions after ordinary rows, and some words of each warning."""
    known = _known_times(stored)
    doubts = set()
    for row in rows:
        values, _ = known.get(row.time, (None, None))
        if values == row.values:
            continue
        known[row.time] = row.values, row.origin
        earlier = [version for version in stored if version.start < row.time]
        if values is not None:
            doubts.add("replaces")
        elif earlier and row.time < earlier[-1].confirmed and row.values != earlier[-1].values:
            doubts.add("interrupts")
    versions = []
    for at, (values, origin) in sorted(known.items()):
        if versions and versions[-1].values == values:
            versions[-1] = versions[-1]._replace(confirmed=at)
            continue
        if versions:
            versions[-1] = versions[-1]._replace(end=at)
        versions.append(Version(at, None, at, values, origin))
    return [version for version in versions if version.values is not None], doubts


def _known_times(stored):
    known = {}
    for start, end, confirmed, values, origin in stored:
        known[start] = values, origin
        if start < confirmed < (math.inf if end is None else end):
            known[confirmed] = values, origin
        if end is not None:
            known[end] = None, None
    return known


def after_changes(stored, rows, tick, by_commit):
    """Return a key's versions after changes, and some words of each warning."""
    versions = list(stored)
    doubts = set()
    for _, (*_, row) in groupby(rows, lambda row: row.time if by_commit else row.order):
        noted = set() if row.origin is None else doubts
        if versions and versions[-1].end is None and versions[-1].values != row.values:
            current = versions.pop()
            if row.values is None and current.start < row.time <= current.confirmed:
                noted.add("ends too early")
            if not (by_commit and row.time == current.start == current.confirmed):
                versions.append(current._replace(end=max(row.time, current.start + tick)))
        end = versions[-1].end if versions else None
        start = row.time if end is None else max(row.time, end)
        if versions and versions[-1].values == row.values and end in (None, row.time):
            versions[-1] = versions[-1]._replace(end=None, confirmed=row.time)
        elif row.values is not None:
            versions.append(Version(start, None, row.time, row.values, row.origin))
        if start > row.time:
            noted.add("is not later")
    return versions, doubts
