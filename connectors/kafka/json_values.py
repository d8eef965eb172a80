"""Decode JSON strictly, according to a schema.

This module is sent to Spark's tasks by value, so it must not import the kit. Sinks store the
rejection reasons, so rewording one changes the rows of a replayed window.
"""

from __future__ import annotations

import base64
import json
import math
import re
import struct
from collections import Counter
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Context, Decimal
from itertools import accumulate
from typing import Any, TypeAlias

# ----------------------------------------------------------------------------
# Scalar values

Convert: TypeAlias = Callable[[Any], Any]

_INTEGERS = {
    "byte": ("tinyint", 8),
    "short": ("smallint", 16),
    "integer": ("int", 32),
    "long": ("bigint", 64),
}
# Longer integers fit no column, and are slow to parse.
_INTEGER_LENGTH_MAX = 20
_DECIMAL = re.compile(r"decimal\((\d+),(\d+)\)")
_EXACT = Context(prec=50)
_DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_TIMESTAMP = re.compile(
    r"([0-9]{4}-[0-9]{2}-[0-9]{2})[T ]((?:[01][0-9]|2[0-3]):[0-5][0-9])"
    r"(?:(:[0-5][0-9])(?:\.([0-9]+))?)?(Z|[+-](?:0[0-9]|1[0-8]):?[0-5][0-9])?"
)
_MICROSECOND_DIGITS = 6


class Unfit(Exception):
    """A value does not fit its column. The text continues a sentence that starts with "value"."""

    def __init__(self, why: str, path: str = "") -> None:
        super().__init__(why)
        self._path = path

    def __str__(self) -> str:
        return f"{self._path} {self.args[0]}"

    def below(self, step: str) -> None:
        """Prefix the path with the step from the enclosing value."""
        self._path = step + self._path


class WholeNumber(str):
    """A JSON number without fraction and exponent, as it was written."""

    __slots__ = ()


class OtherNumber(str):
    """A JSON number with a fraction or an exponent, as it was written."""

    __slots__ = ()


def other_type(given: Any, wanted: str) -> Unfit:
    """Return the error for a wrong type. It omits the value, because reasons appear in logs."""
    names = {dict: "an object", list: "an array", str: "a string", bool: "a boolean"}
    found = "null" if given is None else names.get(type(given), "a number")
    return Unfit(f"is {found}, not {wanted}")


def scalar_of(kind: str) -> Convert:
    """Return a function that converts a non-null JSON value to this type or raises Unfit."""
    if kind in _INTEGERS:
        return _integer(*_INTEGERS[kind])
    match = _DECIMAL.fullmatch(kind)
    if match is not None:
        return _decimal(int(match[1]), int(match[2]))
    return {
        "boolean": _boolean,
        "float": _single,
        "double": _double,
        "string": _string,
        "binary": _binary,
        "date": _date,
        "timestamp": _timestamp,
        "timestamp_ntz": _timestamp_ntz,
    }[kind]


def _integer(name: str, bits: int) -> Convert:
    high = 2 ** (bits - 1)

    def convert(given: Any) -> int:
        if type(given) is OtherNumber:
            raise Unfit(f"has a fraction or an exponent, and is not {name}")
        if type(given) is not WholeNumber:
            raise other_type(given, name)
        number = int(given) if len(given) <= _INTEGER_LENGTH_MAX else high
        if not -high <= number < high:
            raise Unfit(f"is outside of {name}")
        return number

    return convert


def _double(given: Any) -> float:
    return _finite(given, "double")


def _single(given: Any) -> float:
    """Round to 32 bits, as the column will."""
    number = _finite(given, "float")
    try:
        rounded: float = struct.unpack("<f", struct.pack("<f", number))[0]
    except OverflowError:
        raise Unfit("is outside of float") from None
    return rounded


def _finite(given: Any, name: str) -> float:
    if type(given) not in (WholeNumber, OtherNumber):
        raise other_type(given, name)
    number = float(given)
    if math.isinf(number):
        raise Unfit(f"is outside of {name}")
    return number


def _decimal(digits: int, scale: int) -> Convert:
    name = f"decimal({digits},{scale})"
    unit = Decimal(1).scaleb(-scale)

    def convert(given: Any) -> Decimal:
        if type(given) not in (WholeNumber, OtherNumber):
            raise other_type(given, name)
        try:
            number = Decimal(given)
        except ArithmeticError:
            raise Unfit(f"is outside of {name}") from None
        if number.is_zero():
            return unit * 0
        if number.adjusted() >= digits - scale:
            raise Unfit(f"is outside of {name}")
        if not _ends_within(number, scale):
            raise Unfit(f"has more decimal places than {name}")
        return number.quantize(unit, context=_EXACT)

    return convert


def _ends_within(number: Decimal, scale: int) -> bool:
    """Tell whether all digits after `scale` decimal places are zero."""
    _, figures, exponent = number.as_tuple()
    behind = -scale - int(exponent)
    return behind <= 0 or (behind < len(figures) and not any(figures[-behind:]))


def _boolean(given: Any) -> bool:
    if type(given) is not bool:
        raise other_type(given, "boolean")
    return given


def _string(given: Any) -> str:
    if type(given) is not str:
        raise other_type(given, "string")
    return given


def _binary(given: Any) -> bytes:
    if type(given) is not str:
        raise other_type(given, "binary (a string in base64)")
    try:
        return base64.b64decode(given, validate=True)
    except ValueError:
        raise Unfit("is not base64") from None


def _date(given: Any) -> date:
    if type(given) is not str:
        raise other_type(given, "date (a string)")
    try:
        if _DATE.fullmatch(given):
            return date.fromisoformat(given)
    except ValueError:
        pass
    raise Unfit("is not a date like 2001-02-03")


def _timestamp(given: Any) -> datetime:
    found = _parse_timestamp(given, "timestamp")
    if found.tzinfo is None:
        raise Unfit("has no time zone, which a timestamp needs (timestamp_ntz has none)")
    try:
        return found.astimezone(UTC)
    except OverflowError:
        raise Unfit("is outside of timestamp") from None


def _timestamp_ntz(given: Any) -> datetime:
    found = _parse_timestamp(given, "timestamp_ntz")
    if found.tzinfo is not None:
        raise Unfit("has a time zone, which timestamp_ntz cannot keep")
    return found


def _parse_timestamp(given: Any, name: str) -> datetime:
    if type(given) is not str:
        raise other_type(given, f"{name} (a string)")
    match = _TIMESTAMP.fullmatch(given)
    if match is None:
        raise Unfit("is not a moment like 2001-02-03T04:05:06Z")
    fraction = (match[4] or "").rstrip("0").ljust(_MICROSECOND_DIGITS, "0")
    if len(fraction) > _MICROSECOND_DIGITS:
        raise Unfit("is more exact than microseconds")
    try:
        return datetime.fromisoformat(
            f"{match[1]}T{match[2]}{match[3] or ':00'}.{fraction}{match[5] or ''}"
        )
    except ValueError:
        raise Unfit("is not a moment like 2001-02-03T04:05:06Z") from None


# ----------------------------------------------------------------------------
# Documents and nested values
#
# A record must mean the same with every reader, session and Spark version. Spark's parser accepts
# numbers as strings, duplicate keys and NaN, and depends on the session's time zone.

# Deeper documents could hit Python's recursion limit, which differs between processes.
DEPTH_MAX = 100
_NAME_SHOWN_MAX = 40
# An unterminated string matches to the end. Searching again from each quote in it took a minute for
# 100 KB.
_STRINGS = re.compile(rb'"(?:[^"\\]|\\.)*+"?', re.DOTALL)
_BRACKETS = re.compile(rb"[\[{\]}]")
_SURROGATE = re.compile(r"\\u[dD][89a-fA-F]")

# Either (struct, None) or (None, rejection reason).
Decoded: TypeAlias = "tuple[dict[str, Any] | None, str | None]"


class JsonDecoder:
    """Decodes bytes to a struct. Maps are dicts for Spark, or with `pairs` lists for pyarrow."""

    def __init__(self, schema: dict[str, Any], *, pairs: bool) -> None:
        self._given = schema, pairs
        self._convert = _converter_of(schema, pairs)
        self._parse = json.JSONDecoder(
            object_pairs_hook=_object,
            parse_int=WholeNumber,
            parse_float=OtherNumber,
            parse_constant=_refuse,
        ).decode

    def __reduce__(self) -> tuple[object, ...]:
        return _rebuild, self._given

    def __call__(self, data: bytes | None) -> Decoded:
        """Return the struct or the rejection reason. A tombstone has neither."""
        if data is None:
            return None, None
        try:
            return self._convert(self._document(bytes(data))), None
        except Unfit as why:
            return None, str(why)

    def _document(self, data: bytes) -> Any:
        try:
            text = data.decode()
        except UnicodeDecodeError:
            raise Unfit("is not UTF-8") from None
        if not text:
            raise Unfit("is empty")
        if data.count(b"[") + data.count(b"{") > DEPTH_MAX and _depth(data) > DEPTH_MAX:
            raise Unfit(f"is nested deeper than {DEPTH_MAX}")
        try:
            document = self._parse(text)
        except json.JSONDecodeError as error:
            raise Unfit(f"is not JSON from character {error.pos + 1} on") from None
        if _SURROGATE.search(text) is not None:
            _check_surrogates(document)
        return document


def _rebuild(schema: dict[str, Any], pairs: bool) -> JsonDecoder:
    return JsonDecoder(schema, pairs=pairs)


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise Unfit(f"has the key {json.dumps(name[:_NAME_SHOWN_MAX])} twice in one object")
    return found


def _refuse(word: str) -> Any:
    raise Unfit(f"has {word}, which is not JSON")


def _depth(data: bytes) -> int:
    """Return the deepest nesting of brackets, even in invalid JSON."""
    found = _BRACKETS.findall(_STRINGS.sub(b"", data))
    return max(accumulate(1 if one in b"[{" else -1 for one in found), default=0)


def _check_surrogates(document: Any) -> None:
    """Reject an escaped lone surrogate, which cannot be stored as UTF-8."""
    try:
        json.dumps(document, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        raise Unfit("has half of a surrogate pair") from None


def _converter_of(kind: Any, pairs: bool) -> Convert:
    if isinstance(kind, str):
        return scalar_of(kind)
    if kind["type"] == "array":
        return _array(_converter_of(kind["elementType"], pairs), kind["containsNull"])
    if kind["type"] == "map":
        return _map(_converter_of(kind["valueType"], pairs), kind["valueContainsNull"], pairs)
    return _struct(
        [
            (field["name"], _converter_of(field["type"], pairs), field["nullable"])
            for field in kind["fields"]
        ]
    )


def _struct(fields: list[tuple[str, Convert, bool]]) -> Convert:
    def convert(given: Any) -> dict[str, Any]:
        if type(given) is not dict:
            raise other_type(given, "an object")
        found: dict[str, Any] = {}
        for name, inner, nullable in fields:
            one = given.get(name)
            if one is None:
                _check_absent(name, given, nullable)
                found[name] = None
                continue
            try:
                found[name] = inner(one)
            except Unfit as why:
                why.below(f".{name}")
                raise
        return found

    return convert


def _check_absent(name: str, given: dict[str, Any], nullable: bool) -> None:
    if name in given:
        if not nullable:
            raise Unfit("is null, which it may not be", f".{name}")
        return
    # Returning null would silently lose a value whose key differs only in case.
    if any(key.lower() == name.lower() for key in given):
        raise Unfit("is there in other upper and lower case", f".{name}")
    if not nullable:
        raise Unfit("is missing", f".{name}")


def _array(inner: Convert, nullable: bool) -> Convert:
    def convert(given: Any) -> list[Any]:
        if type(given) is not list:
            raise other_type(given, "an array")
        found = []
        for number, one in enumerate(given):
            try:
                found.append(_or_null(one, inner, nullable))
            except Unfit as why:
                why.below(f"[{number}]")
                raise
        return found

    return convert


def _map(inner: Convert, nullable: bool, pairs: bool) -> Convert:
    def convert(given: Any) -> Any:
        if type(given) is not dict:
            raise other_type(given, "an object")
        try:
            found = {key: _or_null(one, inner, nullable) for key, one in given.items()}
        except Unfit as why:
            why.below("[…]")
            raise
        return list(found.items()) if pairs else found

    return convert


def _or_null(given: Any, inner: Convert, nullable: bool) -> Any:
    if given is not None:
        return inner(given)
    if not nullable:
        raise Unfit("is null, which it may not be")
    return None
