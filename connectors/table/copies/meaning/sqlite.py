"""Gives SQLite's declared numbers, booleans, dates and times their types, while all values fit.

SQLite enforces none of these types, so the values are read as text. A float is printed with the
fewest digits that identify it, and keeps them all.
"""

from __future__ import annotations

import re
from abc import abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from decimal import Decimal

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from windowed_base.messages.caller import words
from windowed_base.messages.words import Fix
from windowed_base.rows.conversion import is_bytes, is_number, is_text
from windowed_base.rows.declared import Declared, declared_key
from windowed_base.rows.pieces import by_key
from windowed_base.rows.special import is_beyond_python
from windowed_base.rows.spill import Spill
from windowed_base.rows.sqlite_names import BOOLEAN_NAMES, NUMBER_NAMES, TIME_NAMES, UNKNOWN_NAMES
from windowed_base.rows.unfit import is_mixed, mixed, mixed_type

from ....decoding.json_values import EPOCH_UNITS
from .base import Column, Meaning
from .by_type import Rules
from .numbers import Digits, LongNumber, measure

_INTEGER = pyarrow.int64()
_DOUBLE = pyarrow.float64()
_DATE = pyarrow.date32()
_LOCAL = pyarrow.timestamp("us")
_INSTANT = pyarrow.timestamp("us", "UTC")
_WHOLE = r"^-?\d{1,19}$"
_WITH_EXPONENT = r"^-?\d(\.\d+)?e[-+]\d{1,3}$"
# A double would round longer integers.
_FLOAT = rf"^-?(\d{{1,15}}|\d+\.\d+|inf)$|{_WITH_EXPONENT}"
_NUMBER = r"^-?\d+(\.\d+)?$"
_COUNT = r"^-?\d{1,19}(\.\d{1,6})?$"
_DAY = r"^\d{4}-\d\d-\d\d"
# This must match all that Arrow's cast accepts.
_CLOCK = r"[ T]\d\d(:\d\d(:\d\d(\.\d{1,6})?)?)?"
# NUMERIC affinity stores a text that looks like a number as one, which is then printed like this.
_PRINTED_NUMBER = rf"^-?(0|[1-9]\d*)(\.\d+)?$|{_WITH_EXPONENT}"
_SIZES = re.compile(r"\( *(\d+) *(?:, *(\d+) *)?\)")
# Every target has a decimal of this many digits, wherever its point is.
_PORTABLE_DIGITS = 30
_PROBED_ROWS = 100


def sqlite_meanings(epoch_unit: str | None) -> Rules:
    """Return the rules for SQLite's type names, including those of the kit's own tables."""
    return (
        (f"sqlite:{NUMBER_NAMES}", Number()),
        (r"sqlite:decimal_text\(.*\)", LongNumber()),
        (f"sqlite:{BOOLEAN_NAMES}", Boolean()),
        (r"sqlite:(datetime|timestamp)_utc_text", Time(epoch_unit, is_utc=True)),
        (f"sqlite:{TIME_NAMES}", Time(epoch_unit)),
        (r"sqlite:", NoValueYet()),
        (f"sqlite:{UNKNOWN_NAMES}", ByValues()),
    )


class NoValueYet(Meaning):
    """A column without a declared type. Once it has a value, the reader gives it a type."""

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept the types that an empty column of text would change."""
        return not (is_text(stored) or is_bytes(stored))

    def choose(self, column: Column) -> pyarrow.Field | None:
        """Return the null type if there are only NULLs."""
        has_values = any(values.null_count < len(values) for values in column.values())
        return None if has_values else column.field.with_type(pyarrow.null())

    def convert(self, values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Return as many NULLs."""
        return pyarrow.nulls(len(values))


class _FirstFit(Meaning):
    """Takes the first of some types that holds all values."""

    @abstractmethod
    def _candidates(self, column: Column) -> Sequence[pyarrow.DataType]:
        """Return the types to try. A stored column has its own first, and then wider ones."""

    def _parse(self, texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Return the values, with NULL for those that do not fit."""
        if arrow.is_boolean(kind):
            return _cast_matches(texts, "^[01]$", kind)
        return _cast_matches(texts, _WHOLE if arrow.is_integer(kind) else _FLOAT, kind)

    def _holds(self, column: Column, kind: pyarrow.DataType) -> bool:
        pieces = column.values()
        return all(self._parse(texts, kind).null_count == texts.null_count for texts in pieces)

    def choose(self, column: Column) -> pyarrow.Field | None:
        """Fall back on text, unless the target's column must keep its type."""
        kinds = self._candidates(column)
        joins_rows = column.stored is not None and column.may_be_mixed
        is_fixed = joins_rows and not (column.target.follows or column.target.dialect)
        for kind in kinds[:1] if is_fixed else kinds:
            if self._holds(column, kind):
                return column.field.with_type(kind)
        # As text, a stored key would no longer have the source's spelling.
        if is_fixed or (joins_rows and column.is_key and column.target.follows):
            return column.field.with_type(mixed_type(kinds[0]))
        if column.stored is None:
            column.tell(
                f"is copied as text, because not all its values fit {column.declared.type}."
            )
        return None

    def convert(self, values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Parse the texts. A mixed type keeps those that do not fit."""
        if not is_mixed(kind):
            return self._parse(values, kind)
        parsed = self._parse(values, kind.field(0).type)
        return mixed(parsed, compute.if_else(parsed.is_null(), values, None).cast(pyarrow.binary()))


class Boolean(_FirstFit):
    """A boolean for 0 and 1, and an integer if there are other numbers."""

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept integers too, since MySQL's BOOLEAN is one."""
        return bool(arrow.is_boolean(stored) or arrow.is_integer(stored))

    def _candidates(self, column: Column) -> Sequence[pyarrow.DataType]:
        if column.stored is None:
            return [pyarrow.bool_(), _INTEGER]
        return [column.stored] if arrow.is_boolean(column.stored) else [column.stored, _INTEGER]


class ByValues(_FirstFit):
    """Numbers as long as a column of an unknown type, such as LONG or UUID, has only numbers."""

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept integers and doubles."""
        return bool(arrow.is_integer(stored) or stored == _DOUBLE)

    def _candidates(self, column: Column) -> Sequence[pyarrow.DataType]:
        return [_DOUBLE] if column.stored == _DOUBLE else [_INTEGER, _DOUBLE]

    def choose(self, column: Column) -> pyarrow.Field | None:
        """Leave bytes and texts as they are, and wait for the first value."""
        if is_bytes(column.field.type):
            return None
        if column.stored is None and (empty := NoValueYet().choose(column)) is not None:
            return empty
        if column.stored is None and not _all_match(column, _PRINTED_NUMBER):
            return None
        # An integer has one spelling, so its key is still found after it has become text.
        return super().choose(replace(column, is_key=column.is_key and column.stored == _DOUBLE))

    def _parse(self, texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        if arrow.is_null(kind):
            return pyarrow.nulls(len(texts))
        return super()._parse(_cast_matches(texts, _PRINTED_NUMBER, texts.type), kind)


class Number(_FirstFit):
    """A decimal with at least the declared digits, or a double if no decimal holds the values."""

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept the exact numbers and doubles."""
        return is_number(stored) and stored != pyarrow.float32()

    def _candidates(self, column: Column) -> Sequence[pyarrow.DataType]:
        return [_DOUBLE] if column.stored == _DOUBLE else [_INTEGER, _DOUBLE]

    def choose(self, column: Column) -> pyarrow.Field | None:
        """Give SQLite its own numbers, since it would store a long decimal as text."""
        if column.target.dialect == "sqlite":
            # The column of an earlier copy parses the texts itself.
            return super().choose(column) if column.is_marked else None
        if column.stored == _DOUBLE:
            return super().choose(column)
        field = _decimal_field(column)
        return super().choose(column) if field is None and column.stored is None else field

    def convert(self, values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Write out the exponents for a decimal."""
        if (kind.field(0).type if is_mixed(kind) else kind) in (_INTEGER, _DOUBLE):
            return super().convert(values, kind)
        return LongNumber().convert(_without_exponents(values), kind)


def _decimal_field(column: Column) -> pyarrow.Field | None:
    plain = replace(
        column,
        declared=Declared("sqlite", "numeric"),
        values=lambda: map(_without_exponents, column.values()),
    )
    sizes = _SIZES.search(column.declared.type)
    if sizes and column.stored is None and column.target.follows:
        precision, places = map(int, sizes.groups("0"))
        digits = Digits(precision - places, places).covering(measure(plain.values()))
        if 0 < sum(digits) <= _PORTABLE_DIGITS:
            return column.field.with_type(pyarrow.decimal128(sum(digits), digits.places))
    return LongNumber().choose(plain)


def _without_exponents(texts: pyarrow.Array) -> pyarrow.Array:
    has_exponent = compute.match_substring_regex(texts, _WITH_EXPONENT).fill_null(False)
    if not has_exponent.true_count:
        return texts
    plain = [format(Decimal(text), "f") for text in texts.filter(has_exponent).to_pylist()]
    return compute.replace_with_mask(texts, has_exponent, pyarrow.array(plain, texts.type))


@dataclass(frozen=True)
class Time(_FirstFit):
    """A date or timestamp. It is an instant if each value has a zone or counts from 1970.

    Attributes:
        epoch_unit: The unit of the values that are numbers. Without it, they stay numbers.
        is_utc: The type's name says that its texts are in UTC.
    """

    epoch_unit: str | None
    is_utc: bool = False

    def for_key(self) -> Meaning:
        """Accept only one spelling of each time."""
        return TimeKey(self.epoch_unit, self.is_utc)

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept times, and the numbers that a copy without a unit has stored."""
        return bool(arrow.is_timestamp(stored)) or stored in (_DATE, _INTEGER, _DOUBLE)

    def _candidates(self, column: Column) -> Sequence[pyarrow.DataType]:
        stored = column.stored
        if stored == _DATE:
            return [_DATE, _LOCAL]
        if stored is not None and arrow.is_timestamp(stored):
            if _stores_instants_as_local(column) and self._begins_with_instant(column):
                return [_INSTANT]
            return [_INSTANT if stored.tz else _LOCAL]
        numbers = [_DOUBLE] if stored == _DOUBLE else [_INTEGER, _DOUBLE]
        # Only a full load can replace stored numbers by times.
        if stored is not None and (column.may_be_mixed or not self.epoch_unit):
            return numbers
        if self._counts_only_to_1970(column):
            return numbers
        dates = [_DATE] if column.declared.type == "date" else []
        instants = [_INSTANT] if self._begins_with_instant(column) else []
        return [*dates, *instants, _LOCAL, *numbers]

    def _begins_with_instant(self, column: Column) -> bool:
        first = next((some[:1] for texts in column.values() if (some := texts.drop_null())), None)
        return self.is_utc or (first is not None and not self._parse(first, _INSTANT).null_count)

    def choose(self, column: Column) -> pyarrow.Field | None:
        """Also tell the user how numbers can become times."""
        has_counts = any(_is_count(texts).true_count for texts in column.values())
        target = column.target
        is_users = column.stored is not None and target.dialect and not target.follows
        if is_users and not (has_counts or self.is_utc):
            return None  # The sink parses the texts, in its own time zone.
        field = super().choose(column)
        if has_counts and (field is None or not arrow.is_temporal(field.type)):
            column.tell(self._advice(column))
        return field

    def _advice(self, column: Column) -> str:
        if self.epoch_unit is None:
            return (
                "has times that are stored as numbers. If they count from 1970, pass"
                f" {words().passing(Fix('', {'epoch_unit': 's'}))}, or ms, us or ns, to copy them"
                " as times."
            )
        if column.may_be_mixed and column.stored in (_INTEGER, _DOUBLE):
            return "is a number in the target. To copy it as times, start the job over."
        return f"has values that do not look like times in the epoch_unit {self.epoch_unit}."

    def _counts_only_to_1970(self, column: Column) -> bool:
        """Recognise another unit, Julian days and dates such as 20260102. Zero proves nothing."""
        years = set()
        for texts in column.values() if self.epoch_unit else ():
            times = self._from_counts(texts.filter(compute.not_equal(texts, "0")))
            years.update(compute.year(times).drop_null().unique().to_pylist())
        return years == {1970}

    def _holds(self, column: Column, kind: pyarrow.DataType) -> bool:
        if not super()._holds(column, kind):
            return False
        if kind == _LOCAL and _stores_instants_as_local(column):
            # An instant would stay in UTC here, and move to the sink's zone in other windows.
            instants = (self._parse(texts, _INSTANT) for texts in column.values())
            if any(some.null_count < len(some) for some in instants):
                return False
        is_key = column.is_key or declared_key(pyarrow.schema([column.field]))
        return not (is_key and self._merges_spellings(column, kind))

    def _merges_spellings(self, column: Column, kind: pyarrow.DataType) -> bool:
        """Tell whether two texts, which are two keys in SQLite, stand for one time."""
        pairs = Spill(
            pyarrow.table({"time": self._parse(texts, kind), "text": texts})
            for texts in column.values()
        )
        ranges = by_key(["time"], pairs.table()) if pairs.row_count else ()
        return any(len(rows["time"].unique()) < len(rows["text"].unique()) for (rows,) in ranges)

    def _parse(self, texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        if is_number(kind):
            return super()._parse(texts, kind)
        times = self._from_texts(texts, is_instant=kind == _INSTANT)
        if times.null_count > texts.null_count:
            times = compute.coalesce(times, self._from_counts(texts))
        if times.null_count > texts.null_count:
            # Some programs write seven or nine digits, or a space before the zone.
            tidy = compute.replace_substring_regex(texts, r"(\.\d{6})0+(Z|\b)| ([+-])", r"\1\2\3")
            times = compute.coalesce(times, self._from_texts(tidy, is_instant=kind == _INSTANT))
        times = compute.if_else(is_beyond_python(times), None, times)
        cast = times.cast(kind)
        return compute.if_else(compute.equal(cast.cast(_LOCAL), times), cast, None)

    def _from_texts(self, texts: pyarrow.Array, *, is_instant: bool) -> pyarrow.Array:
        """Never guess a zone. As in SQLite's functions, UTC may stand among times without one."""
        needs_zone = is_instant and not self.is_utc
        if not needs_zone:
            with suppress(pyarrow.ArrowInvalid):
                # The cast is several times faster than the patterns, but slow where it fails.
                texts[:_PROBED_ROWS].cast(_LOCAL)
                return texts.cast(_LOCAL)
        zone = r"(Z|[+-]\d\d(:?\d\d)?)" if is_instant else r"(Z|\+00(:?00)?)"
        zoned = _cast_matches(texts, f"{_DAY}{_CLOCK}{zone}$", _INSTANT).cast(_LOCAL)
        if needs_zone:
            return zoned
        return compute.coalesce(zoned, _cast_matches(texts, f"{_DAY}({_CLOCK})?$", _LOCAL))

    def _from_counts(self, texts: pyarrow.Array) -> pyarrow.Array:
        """Return the times in UTC. A number with digits below a microsecond does not fit."""
        if self.epoch_unit is None:
            return pyarrow.nulls(len(texts), _LOCAL)
        counts = _cast_matches(texts, _COUNT, pyarrow.decimal128(25, 6))
        exact = compute.multiply(counts, Decimal(10) ** EPOCH_UNITS[self.epoch_unit])
        whole = exact.cast(_INTEGER, safe=False)
        is_same = compute.equal(whole, exact)
        return compute.if_else(is_same, whole, None).cast(_LOCAL)


class TimeKey(Time):
    """A time in the key by which a cursor's rows replace those of earlier windows.

    Two texts for one time are two keys in SQLite, and a later window may bring the second. So only
    plain dates and numbers get a type, because each of them has one spelling.
    """

    def choose(self, column: Column) -> pyarrow.Field | None:
        """Keep other texts as they are, unless the user has given the target's column its type."""
        column = replace(column, is_key=True)
        are_dates = _all_match(column, f"{_DAY}$")
        has_values = any(texts.null_count < len(texts) for texts in column.values())
        if column.stored is None:
            are_counts = has_values and _all_match(column, _NUMBER)
            if are_counts or (are_dates and column.declared.type == "date"):
                return super().choose(column)
            column.tell("is copied as text, so that two spellings of one time stay two keys.")
            return None
        field = super().choose(column)
        is_guarded = field is not None and (column.stored == _DATE or self.epoch_unit)
        is_safe = is_guarded or (are_dates and column.stored == _DATE)
        if has_values and arrow.is_temporal(column.stored) and not is_safe:
            column.tell(
                "is a time in the target, so keys that spell one time in two ways become one key."
                " If the source has such keys, copy it into a new table."
            )
        return field

    def _candidates(self, column: Column) -> Sequence[pyarrow.DataType]:
        return [_DATE] if column.stored == _DATE else super()._candidates(column)

    def _parse(self, texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        if kind == _DATE:
            texts = _cast_matches(texts, f"{_DAY}$", texts.type)
        elif arrow.is_timestamp(kind) and self.epoch_unit:
            texts = _cast_matches(texts, _NUMBER, texts.type)
        return super()._parse(texts, kind)


def _all_match(column: Column, pattern: str) -> bool:
    matches = (compute.match_substring_regex(texts, pattern) for texts in column.values())
    return not any(some.false_count for some in matches)


def _stores_instants_as_local(column: Column) -> bool:
    return column.target.dialect in ("mysql", "other")


def _is_count(texts: pyarrow.Array) -> pyarrow.Array:
    return compute.match_substring_regex(texts, _NUMBER)


def _cast_matches(texts: pyarrow.Array, pattern: str, kind: pyarrow.DataType) -> pyarrow.Array:
    """Cast the texts that match. The others become NULL, as does a day such as February 30."""
    matches = compute.if_else(compute.match_substring_regex(texts, pattern), texts, None)
    try:
        return matches.cast(kind)
    except pyarrow.ArrowInvalid:
        encoded = matches.dictionary_encode()
        return _cast_halves(encoded.dictionary, kind).take(encoded.indices)


def _cast_halves(texts: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
    try:
        return texts.cast(kind)
    except pyarrow.ArrowInvalid:
        if len(texts) == 1:
            return pyarrow.nulls(1, kind)
    halves = texts[: len(texts) // 2], texts[len(texts) // 2 :]
    return pyarrow.concat_arrays([_cast_halves(half, kind) for half in halves])
