"""DuckDB's column types, and the values that they can store."""

from __future__ import annotations

import functools
import re
from contextlib import suppress
from typing import Any

import pyarrow
import pyarrow.types as arrow

from jdbc_sink.values import (
    broken_text,
    first_beyond,
    leaves,
    maps,
    opaque_type,
    per_second,
    repeated_key,
)
from windowlog.rows.conversion import first_failing, inner_types, lacks_type, shown_value
from windowlog.rows.declared import MARIADB_JSON, Declared
from windowlog.rows.special import without_infinities

# ----------------------------------------------------------------------------
# Column types

# Type -> (bits, signed). A HUGEINT's range is a little less than 128 bits have, and is not needed.
_INTEGERS = {
    "TINYINT": (8, True),
    "SMALLINT": (16, True),
    "INTEGER": (32, True),
    "BIGINT": (64, True),
    "HUGEINT": (128, True),
    "UTINYINT": (8, False),
    "USMALLINT": (16, False),
    "UINTEGER": (32, False),
    "UBIGINT": (64, False),
    "UHUGEINT": (128, False),
}
_FLOATS = ("FLOAT", "DOUBLE")
_DECIMAL = re.compile(r"DECIMAL\((\d+),\s*(\d+)\)")
_DECIMAL_DIGITS_MAX = 38
# With this many digits, it takes 10 billion summands to overflow 128 bits.
_DECIMAL_DIGITS_SAFE = 28
# A table name in a scratch database.
_PROBE = "probe"
# Stands for Arrow's null type, which DuckDB would store as INTEGER. Tables contain this text, so
# never reword it.
PLACEHOLDER = "ENUM('no type yet')"
_ARROW_TYPES = {
    **{
        name: pyarrow.type_for_alias(f"{'int' if signed else 'uint'}{min(bits, 64)}")
        for name, (bits, signed) in _INTEGERS.items()
    },
    "BOOLEAN": pyarrow.bool_(),
    "FLOAT": pyarrow.float32(),
    "DOUBLE": pyarrow.float64(),
    "VARCHAR": pyarrow.string(),
    "BLOB": pyarrow.binary(),
    "DATE": pyarrow.date32(),
    "TIME": pyarrow.time64("us"),
    "INTERVAL": pyarrow.duration("us"),
    "TIMESTAMP_S": pyarrow.timestamp("s"),
    "TIMESTAMP_MS": pyarrow.timestamp("ms"),
    "TIMESTAMP": pyarrow.timestamp("us"),
    "TIMESTAMP_NS": pyarrow.timestamp("ns"),
    "TIMESTAMP WITH TIME ZONE": pyarrow.timestamp("us", "UTC"),
    PLACEHOLDER: pyarrow.null(),
}
# The types of sources whose texts DuckDB parses without a change. MySQL's TIME is a length of time.
_COUNTERPARTS = {
    "postgresql": {
        "uuid": "UUID",
        "json": "JSON",
        "jsonb": "JSON",
        "time without time zone": "TIME",
        "time with time zone": "TIME WITH TIME ZONE",
        "interval": "INTERVAL",
    },
    "mysql": {"uuid": "UUID", "json": "JSON", MARIADB_JSON: "JSON", "time": "INTERVAL"},
    "duckdb": {
        name.lower(): name
        for name in (
            "UUID",
            "JSON",
            "TIME",
            "TIME WITH TIME ZONE",
            "INTERVAL",
            "HUGEINT",
            "UHUGEINT",
        )
    },
}


def own_type(kind: str, declared: Declared | None, present: str = "") -> str:
    """Give a text, or a list of texts, the type that it has in its source."""
    brackets = "[]" * kind.endswith("[]")
    if declared is None or kind != f"VARCHAR{brackets}" or not declared.type.endswith(brackets):
        return kind
    name = re.sub(r"\(\d\)|(?<=^interval) [a-z ]+", "", declared.type.removesuffix(brackets))
    found = _COUNTERPARTS.get(declared.database, {}).get(name)
    return kind if found is None else found + brackets


def cast_sql(value: str, source: str, target: str) -> str:
    """Parse texts before rows are grouped, so that two spellings are one key."""
    item = target.removesuffix("[]")
    if source.removesuffix("[]") != "VARCHAR" or item not in _COUNTERPARTS["duckdb"].values():
        return value
    if item == "INTERVAL":
        # DuckDB does not read the plus sign that PostgreSQL prints after a negative part.
        value = _for_each("replace({}, '+', '')", value, target)
        # Nor does it read ten digits of hours in a time of day.
        units = r"'(-?)(\d{{10}}):(\d+):([\d.]+)', '\1\2 hours \1\3 minutes \1\4 seconds'"
        value = _for_each(f"regexp_replace({{}}, {units})", value, target)
    return value if target == "JSON" else f"CAST({value} AS {target})"


def converted_sql(value: str, old: str, kind: str) -> str:
    """Convert through text, or give NULL. Local times are taken to be in UTC."""
    if {old, kind} == {"TIMESTAMP", "TIMESTAMP WITH TIME ZONE"}:
        return f"timezone('UTC', {value})"
    text = f"CAST({value} AS VARCHAR)"
    if kind == "JSON":
        return f"CAST(CASE WHEN json_valid({text}) THEN {text} END AS JSON)"
    return f"TRY_CAST({text} AS {kind})"


def text_sql(column: str, stored: str) -> str:
    """Print a column of an `own_type` as PostgreSQL does, whose changes a mirror has."""
    text = "CAST({} AS VARCHAR)"
    if stored.startswith("INTERVAL"):
        text = rf"regexp_replace(replace({text}, 'month', 'mon'), '(-1 [a-z]+[rny])\b', '\1s', 'g')"
        text = rf"regexp_replace({text}, '(-\d+ [a-z]+) (\d)', '\1 +\2', 'g')"
    is_own = stored.removesuffix("[]") in _COUNTERPARTS["duckdb"].values()
    return _for_each(text, column, stored) if is_own else column


def _for_each(template: str, value: str, kind: str) -> str:
    if kind.endswith("[]"):
        return f"[{template.format('windowed_item')} FOR windowed_item IN {value}]"
    return template.format(value)


def column_types(schema: pyarrow.Schema) -> tuple[dict[str, str], list[str]]:
    """Let DuckDB map the Arrow types, and report those that it would reject or change."""
    import duckdb

    types: dict[str, str] = {}
    findings: list[str] = []
    for field in schema:
        why = _unstorable(field.type)
        try:
            types[field.name] = "" if why else _column_type(field.type)
        except duckdb.Error as error:
            why = str(error).partition("\n")[0]
        if why:
            findings.append(
                f"column {field.name} is {opaque_type(field.type) or field.type}: {why}"
            )
    return types, findings


# DuckDB's name for each Arrow type that was seen. Opening a database to ask takes 20 ms.
_column_types: dict[bytes, str] = {}


def _column_type(kind: pyarrow.DataType) -> str:
    import duckdb

    # Not every type can be hashed.
    key = pyarrow.schema([("x", kind)]).serialize().to_pybytes()
    if key not in _column_types:
        # Use a scratch database, because an unsupported type would abort the transaction.
        with duckdb.connect() as scratch:
            _column_types[key] = _described(scratch, kind)
    return _column_types[key]


@functools.lru_cache
def arrow_type(kind: str) -> pyarrow.DataType:
    """Return the Arrow type whose values a column stores unchanged, or else the null type."""
    import duckdb

    if kind in _ARROW_TYPES:
        return _ARROW_TYPES[kind]
    with duckdb.connect() as scratch, suppress(KeyError, duckdb.Error):
        return _as_arrow(scratch.sqltype(kind))
    return pyarrow.null()


def _as_arrow(kind: Any) -> pyarrow.DataType:
    if kind.id == "decimal":
        return pyarrow.decimal128(*(number for _, number in kind.children))
    if kind.id == "struct":
        return pyarrow.struct([(name, _as_arrow(inner)) for name, inner in kind.children])
    if kind.id in ("list", "map"):
        make = pyarrow.list_ if kind.id == "list" else pyarrow.map_
        return make(*(_as_arrow(inner) for _, inner in kind.children))
    return _ARROW_TYPES[str(kind)]


def fits(source: str, target: str) -> bool:
    """Accept the same type, and wider integers, floats and decimals."""
    if source == target:
        return True
    if source == "VARCHAR" and target != PLACEHOLDER:
        # DuckDB stores what such a string means, or rejects it.
        return target in ("JSON", "UUID") or (target.startswith("ENUM(") and target.endswith(")"))
    if source in _INTEGERS and target in _INTEGERS:
        bits, signed = _INTEGERS[source]
        target_bits, target_signed = _INTEGERS[target]
        return (
            target_bits >= bits if signed == target_signed else target_signed and target_bits > bits
        )
    if source in _FLOATS and target in _FLOATS:
        return _FLOATS.index(source) <= _FLOATS.index(target)
    ours, theirs = _DECIMAL.fullmatch(source), _DECIMAL.fullmatch(target)
    if ours is None or theirs is None:
        return False
    whole = int(ours[1]) - int(ours[2]), int(theirs[1]) - int(theirs[2])
    return whole[0] <= whole[1] and int(ours[2]) <= int(theirs[2])


def sum_type(summand: str) -> str | None:
    """Widen to BIGINT, DOUBLE or 38 decimal digits."""
    decimal = _DECIMAL.fullmatch(summand)
    if decimal is not None:
        return f"DECIMAL({_DECIMAL_DIGITS_MAX},{decimal[2]})"
    if summand in _FLOATS:
        return "DOUBLE"
    if summand in _INTEGERS:
        return "BIGINT" if fits(summand, "BIGINT") else summand
    return summand if summand in ("INTERVAL", PLACEHOLDER) else None


def sum_sql(column: str, kind: str) -> str:
    """Use sum(), with special cases for intervals and wide decimals."""
    if kind == "INTERVAL":
        # DuckDB has no sum() for intervals. Those of a frame have no days or months.
        return f"to_microseconds(CAST(sum(epoch_us({column})) AS BIGINT))"
    decimal = _DECIMAL.fullmatch(kind)
    if decimal is not None and int(decimal[1]) > _DECIMAL_DIGITS_SAFE:
        return _checked_total(column, int(decimal[2]))
    return f"sum({column})"


def _checked_total(column: str, scale: int) -> str:
    """Build a decimal sum that fails beyond 38 digits.

    DuckDB checks only for an overflow of 128 bits, and only within one thread.
    """
    wide = f"DECIMAL({_DECIMAL_DIGITS_MAX},{scale})"
    # The approximate sum is enough to detect an overflow of 128 bits: the cast then fails.
    fits = f"CAST(sum(CAST({column} AS DOUBLE)) / 1.5 AS {wide}) IS NOT NULL"
    return f"CASE WHEN {fits} THEN sum({column}) + CAST(0 AS {wide}) END"


def _unstorable(kind: pyarrow.DataType) -> str:
    """Return why DuckDB would change values of this type, or ""."""
    if opaque_type(kind):
        return f"DuckDB would store the internal encoding of a {opaque_type(kind)}, so cast it"
    if arrow.is_decimal(kind) and kind.scale < 0:
        return "its scale is negative, so cast it"
    if arrow.is_date64(kind):
        return "the time of day would be lost, so cast it"
    zoned = arrow.is_timestamp(kind) and kind.tz is not None
    if arrow.is_interval(kind) or ((zoned or arrow.is_duration(kind)) and kind.unit == "ns"):
        return "nanoseconds would be cut to microseconds, so cast it"
    if arrow.is_dictionary(kind):
        return _unstorable(kind.value_type)
    inner = (_unstorable(kind.field(number).type) for number in range(kind.num_fields))
    return next(filter(None, inner), "")


def _described(scratch: Any, kind: pyarrow.DataType) -> str:
    if arrow.is_null(kind):
        return PLACEHOLDER
    if lacks_type(kind):
        inner = {
            name: scratch.sqltype(_described(scratch, each))
            for name, each in inner_types(kind).items()
        }
        if arrow.is_struct(kind):
            return str(scratch.struct_type(inner))
        make = scratch.map_type if arrow.is_map(kind) else scratch.list_type
        return str(make(*inner.values()))
    scratch.register(_PROBE, pyarrow.schema([("x", kind)]).empty_table())
    row = scratch.execute(f"DESCRIBE SELECT * FROM {_PROBE}").fetchall()[0]
    scratch.unregister(_PROBE)
    return str(row[1])


# ----------------------------------------------------------------------------
# Value ranges

# DuckDB's ranges. It uses the adjacent values for its infinities.
_DAYS = (-(2**31) + 2, 2**31 - 2)
_MICROSECONDS = (-9_223_372_022_400_000_000, 2**63 - 2)
_NANOSECONDS = (-9_223_286_400_000_000_000, 2**63 - 2)
_INTERVAL = (-(2**63), 2**63 - 1)
_PER_SECOND = 10**6


def bad_value(column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
    """Find invalid UTF-8, times out of range and duplicate map keys."""
    for array, _ in leaves(column):
        broken = broken_text(array)
        if broken is not None:
            return broken
        value = _outside(without_infinities(array))
        if value is not None:
            return value, "it is outside the range that DuckDB supports"
    for each in maps(column):
        if arrow.is_nested(each.type.value_type.field(0).type):
            return _duplicate_nested_key(column)
        value = repeated_key(each)
        if value is not None:
            return value, "DuckDB does not allow a duplicate key in a map"
    return None


def _outside(array: pyarrow.Array) -> str | None:
    kind = array.type
    if arrow.is_date32(kind):
        return first_beyond(array, *_DAYS)
    if not (arrow.is_timestamp(kind) or arrow.is_duration(kind)):
        return None
    ends = _INTERVAL if arrow.is_duration(kind) else _MICROSECONDS
    if kind.unit == "ns":
        return first_beyond(array, *_NANOSECONDS)
    units = _PER_SECOND // per_second(kind)
    return first_beyond(array, -(-ends[0] // units), ends[1] // units)


def _duplicate_nested_key(column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
    """Find a map with a duplicate nested key, by DuckDB's own definition of equality."""
    reason = _load_error(column)
    if reason is None:
        return None
    row = first_failing(column, lambda part: _load_error(part) is not None)
    return shown_value(row[0].as_py()), _load_error(row) or reason


def _load_error(column: pyarrow.ChunkedArray) -> str | None:
    import duckdb

    with duckdb.connect() as scratch:
        scratch.register(_PROBE, pyarrow.table({"x": column}))
        try:
            scratch.execute(f"SELECT count(x) FROM {_PROBE}")
        except duckdb.Error as error:
            return str(error).partition("\n")[0]
    return None
