"""The values that PostgreSQL would reject or change."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from jdbc_sink.casts.rules import Form
from jdbc_sink.casts.values import (
    broken_text,
    first_beyond,
    is_name,
    leaves,
    maps,
    per_second,
    repeated_key,
)
from jdbc_sink.databases.parts.values import ValueCheck, Values
from windowed_base.clients.sql.databases.catalog import Column
from windowed_base.clients.sql.databases.postgresql.types import (
    PADDED_TYPES,
    TEXT_TYPES,
    TIME_OF_DAY,
    TIMESTAMP,
    TIMESTAMPTZ,
    is_json,
    is_parsed_from,
    split_type,
)
from windowed_base.model.special_kinds import Special
from windowed_base.rows.conversion import is_text, shown_value
from windowed_base.rows.special import has_nul, without_infinities

_FRACTION_DIGITS = 6
# Days since 1970. PostgreSQL's timestamps end later than 64 bits of microseconds do.
_DAYS = (-2_440_588, 2_145_042_905, "PostgreSQL supports only the years 4714 BC to 5874897")
_JSON_DAYS = (-719_528, 2_932_896, "only the years 0 to 9999 are written to JSON")
_INT64_MAX = 2**63 - 1


def form_of(kind: str) -> Form:
    """Describe what a column, or each item of an array, does with the values that it takes."""
    name, numbers = split_type(kind)
    is_coarse = name in (TIMESTAMPTZ, TIMESTAMP, TIME_OF_DAY, "INTERVAL") and numbers != [
        _FRACTION_DIGITS
    ]
    return Form(
        "postgresql",
        second_digits=numbers[0] if is_coarse and numbers else None,
        padded=name in PADDED_TYPES,
        any_decimal=name == "NUMERIC" and not numbers,
    )


@dataclass(frozen=True, slots=True)
class Limit:
    """Finds the values that a column of type `kind` would round or cut, often without an error."""

    kind: str

    @classmethod
    def of(cls, kind: str) -> Limit | None:
        """Return the limit of a column type, if it has one."""
        name, numbers = split_type(kind)
        rounds = name in (TIMESTAMPTZ, TIMESTAMP, TIME_OF_DAY, "INTERVAL") and numbers != [
            _FRACTION_DIGITS
        ]
        return (
            cls(kind)
            if name in PADDED_TYPES or (numbers and (rounds or name in TEXT_TYPES))
            else None
        )

    def __call__(self, column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
        """Return (value, reason) for such a value."""
        results = (result for array, _ in leaves(column) for result in self._checks(array))
        return next(((value, reason) for value, reason in results if value is not None), None)

    def _checks(self, array: pyarrow.Array) -> Iterator[tuple[str | None, str]]:
        name, numbers = split_type(self.kind)
        if arrow.is_temporal(array.type):
            yield _first_finer(without_infinities(array), numbers[0]), f"{self.kind} would round it"
        elif is_text(array.type) and not broken_text(array):
            array = array.cast(pyarrow.large_string())
            if numbers:
                long = compute.greater(compute.utf8_length(array), numbers[0])
                yield _show_first(array, long), f"it is too long for {self.kind}"
            if name in PADDED_TYPES:
                spaced = compute.ends_with(array, " ")
                yield _show_first(array, spaced), f"{self.kind} would drop its trailing spaces"


def _show_first(array: pyarrow.Array, mask: pyarrow.Array) -> str | None:
    matching = array.filter(mask)
    if not len(matching):
        return None
    if arrow.is_duration(array.type):
        return f"{matching[0].value} {array.type.unit}"
    if arrow.is_temporal(array.type):
        return str(matching[0].cast(pyarrow.string()))
    return shown_value(matching[0].as_py())


def _first_finer(array: pyarrow.Array, digits: int) -> str | None:
    """Format the first time with more than `digits` digits after the second."""
    step = max(per_second(array.type) // 10**digits, 1)
    units = array.view(pyarrow.int32() if array.type.bit_width == 32 else pyarrow.int64())
    whole = compute.multiply(compute.divide(units, step), step)
    return _show_first(array, compute.not_equal(whole, units))


def bad_value(column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
    """Return (value, reason) for a value that PostgreSQL would change or reject."""
    return next(((value, why) for value, why in _checks(column) if value is not None), None)


def _checks(column: pyarrow.ChunkedArray) -> Iterator[tuple[str | None, str]]:
    in_json = is_json(column.type)
    for array, _ in leaves(column):
        if is_text(array.type):
            yield broken_text(array) or (_first_nul(array), "PostgreSQL's text cannot contain NUL")
        elif arrow.is_temporal(array.type):
            times = array if in_json else without_infinities(array)
            yield from _time_checks(times, *(_JSON_DAYS if in_json else _DAYS))
        elif in_json and arrow.is_floating(array.type):
            floats = array.cast(pyarrow.float64())
            yield (
                _show_first(floats, compute.invert(compute.is_finite(floats))),
                "JSON has no such value",
            )
            minus_zero = compute.equal(floats.view(pyarrow.int64()), -_INT64_MAX - 1)
            yield _show_first(floats, minus_zero), "jsonb would store 0.0"
    for entries in maps(column) if in_json else ():
        if is_name(entries.type.value_type.field(0).type):
            key = repeated_key(entries)
            shown = f"the key {key} twice in one map" if key else key
            yield shown, "jsonb would keep only one of them"


def _first_nul(texts: pyarrow.Array) -> str | None:
    marks = has_nul(texts)
    return _show_first(texts.cast(pyarrow.large_string()), marks) if marks.true_count else None


def _time_checks(
    array: pyarrow.Array, first_day: int, last_day: int, reason: str
) -> Iterator[tuple[str | None, str]]:
    kind = array.type
    if arrow.is_date(kind):
        yield first_beyond(array, first_day, last_day), reason
    elif arrow.is_time(kind):
        yield _first_finer(array, _FRACTION_DIGITS), "PostgreSQL stores only microseconds"
    else:
        most = _INT64_MAX // max(10**_FRACTION_DIGITS // per_second(kind), 1)
        yield first_beyond(array, -most - 1, most), "it exceeds 64 bits of microseconds"
        if arrow.is_timestamp(kind):
            day = 86_400 * per_second(kind)
            yield first_beyond(array, first_day * day, min((last_day + 1) * day - 1, most)), reason


class PostgreSqlValues(Values):
    """Checks the limits of all columns, and the length or precision of a single one."""

    lacks = Special.NUL
    bad_value = staticmethod(bad_value)

    def form(self, column: Column | None) -> Form:
        """Go by the type and its modifiers."""
        return form_of(column.type if column else "")

    def value_check(self, kind: str, column: Column) -> ValueCheck | None:
        """Check lengths and fractions of seconds."""
        return None if is_parsed_from(kind, column.type) else Limit.of(column.type)
