"""Converts the rows of many events column by column, where that gives what `Struct` gives.

The results are Python's values and not Arrow's, because positions store digests of rows.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import date, datetime, timedelta
from decimal import Decimal
from functools import partial
from math import isfinite
from typing import Any

from ....decoding.connect import is_unavailable
from ....decoding.connect_types import DECIMAL, LOGICAL, TIMES
from ....decoding.json_values import JsonOptions, OtherNumber, Unfit
from ...reading.avro_logical import Logical
from .columns import Struct, stored

# What a value of the wrong shape can raise.
MALFORMED = LookupError, TypeError, ValueError, AttributeError, RecursionError
_BITS = {"byte": 8, "short": 16, "integer": 32, "long": 64}
_NANOS = {"ms": 10**6, "us": 10**3, "ns": 1}
_FIRST_DAY = date(1970, 1, 1)
_FIRST_TIME = datetime.fromisoformat("1970-01-01")
_IN_UTC = re.compile(r"\d{4}-\d\d-\d\dT(?:[01]\d|2[0-3]):\d\d:\d\d(?:\.\d{1,6})?Z", re.ASCII)
# These hold 38 digits, and are fewer than those of the placeholder.
_DECIMAL_BYTES_MAX = 16
_IN_DOUBT = object()

# Takes values other than null, and their Python types. Raises ValueError or OverflowError unless
# it is sure of all of them.
_Quick = Callable[[list[Any], set[type]], list[Any]]


class Rows:
    """Converts rows that have the same columns."""

    def __init__(self, columns: Struct, options: JsonOptions) -> None:
        self._columns = {
            name: (_quick(one, columns.kinds[name]), Struct({"fields": [one]}, options))
            for name, one in columns.fields.items()
        }

    def __call__(self, given: Sequence[Any]) -> list[dict[str, Any] | None]:
        """Return None for a row with a bad value, the placeholder, or other or reordered fields."""
        names = list(self._columns)
        fits = [type(one) is dict and list(one) == names for one in given]
        rows = [one for one, is_fit in zip(given, fits, strict=True) if is_fit]
        doubts: set[int] = set()
        # Copying a row and replacing some values is much quicker than building it.
        found = [one.copy() for one in rows]
        for name in names:
            sent = [one[name] for one in rows]
            if (values := self._column(name, sent, doubts)) is not sent:
                for row, value in zip(found, values, strict=True):
                    row[name] = value
        rest = (None if at in doubts else row for at, row in enumerate(found))
        return [next(rest) if is_fit else None for is_fit in fits]

    def _column(self, name: str, given: list[Any], doubts: set[int]) -> list[Any]:
        quick, struct = self._columns[name]
        values = [one for one in given if one is not None]
        if quick is not None and values:
            types = set(map(type, values))
            if is_wrapped := types == {Logical}:
                values = [one.stored for one in values]
                types = set(map(type, values))
            with suppress(ValueError, OverflowError):
                found = quick(values, types)
                if found is values and not is_wrapped:
                    return given
                if len(found) == len(given):
                    return found
                rest = iter(found)
                return [None if one is None else next(rest) for one in given]
        found = [None if one is None else _slowly(struct, name, one) for one in given]
        doubts.update(at for at, one in enumerate(found) if one is _IN_DOUBT)
        return found


def _slowly(struct: Struct, name: str, given: Any) -> Any:
    try:
        return _IN_DOUBT if is_unavailable(stored(given)) else struct({name: given})[name]
    except (Unfit, ArithmeticError, *MALFORMED):
        return _IN_DOUBT


def _quick(schema: Any, kind: Any) -> _Quick | None:
    name = schema.get("name")
    if not isinstance(kind, str):
        return None
    if name == DECIMAL and kind.startswith("decimal"):
        digits, scale = map(int, re.findall(r"\d+", kind))
        return partial(_decimals, digits, scale)
    if name in TIMES:
        return _dates if kind == "date" else partial(_local_times, _NANOS[TIMES[name][0]])
    if kind in _BITS:
        return partial(_integers, 2 ** (_BITS[kind] - 1))
    if kind == "string":
        return _texts if schema["type"] == "string" and name not in LOGICAL else None
    return {"boolean": _booleans, "double": _doubles, "timestamp": _moments}.get(kind)


def _require(condition: bool) -> None:
    if not condition:
        raise ValueError("A value is in doubt.")


def _integers(limit: int, values: list[Any], types: set[type]) -> list[Any]:
    _require(types == {int} and -limit <= min(values) and max(values) < limit)
    return values


def _booleans(values: list[Any], types: set[type]) -> list[Any]:
    _require(types == {bool})
    return values


def _texts(values: list[Any], types: set[type]) -> list[Any]:
    _require(types == {str} and not any(map(is_unavailable, values)))
    return values


def _doubles(values: list[Any], types: set[type]) -> list[Any]:
    _require(types <= {OtherNumber, float})
    found = list(map(float, values))
    # A zero may stand for a number that is too small.
    zeros = {given for given, one in zip(values, found, strict=True) if not one}
    _require(all(map(isfinite, found)) and zeros <= {"0.0", 0.0})
    return found


def _decimals(digits: int, scale: int, values: list[Any], types: set[type]) -> list[Any]:
    if types == {str}:
        values = [b64decode(one, validate=True) for one in values]
    _require(types in ({str}, {bytes}) and max(map(len, values)) <= _DECIMAL_BYTES_MAX)
    numbers = [int.from_bytes(one, signed=True) for one in values]
    _require(max(map(abs, numbers)) < 10**digits)
    return [Decimal(f"{one}e-{scale}") for one in numbers]


def _dates(values: list[Any], types: set[type]) -> list[Any]:
    _require(types == {int})
    return [_FIRST_DAY + timedelta(one) for one in values]


def _local_times(nanos: int, values: list[Any], types: set[type]) -> list[Any]:
    _require(types == {int} and not any(one * nanos % 1000 for one in values))
    return [_FIRST_TIME + timedelta(0, 0, one * nanos // 1000) for one in values]


def _moments(values: list[Any], types: set[type]) -> list[Any]:
    _require(types == {str} and all(map(_IN_UTC.fullmatch, values)))
    return list(map(datetime.fromisoformat, values))
