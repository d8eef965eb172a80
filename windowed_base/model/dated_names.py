"""Tells tonight's backup from another source by the date in its name."""

from __future__ import annotations

import re
from datetime import date

_TIME = r"""
    [T_\-.\ ]{0,3} (?:[01]\d|2[0-3]) [-_.:h]? [0-5]\d
    (?: [-_.:m]? [0-5]\d (?:s|\.\d{3}(?:\d{3})?)? )?
    (?: Z | [-+](?:0\d|1[0-4]):?(?:00|30|45) )?
"""
_MOMENT = re.compile(
    rf"""
    (?<!\d)
    (?: (?P<year>20\d\d) (?P<mark>[-_./]?) (?P<month>\d\d) (?P=mark) (?P<day>\d\d)
      | (?P<first>\d\d) (?P<dot>[-_.]) (?P<second>\d\d) (?P=dot) (?P<last>20\d\d) )
    (?:{_TIME})?
    (?!\d)
    """,
    re.VERBOSE | re.IGNORECASE,
)


def is_same_but_for_date(one: str, other: str) -> bool:
    """Tell whether two names differ at most in one valid date, and a time of day after it.

    That date may occur several times, as in 2026-03-02/shop_20260302.db.
    """
    texts, moments = _split_at_dates(one)
    other_texts, other_moments = _split_at_dates(other)
    if texts != other_texts:
        return False
    pairs = zip(moments, other_moments, strict=True)
    return len({(_date_of(a), _date_of(b)) for a, b in pairs if a[0] != b[0]}) <= 1


def _split_at_dates(name: str) -> tuple[list[str], list[re.Match[str]]]:
    """Return the texts around the valid dates, and those dates."""
    moments = [moment for moment in _MOMENT.finditer(name) if _date_of(moment)]
    starts = [0, *(moment.end() for moment in moments)]
    ends = [*(moment.start() for moment in moments), len(name)]
    return [name[start:end] for start, end in zip(starts, ends, strict=True)], moments


def _date_of(moment: re.Match[str]) -> date | None:
    readings = [("year", "month", "day")]
    if moment["last"]:
        readings = [("last", "second", "first"), ("last", "first", "second")]
    for groups in readings:
        try:
            return date(*map(int, moment.group(*groups)))
        except ValueError:
            continue
    return None
