"""SQLite, which allows one writer at a time and has only five storage classes."""

from __future__ import annotations

import os
import re
import sqlite3
import weakref
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from decimal import Context, Decimal, InvalidOperation, Rounded
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow
import sqlalchemy as sql

from jdbc_sink.databases.base import (
    RELATION,
    Column,
    Deletion,
    Origin,
    TableName,
    execute,
    fold,
    mentions,
    process_name,
    quote,
)
from jdbc_sink.databases.guard import Guard
from jdbc_sink.databases.rebuilding import Rebuilds
from jdbc_sink.rows import batches_of
from jdbc_sink.values import (
    broken_text,
    first_beyond,
    is_name,
    leaves,
    maps,
    opaque_type,
    per_second,
    repeated_key,
    sqlite_values,
)
from windowlog.access.sql.embedded.sqlite_engines import sqlite_engine
from windowlog.errors import BadArgument
from windowlog.rows.conversion import is_bytes, is_text, shown_value
from windowlog.rows.declared import JSON_TYPES
from windowlog.special_kinds import NOT_IN_PYTHON, Special
from windowlog.wiring import ROWS_COUNTED_MAX

if TYPE_CHECKING:
    from sqlalchemy import Connection, Engine

    from windowlog.rows.declared import Declared


_REMEDIES = (
    ("is a DuckDB database", "Use the URL duckdb:///FILE for it, or choose another file."),
    ("unable to open database file", "Create the folder, or correct the path or its permissions."),
    ("readonly database", "Give this user permission to write the file and its folder."),
    ("file is not a database", "It is not a SQLite database. Move it, or choose another file."),
    (
        "malformed",
        "It is damaged: restore it, or recover what is readable with `sqlite3 .recover`.",
    ),
    ("disk is full", "Free some space and run again."),
    ("disk I/O error", "Check the disk and its free space, then run again."),
)


class Sqlite(Rebuilds):
    """A SQLite database. A schema is an attached database.

    Decimals are sent as text. A column of DECIMAL_NUMBER turns them into numbers, and becomes
    DECIMAL_TEXT before one would lose a digit. Dates and timestamps are ISO text, with `+00:00` for
    an instant. Durations are microseconds. Nested values are JSON.
    """

    lacks = NOT_IN_PYTHON | Special.NAN | Special.INFINITY_IN_ARRAY
    in_file = True
    limits_texts = False
    notes_origin = True
    nests_as_json = True
    remedies = _REMEDIES
    temporary_table = f"temp.{RELATION}"

    # Connections and errors

    def engine(self, given: Any, password: Any = None) -> tuple[Engine, bool]:
        """Accept a URL, or an engine for a file."""
        engine = sqlite_engine(given)
        if engine is not None:
            return engine, False
        if isinstance(given, str):
            return _shared(), True
        # Its database belongs to one connection of its pool, which a failed window would close.
        allowed = (
            "Its data would be lost with the connection. Pass an engine for a file, or the URL"
            " sqlite:///:memory:"
        )
        raise BadArgument(argument="engine", value="a SQLite database in memory", allowed=allowed)

    def is_missing(self, engine: Engine) -> bool:
        """Return False for a file: URI, and check the file otherwise."""
        name = engine.url.database or ""
        return not name.startswith("file:") and super().is_missing(engine)

    def lock_holder(self, engine: Engine, reason: str) -> str | None:
        """Look up the process, since SQLite's message does not name it."""
        if not any(busy in reason for busy in _BUSY):
            return None
        return _lock_holder(engine.url.database or "") or "another connection"

    def check_settings(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Refuse settings that can lose a commit, and install the decimal functions."""
        driver: Any = connection.connection.driver_connection
        # The caller does the waiting, so that it can be interrupted.
        driver.execute("PRAGMA busy_timeout = 0")
        found = flaw_of(driver, frozenset(fold(schema or "main") for schema in schemas))
        install_functions(driver)
        connection.rollback()
        return found

    def begin(self, connection: Connection, lock_wait_s: float) -> None:
        """Take the write lock with BEGIN IMMEDIATE.

        Python's driver would begin only at the first INSERT or UPDATE, so an earlier CREATE TABLE
        could not be rolled back.
        """
        driver: Any = connection.connection.driver_connection
        if driver.in_transaction:
            # The engine's own BEGIN, which locks nothing. Nothing was done in it yet.
            driver.execute("ROLLBACK")
        driver.execute("PRAGMA busy_timeout = 0")
        driver.execute("BEGIN IMMEDIATE")
        # COMMIT has to wait for readers, unless the journal is wal.
        driver.execute(f"PRAGMA busy_timeout = {int(lock_wait_s * 1000)}")

    @contextmanager
    def guard_transaction(self, connection: Connection) -> Iterator[None]:
        """Use SQLite's authorizer, which also blocks a direct use of the driver."""
        driver: Any = connection.connection.driver_connection
        guard = Guard(connection, ends=lambda _: False, lasts=lambda: _in_transaction(driver))

        def permit(action: int, *_: Any) -> int:
            if action == sqlite3.SQLITE_TRANSACTION:
                guard.tried = True
            elif driver.in_transaction:
                return sqlite3.SQLITE_OK
            return sqlite3.SQLITE_DENY

        driver.set_authorizer(permit)
        try:
            with guard.around():
                yield
        finally:
            with suppress(sqlite3.ProgrammingError):  # closed
                driver.set_authorizer(None)

    def is_data_error(self, error: sql.exc.DBAPIError) -> bool:
        """Also count sums that overflow."""
        return super().is_data_error(error) or any(sign in str(error.orig) for sign in _REFUSED)

    # Catalog

    def is_among(self, name: str, names: Iterable[str]) -> bool:
        """Ignore the case of ASCII letters, and of no others."""
        return fold(name) in map(fold, names)

    def definition(self, connection: Connection, table: TableName) -> str:
        """Return the DDL of the table and its indexes."""
        return "; ".join(sorted(f"{row.name}: {row.sql}" for row in _parts(connection, table)))

    def origin(self, connection: Connection, table: TableName) -> Origin:
        """Read the comment that SQLite has kept in the CREATE TABLE statement."""
        found = (_COMMENT.match(row.sql or "") for row in _parts(connection, table))
        return Origin.of(next((each[1] for each in found if each), None))

    def table_statements(self, connection: Connection, table: TableName) -> list[str]:
        """Return the DDL of the table, its indexes and its triggers. It names no attached file."""
        parts = _parts(connection, table) if fold(table.schema or "main") == "main" else []
        return [row.sql for row in parts if row.sql]

    def referrers(self, connection: Connection, table: TableName) -> list[TableName]:
        """Look in the table's file, which a foreign key cannot leave."""
        schema = table.schema or "main"
        query = (
            f"SELECT DISTINCT m.name FROM {quote(connection, schema)}.sqlite_master m,"
            """ pragma_foreign_key_list(m.name, ?) k WHERE lower(k."table") = lower(?)"""
        )
        names = connection.exec_driver_sql(query, (schema, table.name)).scalars()
        return [TableName(name, table.schema) for name in names]

    def has_views(self, connection: Connection, table: TableName) -> bool:
        """Search the definitions."""
        schema = quote(connection, table.schema or "main")
        views = execute(connection, f"SELECT sql FROM {schema}.sqlite_master WHERE type = 'view'")
        return any(mentions(text, table) for text in views.scalars().all())

    def columns(self, connection: Connection, table: TableName) -> dict[str, Column]:
        """Return the columns with their declared type names."""
        rows = _table_pragma(connection, table, "table_xinfo")
        number = self.numbered_column(connection, table)
        return {
            fold(row["name"]): Column(
                name=row["name"],
                type=row["type"].upper(),
                optional=row["name"] == number or _optional(row),
                generated=row["hidden"] in _GENERATED,
                refuses_null=bool(row["notnull"]),
            )
            for row in rows
        }

    def numbered_column(self, connection: Connection, table: TableName) -> str | None:
        """Return the column that is an alias of the row id, which SQLite generates for NULL."""
        primary = [row for row in _table_pragma(connection, table, "table_xinfo") if row["pk"]]
        if len(primary) != 1 or primary[0]["type"].upper() != "INTEGER":
            return None
        # A primary key that is not the row's number has an index: WITHOUT ROWID, or DESC.
        indexes = _table_pragma(connection, table, "index_list")
        return None if any(index["origin"] == "pk" for index in indexes) else primary[0]["name"]

    def unique_keys(self, connection: Connection, table: TableName) -> list[list[str]]:
        """Return the primary key and all unique indexes that are not partial."""
        rows = _table_pragma(connection, table, "table_xinfo")
        keys = [[row["name"] for row in rows if row["pk"]]]
        for index in _table_pragma(connection, table, "index_list"):
            if index["unique"] and not index["partial"] and index["origin"] != "pk":
                keys.append([name for name, _ in _index(connection, table, index)])
        return keys

    def inexact_keys(
        self, connection: Connection, table: TableName, columns: Sequence[str]
    ) -> list[str]:
        """Read the collations of the unique indexes."""
        inexact = {
            name
            for index in _table_pragma(connection, table, "index_list")
            if index["unique"]
            for name, collation in _index(connection, table, index)
            if collation.upper() != "BINARY"
        }
        return [column for column in columns if fold(column) in inexact]

    def other_time_form(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> str | None:
        """Look among the first rows, since times are compared as text."""
        if kind not in _TIME_FORMS:
            return None
        name = quote(connection, column.name)
        first = f"SELECT {name} FROM {table.quoted(connection)} LIMIT {ROWS_COUNTED_MAX}"
        query = f"SELECT * FROM ({first}) WHERE {name} NOT GLOB '{_TIME_FORMS[kind]}' LIMIT 1"
        found = execute(connection, query).scalar()
        return None if found is None else str(found)

    # Types

    def column_types(self, schema: pyarrow.Schema) -> tuple[dict[str, str], list[str]]:
        """Map the Arrow types as the class describes, and report those that cannot be stored."""
        kinds: dict[str, str] = {}
        findings: list[str] = []
        for field in schema:
            why = _unstorable(field.type)
            if why:
                findings.append(
                    f"column {field.name} is {opaque_type(field.type) or field.type}: {why}"
                )
            else:
                kinds[field.name] = _declared(field.type)
        return kinds, findings

    def own_type(self, kind: str, declared: Declared | None, present: str = "") -> str:
        """Store decimals as numbers, unless the column has become text."""
        if _DECIMAL.fullmatch(kind):
            return kind if present.startswith(AS_TEXT) else kind.replace(AS_TEXT, _AS_NUMBER)
        if kind != "TEXT" or declared is None:
            return kind
        if re.fullmatch(r"(numeric|decimal) ?(\([-0-9, ]+\))?|bool(ean)?", declared.type):
            return "TEXT" if present == "TEXT" else _AS_NUMBER
        if declared.database == "sqlite":
            return kind  # It enforces none of its types.
        # A column of type JSON would turn the document 1.10 into a number.
        return "JSON_TEXT" if declared.type in JSON_TYPES else kind

    def exact_type(self, column: Column, values: pyarrow.ChunkedArray | None) -> str:
        """Choose text for a decimal that SQLite's numbers cannot hold."""
        if not column.type.startswith(_AS_NUMBER) or (values is not None and _are_short(values)):
            return column.type
        return "TEXT" if column.type == _AS_NUMBER else column.type.replace(_AS_NUMBER, AS_TEXT)

    def fits(self, source: str, target: str) -> bool:
        """Decide by affinity. The sink's own type names accept only their own kind of value."""
        if source in (target, ""):
            return True
        ours, theirs = _DECIMAL.fullmatch(source), _DECIMAL.fullmatch(target)
        if theirs is not None:
            same_form = ours is not None and ours[2] == theirs[2]
            return same_form and _digits(source) <= _digits(target)
        if target in _OURS:
            return False
        return affinity(target) in _KEEPS[_stored(source)]

    def arrow_type(self, kind: str) -> pyarrow.DataType:
        """Decide by the sink's own type names, and else by affinity."""
        if kind in _ARROW_TYPES or (affinity(kind) == "TEXT" and not _DECIMAL.fullmatch(kind)):
            return _ARROW_TYPES.get(kind, pyarrow.string())
        decimal = _DECIMAL.fullmatch(kind)
        if decimal is not None:
            make = pyarrow.decimal128 if int(decimal[1]) <= 38 else pyarrow.decimal256
            return make(int(decimal[1]), int(decimal[2]))
        # NUMERIC affinity stores a whole float as the equal integer.
        if affinity(kind) == "REAL" or kind.startswith(("NUMERIC", "DECIMAL")):
            return pyarrow.float64()
        return (
            pyarrow.int64() if affinity(kind) == "INTEGER" and kind not in _OURS else pyarrow.null()
        )

    def has_order(self, kind: str) -> bool:
        """Exclude JSON, which would sort as text."""
        return kind != "JSON"

    def sum_type(self, summand: str) -> str | None:
        """Widen decimals to 38 digits. Other numbers already have 64 bits."""
        decimal = _DECIMAL.fullmatch(summand)
        if decimal is not None:
            return f"DECIMAL_TEXT(38,{decimal[2]})"
        return summand if summand in ("", "INTEGER", "REAL", "INTERVAL_MICROSECONDS") else None

    def widening_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Make the table again, or else copy the values to a new last column.

        In the second way, a column with a default or NOT NULL stays as it is, and SQLite refuses to
        drop one that is indexed.
        """
        target, name = table.quoted(connection), quote(connection, column.name)
        value = self.converted_sql(name, column.type, kind)
        if self.origin(connection, table) is not Origin.OTHER and (
            statements := self._with_type(connection, table, column, kind, value)
        ):
            return statements
        found = _table_pragma(connection, table, "table_xinfo")
        if any(row.name == column.name and (row.notnull or row.dflt_value) for row in found):
            return []
        return [
            f"ALTER TABLE {target} ADD COLUMN {RELATION} {kind}",
            f"UPDATE {target} SET {RELATION} = {value}",
            f"ALTER TABLE {target} DROP COLUMN {name}",
            f"ALTER TABLE {target} RENAME COLUMN {RELATION} TO {name}",
        ]

    def replacing_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Empty the table, which leaves no values to convert."""
        emptying = f"DELETE FROM {table.quoted(connection)}"
        return [emptying, *self.widening_statements(connection, table, column, kind)]

    def create_statements(self, table: str, definition: str, origin: Origin) -> list[str]:
        """Put the comment into the statement, whose text SQLite stores."""
        comment = "" if origin is Origin.OTHER else f"/* {origin.value} */ "
        return [f"CREATE TABLE {table} {comment}{definition}"]

    def delete_sql(self, deletion: Deletion) -> str:
        """Find the keys in a subquery, since DELETE takes no join. EXISTS would scan the table."""
        if deletion.has_nulls:
            matches = f"SELECT 1 FROM ({deletion.rows}) gone WHERE {deletion.condition}"
            return f"DELETE FROM {deletion.table} AS target WHERE EXISTS ({matches})"
        # A column's collation may be looser than that of its key's index.
        found = ", ".join(f"target.{name} COLLATE BINARY" for name in deletion.key)
        return (
            f"DELETE FROM {deletion.table} WHERE ({', '.join(deletion.key)}) IN"
            f" (SELECT {found} FROM ({deletion.rows}) gone"
            f" CROSS JOIN {deletion.table} AS target WHERE {deletion.condition})"
        )

    def sum_sql(self, column: str, kind: str) -> str:
        """Build a sum that fails on overflow and on inf + -inf."""
        if _DECIMAL.fullmatch(kind):
            total = f"{DECIMAL_TOTAL}({column})"
        elif kind == "REAL":
            total = f"sum({column})"
        else:
            return f"sum({column})"
        there = f"count({column}) > 0"
        return f"CASE WHEN {there} THEN coalesce({total}, {overflow_sql(there)}) END"

    def add_sql(self, old: str, new: str, kind: str) -> str:
        """Build an addition that fails on overflow and on inf + -inf."""
        failure = overflow_sql(f"{old} IS NOT NULL")
        total, exact = f"{old} + {new}", f"{DECIMAL_PLUS}({old}, {new})"
        if _DECIMAL.fullmatch(kind):
            return f"coalesce({exact}, {failure})"
        if kind != "REAL":
            # An integer addition that overflows silently becomes a float.
            total = f"CASE WHEN typeof({total}) = typeof({old}) THEN {total} END"
        # A column without a type may hold the decimal of an earlier window.
        return f"coalesce(CASE typeof({old}) WHEN 'text' THEN {exact} ELSE {total} END, {failure})"

    def order_sql(self, column: str, kind: str) -> str:
        """Compare decimals as numbers, and strings by their bytes."""
        # A column without a type may mix decimals with other numbers, which sort before all text.
        if _DECIMAL.fullmatch(kind):
            return f"CAST({column} AS TEXT) COLLATE {COLLATION}"
        if kind in ("INTEGER", "REAL"):
            return f"({column} + 0)"
        # Otherwise the column's collation would apply across windows, but not within one.
        return f"{column} COLLATE BINARY" if kind == "TEXT" else column

    # Following a source's migrations

    def converted_sql(self, value: str, old: str, kind: str) -> str:
        """Complete times and print decimals. The column's affinity converts all else."""
        if old == "DATE" and kind in _TIME_FORMS:
            value, old = f"{value} || ' 00:00:00.000000'", "DATETIME"
        if old in _TIME_FORMS and kind in _TIME_FORMS:
            return f"substr({value}, 1, 26)" + " || '+00:00'" * (kind != "DATETIME")
        is_printed = kind.startswith(AS_TEXT) or (old.startswith(_AS_NUMBER) and kind == "TEXT")
        return _printed_sql(value, old if kind == "TEXT" else kind) if is_printed else value

    @contextmanager
    def unconvertible(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> Iterator[str]:
        """SQLite would store anything, so go by what a value looks like."""
        name = quote(connection, column.name)
        if kind == "JSON_TEXT":
            yield f"NOT json_valid({name})"
        elif kind == "TEXT":
            yield f"typeof({name}) = 'blob'"
        elif kind == "INTEGER":
            yield f"CAST(CAST({name} AS INTEGER) AS TEXT) || '' <> {name} || ''"
        elif kind == "REAL" or kind.startswith((AS_TEXT, _AS_NUMBER)):
            yield f"CAST({name} AS NUMERIC) || '' <> {name} || ''"
        else:
            is_time = kind in _TIME_FORMS and column.type in ("DATE", *_TIME_FORMS)
            yield "0" if is_time else "1"

    # Reading and loading rows

    def read_sql(self, column: str, kind: pyarrow.DataType, stored: str) -> str:
        """Print the decimals that are stored as numbers."""
        return _printed_sql(column, stored) if stored.startswith(_AS_NUMBER) else column

    def bad_value(self, column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
        """Find a value that SQLite or JSON would change or cannot represent."""
        for array, nested in leaves(column):
            found = _float(array, nested=nested) or _integer(array, nested=nested) or _time(array)
            found = found or broken_text(array)
            if found:
                return found
        for each in maps(column):
            value = repeated_key(each) if is_name(each.type.value_type.field(0).type) else None
            if value is not None:
                return value, "a map with this key twice would lose one of its values"
        return None

    def append(self, connection: Connection, rows: pyarrow.Table, table: str) -> int:
        """Convert the rows in batches and insert them. The table may ignore some."""
        taken = 0
        names = ", ".join(quote(connection, name) for name in rows.schema.names)
        marks = ", ".join("?" * len(rows.schema))
        statement = f"INSERT INTO {table} ({names}) VALUES ({marks})"
        for part in batches_of(rows):
            columns = [sqlite_values(part.column(number)) for number in range(part.num_columns)]
            rows_of_part = list(zip(*columns, strict=True))
            if rows_of_part:
                taken += connection.exec_driver_sql(statement, rows_of_part).rowcount
        return taken


# ----------------------------------------------------------------------------
# Decimal arithmetic
#
# Decimals are stored as text, so each connection gets functions that add and compare them.

COLLATION = "windowed_decimal"
DECIMAL_PLUS = "windowed_decimal_plus"
DECIMAL_TOTAL = "windowed_decimal_total"
DECIMAL_TEXT = "windowed_decimal_text"
# SQLite's floats keep every number of this many digits.
_FLOAT_DIGITS = 15

# A sum that needs more than 38 digits fails instead of being rounded.
_EXACT = Context(prec=38, traps=[InvalidOperation, Rounded])


def overflow_sql(truth: str) -> str:
    """Return SQL that fails with "integer overflow".

    `truth` must be a true expression that mentions a column, since SQLite may evaluate constants
    early. An exception from a Python function would lose its message.
    """
    return f"abs({-(2**63 - 1)} - ({truth}))"


def install_functions(driver: Any) -> None:
    """Make the functions known to a sqlite3 connection."""
    driver.create_collation(COLLATION, _compare)
    driver.create_function(DECIMAL_PLUS, 2, _decimal_plus, deterministic=True)
    driver.create_aggregate(DECIMAL_TOTAL, 1, _DecimalTotal)
    driver.create_function(DECIMAL_TEXT, 2, _decimal_text, deterministic=True)


def _printed_sql(column: str, kind: str) -> str:
    """Decimals are compared as text, so they get all of their places."""
    decimal = _DECIMAL.fullmatch(kind)
    return f"{DECIMAL_TEXT}({column}, {max(int(decimal[2]), 0) if decimal else 'NULL'})"


def _decimal_text(value: object, places: int | None) -> object:
    """Print a stored number. What is no number, or has more places, keeps its digits."""
    try:
        number = Decimal(f"{value:.{_FLOAT_DIGITS}g}" if isinstance(value, float) else str(value))
    except InvalidOperation:
        return value
    padded = format(number, "f" if places is None else f".{places}f")
    return padded if number.is_nan() or Decimal(padded) == number else format(number, "f")


def _are_short(values: pyarrow.ChunkedArray) -> bool:
    """Return whether SQLite's numbers keep all digits of these decimals or their texts."""
    if not (arrow.is_decimal(values.type) or is_text(values.type)):
        return True
    for some in batches_of(pyarrow.table([values], [""])):
        is_long = compute.greater(compute.binary_length(some[0].cast("string")), _FLOAT_DIGITS)
        if not all(map(_is_short, sqlite_values(some[0].filter(is_long)))):
            return False
    return True


def _is_short(text: str) -> bool:
    whole, point, fraction = text.lstrip("-").partition(".")
    if not point:
        return len(whole) < len(str(_INTEGER_MAX))
    digits = (whole + fraction).strip("0")
    # Below 1e-300, floats have fewer digits.
    return max(len(whole), len(digits)) <= _FLOAT_DIGITS and len(fraction.rstrip("0")) < 300


def _compare(one: str, other: str) -> int:
    left, right = Decimal(one), Decimal(other)
    return (left > right) - (left < right)


def _decimal_plus(one: str | float, other: str | float) -> str | None:
    """Return the sum, or None on overflow."""
    try:
        return format(_EXACT.add(Decimal(str(one)), Decimal(str(other))), "f")
    except (InvalidOperation, Rounded):
        return None


class _DecimalTotal:
    """The aggregate sum of decimals. It is NULL without values and on overflow."""

    def __init__(self) -> None:
        self._total: str | None = None
        self._fits = True

    def step(self, value: str | None) -> None:
        """Add one value."""
        if value is not None and self._fits:
            self._total = value if self._total is None else _decimal_plus(self._total, value)
            self._fits = self._total is not None

    def finalize(self) -> str | None:
        """The sum."""
        return self._total


# ----------------------------------------------------------------------------
# Unsafe settings

# Journal -> what is wrong with it.
_UNSAFE_JOURNALS = {"off": "cannot roll back", "memory": "is corrupted by a crash"}
_SYNCHRONOUS = ("off", "normal", "full", "extra")


def flaw_of(driver: Any, schemas: frozenset[str]) -> tuple[str, str] | None:
    """Return (reason, remedy) if the connection is unsafe for these lower-case schemas."""
    if getattr(driver, "autocommit", None) is True:
        reason = "with its setting autocommit=True a commit does nothing"
        return reason, "Remove that setting, so that rows and ledger commit together."
    if _pragma(driver, "query_only"):
        return "its setting query_only prevents writing", "Set PRAGMA query_only=OFF."
    files = {fold(row[1]): row[2] for row in driver.execute("PRAGMA database_list")}
    there = sorted(schema for schema in schemas if schema in files)
    for schema in there:
        flaw = _flaw_of_file(driver, schema, files[schema])
        if flaw is not None:
            return flaw
    _try_to_write(driver, there)
    journals = {_pragma(driver, f'"{schema}".journal_mode') for schema in there}
    if len(there) > 1 and ("wal" in journals or not files["main"]):
        reason = f"a crash may commit one of its files {' and '.join(there)} without the others"
        return reason, "Put tables and ledger into one file, or use journal_mode=delete in each."
    return None


def _flaw_of_file(driver: Any, schema: str, file: str) -> tuple[str, str] | None:
    if not file:
        if schema == "main":
            return None  # which lives as long as the sink
        reason = f"its schema {schema} is lost when the connection closes"
        return reason, "Put tables and ledger into a file."
    journal = str(_pragma(driver, f'"{schema}".journal_mode')).lower()
    synchronous = int(_pragma(driver, f'"{schema}".synchronous'))
    if journal in _UNSAFE_JOURNALS:
        reason = f"with its setting journal_mode={journal} it {_UNSAFE_JOURNALS[journal]}"
        return reason, "Use journal_mode delete, truncate, persist or wal."
    if synchronous == 0 or (synchronous == 1 and journal == "wal"):
        setting = _SYNCHRONOUS[synchronous]
        reason = f"its setting synchronous={setting} can lose commits in a power failure"
        return reason, "Set PRAGMA synchronous=FULL."
    return None


def _try_to_write(driver: Any, schemas: list[str]) -> None:
    """Write and roll back, since BEGIN IMMEDIATE alone succeeds on a read-only file."""
    if driver.in_transaction:
        driver.execute("ROLLBACK")
    driver.execute("BEGIN IMMEDIATE")
    try:
        for schema in schemas:
            version = _pragma(driver, f'"{schema}".user_version')
            driver.execute(f'PRAGMA "{schema}".user_version = {version}')
    finally:
        driver.execute("ROLLBACK")


def _pragma(driver: Any, name: str) -> Any:
    return driver.execute(f"PRAGMA {name}").fetchone()[0]


# ----------------------------------------------------------------------------
# Databases in memory


def _shared() -> Engine:
    name = f"file:windowed-{uuid4().hex}?mode=memory&cache=shared"

    def connect() -> Any:
        return sqlite3.connect(name, uri=True, check_same_thread=False)

    engine = sql.create_engine("sqlite://", creator=connect, poolclass=sql.NullPool)
    # The database lives as long as one connection: this one, as long as the engine.
    weakref.finalize(engine, connect().close)
    return engine


# ----------------------------------------------------------------------------
# Locks and errors

_BUSY = ("database is locked", "database table is locked", "database schema is locked")
# The messages for sums that overflow, in SQLite itself and in the decimal functions.
_REFUSED = ("integer overflow", "user-defined function raised", "user-defined aggregate")


def _in_transaction(driver: Any) -> bool:
    try:
        return bool(driver.in_transaction)
    except sqlite3.ProgrammingError:
        return False  # closed


def _lock_holder(name: str) -> str | None:
    """The process that holds a lock on the file, from the system's list of locks."""
    try:
        locks = Path("/proc/locks").read_text().splitlines()
    except OSError:
        return None
    # With journal_mode=wal the lock is on the file beside it.
    inodes = {_inode(name), _inode(f"{name}-shm")}
    for lock in locks:
        words = lock.split()
        # "1: POSIX ADVISORY WRITE 4711 fe:01:123456 1073741824 1073741824"
        place = next((word for word in words if word.count(":") == 2), "")
        if place.rpartition(":")[2] in inodes and "WRITE" in words:
            pid = int(words[words.index("WRITE") + 1])
            if pid > 0 and pid != os.getpid():
                return process_name(pid)
    return None


def _inode(name: str) -> str:
    try:
        return str(os.stat(name).st_ino)
    except OSError:
        return "none"


# ----------------------------------------------------------------------------
# Catalog queries
#
# Columns and keys are read with PRAGMA. SQLAlchemy's Inspector loses declared type names, misses
# some inline UNIQUE constraints, and reports neither row id aliases nor index collations.

# What PRAGMA table_xinfo says in `hidden` of generated columns, virtual and stored.
_GENERATED = (2, 3)
_COMMENT = re.compile(r'CREATE TABLE "(?:[^"]|"")+" /\* ([\w ]+) \*/')


def _parts(connection: Connection, table: TableName) -> list[Any]:
    """Return the name and DDL of the table, and then of its indexes and triggers."""
    query = (
        f"SELECT name, sql FROM {quote(connection, table.schema or 'main')}.sqlite_master"
        " WHERE lower(tbl_name) = lower(?) ORDER BY type <> 'table', rowid"
    )
    return list(connection.exec_driver_sql(query, (table.name,)))


def _optional(row: Any) -> bool:
    has_value = row["dflt_value"] is not None or row["hidden"] in _GENERATED
    return not row["notnull"] or has_value


def _table_pragma(connection: Connection, table: TableName, pragma: str) -> list[Any]:
    schema = quote(connection, table.schema or "main")
    name = quote(connection, table.name)
    return list(connection.exec_driver_sql(f"PRAGMA {schema}.{pragma}({name})").mappings())


def _index(connection: Connection, table: TableName, index: Any) -> list[tuple[str, str]]:
    """(lower-case column, collation) of an index's key. An expression is a column without name."""
    named = TableName(index["name"], table.schema)
    return [
        (fold(row["name"] or ""), row["coll"])
        for row in _table_pragma(connection, named, "index_xinfo")
        if row["key"]
    ]


# ----------------------------------------------------------------------------
# Column types
#
# SQLite accepts any type name. The name determines an affinity, which may convert values.

# Part of a type name and the affinity that it implies, in SQLite's order of precedence.
_AFFINITIES = (
    ("INT", "INTEGER"),
    ("CHAR", "TEXT"),
    ("CLOB", "TEXT"),
    ("TEXT", "TEXT"),
    ("BLOB", "BLOB"),
    ("REAL", "REAL"),
    ("FLOA", "REAL"),
    ("DOUB", "REAL"),
)
# The affinities that leave each kind of value unchanged. WORDS is text that never looks like a
# number.
_KEEPS = {
    "INTEGER": ("INTEGER", "NUMERIC", "BLOB"),
    "REAL": ("REAL", "BLOB"),
    "TEXT": ("TEXT", "BLOB"),
    "BLOB": ("BLOB",),
    "WORDS": ("TEXT", "NUMERIC", "BLOB"),
}
# The sink's own type names, and how their values are stored.
_OURS = {
    "BOOLEAN": "INTEGER",
    "DATE": "WORDS",
    "DATETIME": "WORDS",
    "TIMESTAMP_UTC_TEXT": "WORDS",
    "INTERVAL_MICROSECONDS": "INTEGER",
    "JSON": "WORDS",
}
_ARROW_TYPES = {
    "BOOLEAN": pyarrow.bool_(),
    "DATE": pyarrow.date32(),
    "DATETIME": pyarrow.timestamp("us"),
    "TIMESTAMP_UTC_TEXT": pyarrow.timestamp("us", "UTC"),
}
_TIME_FORMS = {
    "DATETIME": "????-??-?? ??:??:??.??????",
    "TIMESTAMP_UTC_TEXT": "????-??-?? ??:??:??.??????+00:00",
}
AS_TEXT = "DECIMAL_TEXT"
_AS_NUMBER = "DECIMAL_NUMBER"
_DECIMAL = re.compile(rf"(?:{AS_TEXT}|{_AS_NUMBER})\((\d+),(-?\d+)\)")
_NANOSECONDS = "nanoseconds would be cut to microseconds, so cast it"
_NO_FORM = "SQLite cannot store this type, so cast it"


def affinity(declared: str) -> str:
    """Return the affinity of a declared type."""
    if not declared:
        return "BLOB"
    return next((found for word, found in _AFFINITIES if word in declared), "NUMERIC")


def _declared(kind: pyarrow.DataType) -> str:
    if arrow.is_dictionary(kind):
        return _declared(kind.value_type)
    if arrow.is_decimal(kind):
        return f"DECIMAL_TEXT({kind.precision},{kind.scale})"
    if arrow.is_timestamp(kind):
        return "DATETIME" if kind.tz is None else "TIMESTAMP_UTC_TEXT"
    simple = (
        (arrow.is_boolean, "BOOLEAN"),
        (arrow.is_integer, "INTEGER"),
        (arrow.is_floating, "REAL"),
        (is_text, "TEXT"),
        (is_bytes, "BLOB"),
        (arrow.is_date, "DATE"),
        (arrow.is_duration, "INTERVAL_MICROSECONDS"),
        (_is_nested, "JSON"),
    )
    return next((name for test, name in simple if test(kind)), "")


def _is_nested(kind: pyarrow.DataType) -> bool:
    lists = (
        arrow.is_list,
        arrow.is_large_list,
        arrow.is_fixed_size_list,
        arrow.is_list_view,
        arrow.is_large_list_view,
    )
    return bool(arrow.is_struct(kind) or arrow.is_map(kind)) or any(test(kind) for test in lists)


def _unstorable(kind: pyarrow.DataType) -> str:
    """Return why this type cannot be stored, or ""."""
    if opaque_type(kind):
        return f"SQLite has no {opaque_type(kind)} type, so cast it"
    if arrow.is_null(kind):
        return ""  # Its column gets no declared type, and so keeps any later value.
    if not _declared(kind):
        return _NO_FORM
    if (arrow.is_timestamp(kind) or arrow.is_duration(kind)) and kind.unit == "ns":
        return _NANOSECONDS
    if arrow.is_date64(kind):
        return "the time of day would be lost, so cast it"
    if arrow.is_dictionary(kind):
        return _unstorable(kind.value_type)
    fields = [kind.field(number) for number in range(kind.num_fields)]
    names = [field.name for field in fields]
    if len(set(names)) < len(names):
        return "two of its fields have the same name"
    return next(filter(None, (_unstorable(field.type) for field in fields)), "")


def _stored(declared: str) -> str:
    if _DECIMAL.fullmatch(declared):
        return "TEXT"
    return _OURS.get(declared) or affinity(declared)


def _digits(decimal: str) -> int:
    return int(decimal.partition("(")[2].partition(",")[0])


# ----------------------------------------------------------------------------
# Value ranges

_INTEGER_MAX = 2**63 - 1
# 0000-01-01 and 9999-12-31, where SQLite's own functions end; and the seconds between them.
_DAYS = (-719_528, 2_932_896)
_SECONDS = (_DAYS[0] * 86_400, (_DAYS[1] + 1) * 86_400)
_MICROSECONDS_PER_SECOND = 10**6


def _float(array: pyarrow.Array, *, nested: bool) -> tuple[str, str] | None:
    if not arrow.is_floating(array.type):
        return None
    if arrow.is_float16(array.type):
        array = array.cast(pyarrow.float32())  # which has the kernels
    if compute.any(compute.is_nan(array)).as_py():
        reason = "JSON has no such value" if nested else "SQLite would store NULL"
        return "NaN", reason
    if nested:
        endless = array.filter(compute.is_inf(array))
        return (shown_value(endless[0].as_py()), "JSON has no such value") if len(endless) else None
    return None


def _integer(array: pyarrow.Array, *, nested: bool) -> tuple[str, str] | None:
    if nested or not arrow.is_uint64(array.type):
        return None
    large = array.filter(compute.greater(array, pyarrow.scalar(_INTEGER_MAX, pyarrow.uint64())))
    return (str(large[0]), "it exceeds SQLite's largest integer, 2^63 - 1") if len(large) else None


def _time(array: pyarrow.Array) -> tuple[str, str] | None:
    kind = array.type
    if arrow.is_date32(kind):
        value = first_beyond(array, *_DAYS)
    elif arrow.is_timestamp(kind):
        units = per_second(kind)
        value = first_beyond(array, _SECONDS[0] * units, _SECONDS[1] * units - 1)
    elif arrow.is_duration(kind):
        most = _INTEGER_MAX // (_MICROSECONDS_PER_SECOND // per_second(kind))
        value = first_beyond(array, -most - 1, most)
        return None if value is None else (value, "it does not fit into 64 bits of microseconds")
    else:
        return None
    return None if value is None else (value, "SQLite supports only the years 0 to 9999")
