"""Chooses the conversion between two types that are not nested."""

from __future__ import annotations

from collections.abc import Callable

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from jdbc_sink.casts import numbers, texts, times
from jdbc_sink.casts.rules import Form, Rules, mapped, refuse
from windowed_base.rows.conversion import (
    Changed,
    first_failing,
    first_value,
    is_bytes,
    is_number,
    is_text,
    unchanged,
)
from windowed_base.rows.special import (
    has_infinity,
    is_infinite,
    printed,
    signs_of,
    with_infinities,
    without_infinities,
)

Cast = Callable[[pyarrow.Array, pyarrow.DataType, Rules], pyarrow.Array]
_TRUTHS = {
    **dict.fromkeys(("t", "true", "y", "yes", "on", "1"), True),
    **dict.fromkeys(("f", "false", "n", "no", "off", "0"), False),
}


def cast(rules: Rules, array: pyarrow.Array, target: pyarrow.DataType) -> pyarrow.Array:
    """Convert the values, or raise `Changed` with the first that the rules refuse."""
    if (finite := without_infinities(array)) is not array:
        return _with_infinities(cast(rules, finite, target), array)
    function = cast_between(array.type, target, rules.form)
    if function is None:
        return unchanged(array, target)
    if arrow.is_string_view(array.type) or arrow.is_binary_view(array.type):
        array = array.cast(
            pyarrow.large_string() if is_text(array.type) else pyarrow.large_binary()
        )

    def attempt(part: pyarrow.Array) -> pyarrow.Array | None:
        """Return the converted part, or None if a value does not fit."""
        try:
            return function(part, target, rules)
        except pyarrow.ArrowInvalid:
            return None  # an overflow

    result = attempt(array)
    if result is None:
        raise Changed(first_value(first_failing(array, lambda part: attempt(part) is None)))
    return result


def _with_infinities(converted: pyarrow.Array, given: pyarrow.Array) -> pyarrow.Array:
    """No time zone or rounding moves an infinity, and a type without one refuses it."""
    if has_infinity(converted.type):
        return with_infinities(converted, signs_of(given))
    words = printed(compute.if_else(is_infinite(given), given, None))
    if not is_text(converted.type):
        raise Changed(words.drop_null()[0].as_py())
    return compute.coalesce(converted, words.cast(converted.type))


def cast_between(source: pyarrow.DataType, target: pyarrow.DataType, form: Form) -> Cast | None:
    """Return the function that converts between these types, if there is one."""
    is_time = arrow.is_timestamp(target) or arrow.is_date(target) or arrow.is_time(target)
    is_flag = arrow.is_boolean(source)
    prints = texts.is_printable(source, form)
    encodes = prints if form.family == "mysql" else form.family == "postgresql" and is_text(source)
    choices: tuple[tuple[bool, Cast], ...] = (
        (is_text(target) and prints, texts.to_text),
        (is_bytes(target) and encodes, texts.to_bytes),
        (is_number(target) and is_number(source), numbers.to_number),
        (is_number(target) and is_text(source), numbers.from_text),
        (is_number(target) and is_flag, _from_boolean),
        (arrow.is_boolean(target) and (is_text(source) or arrow.is_integer(source)), _to_boolean),
        (is_time and is_text(source), times.from_text),
        (arrow.is_date(target) and arrow.is_integer(source), _date_of_digits),
        (times.is_convertible(source, target), times.to_time),
    )
    return next((function for applies, function in choices if applies), None)


def uses_zone(source: pyarrow.DataType, target: pyarrow.DataType, form: Form) -> bool:
    """Return whether the result of `cast` can depend on the time zone."""
    function = cast_between(source, target, form)
    if function is times.to_time:
        return times.is_instant(source) != times.is_instant(target)
    if function in (texts.to_text, texts.to_bytes):
        dated = arrow.is_timestamp(source) or arrow.is_date(source)
        return times.is_instant(source) or (dated and form.family == "postgresql")
    return function is times.from_text and not arrow.is_time(target)


def _from_boolean(array: pyarrow.Array, target: pyarrow.DataType, rules: Rules) -> pyarrow.Array:
    return unchanged(array.cast(pyarrow.int8()), target)


def _to_boolean(array: pyarrow.Array, target: pyarrow.DataType, rules: Rules) -> pyarrow.Array:
    return mapped(array, lambda value: _TRUTHS[str(value).strip().lower()], target)


def _date_of_digits(array: pyarrow.Array, target: pyarrow.DataType, rules: Rules) -> pyarrow.Array:
    """Read 20260701 as a date."""
    digits = array.cast(pyarrow.string())
    refuse(array, compute.not_equal(compute.binary_length(digits), 8))
    return times.from_text(digits, target, rules)
