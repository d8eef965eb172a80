"""Decides whether a column is too narrow for a frame, and which type holds the values of both."""

from __future__ import annotations

import pyarrow
import pyarrow.types as arrow

from windowlog.rows.conversion import inner_types, is_number, shape_of

# Inference and sums give this many digits. A narrower decimal was chosen for its purpose.
DIGITS_MAX = 38
# Inference leaves this many digits before the point, however many places it has seen.
_INFERRED_DIGITS = 29


def is_wider(given: pyarrow.DataType, stored: pyarrow.DataType) -> bool:
    """Return whether a column of type `stored` should become `given` to hold all of its values."""
    if shape_of(given) or shape_of(stored):
        return _is_wider_inside(given, stored)
    if arrow.is_date(stored):
        return bool(arrow.is_timestamp(given) and given.tz is None)
    if arrow.is_floating(given):
        free = arrow.is_decimal(stored) and (
            stored.precision == DIGITS_MAX or digits_of(stored)[0] == _INFERRED_DIGITS
        )
        numbers = free or arrow.is_integer(stored) or stored == pyarrow.float32()
        return bool(given == pyarrow.float64() and numbers)
    if not all(arrow.is_integer(each) or arrow.is_decimal(each) for each in (given, stored)):
        return False
    (digits, places), (room, scale) = digits_of(given), digits_of(stored)
    is_full = arrow.is_decimal(given) and given.precision == DIGITS_MAX
    # A decimal of the greatest size can gain places only at the cost of digits.
    return (
        (digits, places) != (room, scale)
        and places >= scale
        and (digits >= room or (is_full and places > scale))
    )


def may_hold_values(given: pyarrow.DataType, stored: pyarrow.DataType) -> bool:
    """Return whether only the values decide if a column of type `stored` must become `given`.

    That is never so for text: the code 01067 would pass for a number, and lose its zero.
    """
    are_numbers = is_number(given) and is_number(stored)
    return given != stored and (are_numbers or is_wider(given, stored))


def covering(given: pyarrow.DataType, stored: pyarrow.DataType) -> pyarrow.DataType:
    """Return a decimal with the frame's places and the digits that the column has before them."""
    if not (arrow.is_decimal(given) and (arrow.is_decimal(stored) or arrow.is_integer(stored))):
        return given
    (digits, places), (room, scale) = digits_of(given), digits_of(stored)
    return given if places <= scale and digits <= room else decimal_for_both(given, stored)


def decimal_for_both(one: pyarrow.DataType, other: pyarrow.DataType) -> pyarrow.DataType:
    """Return a decimal with the places of both, and as many of their other digits as fit."""
    (digits, places), (room, scale) = digits_of(one), digits_of(other)
    places = max(places, scale)
    return pyarrow.decimal128(min(max(digits, room) + places, DIGITS_MAX), places)


def _is_wider_inside(given: pyarrow.DataType, stored: pyarrow.DataType) -> bool:
    """Doubles are left out, since the stored values inside a column are not checked for them."""
    new, old = inner_types(given), inner_types(stored)
    if shape_of(given) != shape_of(stored) or not old.keys() <= new.keys():
        return False
    changed = [(new[name], kind) for name, kind in old.items() if new[name] != kind]
    is_safe = all(is_wider(*pair) and not arrow.is_floating(pair[0]) for pair in changed)
    return is_safe and bool(changed or len(new) > len(old))


def digits_of(kind: pyarrow.DataType) -> tuple[int, int]:
    """Return the digits before and after the point."""
    if arrow.is_decimal(kind):
        return kind.precision - kind.scale, kind.scale
    return len(str(2 ** (kind.bit_width - arrow.is_signed_integer(kind)))), 0
