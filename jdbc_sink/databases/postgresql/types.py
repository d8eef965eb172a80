"""PostgreSQL's column types, and the values that they store unchanged.

A built-in type has the name that `format_type` gives it, in upper case. Enums and the types of
extensions are named with their schema. A domain is named by its base type.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from jdbc_sink.casts.rules import Form
from jdbc_sink.databases.postgresql.copy import is_json
from jdbc_sink.values import (
    broken_text,
    first_beyond,
    is_name,
    leaves,
    maps,
    opaque_type,
    per_second,
    repeated_key,
)
from windowlog.rows.conversion import is_bytes, is_text, shown_value
from windowlog.rows.declared import MARIADB_JSON, Declared
from windowlog.rows.special import PRINTED, infinity, without_infinities

# ----------------------------------------------------------------------------
# Column types

NAME_BYTES_MAX = 63
# Stands for Arrow's null type. Tables contain it, so never change it.
PLACEHOLDER = "BIT VARYING(404)"
DOUBLE = "DOUBLE PRECISION"
_INSTANT = "TIMESTAMP WITH TIME ZONE"
_LOCAL = "TIMESTAMP WITHOUT TIME ZONE"
_TIME = "TIME WITHOUT TIME ZONE"
_ARROW_TYPES = {
    "BOOLEAN": pyarrow.bool_(),
    "SMALLINT": pyarrow.int16(),
    "INTEGER": pyarrow.int32(),
    "BIGINT": pyarrow.int64(),
    "REAL": pyarrow.float32(),
    DOUBLE: pyarrow.float64(),
    "BYTEA": pyarrow.binary(),
    "DATE": pyarrow.date32(),
    "INTERVAL": pyarrow.duration("us"),
    _TIME: pyarrow.time64("us"),
    _LOCAL: pyarrow.timestamp("us"),
    _INSTANT: pyarrow.timestamp("us", "UTC"),
}
_NAMES = {
    **{kind: name for name, kind in _ARROW_TYPES.items()},
    pyarrow.null(): PLACEHOLDER,
    pyarrow.int8(): "SMALLINT",
    pyarrow.uint8(): "SMALLINT",
    pyarrow.uint16(): "INTEGER",
    pyarrow.uint32(): "BIGINT",
    pyarrow.uint64(): "NUMERIC(20,0)",
    pyarrow.float16(): "REAL",
}
_INTEGER_DIGITS = {"SMALLINT": 5, "INTEGER": 10, "BIGINT": 19}
_DECIMAL_DIGITS_MAX = 38
_WIDER = {
    "SMALLINT": ("INTEGER", "BIGINT", DOUBLE),
    "INTEGER": ("BIGINT", DOUBLE),
    "REAL": (DOUBLE,),
    "JSONB": ("JSON",),
}
_PADDED = ("CHARACTER", "BPCHAR")
_TEXTS = ("TEXT", "CHARACTER VARYING", *_PADDED)
_JSONS = ("JSON", "JSONB")
# Spark has no such types, so their values arrive as text.
_RANGES = ("INT4RANGE", "INT8RANGE", "NUMRANGE", "DATERANGE", "TSRANGE", "TSTZRANGE")
SHAPES = ("POINT", "LINE", "LSEG", "BOX", "PATH", "POLYGON", "CIRCLE")
_PARSED = (
    *_JSONS,
    *_RANGES,
    *SHAPES,
    "UUID",
    "INET",
    "CIDR",
    "MACADDR",
    "MACADDR8",
    "XML",
    "TSVECTOR",
)
# What to_jsonb writes in the same way under any settings.
_JSON_ITEMS = ("BOOLEAN", "TEXT", "NUMERIC", "REAL", DOUBLE, *_INTEGER_DIGITS)
_MODIFIERS = re.compile(r"\(([-\d,]+)\)")
_FIELD = "(YEAR|MONTH|DAY|HOUR|MINUTE|SECOND)"
# The types of a PostgreSQL source whose values arrive as text, and are parsed again unchanged.
# As text, the padding of a char(n) would count in comparisons. A varchar(n) only limits its values.
_KEPT = re.compile(
    rf"({'|'.join(_PARSED)}|NUMERIC(\(\d+,-?\d+\))?|TIME(\(\d\))? WITH(OUT)? TIME ZONE"
    rf"|INTERVAL( {_FIELD}( TO {_FIELD})?)?(\(\d\))?|CHARACTER\(\d+\))(\[\])?",
    re.ASCII,
)
# The same for other sources. MySQL's TIME is a length of time, which may be negative.
_COUNTERPARTS = {
    "duckdb": {
        "uuid": "UUID",
        "json": "JSON",
        "time": _TIME,
        "time with time zone": "TIME WITH TIME ZONE",
        "interval": "INTERVAL",
        "hugeint": "NUMERIC",
        "uhugeint": "NUMERIC",
    },
    "mysql": {
        "uuid": "UUID",
        "json": "JSON",
        MARIADB_JSON: "JSON",
        "time": "INTERVAL",
        "decimal": "NUMERIC",
    },
}


def _split(kind: str) -> tuple[str, list[int]]:
    """Return the name of a type or of its items, and the numbers in its parentheses."""
    found = _MODIFIERS.search(kind)
    name = _MODIFIERS.sub("", kind).removesuffix("[]").removesuffix(" DAY TO SECOND")
    return name, [*map(int, found[1].split(","))] if found else []


def _is_array(kind: str) -> bool:
    return kind.endswith("[]")


def _is_parsed(kind: str) -> bool:
    return "." in kind or _split(kind)[0] in _PARSED


def _takes_text(kind: str) -> bool:
    """Return whether the server is left to parse a text, since the column rounds nothing."""
    return _is_parsed(kind) or kind.removesuffix("[]") in ("NUMERIC", "INTERVAL")


def is_parsed_from(source: str, target: str) -> bool:
    """Return whether the server parses these values. Where it might round, they are converted."""
    is_other = _split(target)[0] not in _TEXTS or (_is_array(target) and not _is_array(source))
    return _split(source)[0] == "TEXT" and is_other


def own_type(kind: str, declared: Declared | None, present: str = "") -> str:
    """Give a text, or a list of texts, the type that it has in its source."""
    if declared is None or _split(kind)[0] != "TEXT":
        return kind
    name = declared.type.upper()
    if declared.database == PRINTED:
        # The column gets the type that it would have if all its values had fitted Arrow's.
        plain = _split(name)[0] if _split(name)[0] in _ARROW_TYPES else "TEXT"
        return name if _KEPT.fullmatch(name) else plain + "[]" * _is_array(name)
    if declared.database != "postgresql":
        name = _COUNTERPARTS.get(declared.database, {}).get(declared.type.partition("(")[0], "")
    return name if _KEPT.fullmatch(name) and _is_array(name) == _is_array(kind) else kind


def column_types(schema: pyarrow.Schema) -> tuple[dict[str, str], list[str]]:
    """Return the type of each column, and findings for those that cannot be stored."""
    kinds, findings = {}, []
    for field in schema:
        opaque = opaque_type(field.type)
        kinds[field.name] = "" if opaque else _declared(field.type)
        if not kinds[field.name]:
            findings.append(
                f"column {field.name} is {opaque or field.type}: PostgreSQL cannot store this type"
                " unchanged, so cast it"
            )
        findings += long_name("column", field.name)
    return kinds, findings


def long_name(what: str, name: str) -> list[str]:
    """Return a finding if PostgreSQL would truncate the name."""
    if len(name.encode()) <= NAME_BYTES_MAX:
        return []
    return [f"PostgreSQL would cut the name of {what} {name} to {NAME_BYTES_MAX} bytes: shorten it"]


def _declared(kind: pyarrow.DataType) -> str:
    """Return the column type for an Arrow type, or "" if there is none."""
    if arrow.is_dictionary(kind):
        return "" if arrow.is_nested(kind.value_type) else _declared(kind.value_type)
    if not arrow.is_nested(kind):
        return _scalar(kind)
    fields = [kind.field(number) for number in range(kind.num_fields)]
    inner = {field.name: _declared(field.type) for field in fields}
    foreign = arrow.is_union(kind) or arrow.is_run_end_encoded(kind)
    if foreign or len(inner) < len(fields) or not all(inner.values()):
        return ""
    return "JSONB" if is_json(kind) else f"{_declared(kind.value_type)}[]"


def _scalar(kind: pyarrow.DataType) -> str:
    if isinstance(kind, pyarrow.BaseExtensionType) or arrow.is_decimal256(kind):
        return ""
    if arrow.is_decimal(kind):
        scale = max(kind.scale, 0)
        return f"NUMERIC({max(kind.precision - kind.scale, 0) + scale},{scale})"
    if arrow.is_timestamp(kind) and kind.unit != "ns":
        return _LOCAL if kind.tz is None else _INSTANT
    if arrow.is_duration(kind) and kind.unit != "ns":
        return "INTERVAL"
    families = ((is_text, "TEXT"), (is_bytes, "BYTEA"), (arrow.is_time, _TIME))
    return next((name for test, name in families if test(kind)), _NAMES.get(kind, ""))


def fits(source: str, target: str) -> bool:
    """Return whether `target` stores all values of `source` that pass `Limit` and the server."""
    if _is_array(source) and target in _JSONS:
        return source.startswith(PLACEHOLDER) or _split(source)[0] in _JSON_ITEMS
    if _is_array(source) != _is_array(target):
        return source == PLACEHOLDER
    if source.startswith(PLACEHOLDER):
        return True
    (old, digits), (new, room) = _split(source), _split(target)
    if old == "TEXT":
        return new in _TEXTS or _takes_text(target)
    if new != "NUMERIC":
        return new == old or new in _WIDER.get(old, ())
    if old == "NUMERIC" or old in _INTEGER_DIGITS:
        precision, scale = digits or (_INTEGER_DIGITS[old], 0)
        return not room or (room[1] >= scale and room[0] - room[1] >= precision - scale)
    return old in ("REAL", DOUBLE) and not room


def has_same_format(source: str, target: str) -> bool:
    """Return whether binary COPY can write values of `source` into a column that they fit."""
    if source == "TEXT":
        return _split(target)[0] in _TEXTS and not _is_array(target)
    return _split(source)[0] == _split(target)[0]


def arrow_type(kind: str) -> pyarrow.DataType:
    """Return the Arrow type whose values fit a column, or else the null type."""
    if _is_array(kind):
        return pyarrow.list_(arrow_type(kind.removesuffix("[]")))
    name, numbers = _split(kind)
    if name == "NUMERIC" and numbers:
        return pyarrow.decimal128(*(min(number, _DECIMAL_DIGITS_MAX) for number in numbers))
    if name == "MONEY":
        return pyarrow.decimal128(19, 2)
    return pyarrow.string() if name in _TEXTS else _ARROW_TYPES.get(name, pyarrow.null())


def form_of(kind: str) -> Form:
    """Describe what a column, or each item of an array, does with the values that it takes."""
    name, numbers = _split(kind)
    is_coarse = name in (_INSTANT, _LOCAL, _TIME, "INTERVAL") and numbers != [_FRACTION_DIGITS]
    return Form(
        "postgresql",
        second_digits=numbers[0] if is_coarse and numbers else None,
        padded=name in _PADDED,
        any_decimal=name == "NUMERIC" and not numbers,
    )


def sum_type(summand: str) -> str | None:
    """Return a type that is wide enough for sums, or None if the values cannot be added."""
    name, numbers = _split(summand)
    if name == "NUMERIC" and not _is_array(summand):
        return f"NUMERIC({_DECIMAL_DIGITS_MAX},{numbers[1]})" if numbers else name
    if summand in _INTEGER_DIGITS:
        return "BIGINT"
    if summand in ("REAL", DOUBLE):
        return DOUBLE
    return summand if summand in ("INTERVAL", PLACEHOLDER) else None


def cast_sql(value: str, source: str, target: str) -> str:
    """Cast only where INSERT would fail or round. An explicit cast truncates long text."""
    if source == target:
        return value
    if _is_array(source) and target in _JSONS:
        return f"to_{target.lower()}({value})"
    # The direct cast of a float keeps only 15 digits.
    rounds = _split(source)[0] in ("REAL", DOUBLE) and _split(target)[0] == "NUMERIC"
    if rounds or source.startswith(PLACEHOLDER):
        return f"CAST(CAST({value} AS TEXT) AS {target})"
    parses = is_parsed_from(source, target) or _is_parsed(target)
    return f"CAST({value} AS {target})" if parses or target == "MONEY" else value


def units_sql(column: str, kind: pyarrow.DataType) -> str:
    """Read a time as Arrow counts it. The drivers refuse or change infinities and far years."""
    most = infinity(kind)
    if arrow.is_date(kind):
        finite = f"{column} - DATE '1970-01-01'"
    else:
        # Before version 14, extract() returns a double.
        whole = f"CAST(extract(epoch FROM date_trunc('second', {column})) AS NUMERIC)"
        part = f"mod(CAST(extract(microseconds FROM {column}) AS INTEGER), 1000000)"
        number = f"least({whole} * 1000000 + {part}, {most - 1})"
        finite = f"CASE WHEN {column} IS NOT NULL THEN CAST({number} AS BIGINT) END"
    ends = f"WHEN 'infinity' THEN {most} WHEN '-infinity' THEN -{most}"
    return f"CASE {column} {ends} ELSE {finite} END"


# ----------------------------------------------------------------------------
# Values that one column would change

_FRACTION_DIGITS = 6


@dataclass(frozen=True, slots=True)
class Limit:
    """Finds the values that a column of type `kind` would round or cut, often without an error."""

    kind: str

    @classmethod
    def of(cls, kind: str) -> Limit | None:
        """Return the limit of a column type, if it has one."""
        name, numbers = _split(kind)
        rounds = name in (_INSTANT, _LOCAL, _TIME, "INTERVAL") and numbers != [_FRACTION_DIGITS]
        return cls(kind) if name in _PADDED or (numbers and (rounds or name in _TEXTS)) else None

    def __call__(self, column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
        """Return (value, reason) for such a value."""
        found = (each for array, _ in leaves(column) for each in self._checks(array))
        return next(((value, reason) for value, reason in found if value is not None), None)

    def _checks(self, array: pyarrow.Array) -> Iterator[tuple[str | None, str]]:
        name, numbers = _split(self.kind)
        if arrow.is_temporal(array.type):
            yield _first_finer(without_infinities(array), numbers[0]), f"{self.kind} would round it"
        elif is_text(array.type) and not broken_text(array):
            array = array.cast(pyarrow.large_string())
            if numbers:
                long = compute.greater(compute.utf8_length(array), numbers[0])
                yield _first(array, long), f"it is too long for {self.kind}"
            if name in _PADDED:
                spaced = compute.ends_with(array, " ")
                yield _first(array, spaced), f"{self.kind} would drop its trailing spaces"


def _first(array: pyarrow.Array, mask: pyarrow.Array) -> str | None:
    found = array.filter(mask)
    if not len(found):
        return None
    if arrow.is_duration(array.type):
        return f"{found[0].value} {array.type.unit}"
    if arrow.is_temporal(array.type):
        return str(found[0].cast(pyarrow.string()))
    return shown_value(found[0].as_py())


def _first_finer(array: pyarrow.Array, digits: int) -> str | None:
    """Format the first time with more than `digits` digits after the second."""
    step = max(per_second(array.type) // 10**digits, 1)
    units = array.view(pyarrow.int32() if array.type.bit_width == 32 else pyarrow.int64())
    whole = compute.multiply(compute.divide(units, step), step)
    return _first(array, compute.not_equal(whole, units))


# ----------------------------------------------------------------------------
# Values that no column stores

# Days since 1970. PostgreSQL's timestamps end later than 64 bits of microseconds do.
_DAYS = (-2_440_588, 2_145_042_905, "PostgreSQL supports only the years 4714 BC to 5874897")
_JSON_DAYS = (-719_528, 2_932_896, "only the years 0 to 9999 are written to JSON")
_INT64_MAX = 2**63 - 1
_BYTES_PER_SEARCH = 1 << 20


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
                _first(floats, compute.invert(compute.is_finite(floats))),
                "JSON has no such value",
            )
            minus_zero = compute.equal(floats.view(pyarrow.int64()), -_INT64_MAX - 1)
            yield _first(floats, minus_zero), "jsonb would store 0.0"
    for entries in maps(column) if in_json else ():
        if is_name(entries.type.value_type.field(0).type):
            key = repeated_key(entries)
            yield key and f"the key {key} twice in one map", "jsonb would keep only one of them"


def _first_nul(texts: pyarrow.Array) -> str | None:
    if not len(texts):
        return None
    # Searching all bytes at once is many times faster than searching each string.
    texts = texts.cast(pyarrow.large_string())
    _, offsets, data = texts.buffers()
    ends = memoryview(offsets[texts.offset * 8 :][: (len(texts) + 1) * 8]).cast("q")
    used = memoryview(data or b"")[ends[0] : ends[-1]]
    starts = range(0, len(used), _BYTES_PER_SEARCH)
    if any(b"\0" in used[start : start + _BYTES_PER_SEARCH].tobytes() for start in starts):
        return _first(texts, compute.match_substring(texts, "\0"))
    return None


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
