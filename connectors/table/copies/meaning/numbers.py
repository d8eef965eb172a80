"""Makes decimals of the numbers that are read as text, because their type allows any length."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from windowed_base.messages.errors import KitError
from windowed_base.rows.canonical import value_texts
from windowed_base.rows.declared import Declared, with_declared
from windowed_base.rows.unfit import is_mixed, mixed, mixed_type
from windowed_base.rows.widening import DIGITS_MAX, digits_of

from .base import Column, Meaning

# A new column has this many digits before the point. That leaves 20 places, which is what a
# division in PostgreSQL usually gives.
_USUAL_WHOLE = 18
# NaN and the infinities count as this long, so that no decimal holds them.
_ENDLESS = 10**6
_NUMBER = r"^-?\d+(\.\d+)?$"
_SIZES = re.compile(r"\((\d+),(-?\d+)\)")
# No locale groups the last two digits of a whole amount, so these are cents.
_WITH_CENTS = r"\d[.,]\d\d\D*$"


class Digits(NamedTuple):
    """How many digits there are before and after the point."""

    whole: int
    places: int

    def covering(self, other: Digits) -> Digits:
        """Return the digits for the numbers of both."""
        return Digits(max(self.whole, other.whole), max(self.places, other.places))


class _Limit(NamedTuple):
    """The longest decimal of a target."""

    precision: int
    places: int

    def allows(self, digits: Digits) -> bool:
        return sum(digits) <= self.precision and 0 <= digits.places <= self.places


_USUAL_LIMIT = _Limit(DIGITS_MAX, DIGITS_MAX)
_MYSQL_LIMIT = _Limit(65, 30)


class LongNumber(Meaning):
    """A decimal with the places that its values have needed so far."""

    def is_kept(self, declared: Declared, dialect: str) -> bool:
        """Leave out what the database has a type for, and arrays that it stores as JSON."""
        if declared.type.endswith("hugeint"):
            return dialect in ("postgresql", "mysql", "duckdb")
        if dialect == "mysql" and not declared.type.endswith("[]"):
            digits = _declared_digits(declared)
            return digits is not None and _MYSQL_LIMIT.allows(digits)
        return declared.is_decimal and dialect in ("postgresql", "mysql", "sqlite")

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept the exact numbers."""
        return bool(arrow.is_decimal(stored) or arrow.is_integer(stored))

    def choose(self, column: Column) -> pyarrow.Field | None:
        """Return a decimal for the new and the stored values, if the target has one."""
        limit = _MYSQL_LIMIT if column.target.dialect == "mysql" else _USUAL_LIMIT
        needed = measure(column.values())
        if column.stored is None:
            return _field_for(column, _with_room(column, needed, limit), limit)
        stored = Digits(*digits_of(column.stored))
        if stored.covering(needed) == stored:
            return _field_for(column, stored, limit)
        # A database converts or refuses such a value by its sink's options.
        is_fixed = not (column.target.follows or column.target.dialect)
        wider = _field_for(column, _widened(column, stored, needed, limit), limit)
        # As text, the stored key 1.50 would no longer be found by the source's 1.5.
        if column.may_be_mixed and (is_fixed or (wider is None and column.is_key)):
            return _mixed_field(column, stored)
        return wider

    def convert(self, values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Drop final zeros first, because Arrow's parser overflows on long texts unnoticed."""
        if not is_mixed(kind):
            return _without_final_zeros(values).cast(kind)
        own = kind.field(0).type
        fits = compute.and_(*map(compute.less_equal, _count_digits(values), digits_of(own)))
        numbers = self.convert(compute.if_else(fits, values, None), own)
        return mixed(numbers, compute.if_else(fits, None, values).cast(pyarrow.binary()))

    def find_samples(self, values: pyarrow.Array) -> list[int]:
        """Find the values with the most digits before and after the point."""
        return [_place_of_greatest(counts) for counts in _count_digits(values)]


class Money(Meaning):
    """PostgreSQL's money, which the server prints by its locale, as in -$1,234.50."""

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept decimals."""
        return bool(arrow.is_decimal(stored))

    def choose(self, column: Column) -> pyarrow.Field | None:
        """Leave a currency without two places as text, because 1,234 has two readings."""
        if any(_lacks_cents(values).true_count for values in column.values()):
            return None
        return column.field.with_type(pyarrow.decimal128(19, 2))

    def convert(self, values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Keep the digits and the sign, which some locales write as parentheses."""
        cents = compute.replace_substring_regex(values, r"\D+", "")
        amounts = cents.cast(pyarrow.decimal128(kind.precision, 0)).view(kind)
        is_negative = compute.match_substring_regex(values, "[-(\N{MINUS SIGN}]")
        return compute.if_else(is_negative, compute.negate(amounts), amounts)

    def find_samples(self, values: pyarrow.Array) -> list[int]:
        """Find a value without cents, if there is one."""
        return [_place_of_greatest(_lacks_cents(values))]


def _lacks_cents(amounts: pyarrow.Array) -> pyarrow.Array:
    return compute.invert(compute.match_substring_regex(amounts, _WITH_CENTS))


def _place_of_greatest(values: pyarrow.Array) -> int:
    return int(compute.index(values, compute.max(values)).as_py())


def measure(pieces: Iterable[pyarrow.Array]) -> Digits:
    """Return the digits that these texts need. Zeros at either end do not count.

    Example:
        >>> measure([pyarrow.array(["-120.50", "0.125", None])])
        Digits(whole=3, places=3)
    """
    digits = Digits(0, 0)
    for texts in pieces:
        greatest = (compute.max(counts).as_py() or 0 for counts in _count_digits(texts))
        digits = digits.covering(Digits(*greatest))
    return digits


def _count_digits(texts: pyarrow.Array) -> tuple[pyarrow.Array, pyarrow.Array]:
    unsigned = compute.ascii_ltrim(texts, "-0")
    point = compute.find_substring(unsigned, ".")
    has_point = compute.greater_equal(point, 0)
    whole = compute.if_else(has_point, point, compute.binary_length(unsigned))
    end = compute.binary_length(compute.ascii_rtrim(unsigned, "0"))
    places = compute.if_else(has_point, compute.subtract(end, compute.add(point, 1)), 0)
    return compute.if_else(compute.match_substring_regex(texts, _NUMBER), whole, _ENDLESS), places


def _without_final_zeros(texts: pyarrow.Array) -> pyarrow.Array:
    short = compute.ascii_rtrim(compute.ascii_rtrim(texts, "0"), ".")
    return compute.if_else(compute.match_substring(texts, "."), short, texts)


def _declared_digits(declared: Declared) -> Digits | None:
    if sizes := _SIZES.search(declared.type):
        precision, scale = map(int, sizes.groups())
        return Digits(max(precision - scale, 0), scale) if scale <= precision else None
    return None if declared.is_decimal else Digits(_ENDLESS, 0)


def _with_room(column: Column, needed: Digits, limit: _Limit) -> Digits:
    """Return the digits of a new column. One that cannot change later gets all there are."""
    whole = max(needed.whole, min(_USUAL_WHOLE, limit.precision - needed.places))
    if column.target.follows:
        return Digits(whole, needed.places)
    declared = _declared_digits(column.declared) or limit
    spare = min(limit.precision - whole, limit.places, declared.places)
    places = max(needed.places, spare)
    return Digits(max(whole, limit.precision - places), places)


def _widened(column: Column, stored: Digits, needed: Digits, limit: _Limit) -> Digits:
    """Return the digits of both. Where those are too many, give up room that no row uses."""
    both = stored.covering(needed)
    tight = Digits(limit.precision - both.places, both.places)
    if limit.allows(both) or needed.whole > tight.whole or not limit.allows(tight):
        return both
    try:
        used = measure(map(value_texts, column.stored_values()))
    except KitError as error:
        if error.passing:
            raise
        return both  # A sink that appends needs no right to read.
    return tight if used.whole <= tight.whole else both


def _field_for(column: Column, digits: Digits, limit: _Limit) -> pyarrow.Field | None:
    if not limit.allows(digits):
        return None
    precision = sum(digits)
    if precision <= DIGITS_MAX:
        return column.field.with_type(pyarrow.decimal128(precision, digits.places))
    # Spark has no such decimal, so the sink gets text and makes the column by this declaration.
    return with_declared(column.field, Declared("mysql", f"decimal({precision},{digits.places})"))


def _mixed_field(column: Column, stored: Digits) -> pyarrow.Field:
    own = pyarrow.decimal128(min(sum(stored), DIGITS_MAX), stored.places)
    return column.field.with_type(mixed_type(own))
