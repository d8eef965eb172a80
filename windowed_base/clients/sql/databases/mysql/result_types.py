"""The Arrow types in which an input reads the fields of a result, as PyMySQL describes them."""

from __future__ import annotations

from typing import Any

import pyarrow

from windowed_base.clients.sql.databases.types import (
    INSTANT,
    LOCAL_TIME,
    TEXT,
    ResultColumn,
    decimal_or_text,
)

# By the type numbers of the protocol. Every other type is text or binary.
_READ_TYPES = {
    1: pyarrow.int16(),
    2: pyarrow.int32(),
    3: pyarrow.int32(),
    4: pyarrow.float32(),
    5: pyarrow.float64(),
    7: INSTANT,
    8: pyarrow.int64(),
    9: pyarrow.int32(),
    10: pyarrow.date32(),
    12: LOCAL_TIME,
    13: pyarrow.int32(),
}
_UNSIGNED_TYPES = {3: pyarrow.int64(), 8: pyarrow.decimal128(20, 0)}
_DECIMALS = (0, 246)
_TIME = 11
_BIT = 16
_JSON = 245
_UNSIGNED = 32
_BINARY = 128
_ENUM_OR_SET = 256 | 2048
_BINARY_CHARSET = 63


def _precision(field: Any) -> int:
    # The length counts the sign and the point.
    return int(field.length - (not field.flags & _UNSIGNED) - (field.scale > 0))


def result_type_name(field: Any) -> str:
    """Name the types that a query's result shows, and that are read as text or bytes."""
    if field.type_code == _BIT:
        # MariaDB may send the digits of a computed BIT. Only with one bit is that unmistakable.
        is_computed = field.flags & _BINARY
        return "varbinary" if is_computed and field.length > 1 else f"bit({field.length})"
    if field.type_code in _DECIMALS:
        return f"decimal({_precision(field)},{field.scale})"
    return {_JSON: "json", _TIME: f"time({min(field.scale, 6)})"}.get(field.type_code, "")


def result_column(field: Any) -> ResultColumn:
    """Describe a field of a result, with the Arrow type in which it is read."""
    code = field.type_code
    is_unsigned = bool(field.flags & _UNSIGNED)
    if code in _DECIMALS:
        kind = decimal_or_text(_precision(field), field.scale)
        return ResultColumn(field.name, kind, "decimal" if kind == TEXT else "")
    if code in _READ_TYPES:
        kind = _UNSIGNED_TYPES.get(code, _READ_TYPES[code]) if is_unsigned else _READ_TYPES[code]
        return ResultColumn(field.name, kind)
    if code == _TIME:
        return ResultColumn(field.name, TEXT, "time")
    kind = pyarrow.binary() if field.charsetnr == _BINARY_CHARSET and code != _JSON else TEXT
    is_unordered = field.flags & _ENUM_OR_SET or code == _BIT
    reason = "is an ENUM, SET or BIT, which is sorted in one way and compared in another"
    return ResultColumn(field.name, kind, unordered=reason if is_unordered else "")
