"""The values that MySQL and MariaDB would reject or change."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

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
from jdbc_sink.databases.mysql.sessions import MySqlSessions
from jdbc_sink.databases.parts.values import ValueCheck, Values
from windowed_base.clients.sql.databases.catalog import Column
from windowed_base.clients.sql.databases.mysql.types import (
    TEXT,
    UNTYPED,
    enum_members,
    family,
    sizes,
)
from windowed_base.model.special_kinds import Special
from windowed_base.rows.conversion import is_text, shown_value

# (value, reason), or None if all values are good.
Finding = tuple[str, str] | None
# 0001-01-01 and 10000-01-01 as days since 1970.
_FIRST_DAY = -719_162
_END_DAY = 2_932_897
_TEXT_BYTES = {"TINYTEXT": 2**8 - 1, "TEXT": 2**16 - 1, "MEDIUMTEXT": 2**24 - 1}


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
        members=enum_members(kind) if has_members else (),
        ignores_case=has_members and str(collation).endswith("_ci"),
        is_set=name == "SET",
        prints_floats=kind == "DOUBLE",
        rounds_binary=name in ("DOUBLE", "FLOAT") and "," in kind,
        rounds_json=kind == "JSON" and not is_mariadb,
    )


def bad_value(column: pyarrow.ChunkedArray) -> Finding:
    """Find a value that the server or JSON cannot represent."""
    for array, _ in leaves(column):
        finding = broken_text(array) or _bad_float(array) or _bad_time(array)
        if finding:
            return finding
    for entries in maps(column):
        key = repeated_key(entries) if is_name(entries.type.value_type.field(0).type) else None
        if key is not None:
            return key, "a map with this key twice would lose one of its values"
    return None


def _first_finding(array: pyarrow.Array, bad: pyarrow.Array, reason: str) -> Finding:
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
    return _first_finding(array, compute.is_inf(array), "MySQL and MariaDB have no such number")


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
            finding = _first_finding(
                array, changed(array, kind), f"a column of type {kind} {outcome}"
            )
            if finding:
                return finding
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
    good = members = [*enum_members(kind)]
    if family(kind) == "SET":
        given = compute.unique(texts.drop_null()).to_pylist()
        good = [
            ",".join(member for member in members if member in text.split(",")) for text in given
        ]
    return compute.invert(compute.is_in(texts, pyarrow.array([*good, None], texts.type)))


def _short_year(years: pyarrow.Array, kind: str) -> pyarrow.Array:
    return compute.less(years, 1901)


_CHECKS: dict[str, tuple[Callable[[pyarrow.Array, str], pyarrow.Array], str]] = {
    **dict.fromkeys(("DATETIME", "TIMESTAMP", "TIME"), (_too_precise, "would round its seconds")),
    **dict.fromkeys(("VARCHAR", *_TEXT_BYTES), (_too_long, "is too short for it")),
    "CHAR": (_not_char, "stores neither longer text nor trailing spaces"),
    "BINARY": (_other_length, "stores only values of that length"),
    "ENUM": (_not_member, "stores only these members, spelled exactly so"),
    "SET": (_not_member, "stores only these members, spelled and ordered exactly so"),
    "YEAR": (_short_year, "begins with 1901"),
}


class MySqlValues(Values):
    """Also finds the values that a column changes without an error, even in strict mode."""

    _sessions: MySqlSessions
    lacks = Values.lacks | Special.WIDE_NAN
    bad_value = staticmethod(bad_value)

    def form(self, column: Column | None) -> Form:
        """Go by the type, the collation and the server's way with fractions of a second."""
        kind, collation = (column.type, column.collation) if column else ("", None)
        cuts = self._sessions.cuts_seconds
        is_mariadb = self._types.nests_as_json
        return form_of(kind, collation, cuts=cuts, is_mariadb=is_mariadb)

    def value_check(self, kind: str, column: Column) -> ValueCheck | None:
        """Return a check for what this column would change even in strict mode."""
        is_parsed = kind == TEXT and family(column.type) == "TIME"
        return None if is_parsed else value_check(column.type)
