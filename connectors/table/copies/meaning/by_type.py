"""The table from a declared type to its meaning, and to what a copy cannot keep of it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow

from windowed_base.rows.conversion import is_bytes, is_text, leaves
from windowed_base.rows.declared import ENUM, IGNORES_CASE, declared_type

from .base import Meaning
from .bits import BitField, Flag
from .numbers import LongNumber, Money

# Each pattern must match the whole of DATABASE:TYPE, and the first that does wins.
Rules = Sequence[tuple[str, Meaning]]
MEANINGS: Rules = (
    (r"(postgresql|mysql):bit\(1\)", Flag()),
    (r"mysql:bit\(\d+\)", BitField()),
    (r"postgresql:numeric(\([-\d,]+\))?(\[\])?|mysql:decimal.*", LongNumber()),
    (r"duckdb:(u?hugeint|bignum|varint)", LongNumber()),
    (r"postgresql:money", Money()),
)


class _Difference(NamedTuple):
    """Types that are stored as text, except in the databases that keep them."""

    pattern: str
    kept_by: tuple[str, ...]
    effect: str


_BY_TRAIT = {
    ENUM: "sorts by the alphabet and not in the enum's order",
    IGNORES_CASE: "tells upper from lower case, unlike the source",
}
_NOT_AS_TIME = "does not sort or add up as time does"
_DIFFERENCES = (
    _Difference(r"(mysql|duckdb):enum\(.*\)", (), _BY_TRAIT[ENUM]),
    _Difference(r"postgresql:(.*\.)?citext", (), _BY_TRAIT[IGNORES_CASE]),
    _Difference(
        r"(postgresql|duckdb):(interval\b[^\[]*|time(\(\d\))? with time zone)",
        ("postgresql", "duckdb"),
        _NOT_AS_TIME,
    ),
    _Difference(r"mysql:time(\(\d\))?", ("postgresql", "duckdb", "mysql"), _NOT_AS_TIME),
    _Difference(r"postgresql:(inet|cidr)", ("postgresql",), "does not sort as addresses do"),
    _Difference(r"postgresql:money", (), "does not sort or add up as numbers do"),
    _Difference(r"(postgresql|duckdb):bit( varying)?(\(\d+\))?", (), "has no operators for bits"),
)


def find_meaning(field: pyarrow.Field, rules: Rules = MEANINGS) -> Meaning | None:
    """Return the meaning of a column that was read as text or bytes, if it has another."""
    declared = declared_type(field)
    if declared is None or not all(is_text(kind) or is_bytes(kind) for kind in leaves(field.type)):
        return None
    name = f"{declared.database}:{declared.type}"
    return next((meaning for pattern, meaning in rules if re.fullmatch(pattern, name)), None)


def find_difference(field: pyarrow.Field, dialect: str = "") -> str | None:
    """Say how queries on a column of text differ from the source's, in this kind of database."""
    declared = declared_type(field)
    if declared is None or not is_text(field.type):
        return None
    for difference in _DIFFERENCES:
        if re.fullmatch(difference.pattern, f"{declared.database}:{declared.type}"):
            return None if dialect in difference.kept_by else difference.effect
    return _BY_TRAIT.get(declared.trait)
