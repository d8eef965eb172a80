"""Column types for any SQLAlchemy dialect, and the values that they would change.

SQLAlchemy's portable types are used, except where they are known to lose data. For example, its
DateTime has no microseconds on SQL Server, Oracle and MySQL.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow
import sqlalchemy as sql

from jdbc_sink.casts.rules import Form
from jdbc_sink.casts.values import first_beyond, per_second
from windowed_base.rows.conversion import is_bytes, is_text, shown_value

if TYPE_CHECKING:
    from sqlalchemy import Dialect
    from sqlalchemy.types import TypeEngine

    from jdbc_sink.databases.parts.values import ValueCheck

# 0001-01-01 and 9999-12-31, the range of Python's dates, in days since 1970.
_FIRST_DAY, _LAST_DAY = -719_162, 2_932_896
_DAY_S = 86_400
_MICROSECOND_DIGITS = 6
_DECIMAL_DIGITS = 38
_DOUBLE_BITS = 53
# Oracle's longest VARCHAR2. A CLOB could not be compared, grouped or joined.
_ORACLE_CHARACTERS = 4000
# The first match counts.
_PLAIN = (
    (sql.Boolean, pyarrow.bool_()),
    (sql.SmallInteger, pyarrow.int16()),
    # The database rejects a number that is too large for its kind of integer.
    (sql.Integer, pyarrow.int64()),
    (sql.Date, pyarrow.date32()),
    (sql.String, pyarrow.large_string()),
    ((sql.LargeBinary, sql.VARBINARY), pyarrow.large_binary()),
)


class DialectTypes:
    """Translates between Arrow types, SQLAlchemy types and their names in one dialect.

    Attributes:
        family: The names of the dialect and of those that it is derived from.
    """

    def __init__(self, dialect: Dialect) -> None:
        self._dialect = dialect
        self._named: dict[str, TypeEngine[Any]] = {}
        self.family = {vars(each).get("name", "").split(".")[0] for each in type(dialect).__mro__}

    def name(self, kind: TypeEngine[Any]) -> str:
        """Return the type's SQL name, by which the other methods then know it."""
        try:
            name = kind.compile(self._dialect)
        except sql.exc.CompileError:
            return "of a type that SQLAlchemy does not know"
        self._named.setdefault(name, kind)
        return name

    @property
    def decimal_digits(self) -> int:
        """The greatest precision of a decimal."""
        is_old = "firebird" in self.family and (self._dialect.server_version_info or ()) < (4,)
        return 18 if is_old else _DECIMAL_DIGITS

    # New columns. A dialect's module is imported only if it is in use.

    def for_arrow(self, kind: pyarrow.DataType) -> TypeEngine[Any] | None:
        """Return the type of a new column, or None if there is no portable one."""
        kind = plain_type(kind)
        if arrow.is_timestamp(kind) and kind.unit != "ns":
            return self._timestamp(zoned=kind.tz is not None)
        if arrow.is_decimal(kind) and 0 <= kind.scale <= kind.precision <= self.decimal_digits:
            return sql.Numeric(kind.precision, kind.scale)
        simple: dict[pyarrow.DataType, TypeEngine[Any]] = {
            pyarrow.bool_(): sql.Boolean(),
            # Not SMALLINT, which is what some dialects call their Boolean.
            pyarrow.int8(): sql.Integer(),
            pyarrow.int16(): sql.Integer(),
            pyarrow.int32(): sql.Integer(),
            pyarrow.int64(): sql.BigInteger(),
            pyarrow.float32(): self._double(),
            pyarrow.float64(): self._double(),
            pyarrow.date32(): sql.DATE(),
            pyarrow.large_binary(): sql.LargeBinary(),
            pyarrow.large_string(): self.text(
                _ORACLE_CHARACTERS if "oracle" in self.family else None
            ),
        }
        return simple.get(kind)

    def text(self, length: int | None) -> TypeEngine[str]:
        """Return a Unicode type, with a binary collation where the default ignores case."""
        if "mssql" in self.family:
            return sql.NVARCHAR(length, collation="Latin1_General_100_BIN2")
        if "mysql" in self.family:
            from sqlalchemy.dialects.mysql import LONGTEXT

            binary = "utf8mb4_bin"
            return sql.VARCHAR(length, collation=binary) if length else LONGTEXT(collation=binary)
        return sql.Unicode(length) if length else sql.UnicodeText()

    def _double(self) -> TypeEngine[Any]:
        if "oracle" in self.family:
            from sqlalchemy.dialects.oracle import BINARY_DOUBLE

            return BINARY_DOUBLE()
        return sql.DOUBLE_PRECISION()

    def _timestamp(self, *, zoned: bool) -> TypeEngine[Any]:
        if "mssql" in self.family:
            from sqlalchemy.dialects.mssql import DATETIME2, DATETIMEOFFSET

            kind = DATETIMEOFFSET if zoned else DATETIME2
            return kind(timezone=zoned)
        if "mysql" in self.family:
            from sqlalchemy.dialects.mysql import DATETIME

            return DATETIME(fsp=_MICROSECOND_DIGITS)
        local, instant = sql.TIMESTAMP(), sql.TIMESTAMP(timezone=True)
        # Oracle's drivers ignore the zone of a parameter.
        has_zones = "oracle" not in self.family and self.name(local) != self.name(instant)
        return instant if zoned and has_zones else local

    # Existing columns

    def reflected(self, kind: TypeEngine[Any]) -> TypeEngine[Any]:
        """Correct a type that the Inspector has reported."""
        name = type(kind).__name__
        if name == "DATE":
            return sql.DATE()  # Oracle's is a DateTime.
        if name.endswith("BIGINT"):
            return sql.BigInteger()  # Firebird's would cast its parameters to INTEGER.
        if isinstance(kind, sql.DateTime) and name == "DATETIMEOFFSET":
            kind.timezone = True
        if isinstance(kind, sql.Float):
            kind.asdecimal = False
        return kind

    def to_arrow(self, name: str) -> pyarrow.DataType:
        """Return the Arrow type that a column stores, or the null type if that is not known."""
        kind = self._named.get(name)
        if isinstance(kind, sql.Float):
            wide = "DOUBLE" in name or (kind.precision or 0) >= _DOUBLE_BITS
            return pyarrow.float64() if wide or "snowflake" in self.family else pyarrow.float32()
        if isinstance(kind, sql.Numeric):
            # Without limits, it has room for any bigint and for Spark's default of 18 places.
            scale = 18 if kind.precision is None and kind.scale is None else kind.scale or 0
            digits = min(kind.precision or _DECIMAL_DIGITS, _DECIMAL_DIGITS)
            return pyarrow.decimal128(digits, scale)
        if isinstance(kind, sql.DateTime) and not self._shifts(name):
            return pyarrow.timestamp("us", "UTC" if kind.timezone else None)
        return next((found for base, found in _PLAIN if isinstance(kind, base)), pyarrow.null())

    def seems_to_keep_microseconds(self, kind: TypeEngine[Any]) -> bool:
        """Return whether this is a timestamp whose name shows no coarser precision."""
        name = self.name(kind)
        is_timestamp = isinstance(kind, sql.DateTime) and not self._shifts(name)
        return is_timestamp and self._second_digits(name) >= _MICROSECOND_DIGITS

    def _shifts(self, name: str) -> bool:
        """Return whether the type rounds to minutes, or applies the session's time zone."""
        if "mysql" in self.family:
            return name.startswith("TIMESTAMP")
        return name == "SMALLDATETIME" or ("oracle" in self.family and "ZONE" in name)

    # Values

    def bad_value(self, column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
        """Return (value, reason) for a value that no column of its type is sure to keep."""
        kind = plain_type(column.type)
        if arrow.is_floating(kind):
            endless = compute.invert(compute.is_finite(column.cast(kind)))
            return _first(column, endless, "not every database can store NaN and infinities")
        if (is_text(kind) or is_bytes(kind)) and "oracle" in self.family:
            empty = compute.equal(compute.binary_length(column.cast(kind)), 0)
            return _first(column, empty, "Oracle would store NULL")
        if arrow.is_date32(kind) or arrow.is_timestamp(kind):
            day = 1 if arrow.is_date32(kind) else _DAY_S * per_second(kind)
            times = column.cast(kind).combine_chunks()
            value = first_beyond(times, _FIRST_DAY * day, (_LAST_DAY + 1) * day - 1)
            return None if value is None else (value, "only the years 1 to 9999 are supported")
        return None

    def value_check(self, name: str) -> ValueCheck | None:
        """Return a check for values that a column of this type would round, cut or pad."""
        kind = self._named.get(name)
        if isinstance(kind, sql.String):
            # SQL Server replaces what the column's code page lacks with a question mark.
            narrow = "mssql" in self.family and not name.startswith("N") and "UTF8" not in name
            return partial(_changed_text, name=name, kind=kind, ascii_only=narrow)
        if isinstance(kind, sql.DateTime):
            digits = self._second_digits(name)
            if digits < _MICROSECOND_DIGITS:
                return partial(_rounded_time, name=name, digits=digits)
        return None

    def _second_digits(self, name: str) -> int:
        if stated := name.partition("(")[2].partition(")")[0]:
            return int(stated)
        if "mssql" in self.family and name == "DATETIME":
            return 2  # It counts in 1/300 s.
        if "firebird" in self.family:
            return 4
        return 0 if "mysql" in self.family else _MICROSECOND_DIGITS


def form_of(check: ValueCheck | None) -> Form:
    """Describe a column by the check that `DialectTypes.value_check` has made for it."""
    return Form(second_digits=check.keywords.get("digits") if isinstance(check, partial) else None)


def plain_type(kind: pyarrow.DataType) -> pyarrow.DataType:
    """Return a type with the same values that Arrow can sort and measure."""
    if arrow.is_dictionary(kind):
        return plain_type(kind.value_type)
    if is_text(kind):
        return pyarrow.large_string()
    return pyarrow.large_binary() if is_bytes(kind) else kind


def _changed_text(
    column: pyarrow.ChunkedArray, *, name: str, kind: sql.String, ascii_only: bool
) -> tuple[str, str] | None:
    texts, found = column.cast(pyarrow.large_string()), None
    if kind.length:
        differs = compute.not_equal if isinstance(kind, sql.CHAR | sql.NCHAR) else compute.greater
        wrong = differs(compute.utf8_length(texts), kind.length)
        found = _first(texts, wrong, f"its length does not fit {name}")
    if ascii_only and not found:
        wrong = compute.invert(compute.string_is_ascii(texts))
        return _first(texts, wrong, f"{name} may lack these characters, so use NVARCHAR")
    return found


def _rounded_time(
    column: pyarrow.ChunkedArray, *, name: str, digits: int
) -> tuple[str, str] | None:
    times = column.cast(pyarrow.timestamp("us"))
    kept = compute.floor_temporal(times, 10 ** (_MICROSECOND_DIGITS - digits), "microsecond")
    reason = f"{name} keeps only {digits} decimal places of a second"
    return _first(times.cast(pyarrow.string()), compute.not_equal(times, kept), reason)


def _first(
    column: pyarrow.ChunkedArray, wrong: pyarrow.ChunkedArray, reason: str
) -> tuple[str, str] | None:
    index = compute.index(wrong, True).as_py()
    return None if index < 0 else (shown_value(column[index].as_py()), reason)
