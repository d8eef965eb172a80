"""Reads the usual Avro values into their columns, for many records at once.

Each function gives what the decoder of single records gives, or leaves the record to it. This also
runs in Spark's tasks.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Any

import pyarrow
import pyarrow.compute as arrow

from windowed_base.rows.schema import arrow_type

from ...decoding.connect_types import TIME_KINDS
from ...decoding.json_values import EPOCH_UNITS, Convert, JsonOptions
from ...decoding.messages import as_texts
from .avro_cursors import Cursors, Vector
from .avro_logical import COUNTS, meaning_of

_BITS = {"byte": 8, "short": 16, "integer": 32, "long": 64}
# The first day of the year 1 and that of the year 10000, since 1970.
_DAYS = -719_162, 2_932_897
_DAY_US = 86_400 * 10**6
_UUID = "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"


def read_scalars(
    cursors: Cursors, avro: Any, kind: str, options: JsonOptions
) -> pyarrow.Array | None:
    """Read a value for a column of this type, or return None at once for an unusual pair."""
    base, (name, is_converted) = avro["type"], meaning_of(avro)
    if base in ("int", "long"):
        if kind in TIME_KINDS:
            return _times(cursors, avro, kind, options)
        return None if is_converted else _integers(cursors, kind)
    if base in ("float", "double"):
        is_kept = kind in (base, "double") and not is_converted
        return _floats(cursors, base, kind) if is_kept else None
    if (base, kind) == ("boolean", "boolean"):
        return pyarrow.array(cursors.booleans())
    if base not in ("string", "bytes", "fixed"):
        return None
    if name is None and kind in ("string", "binary"):
        found = cursors.since(cursors.sized(avro))
        return found if kind == "binary" else texts(cursors, found)
    if (base, name, kind) == ("string", "uuid", "string"):
        found = arrow.ascii_lower(texts(cursors, cursors.since(cursors.sized(avro))))
        cursors.leave(~as_vector(arrow.match_substring_regex(found, _UUID)))
        return found
    if name == "decimal" and is_converted and kind.startswith("decimal"):
        return _decimals(cursors, avro, arrow_type(kind))
    return None


def as_vector(values: pyarrow.Array) -> Vector:
    """Return values without nulls as NumPy has them."""
    return values.to_numpy(zero_copy_only=False)


def texts(cursors: Cursors, values: pyarrow.Array) -> pyarrow.Array:
    """Decode each cursor's bytes as UTF-8."""
    found, _ = as_texts(values)
    if not found.null_count:
        return found
    cursors.leave(as_vector(found.is_null()))
    return found.fill_null("")


def _within(cursors: Cursors, numbers: Vector, least: int, most: int) -> Vector:
    """Leave the records of all other numbers, which become zero."""
    is_outside = (numbers < least) | (numbers > most)
    cursors.leave(is_outside)
    numbers[is_outside] = 0
    return numbers


def _integers(cursors: Cursors, kind: str) -> pyarrow.Array | None:
    if kind in _BITS:
        high = 2 ** (_BITS[kind] - 1)
        numbers = _within(cursors, cursors.longs(), -high, high - 1)
        return pyarrow.array(numbers.astype(f"int{_BITS[kind]}"))
    if kind in ("float", "double"):
        return pyarrow.array(cursors.longs().astype("float64")).cast(arrow_type(kind))
    return None


def _floats(cursors: Cursors, base: str, kind: str) -> pyarrow.Array:
    width = 4 if base == "float" else 8
    found = pyarrow.array(cursors.numbers(f"<f{width}", cursors.advance(width)))
    found = found.cast(arrow_type(kind))
    if kind == "float":  # There are many NaNs, and the decoder of single records gives one for all.
        return arrow.if_else(arrow.is_nan(found), pyarrow.scalar(float("nan"), found.type), found)
    return found


def shortest(cursors: Cursors, convert: Convert) -> pyarrow.Array:
    """Read a float as the double with the fewest digits, six to nine, that is rounded to it."""
    import numpy

    found = as_vector(_floats(cursors, "float", "double")).copy()
    # In this range, up to twelve places are needed, and a float times 10**12 is an exact double.
    is_usual = (abs(found) > 1e-4) & (abs(found) < 1e6)
    others = (~is_usual & (found != 0)).nonzero()[0]
    found[others] = list(map(convert, found[others].tolist()))
    which = is_usual.nonzero()[0]
    given, powers = found[which], (10 ** numpy.arange(13)).astype("float64")
    whole_digits = (powers / 1e4).searchsorted(abs(given), "right") - 4
    for digits in (9, 8, 7, 6):
        factor = powers[digits - whole_digits]
        short = (given * factor).round() / factor
        is_same = short.astype("float32") == given
        which, given, whole_digits = which[is_same], given[is_same], whole_digits[is_same]
        found[which] = short[is_same]
    return pyarrow.array(found)


def _times(cursors: Cursors, avro: Any, kind: str, options: JsonOptions) -> pyarrow.Array | None:
    name, is_converted = meaning_of(avro)
    if name is None:
        unit = "days" if kind == "date" else options.epoch_unit
    elif name in COUNTS:
        unit, is_local = COUNTS[name]
        needs_zone = is_converted or options.time_zone is not None
        if needs_zone and is_local == (kind == "timestamp"):
            return None
    else:
        return None
    if unit is None or (unit == "days") != (kind == "date"):
        return None
    counts = cursors.longs()
    if unit == "days":
        days = _within(cursors, counts, _DAYS[0], _DAYS[1] - 1)
        return pyarrow.array(days.astype("int32")).view(pyarrow.date32())
    if unit == "ns":
        micros, finer = divmod(counts, 1000)
        if not options.truncate_nanos:
            cursors.leave(finer != 0)
    else:
        factor = 10 ** EPOCH_UNITS[unit]
        first, beyond = (day * _DAY_US // factor for day in _DAYS)
        micros = _within(cursors, counts, first, beyond - 1) * factor
    return pyarrow.array(micros).view(arrow_type(kind))


def _decimals(cursors: Cursors, avro: Any, wanted: pyarrow.DataType) -> pyarrow.Array | None:
    """Turn big-endian numbers of up to 16 bytes into Arrow's two little-endian halves."""
    import numpy

    scale = avro.get("scale", 0)
    if type(scale) is not int or not 0 <= scale <= wanted.scale:
        return None
    start = cursors.sized(avro)
    size = _within(cursors, cursors.at - start, 1, 16)
    halves = numpy.empty((len(cursors), 2), "<i8")
    halves[:, 0] = first = cursors.numbers(">i8", start) >> (-size % 8 * 8)
    halves[:, 1] = first >> 63
    long = (size > 8).nonzero()[0]
    halves[long, 0], halves[long, 1] = cursors.numbers(">i8", cursors.at[long] - 8), first[long]

    def as_decimals(places: int) -> pyarrow.Array:
        kind = pyarrow.decimal128(38, places)
        return pyarrow.Array.from_buffers(kind, len(halves), [None, pyarrow.py_buffer(halves)])

    whole, most = as_decimals(0), 10 ** (wanted.precision - wanted.scale + scale) - 1
    low, high = (pyarrow.scalar(Decimal(one), whole.type) for one in (-most, most))
    is_outside = as_vector(arrow.or_(arrow.less(whole, low), arrow.greater(whole, high)))
    cursors.leave(is_outside)
    halves[is_outside] = 0
    return as_decimals(scale).cast(wanted)
