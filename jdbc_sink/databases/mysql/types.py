"""The column types of MySQL and MariaDB, and the values that they would change."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from jdbc_sink.casts.rules import Form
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
from windowlog.rows.declared import JSON_TYPES, Declared

# (value, reason), or None if all values are good.
Finding = tuple[str, str] | None

# ----------------------------------------------------------------------------
# Types

TEXT = "LONGTEXT"
BYTES = "LONGBLOB"
LOCAL = "DATETIME(6)"
# An instant on its way into a TIMESTAMP column. All others are converted to local times first.
INSTANT = "DATETIME(6) /* UTC */"
# The type of a column that has only had NULLs. It may be part of a key.
UNTYPED = "ENUM('no type yet')"
INTEGERS = {
    "TINYINT": pyarrow.int8(),
    "SMALLINT": pyarrow.int16(),
    "INT": pyarrow.int32(),
    "BIGINT": pyarrow.int64(),
    "TINYINT UNSIGNED": pyarrow.uint8(),
    "SMALLINT UNSIGNED": pyarrow.uint16(),
    "INT UNSIGNED": pyarrow.uint32(),
    "BIGINT UNSIGNED": pyarrow.uint64(),
}
_SIMPLE = {
    **INTEGERS,
    "BOOLEAN": pyarrow.bool_(),
    "FLOAT": pyarrow.float32(),
    "DOUBLE": pyarrow.float64(),
    "DATE": pyarrow.date32(),
    UNTYPED: pyarrow.null(),
}
_NAMES = {kind: name for name, kind in _SIMPLE.items()} | {pyarrow.float16(): "FLOAT"}
# The server itself refuses the numbers that are too large for these.
_ODD_INTEGERS = {"MEDIUMINT": pyarrow.int32(), "YEAR": pyarrow.int16(), "BIT": pyarrow.uint64()}
_TEXTS = ("CHAR", "VARCHAR", "TINYTEXT", "TEXT", "MEDIUMTEXT", TEXT, "JSON")
# The columns that take each of our types. The server or `value_check` refuses what does not fit.
_TAKEN_BY = {
    TEXT: (*_TEXTS, "ENUM", "SET", "UUID", "INET4", "INET6"),
    BYTES: ("BINARY", "VARBINARY", "TINYBLOB", "BLOB", "MEDIUMBLOB"),
    "JSON": _TEXTS,
    "BOOLEAN": ("TINYINT", "BIT"),
    LOCAL: ("DATETIME", "TIMESTAMP"),
    "TIME(6)": ("TIME",),
}
_OTHERS = {
    **dict.fromkeys((*_TEXTS, "ENUM", "SET"), pyarrow.large_string()),
    **dict.fromkeys((BYTES, *_TAKEN_BY[BYTES]), pyarrow.large_binary()),
    **dict.fromkeys(_TAKEN_BY[LOCAL], pyarrow.timestamp("us")),
    "TIME": pyarrow.time64("us"),
}
# MySQL's limits. MariaDB would allow 38 places.
_DECIMAL_DIGITS = 65
_DECIMAL_PLACES = 30


def family(kind: str) -> str:
    """Return the first word of a type."""
    return re.split("[( ]", kind)[0]


def sizes(kind: str) -> list[int]:
    """Return the numbers in a type's parentheses."""
    return [int(number) for number in re.findall(r"\d+", kind)]


def normalized(declared: str, *, nullable: bool) -> str:
    """Return a type from the catalog in upper case, and without what only affects display."""
    name = family(declared).upper()
    if name in ("ENUM", "SET"):
        return name + declared[len(name) :]
    kind = re.sub(r" ZEROFILL| /\*.*", "", declared.upper())
    if name == "TIMESTAMP" and not nullable:
        return f"{kind} NOT NULL"  # For this type alone, the server may replace NULL.
    return re.sub(r"\(\d+\)", "", kind) if name.endswith("INT") or name == "YEAR" else kind


def declared_type(kind: pyarrow.DataType) -> str:
    """Return the column type that stores this Arrow type, or "" if there is none."""
    if arrow.is_dictionary(kind):
        return declared_type(kind.value_type)
    if arrow.is_decimal(kind):
        places = range(min(_DECIMAL_PLACES, kind.precision) + 1)
        exists = kind.precision <= _DECIMAL_DIGITS and kind.scale in places
        return f"DECIMAL({kind.precision},{kind.scale})" if exists else ""
    if arrow.is_nested(kind):
        return "JSON" if _is_json(kind) and not opaque_type(kind) else ""
    for test, name in (
        (arrow.is_timestamp, LOCAL if getattr(kind, "tz", None) is None else INSTANT),
        (arrow.is_time, "TIME(6)"),
        (arrow.is_duration, "BIGINT"),
    ):
        if test(kind):
            return "" if kind.unit == "ns" else name
    return TEXT if is_text(kind) else BYTES if is_bytes(kind) else _NAMES.get(kind, "")


def source_type(declared: Declared, *, is_mariadb: bool) -> str:
    """Return the column type for the text of a source's type."""
    name, is_same = declared.type, declared.database == "mysql"
    if declared.database == "sqlite":
        return TEXT  # It enforces none of its types.
    if name in JSON_TYPES:
        # MySQL's JSON would round the long numbers that every other database keeps.
        return "JSON" if is_mariadb or declared == Declared("mysql", "json") else TEXT
    if name == "uuid":
        # MariaDB's own type refuses some values that other databases have.
        return "UUID" if is_same and is_mariadb else "CHAR(36)"
    if re.fullmatch(r"time(\([0-6]\))?( without time zone)?", name):
        return name.upper() if is_same else "TIME(6)"
    if name in ("hugeint", "uhugeint"):
        return "DECIMAL(39,0)"
    if found := re.fullmatch(r"(?:numeric|decimal)\(([0-9]+),([0-9]+)\)", name):
        digits, places = map(int, found.groups())
        if places <= min(digits, _DECIMAL_PLACES) and digits <= _DECIMAL_DIGITS:
            return f"DECIMAL({digits},{places})"
    return TEXT


def _is_json(kind: pyarrow.DataType) -> bool:
    if arrow.is_union(kind) or arrow.is_time(kind) or arrow.is_run_end_encoded(kind):
        return False
    if not arrow.is_nested(kind):
        return bool(arrow.is_decimal(kind) or declared_type(kind))
    inner = {field.name: field.type for field in map(kind.field, range(kind.num_fields))}
    return len(inner) == kind.num_fields and all(map(_is_json, inner.values()))


def fits(source: str, target: str) -> bool:
    """Return whether values of our type `source` can be sent to the column as they are."""
    if source in (target, UNTYPED) or (source, target) == ("FLOAT", "DOUBLE"):
        return True
    if source in INTEGERS and target in INTEGERS:
        keeps_sign = "UNSIGNED" in source or "UNSIGNED" not in target
        return bool(keeps_sign and INTEGERS[source].bit_width < INTEGERS[target].bit_width)
    if family(source) == family(target) == "DECIMAL":
        (digits, places), (their_digits, their_places) = sizes(source), sizes(target)
        return places <= their_places and digits - places <= their_digits - their_places
    return family(target) in _TAKEN_BY.get(source, ())


def arrow_type(kind: str) -> pyarrow.DataType:
    """Return the type that values must have to be stored in this column."""
    name = family(kind)
    if name in _OTHERS and kind != UNTYPED:
        return _OTHERS[name]
    if name in _ODD_INTEGERS:
        return _ODD_INTEGERS[name]
    if "," in kind and name in ("DECIMAL", "DOUBLE", "FLOAT"):  # DOUBLE(10,2) rounds to two places.
        digits, places = sizes(kind)
        digits = min(digits, _DECIMAL_DIGITS if name == "DECIMAL" else max(15, places))
        return (pyarrow.decimal128 if digits <= 38 else pyarrow.decimal256)(digits, places)
    return _SIMPLE.get(kind, _SIMPLE.get(kind.removesuffix(" UNSIGNED"), pyarrow.null()))


def sent_type(source: pyarrow.DataType, kind: str, *, rounds: bool) -> pyarrow.DataType:
    """Like `arrow_type`, but for values of one type. `rounds` lets the server drop digits."""
    name = family(kind)
    if name == "TIMESTAMP" and arrow.is_timestamp(source) and source.tz is not None:
        return pyarrow.timestamp("us", "UTC")
    if name == "FLOAT" and "," in kind and not rounds:
        digits, places = sizes(kind)
        return pyarrow.decimal128(min(digits, max(7, places)), places)
    if name == "BIT" and is_text(source):
        return pyarrow.null()  # The server would store the bytes of its digits.
    return arrow_type(kind)


def form_of(kind: str, collation: str | None, *, cuts: bool, is_mariadb: bool) -> Form:
    """Describe what a column does with values. With `cuts`, it drops fractions of a second."""
    name = family(kind)
    is_coarse = name in ("DATETIME", "TIMESTAMP", "TIME") and sizes(kind) != [6]
    has_members = name in ("ENUM", "SET") and kind != UNTYPED
    return Form(
        "mysql",
        second_digits=sum(sizes(kind)) if is_coarse else None,
        cuts_seconds=cuts,
        padded=name == "CHAR" or has_members,
        length=sizes(kind)[0] if name == "BINARY" else None,
        members=_members(kind) if has_members else (),
        ignores_case=has_members and str(collation).endswith("_ci"),
        is_set=name == "SET",
        prints_floats=kind == "DOUBLE",
        rounds_binary=name in ("DOUBLE", "FLOAT") and "," in kind,
        rounds_json=kind == "JSON" and not is_mariadb,
    )


def _members(kind: str) -> tuple[str, ...]:
    quoted = re.findall("'((?:[^']|'')*)'", kind)
    return tuple(each.replace("''", "'").replace("\\\\", "\\") for each in quoted)


# ----------------------------------------------------------------------------
# Values that no column can store

# 0001-01-01 and 10000-01-01 as days since 1970.
_FIRST_DAY, _END_DAY = -719_162, 2_932_897


def bad_value(column: pyarrow.ChunkedArray) -> Finding:
    """Find a value that the server or JSON cannot represent."""
    for array, _ in leaves(column):
        found = broken_text(array) or _bad_float(array) or _bad_time(array)
        if found:
            return found
    for each in maps(column):
        key = repeated_key(each) if is_name(each.type.value_type.field(0).type) else None
        if key is not None:
            return key, "a map with this key twice would lose one of its values"
    return None


def _first(array: pyarrow.Array, bad: pyarrow.Array, reason: str) -> Finding:
    if not compute.any(bad).as_py():
        return None
    value = array.filter(bad)[0]
    if arrow.is_temporal(array.type):
        return str(value.cast(pyarrow.string())), reason
    return shown_value(value.as_py()), reason


def _bad_float(array: pyarrow.Array) -> Finding:
    if not arrow.is_floating(array.type):
        return None
    array = array.cast(pyarrow.float64())
    if compute.any(compute.is_nan(array)).as_py():
        return "NaN", "MySQL and MariaDB have no such number"
    return _first(array, compute.is_inf(array), "MySQL and MariaDB have no such number")


def _bad_time(array: pyarrow.Array) -> Finding:
    kind = array.type
    if arrow.is_duration(kind):
        most = (2**63 - 1) * per_second(kind) // 10**6
        value = None if kind.unit == "us" else first_beyond(array, -most, most)
        return None if value is None else (value, "it does not fit into 64 bits of microseconds")
    if not (arrow.is_date32(kind) or arrow.is_timestamp(kind)):
        return None
    day = 1 if arrow.is_date32(kind) else 86_400 * per_second(kind)
    value = first_beyond(array, _FIRST_DAY * day, _END_DAY * day - 1)
    return None if value is None else (value, "MySQL and MariaDB support only the years 1 to 9999")


# ----------------------------------------------------------------------------
# Values that a column changes without an error, even in strict mode


def value_check(kind: str) -> Callable[[pyarrow.ChunkedArray], Finding] | None:
    """Return the search for values that a column of this type would change, if it needs one."""
    if family(kind) not in _CHECKS or kind in ("DATETIME(6)", "TIMESTAMP(6)", "TIME(6)", UNTYPED):
        return None
    return partial(_changed_value, kind)


def _changed_value(kind: str, column: pyarrow.ChunkedArray) -> Finding:
    if column.null_count and kind.endswith("NOT NULL"):
        return "NULL", f"a column of type {kind} may store the current time instead"
    changed, outcome = _CHECKS[family(kind)]
    for leaf, nested in leaves(column):
        if not nested and leaf.null_count < len(leaf):
            array = leaf.cast(pyarrow.large_string()) if is_text(leaf.type) else leaf
            found = _first(array, changed(array, kind), f"a column of type {kind} {outcome}")
            if found:
                return found
    return None


def _too_precise(times: pyarrow.Array, kind: str) -> pyarrow.Array:
    step = max(1, per_second(times.type) // 10 ** sum(sizes(kind)))
    units = times.view(pyarrow.int32() if times.type.bit_width == 32 else pyarrow.int64())
    return compute.not_equal(compute.multiply(compute.divide(units, step), step), units)


def _too_long(texts: pyarrow.Array, kind: str) -> pyarrow.Array:
    # The server refuses most of these, but cuts off spaces, tabs and line breaks.
    if kind in _TEXT_BYTES:
        return compute.greater(compute.binary_length(texts), _TEXT_BYTES[kind])
    return compute.greater(compute.utf8_length(texts), sizes(kind)[0])


def _not_char(texts: pyarrow.Array, kind: str) -> pyarrow.Array:
    return compute.or_(compute.ends_with(texts, " "), _too_long(texts, kind))


def _other_length(values: pyarrow.Array, kind: str) -> pyarrow.Array:
    lengths = compute.binary_length(values.cast(pyarrow.large_binary()))
    return compute.not_equal(lengths, sizes(kind)[0])


def _not_member(texts: pyarrow.Array, kind: str) -> pyarrow.Array:
    # The server ignores letter case, takes '2' for the second member, and sorts a set.
    good = members = [*_members(kind)]
    if family(kind) == "SET":
        given = compute.unique(texts.drop_null()).to_pylist()
        good = [",".join(each for each in members if each in text.split(",")) for text in given]
    return compute.invert(compute.is_in(texts, pyarrow.array([*good, None], texts.type)))


def _short_year(years: pyarrow.Array, kind: str) -> pyarrow.Array:
    return compute.less(years, 1901)


_TEXT_BYTES = {"TINYTEXT": 2**8 - 1, "TEXT": 2**16 - 1, "MEDIUMTEXT": 2**24 - 1}
_CHECKS: dict[str, tuple[Callable[[pyarrow.Array, str], pyarrow.Array], str]] = {
    **dict.fromkeys(("DATETIME", "TIMESTAMP", "TIME"), (_too_precise, "would round its seconds")),
    **dict.fromkeys(("VARCHAR", *_TEXT_BYTES), (_too_long, "is too short for it")),
    "CHAR": (_not_char, "stores neither longer text nor trailing spaces"),
    "BINARY": (_other_length, "stores only values of that length"),
    "ENUM": (_not_member, "stores only these members, spelled exactly so"),
    "SET": (_not_member, "stores only these members, spelled and ordered exactly so"),
    "YEAR": (_short_year, "begins with 1901"),
}
