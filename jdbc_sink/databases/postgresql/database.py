"""PostgreSQL 13 and newer, through psycopg 3 or psycopg2.

Nothing here outlives a transaction, so a pooler may switch the session after each one.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import replace
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.types as arrow
import sqlalchemy as sql

from jdbc_sink.casts.rules import Form
from jdbc_sink.databases.base import (
    RELATION,
    Column,
    Database,
    Origin,
    RowSecurity,
    TableName,
    execute,
    fold,
    quote,
)
from jdbc_sink.databases.guard import Guard
from jdbc_sink.databases.postgresql import copy as postgresql_copy
from jdbc_sink.databases.postgresql import types, views
from jdbc_sink.rows import batches_of
from jdbc_sink.values import first_beyond, per_second, sqlite_values, to_json
from windowlog.access.sql.servers import server_engine
from windowlog.errors import BadArgument
from windowlog.rows.conversion import is_text
from windowlog.rows.pieces import piece_bytes
from windowlog.rows.special import has_infinity
from windowlog.rows.spill import bytes_of
from windowlog.special_kinds import Special

if TYPE_CHECKING:
    from types import ModuleType

    from sqlalchemy import Connection, CursorResult, Engine

    from jdbc_sink.databases.base import Merge, ValueCheck

_TIMEOUT_MS_MAX = 2**31 - 1
# The ledger must not lose a commit that the log has recorded. Stricter levels than `on` are kept.
# With fewer extra digits, a float would be rounded on its way into numeric or JSON.
# Keepalives free the locks of a driver whose machine vanished in a minute instead of two hours.
_BEGIN = """
SELECT set_config('lock_timeout', '{wait_ms}', true), set_config('extra_float_digits', '1', true),
    set_config('tcp_keepalives_idle', '30', true), set_config('tcp_keepalives_count', '3', true),
    set_config('tcp_keepalives_interval', '10', true),
    CASE current_setting('synchronous_commit')
    WHEN 'off' THEN set_config('synchronous_commit', 'on', true) END
"""
# SQLSTATE: bad values, violated constraints, and RAISE EXCEPTION in a trigger.
_DATA_ERRORS = ("22", "23", "P0001")
# An exhausted sequence or a malformed COPY is not the fault of a row.
_NO_DATA_ERRORS = ("2200H", "22P03", "22P04")
_LIMIT_EXCEEDED = "54000"
_STILL_NEEDED = "2BP01"
_HAS_MIN_AND_MAX = re.compile(r"TEXT|\w*INT|NUMERIC|REAL|DOUBLE|DATE$|TIME|.*\[\]$")
_NO_EQUALITY = ("JSON", "XML", *types.SHAPES)
_GIVEN = "windowed_given"
_CONVERTS = "pg_temp.windowed_converts"


class PostgreSql(Database):
    """A PostgreSQL database. Lists of scalars are arrays, and other nested values are jsonb."""

    lacks = Special.NONE
    temporary_table = f"pg_temp.{RELATION}"
    has_search_path = True
    notes_origin = True
    creates_schemas = True
    nests_as_json = True

    # Connections and errors

    def engine(self, given: Any, password: Any = None) -> tuple[Engine, bool]:
        """Accept a URL, or an engine whose driver has COPY."""
        engine = server_engine(given, password=password)
        if engine.driver not in ("psycopg", "psycopg2") or engine.dialect.is_async:
            allowed = "Pass a postgresql:// URL, or an engine with the driver psycopg or psycopg2"
        elif find_spec("pgpq") is None:
            allowed = "Writing to PostgreSQL needs the package pgpq: pip install pgpq"
        else:
            return engine, False
        raise BadArgument(argument="database", value=engine.url.drivername, allowed=allowed)

    def check_settings(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Refuse a connection that has no transactions, or that would misread UTF-8."""
        driver = _driver(connection)
        if driver.autocommit:
            reason = "with its setting autocommit=True each statement commits by itself"
            return reason, "Remove that setting, so that rows and ledger commit together."
        encoding = driver.info.parameter_status("client_encoding")
        if encoding.upper() not in ("UTF8", "UTF-8", "UNICODE"):  # A pooler keeps the spelling.
            reason = f"its setting client_encoding={encoding} would garble text"
            return reason, "Add client_encoding=utf8 to the parameters of the URL."
        return None

    def begin(self, connection: Connection, lock_wait_s: float) -> None:
        """Limit lock waits and make the commit durable, for this transaction only."""
        wait_ms = math.ceil(min(max(lock_wait_s * 1000, 1), _TIMEOUT_MS_MAX))  # 0 waits forever
        execute(connection, _BEGIN.format(wait_ms=wait_ms))

    @contextmanager
    def guard_transaction(self, connection: Connection) -> Iterator[None]:
        """Also compare transaction ids, which reveals a direct use of the driver afterwards."""
        driver = _driver(connection)
        before = execute(connection, _TRANSACTION_ID).scalar()
        guard = Guard(
            connection,
            ends=ends_transaction,
            lasts=lambda: _lasts(connection, driver, before),
            aborted=lambda: not driver.closed and driver.info.transaction_status == _ABORTED,
        )
        with guard.around():
            yield

    @contextmanager
    def in_zone(self, connection: Connection, zone: str) -> Iterator[None]:
        """Set the zone as the JDBC driver does. A sink of an older version keeps the server's."""
        change = sql.text("SELECT set_config('TimeZone', :zone, true)")
        before = execute(connection, "SHOW TimeZone").scalar()
        if not self.old_session:
            # PostgreSQL counts such an offset westwards.
            posix = {"+": f"UTC-{zone[1:]}", "-": f"UTC+{zone[1:]}"}.get(zone[0], zone)
            connection.execute(change, {"zone": posix})
        yield
        connection.execute(change, {"zone": before})

    def check_deferred(self, connection: Connection) -> None:
        """Check deferred constraints now."""
        execute(connection, "SET CONSTRAINTS ALL IMMEDIATE")

    def is_data_error(self, error: sql.exc.DBAPIError) -> bool:
        """Decide by SQLSTATE, which does not depend on the driver or the server's language."""
        cause: Any = error.orig
        state = cause.diag.sqlstate or ""
        if state == _LIMIT_EXCEEDED:
            return "index" in str(cause).lower()  # A value is too long for an index.
        return state.startswith(_DATA_ERRORS) and state not in _NO_DATA_ERRORS

    def is_bad_definition(self, error: sql.exc.DBAPIError) -> bool:
        """Add a DROP of something that is still needed."""
        cause: Any = error.orig
        return super().is_bad_definition(error) or cause.diag.sqlstate == _STILL_NEEDED

    # Catalog

    def default_schema(self, connection: Connection) -> str:
        """Return the first schema of the search path that exists."""
        return str(execute(connection, "SELECT current_schema()").scalar())

    def schema_of(self, connection: Connection, table: TableName) -> str:
        """Follow the search path. If that has no usable schema, return ""."""
        return table.schema or _ask(connection, _SCHEMA_OF, table).scalar() or ""

    def schemas_with(self, connection: Connection, name: str) -> list[str]:
        """Look in all schemas, also outside the search path."""
        return list(connection.scalars(_SCHEMAS_WITH, {"name": name}))

    def may_create(self, connection: Connection, table: TableName) -> bool:
        """Ask for the rights on the table, or else for that to CREATE in its schema."""
        return bool(connection.scalar(_MAY_CREATE, {"name": table.name, "schema": table.schema}))

    def has_schema(self, connection: Connection, table: TableName) -> bool:
        """Look for the schema by its exact name."""
        return not table.schema or bool(connection.scalar(_SCHEMA, {"schema": table.schema}))

    def schema_findings(self, connection: Connection, table: TableName) -> list[str]:
        """Also ask for the right, and refuse a name that probably means an existing schema."""
        if table.schema is None or self.has_schema(connection, table):
            return []
        twin, grant = connection.execute(_NEW_SCHEMA, {"schema": table.schema}).one()
        missing = f"there is no schema {table.schema}"
        if twin:
            return [f"{missing}, but {twin} differs only in letter case: spell the name that way"]
        if grant:
            return [f"{missing}, and this user may not create it: create it first, or run {grant}"]
        return super().schema_findings(connection, table) + types.long_name("schema", table.schema)

    def origin(self, connection: Connection, table: TableName) -> Origin:
        """Read the table's comment."""
        return Origin.of(_ask(connection, _COMMENT, table).scalar())

    def referrers(self, connection: Connection, table: TableName) -> list[TableName]:
        """Look at all foreign keys."""
        return [TableName(row.relname, row.nspname) for row in _ask(connection, _REFERRERS, table)]

    def has_views(self, connection: Connection, table: TableName) -> bool:
        """Look for all that keeps DROP TABLE from working, apart from foreign keys."""
        return bool(_ask(connection, _IS_USED, table).scalar())

    def is_table(self, connection: Connection, table: TableName) -> bool:
        """Look for a plain, partitioned or foreign table along the search path."""
        return _ask(connection, _KIND, table).scalar() in ("r", "p", "f")

    def is_view(self, connection: Connection, table: TableName) -> bool:
        """Look for a plain or materialized view along the search path."""
        return _ask(connection, _KIND, table).scalar() in ("v", "m")

    def is_writable_view(self, connection: Connection, table: TableName) -> bool:
        """Accept a view that is updatable by itself, or through a trigger or rule."""
        return bool(_ask(connection, _WRITABLE_VIEW, table).scalar())

    def columns(self, connection: Connection, table: TableName) -> dict[str, Column]:
        """Return the columns, with the base types of domains."""
        return {
            fold(row.name): Column(
                row.name,
                row.type,
                row.optional,
                row.generated,
                serial=row.serial,
                refuses_null=row.refuses_null,
            )
            for row in _ask(connection, _COLUMNS, table)
        }

    def unique_keys(self, connection: Connection, table: TableName) -> list[list[str]]:
        """Return the unique indexes on plain columns that cover all rows."""
        return [row.names for row in _ask(connection, _KEYS, table)]

    def key_takes_null(self, connection: Connection, table: TableName, key: Sequence[str]) -> bool:
        """Look for an index with NULLS NOT DISTINCT."""
        return any(index.takes_null for index in _indexes(connection, table, key))

    def dependents(self, connection: Connection, table: TableName) -> list[TableName]:
        """Look for foreign keys with ON DELETE CASCADE, SET NULL or SET DEFAULT."""
        return [TableName(row.relname, row.nspname) for row in _ask(connection, _DEPENDENTS, table)]

    def triggers(self, connection: Connection, table: TableName) -> list[str]:
        """Leave out those that the user has enabled for replicas."""
        return list(_ask(connection, _TRIGGERS, table).scalars())

    def row_security(self, connection: Connection, table: TableName) -> RowSecurity:
        """Read the policies for SELECT and DELETE, of the table or of those behind a view."""
        found = {RowSecurity(each) for each in _ask(connection, _ROW_SECURITY, table).scalars()}
        return next((each for each in reversed(RowSecurity) if each in found), RowSecurity.NONE)

    def may_keep_rows(self, connection: Connection, table: TableName) -> bool:
        """Look for policies, and for rules and triggers on DELETE, also in partitions."""
        return bool(_ask(connection, _MAY_KEEP_ROWS, table).scalar())

    def may_route_rows(self, connection: Connection, table: TableName) -> bool:
        """Look for heirs and rules. A view's trigger may also store a row and not count it."""
        return bool(_ask(connection, _MAY_ROUTE, table).scalar())

    def lock_for_overwrite(self, connection: Connection, table: TableName) -> None:
        """Take an advisory lock, which unlike LOCK TABLE holds up neither vacuum nor others."""
        _ask(connection, _OVERWRITE_LOCK, table)

    def inexact_keys(
        self, connection: Connection, table: TableName, columns: Sequence[str]
    ) -> list[str]:
        """Return the columns that the key's index compares by a nondeterministic collation."""
        return sorted({name for row in _indexes(connection, table, columns) for name in row.loose})

    def name_findings(self, connection: Connection, table: TableName) -> list[str]:
        """Refuse a name that would be truncated, or that probably means an existing table."""
        twins = connection.scalars(_TWINS, {"name": table.name, "schema": table.schema})
        findings = super().name_findings(connection, table) + types.long_name("table", table.name)
        return findings + [
            f"the existing table {name} differs only in letter case: spell the name that way"
            for name in twins
        ]

    def table_findings(
        self, connection: Connection, table: TableName, key: Sequence[str]
    ) -> list[str]:
        """Refuse a table that can lose committed rows, and a key that cannot be merged by."""
        findings = types.long_name("table", table.name)
        for row in _ask(connection, _FLAWS, table):
            findings.append(_FLAW_TEXTS[row.flaw].format(name=row.name))
        for index in _indexes(connection, table, key) if key else ():
            if not index.immediate:
                findings.append(f"its key {index.name} is DEFERRABLE, which ON CONFLICT cannot use")
            findings += [
                f"key column {name} is citext, which makes distinct keys equal: change it to text,"
                " or merge the rows yourself with the mode sql(…)"
                for name in index.citext
            ]
        return findings

    def definition(self, connection: Connection, table: TableName) -> str:
        """Lock the table against ALTER TABLE, and summarize it. A missing table is an error.

        Without the lock, COPY could wait for a change of type and then misread the binary values.
        """
        name = table.quoted(connection)
        query = _DEFINITION.format(table=name.replace("%", "%%"))
        return str(connection.exec_driver_sql(query, {"table": name}).scalar())

    # Types

    placeholder_type = types.PLACEHOLDER
    column_types = staticmethod(types.column_types)
    arrow_type = staticmethod(types.arrow_type)
    own_type = staticmethod(types.own_type)
    fits = staticmethod(types.fits)
    sum_type = staticmethod(types.sum_type)
    bad_value = staticmethod(types.bad_value)

    def form(self, column: Column | None) -> Form:
        """Go by the type and its modifiers."""
        return types.form_of(column.type if column else "")

    def has_order(self, kind: str) -> bool:
        """Exclude jsonb, and arrays, in which PostgreSQL sorts NULL last and Spark first."""
        return kind != "JSONB" and not kind.endswith("[]")

    def value_check(self, kind: str, column: Column) -> ValueCheck | None:
        """Check lengths and fractions of seconds."""
        return None if types.is_parsed_from(kind, column.type) else types.Limit.of(column.type)

    # SQL

    def cast_sql(self, value: str, kind: str, column: Column) -> str:
        """Cast text to uuid, enums and the like, and lists to JSON."""
        return types.cast_sql(value, kind, column.type)

    def merge_statements(self, merge: Merge) -> list[str]:
        """Give known keys their stored ids, since defaults are computed before conflicts.

        Both INSERTs share one snapshot, so each row goes to exactly one of them.
        """
        if not merge.serials:
            return super().merge_statements(merge)
        shared = replace(merge, rows=f"TABLE {_GIVEN}")
        known, new = shared.with_stored_ids(), shared.of_new_keys()
        known = replace(known, rows=f"OVERRIDING SYSTEM VALUE {known.rows}")
        # Reading the updates' result makes them run first, so new rows can take over their values.
        new = replace(new, rows=f"{new.rows} AND (SELECT count(*) FROM windowed_updated) >= 0")
        (update,), (insert,) = super().merge_statements(known), super().merge_statements(new)
        return [
            f"WITH {_GIVEN} AS ({merge.rows}), windowed_updated AS ({update} RETURNING 1) {insert}"
        ]

    def window_column_statements(self, table: str, column: str) -> list[str]:
        """Add an index."""
        return [f"CREATE INDEX ON {table} ({column})"]

    def keyless_statements(self, table: str) -> list[str]:
        """Add the identity without which a published table refuses any DELETE."""
        return [f"ALTER TABLE {table} REPLICA IDENTITY FULL"]

    def retype_sql(self, column: str, kind: str) -> str:
        """Keep the NULLs, and the lists of NULLs, that the column holds."""
        value = types.cast_sql(column, f"{types.PLACEHOLDER}[]", kind)
        return f"ALTER COLUMN {column} TYPE {kind} USING {value}"

    def order_sql(self, column: str, kind: str) -> str:
        """Compare strings by their bytes."""
        return f'{column} COLLATE "C"' if kind == "TEXT" else column

    def read_sql(self, column: str, kind: pyarrow.DataType, stored: str) -> str:
        """Keep the driver from parsing texts such as JSON, which would round their numbers."""
        if pyarrow.types.is_list(kind) and is_text(kind.value_type):
            return f"CAST(CAST({column} AS TEXT) AS TEXT[])"
        if has_infinity(kind) and types.arrow_type(stored) == kind:
            return types.units_sql(column, kind)
        # A cast would drop the padding of char(n), and add a netmask to an inet.
        printed = f"CASE WHEN num_nonnulls({column}) = 1 THEN concat({column}) END"
        return printed if is_text(kind) else column

    def distinct_sql(self, column: str, kind: str) -> str:
        """Compare as text where equality is missing or, as in an extension's type, may be loose."""
        as_text = "." in kind or kind.removesuffix("[]") in _NO_EQUALITY
        return f"CAST({column} AS TEXT)" if as_text else column

    def extreme_sql(self, function: str, value: str, kind: str) -> str:
        """Sort the values of types that lack min and max, such as boolean, bytea and uuid."""
        if _HAS_MIN_AND_MAX.match(kind):
            return f"{function}({value})"
        direction = "ASC" if function == "min" else "DESC"
        order = f"CAST({value} AS TEXT)" if kind in _NO_EQUALITY else value
        values = f"array_agg({value} ORDER BY {order} {direction})"
        return f"({values} FILTER (WHERE {value} IS DISTINCT FROM NULL))[1]"

    def sum_sql(self, column: str, kind: str) -> str:
        """Add floats in double precision, as Spark does."""
        if kind == types.PLACEHOLDER:
            return f"CAST(NULL AS {kind})"
        return f"sum(CAST({column} AS {types.DOUBLE}))" if kind == "REAL" else f"sum({column})"

    # Following a source's migrations

    around_views = staticmethod(views.around_views)

    def unkeying_statements(
        self, connection: Connection, table: TableName, key: Sequence[str]
    ) -> list[str]:
        """Drop the constraint, or the index if it has none."""
        names = (index.name for index in _indexes(connection, table, key))
        return [connection.scalar(_DROP_KEY, {"index": name}) for name in names]

    @contextmanager
    def unconvertible(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> Iterator[str]:
        """Try each value there and back. Before PostgreSQL 16, only a function survives a cast."""
        there = self.converted_sql("$1", column.type, kind)
        back = self.converted_sql(there, kind, column.type)
        # A document stays the same if its spaces change.
        same = f"{there} IS NOT NULL" if kind == "JSONB" else f"concat({back}) = concat($1)"
        body = f"BEGIN RETURN {same}; EXCEPTION WHEN data_exception THEN RETURN false; END"
        function = f"{_CONVERTS}({column.type})"
        create = f"CREATE FUNCTION {function} RETURNS boolean STRICT LANGUAGE plpgsql"
        execute(connection, f"{create} AS $windowed${body}$windowed$")
        yield f"NOT {_CONVERTS}({quote(connection, column.name)})"
        execute(connection, f"DROP FUNCTION {function}")

    def retyping_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Drop the default, which has the old type."""
        name = quote(connection, column.name)
        value = self.converted_sql(name, column.type, kind)
        change = f"ALTER {name} DROP DEFAULT, ALTER {name} TYPE {kind} USING {value}"
        return [f"ALTER TABLE {table.quoted(connection)} {change}"]

    # Loading rows

    def source(self, connection: Connection, rows: pyarrow.Table) -> AbstractContextManager[str]:
        """Pass a few plain rows in a setting of the transaction instead of a temporary table.

        Creating and dropping the table takes 3 ms and leaves dead rows in the catalog.
        """
        records = _as_records(rows)
        if records is None:
            return self.relation(connection, rows)
        connection.exec_driver_sql(_SET_RECORDS, (records,))
        kinds, _ = self.column_types(rows.schema)
        columns = ", ".join(f"{quote(connection, name)} {kind}" for name, kind in kinds.items())
        return nullcontext(f"{_READ_RECORDS} AS {RELATION} ({columns})")

    def can_append(
        self, connection: Connection, table: TableName, kinds: Mapping[str, str]
    ) -> bool:
        """Return whether binary COPY into the table has the same effect as INSERT."""
        found = {row.name: row for row in _ask(connection, _COLUMNS, table)}
        return not _ask(connection, _NEEDS_INSERT, table).scalar() and all(
            name in found
            and not found[name].has_domain_items
            and types.has_same_format(kind, found[name].type)
            for name, kind in kinds.items()
        )

    def append(self, connection: Connection, rows: pyarrow.Table, table: str) -> int:
        """Send all rows in one COPY. A trigger may leave some out."""
        return _copy(connection, postgresql_copy.load_rows, rows, table)

    def can_parse(self, connection: Connection, table: TableName, schema: pyarrow.Schema) -> bool:
        """Return whether COPY of CSV into the table has the same effect as INSERT with casts."""
        found = {each.name: each.type for each in self.columns(connection, table).values()}
        kinds, _ = self.column_types(schema)
        return (
            all(name in found for name in kinds)
            and all(map(postgresql_copy.has_text, schema.types))
            and all(
                types.has_same_format(kind, found[name]) or types.is_parsed_from(kind, found[name])
                for name, kind in kinds.items()
            )
            # An array's text is no JSON, and that of an empty one would pass for an object.
            and all(kind.endswith("[]") == found[n].endswith("[]") for n, kind in kinds.items())
            and not _ask(connection, _NEEDS_INSERT, table).scalar()
        )

    def append_parsed(self, connection: Connection, rows: pyarrow.Table, table: str) -> int | None:
        """Send all rows in one COPY of CSV, which spares the server a temporary table."""
        if any(_has_odd_year(array) for column in rows.columns for array in column.chunks):
            return None
        return _copy(connection, postgresql_copy.load_texts, rows, table)

    def staging_table_sql(self, table: str, columns: str) -> str:
        """Spare a table that lives for one window the write-ahead log and vacuuming."""
        return f"CREATE UNLOGGED TABLE {table} ({columns}) WITH (autovacuum_enabled = false)"

    def task_loader(self) -> ModuleType:
        """Tasks use COPY as well."""
        return postgresql_copy


def _driver(connection: Connection) -> Any:
    return connection.connection.driver_connection


def _copy(connection: Connection, load: Callable[..., int], rows: pyarrow.Table, table: str) -> int:
    if not rows.num_rows:
        return 0
    driver, base = _driver(connection), connection.dialect.loaded_dbapi.Error
    try:
        return load(driver, table, rows.schema, batches_of(rows))
    except base as error:
        raise sql.exc.DBAPIError.instance(
            f"COPY {table}", None, error, base, connection_invalidated=bool(driver.closed)
        ) from error


# ----------------------------------------------------------------------------
# Small windows

_SET_RECORDS = "SELECT set_config('windowed.rows', %s, true) IS NULL"
_READ_RECORDS = "json_to_recordset(CAST(current_setting('windowed.rows') AS json))"
# Beyond these sizes, JSON costs more than the temporary table.
_RECORD_VALUES_MAX = 2000
_RECORD_BYTES_MAX = 100_000
# The years 1 to 9999 in days since 1970. PostgreSQL spells other years differently from Arrow.
_ISO_DAYS = (-719_162, 2_932_896)


def _as_records(rows: pyarrow.Table) -> str | None:
    """Return the rows as JSON objects of strings, or None if they are too many or not plain."""
    if len(rows) * rows.num_columns > _RECORD_VALUES_MAX or bytes_of(rows) > piece_bytes():
        return None
    names, columns = rows.column_names, []
    for column in rows.columns:
        texts = _as_texts(column.combine_chunks())
        if texts is None:
            return None
        columns.append(texts)
    return to_json([dict(zip(names, row, strict=True)) for row in zip(*columns, strict=True)])


def _has_odd_year(array: pyarrow.Array) -> bool:
    kind = array.type
    if not (arrow.is_date(kind) or arrow.is_timestamp(kind)):
        return False
    day = 1 if arrow.is_date(kind) else 86_400 * per_second(kind)
    return first_beyond(array, _ISO_DAYS[0] * day, (_ISO_DAYS[1] + 1) * day - 1) is not None


def _as_texts(array: pyarrow.Array) -> list[Any] | None:
    kind = array.type
    if arrow.is_date(kind) or arrow.is_timestamp(kind):
        return None if _has_odd_year(array) else sqlite_values(array)
    if arrow.is_string(kind) or arrow.is_large_string(kind):
        return list(array.to_pylist()) if array.nbytes <= _RECORD_BYTES_MAX else None
    plain = (arrow.is_boolean, arrow.is_integer, arrow.is_floating, arrow.is_decimal)
    if any(test(kind) for test in plain):
        return list(array.cast(pyarrow.string()).to_pylist())
    return None


# ----------------------------------------------------------------------------
# Guarding the transaction

_TRANSACTION_ID = "SELECT CAST(pg_current_xact_id() AS text)"
# libpq's PQTRANS_INERROR
_ABORTED = 3
_TOKEN = re.compile(
    r"""
    (?P<comment> --[^\r\n]* | /\*.*?\*/ )
    | [eE]'(?:[^'\\]|\\.|'')*+' | '[^']*' | "[^"]*"
    | (?P<tag> \$(?:[^\W\d]\w*)?\$ ) .*? (?P=tag)
    | (?P<word> \w[\w$]* | ; )
    """,
    re.VERBOSE | re.DOTALL,
)
_CONTROL = re.compile(
    r"(?i)(^|; )(abort|begin|commit|end|start|prepare transaction|rollback(?!( \w+)? to\b))\b"
)


def ends_transaction(text: str) -> bool:
    """Look for transaction control outside comments, quotes and the bodies of DO blocks."""
    words = (token["word"] or "?" for token in _TOKEN.finditer(text) if not token["comment"])
    return bool(_CONTROL.search(" ".join(words)))


def _lasts(connection: Connection, driver: Any, transaction_id: object) -> bool:
    """Ask the driver, since SQLAlchemy runs nothing more after a blocked commit."""
    try:
        with driver.cursor() as cursor:
            cursor.execute(_TRANSACTION_ID)
            return bool(cursor.fetchone()[0] == transaction_id)
    except connection.dialect.loaded_dbapi.Error:
        return True  # An aborted transaction or a lost connection is reported as such.


# ----------------------------------------------------------------------------
# Catalog queries
#
# to_regclass finds a table as any statement would. Inspector takes many round trips for the same.


def _ask(connection: Connection, query: sql.TextClause, table: TableName) -> CursorResult[Any]:
    return connection.execute(query, {"table": table.quoted(connection)})


def _indexes(connection: Connection, table: TableName, key: Sequence[str]) -> list[Any]:
    """Return the indexes that ON CONFLICT would use for this key."""
    found = _ask(connection, _KEYS, table)
    return [row for row in found if set(map(fold, row.names)) == set(map(fold, key))]


def _of_table(value: str) -> sql.TextClause:
    return sql.text(f"SELECT {value} FROM pg_class c WHERE c.oid = to_regclass(:table)")


_SCHEMA = sql.text("SELECT to_regnamespace(quote_ident(:schema)) IS NOT NULL")
_TWINS = sql.text("""
SELECT relname FROM pg_class
WHERE relkind IN ('r', 'p') AND lower(relname) = lower(:name) AND relname <> :name
    AND coalesce(relnamespace = to_regnamespace(quote_ident(:schema)), pg_table_is_visible(oid))
""")
_NEW_SCHEMA = sql.text("""
SELECT (SELECT min(nspname::text) FROM pg_namespace WHERE lower(nspname) = lower(:schema)),
    CASE WHEN NOT has_database_privilege(current_database(), 'CREATE')
    THEN format('GRANT CREATE ON DATABASE %I TO %I', current_database(), current_user) END
""")
_KIND = _of_table("relkind::text")
_COMMENT = _of_table("obj_description(c.oid, 'pg_class')")
_REFERRERS = sql.text("""
SELECT DISTINCT relname, nspname FROM pg_constraint
JOIN pg_class c ON c.oid = coalesce(pg_partition_root(conrelid), conrelid)
JOIN pg_namespace n ON n.oid = relnamespace WHERE confrelid = to_regclass(:table)
""")
# The table's own parts, such as its policies, also depend on it automatically.
_IS_USED = _of_table("""EXISTS (
    SELECT FROM pg_depend
    WHERE (refclassid, refobjid) IN (('pg_class'::regclass, c.oid), ('pg_type'::regclass, reltype))
        AND classid <> 'pg_constraint'::regclass
    GROUP BY classid, objid HAVING bool_and(deptype = 'n'))""")
_SCHEMA_OF = sql.text("""
SELECT coalesce(
    (SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid = to_regclass(:table)), current_schema())
""")
_SCHEMAS_WITH = sql.text("""
SELECT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relname = :name AND relkind IN ('r', 'p', 'v') AND relpersistence <> 't'
    AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
ORDER BY 1
""")
_MAY_CREATE = sql.text("""
SELECT coalesce(
    has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(c.oid, 'INSERT')
        AND has_table_privilege(c.oid, 'UPDATE'),
    has_schema_privilege(n.oid, 'CREATE'))
FROM pg_namespace n LEFT JOIN pg_class c ON relnamespace = n.oid AND relname = :name
WHERE nspname = :schema
""")
# A table with heirs, as in partitioning by triggers, or one with a rule for INSERT.
_MAY_ROUTE = _of_table(
    "relkind = 'v' OR relkind = 'r' AND relhassubclass"
    " OR EXISTS (SELECT FROM pg_rewrite WHERE ev_class = c.oid AND ev_type = '3')"
)
# 8 is the bit for INSERT.
_WRITABLE_VIEW = _of_table("relkind = 'v' AND pg_relation_is_updatable(c.oid, true) & 8 = 8")
# The first number tells these locks from those of other programs.
_OVERWRITE_LOCK = _of_table("pg_advisory_xact_lock(2003398244, CAST(c.oid AS integer))")
# The table itself, or the tables behind a view.
_ROOTS = """
WITH RECURSIVE roots AS (
    SELECT CAST(to_regclass(:table) AS oid) AS root
    UNION
    SELECT refobjid FROM roots JOIN pg_rewrite r ON ev_class = root AND ev_type = '1'
    JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid
        AND refclassid = 'pg_class'::regclass
)"""
# A replica's session runs neither ordinary triggers nor the actions of foreign keys.
_FIRES = "current_setting('session_replication_role') <> 'replica'"
_DEPENDENTS = sql.text(f"""{_ROOTS}
SELECT DISTINCT relname, nspname FROM roots
JOIN pg_constraint ON confrelid = root OR confrelid IN (SELECT relid FROM pg_partition_tree(root))
JOIN pg_class c ON c.oid = coalesce(pg_partition_root(conrelid), conrelid)
JOIN pg_namespace n ON n.oid = relnamespace
WHERE confdeltype IN ('c', 'n', 'd') AND {_FIRES} ORDER BY 2, 1
""")
_TRIGGERS = sql.text(f"""{_ROOTS}
SELECT tgname FROM roots JOIN pg_trigger ON tgrelid = root
WHERE NOT tgisinternal AND tgenabled = 'O' AND {_FIRES} ORDER BY 1
""")
# In the type of a trigger, 8 stands for DELETE. So does '4' in that of a rule.
_MAY_KEEP_ROWS = sql.text(f"""{_ROOTS}
SELECT bool_or(
    row_security_active(root)
    OR EXISTS (SELECT FROM pg_rewrite WHERE ev_class = root AND ev_type = '4')
    OR EXISTS (
        SELECT FROM pg_trigger WHERE NOT tgisinternal AND tgtype & 8 = 8
            AND (tgrelid = root OR tgrelid IN (SELECT relid FROM pg_partition_tree(root)))))
FROM roots
""")
# A row needs one permissive policy and all restrictive ones. The results are those of RowSecurity.
_ROW_SECURITY = sql.text(f"""{_ROOTS}
SELECT CASE WHEN bool_or(polpermissive) IS NOT TRUE THEN 'none'
    WHEN bool_or(polpermissive AND rule = 'true') AND bool_and(polpermissive OR rule = 'true')
    THEN 'all' ELSE 'some' END
FROM roots CROSS JOIN unnest(ARRAY['r', 'd']) AS command
LEFT JOIN pg_policy ON polrelid = root AND CAST(polcmd AS text) IN (command, '*')
    AND polqual IS NOT NULL AND EXISTS (
        SELECT FROM unnest(polroles) AS role
        WHERE CASE role WHEN 0 THEN true ELSE pg_has_role(role, 'USAGE') END)
CROSS JOIN pg_get_expr(polqual, polrelid) AS rule
WHERE row_security_active(root) GROUP BY root, command
""")
# COPY ignores rules, of which each view has one, and fails under row-level security.
_NEEDS_INSERT = _of_table("relhasrules OR row_security_active(c.oid)")
# A catalog row gets a new xmin whenever it is changed. Naming the table locks it before the query
# runs, which takes no round trip of its own.
_DEFINITION = """
WITH locked AS (SELECT FROM {table})
SELECT concat(
    c.oid, ' ', c.xmin,
    ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum),
    ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid AND indisunique ORDER BY 1)
) FROM pg_class c WHERE c.oid = to_regclass(%(table)s)
"""
# Each step removes one domain or array from a column's type. A trigger of type 7 runs before each
# inserted row, and may fill any column.
_COLUMNS = sql.text("""
WITH RECURSIVE step AS (
    SELECT attnum, 0 AS depth, atttypid AS id, atttypmod AS modifier, '' AS brackets,
        attnotnull AS required, atthasdef OR attidentity <> '' AS filled, false AS has_domain_items
    FROM pg_attribute WHERE attrelid = to_regclass(:table) AND attnum > 0 AND NOT attisdropped
    UNION ALL
    SELECT attnum, depth + 1, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END,
        greatest(modifier, typtypmod), CASE typtype WHEN 'd' THEN brackets ELSE '[]' END,
        required OR (brackets = '' AND typnotnull),
        filled OR (brackets = '' AND typdefault IS NOT NULL), brackets <> ''
    FROM step JOIN pg_type t ON t.oid = id WHERE typtype = 'd' OR typinput = 'array_in'::regproc
)
SELECT DISTINCT ON (step.attnum) attname AS name, has_domain_items,
    CASE WHEN typnamespace = 'pg_catalog'::regnamespace
    THEN upper(format_type(id, modifier) COLLATE "C")
    ELSE format('%s.%I', typnamespace::regnamespace, typname) END || brackets AS type,
    filled OR NOT required
        OR EXISTS (SELECT FROM pg_trigger WHERE tgrelid = attrelid AND tgtype & 7 = 7) AS optional,
    required AND NOT EXISTS (
        SELECT FROM pg_trigger WHERE tgrelid = attrelid AND tgtype & 7 = 7) AS refuses_null,
    attgenerated <> '' OR attidentity = 'a' AS generated,
    has_column_privilege(attrelid, a.attnum, 'SELECT')
        AND has_column_privilege(attrelid, a.attnum, 'INSERT') AND (attidentity <> '' OR EXISTS (
        SELECT FROM pg_attrdef WHERE adrelid = attrelid AND adnum = a.attnum
            AND starts_with(pg_get_expr(adbin, adrelid), 'nextval('))) AS serial
FROM step JOIN pg_type t ON t.oid = id
JOIN pg_attribute a ON attrelid = to_regclass(:table) AND a.attnum = step.attnum
ORDER BY step.attnum, depth DESC
""")
_KEYS = sql.text("""
SELECT indexrelid::regclass::text AS name, indimmediate AS immediate,
    -- The column exists from PostgreSQL 15 on.
    bool_or(to_jsonb(i) ->> 'indnullsnotdistinct' = 'true') AS takes_null,
    array_agg(attname::text) AS names,
    coalesce(array_agg(attname::text) FILTER (WHERE NOT collisdeterministic), '{}') AS loose,
    coalesce(array_agg(attname::text) FILTER (WHERE opcname = 'citext_ops'), '{}') AS citext
FROM pg_index i CROSS JOIN generate_series(0, indnkeyatts - 1) AS place
JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[place]
JOIN pg_opclass o ON o.oid = indclass[place]
LEFT JOIN pg_collation c ON c.oid = indcollation[place]
WHERE indrelid = to_regclass(:table) AND indisunique AND indisvalid
    AND indpred IS NULL AND indexprs IS NULL
GROUP BY indexrelid, indimmediate
""")
_DROP_KEY = sql.text("""
SELECT coalesce(
    (SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname)
    FROM pg_constraint WHERE conindid = to_regclass(:index) AND contype IN ('p', 'u')),
    'DROP INDEX ' || :index)
""")
_FLAWS = sql.text(f"""{_ROOTS}
SELECT CASE relkind WHEN 'f' THEN 'foreign' ELSE relpersistence::text END AS flaw,
    oid::regclass::text AS name
FROM pg_class, roots
WHERE oid = ANY (ARRAY(SELECT CAST(relid AS oid) FROM pg_partition_tree(root)) || root)
    AND (relkind = 'f' OR (relkind = 'r' AND relpersistence <> 'p'))
UNION ALL
SELECT 'twins', string_agg(quote_ident(attname), ' and ' ORDER BY attnum) FROM pg_attribute
WHERE attrelid = to_regclass(:table) AND attnum > 0 GROUP BY lower(attname) HAVING count(*) > 1
""")
_FLAW_TEXTS = {
    "foreign": "{name} is a foreign table, which commits apart from the ledger: connect the sink to"
    " the database that stores it",
    "u": "{name} is UNLOGGED, so a crash would empty it: run ALTER TABLE {name} SET LOGGED",
    "t": "{name} is a temporary table, which is lost with the connection",
    "twins": "its columns {name} differ only in letter case: rename one",
}
