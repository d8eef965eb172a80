"""The base class of all databases, with every hook that the sink calls."""

from __future__ import annotations

import logging
import re
import string
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from dataclasses import field as dataclass_field
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

import pyarrow
import sqlalchemy as sql

from jdbc_sink.casts.rules import Form
from jdbc_sink.databases.guard import Guard
from jdbc_sink.rows import batches_of
from jdbc_sink.values import broken_text, leaves
from windowlog.access.sql.servers import Password, server_engine
from windowlog.access.urls import redacted
from windowlog.errors import tell
from windowlog.special_kinds import NOT_FINITE, NOT_IN_PYTHON

if TYPE_CHECKING:
    from types import ModuleType

    from sqlalchemy import Connection, CursorResult, Engine
    from sqlalchemy.types import TypeEngine

    from windowlog.rows.declared import Declared

logger = logging.getLogger(__name__)

# The name under which SQL statements read a window's rows. It is private to the connection.
RELATION = "windowed_rows_of_this_window"
# Returns (value, reason) for a value that cannot be stored unchanged.
ValueCheck = Callable[[pyarrow.ChunkedArray], tuple[str, str] | None]
# Only so many rows of a large result are in memory at once.
ROWS_PER_PIECE = 20_000
_ASCII_LOWER = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)
_QUOTED = re.compile(r'".+"|`.+`|\[.+\]')
_TRANSACTION_CONTROL = re.compile(r"(?i)(^|;)\s*(abort|begin|commit|end|start|rollback(?!\s+to))\b")


@dataclass(frozen=True, slots=True)
class TableName:
    """A table's name. A `schema` of None means the connection's default schema."""

    name: str
    schema: str | None

    def __str__(self) -> str:
        return self.name if self.schema is None else f"{self.schema}.{self.name}"

    def quoted(self, connection: Connection) -> str:
        """Return the name quoted for use in SQL."""
        return ".".join(quote(connection, part) for part in (self.schema, self.name) if part)


@dataclass(frozen=True, slots=True)
class Column:
    """A column of an existing table.

    Attributes:
        optional: An INSERT may omit it.
        generated: An INSERT must omit it.
        collation: The collation of a text, if the database's `lookup_sql` needs it.
        serial: An INSERT that omits it takes a number from a sequence, even if it only updates.
        refuses_null: An INSERT of NULL fails. Only a check uses it.
    """

    name: str
    type: str
    optional: bool
    generated: bool = False
    collation: str | None = None
    serial: bool = False
    refuses_null: bool = dataclass_field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class Merge:
    """Rows to insert, or to combine with the stored rows of their keys. All names are quoted.

    The two functions take the names by which a statement refers to the stored and the new row.
    Their SQL has the same effect if an assignment sees the results of others, as in MySQL.

    Attributes:
        rows: A SELECT of `columns` with one row for each key. It reads the window's rows once.
        updates: Returns the new value of each column that changes. There may be none.
        condition: Returns when a stored row is updated, or None for always.
        same_key: Returns when both rows have the same key.
        serials: The table's `serial` columns that are not among `columns`.
        only_updates: All keys are known to be stored.
    """

    table: str
    columns: tuple[str, ...]
    key: tuple[str, ...]
    rows: str
    updates: Callable[[str, str], Mapping[str, str]]
    condition: Callable[[str, str], str | None]
    same_key: Callable[[str, str], str]
    serials: tuple[str, ...] = ()
    only_updates: bool = False

    def with_stored_ids(self, join: str = "JOIN") -> Merge:
        """Keep the rows of known keys, and give them their `serials`, so that none is taken."""
        ids = ", ".join(f"known.{name}" for name in self.serials)
        rows = (
            f"SELECT given.*, {ids} FROM ({self.rows}) given {join} {self.table} AS known"
            f" ON {self.same_key('known', 'given')} WHERE 1 = 1"
        )
        return replace(self, columns=(*self.columns, *self.serials), rows=rows, serials=())

    def of_new_keys(self) -> Merge:
        """Keep the other rows."""
        known = f"SELECT 1 FROM {self.table} AS known WHERE {self.same_key('known', 'given')}"
        rows = f"SELECT * FROM ({self.rows}) given WHERE NOT EXISTS ({known})"
        return replace(self, rows=rows, serials=())


@dataclass(frozen=True, slots=True)
class Deletion:
    """Stored rows to delete. All names are quoted.

    Attributes:
        rows: A SELECT with one row for each key. It reads the window's rows once.
        condition: When the row `target` of the table is deleted by the row `gone` of `rows`.
        has_nulls: The key may be NULL, and then matches NULL.
    """

    table: str
    key: tuple[str, ...]
    rows: str
    condition: str
    has_nulls: bool = False


class NeedsMemory(Exception):
    """The sink's own limit on the database was too low. The next attempt has a higher one."""


class RowSecurity(Enum):
    """Which rows of a table the policies let this user see and delete."""

    NONE = "no policies apply"
    OPEN = "all"
    CONDITIONAL = "some"
    CLOSED = "none"

    @property
    def may_hide_rows(self) -> bool:
        """Whether the table may have rows that this user can neither count nor delete."""
        return self in (RowSecurity.CONDITIONAL, RowSecurity.CLOSED)


class Origin(Enum):
    """Who has created a table. The values are its comment, so never reword them.

    Unlike a note in the ledger, a comment goes when a user replaces the table with another.
    """

    OTHER = ""
    SINK = "Created by JdbcSink"
    COPY = "Created by JdbcSink for a copy"

    @classmethod
    def of(cls, comment: object) -> Origin:
        """Return the origin that a table's comment names."""
        return next((each for each in cls if each.value == comment), cls.OTHER)


class Database:
    """Everything that differs between databases. Override what does not hold for yours.

    The defaults describe a server with standard SQL, transactional DDL and INSERT … ON CONFLICT.
    Methods that take a connection run inside the caller's transaction, unless stated otherwise.
    Column types are passed around as their SQL names.

    Attributes:
        in_file: The URL names a local file. Spools are then placed beside it.
        waits_for_locks: A statement may wait for another session, instead of failing at once.
        concurrent_ddl: Others can alter a table while the sink's connection is open.
        transactional_ddl: CREATE TABLE and ALTER TABLE do not commit the transaction.
        table_options: SQLAlchemy's dialect options for new tables, such as `mysql_engine`.
        window_id_type: The type of the column that `replace_window` adds.
        add_column: The clause of ALTER TABLE that adds a column.
        type_names: The column type that stores each Arrow type unchanged.
        remedies: Pairs of (part of the driver's message, advice). The first match is used.
        temporary_table: The name by which SQL refers to the temporary table RELATION.
        placeholder_type: The type of a new column that has only had NULLs, if the sink must
            replace it by ALTER COLUMN when the first value arrives.
        old_session: The sink sets this for tables that an older version began. Their defaults and
            custom SQL keep the zone that they had: UTC on MySQL, and the server's on PostgreSQL.
        began_in_utc: Older versions wrote instants into columns without a zone, always in UTC.
        has_search_path: A table that is named without a schema may be in one of several.
        ignores_conflicts: ON CONFLICT DO NOTHING works. Otherwise queries find the conflicts.
        checks_merge_key: A merge fails if its key is not unique, also behind a view.
        can_widen: `widening_statements` works.
        limits_texts: A VARCHAR(n) refuses longer texts.
        renames_in_views: A view goes on reading a column that is renamed.
        notes_origin: `create_statements` stores the table's origin, and `origin` reads it.
        creates_schemas: CREATE SCHEMA works.
        nests_as_json: Structs are stored as JSON, and `own_type` keeps the JSON of a text too.
        lacks: The special values that its columns cannot store. `bad_value` should find them.
        row_number_sql: Numbers the rows of a query in the order in which it reads them.
    """

    in_file = False
    waits_for_locks = True
    concurrent_ddl = True
    transactional_ddl = True
    table_options: ClassVar[Mapping[str, Any]] = {}
    window_id_type = "BIGINT"
    add_column = "ADD COLUMN"
    type_names: ClassVar[Mapping[pyarrow.DataType, str]] = {
        pyarrow.bool_(): "BOOLEAN",
        pyarrow.int16(): "SMALLINT",
        pyarrow.int32(): "INTEGER",
        pyarrow.int64(): "BIGINT",
        pyarrow.string(): "TEXT",
    }
    remedies: Sequence[tuple[str, str]] = ()
    temporary_table = RELATION
    placeholder_type: str | None = None
    old_session = False
    began_in_utc = False
    has_search_path = False
    ignores_conflicts = True
    checks_merge_key = True
    can_widen = True
    limits_texts = True
    renames_in_views = True
    notes_origin = False
    creates_schemas = False
    nests_as_json = False
    lacks = NOT_IN_PYTHON | NOT_FINITE
    row_number_sql = "row_number() OVER ()"

    # Connections

    def engine(self, given: Any, password: Password = None) -> tuple[Engine, bool]:
        """Return the engine for the sink's `database` argument, and whether to stay connected.

        The sink must stay connected to a database in memory. It releases others when it is idle.
        """
        return server_engine(given, password=password), False

    def is_own_connection(self, given: Any) -> bool:
        """Return whether this is a connection of the native driver that `engine` accepts."""
        return False

    def refuse_open_transaction(self, own: Any, sink: str) -> None:
        """Raise TransactionOpen if the user's own connection is inside a transaction."""

    def is_missing(self, engine: Engine) -> bool:
        """Return whether the database is a file that connecting would create."""
        path = Path(engine.url.database or "")
        return self.in_file and path.parent.is_dir() and not path.exists()

    def create_file(self, path: Path) -> None:
        """Create a missing database file atomically, if the driver does not do that itself."""

    def check_settings(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Return (reason, remedy) if a new connection is unsafe for tables in these schemas.

        Called outside a transaction, and must leave none open.
        """
        return None

    def check_ledger(
        self,
        trial: Callable[[], AbstractContextManager[Connection]],
        ledger: sql.Table,
        pipeline: str,
        sink: str,
    ) -> None:
        """Raise DatabaseUnusable unless the database rolls back and counts updated rows.

        `trial` opens a transaction that is rolled back.
        """

    def begin(self, connection: Connection, lock_wait_s: float) -> None:
        """Turn the transaction that SQLAlchemy has just begun into one that can write.

        A server limits each wait for a lock to `lock_wait_s`. A file fails at once on a lock, since
        the caller retries, and only its COMMIT may wait. The ledger is read next, so an earlier
        driver's commit in flight must count as a lock, here or in `locked`.
        """

    @contextmanager
    def guard_transaction(self, connection: Connection) -> Iterator[None]:
        """Wrap the user's SQL or function. Raise `guard.Ended` if it tries to end the transaction.

        The default sees only what passes through SQLAlchemy. Override it to ask the driver too,
        especially if a failed statement aborts the whole transaction.
        """
        guard = Guard(
            connection,
            ends=lambda text: bool(_TRANSACTION_CONTROL.search(text)),
            lasts=lambda: True,
        )
        with guard.around():
            yield

    @contextmanager
    def in_zone(self, connection: Connection, zone: str) -> Iterator[None]:
        """Have the user's SQL convert the instants of `{rows}` by this zone."""
        yield

    def locked(self, query: sql.Select[Any]) -> sql.Select[Any]:
        """Return a query that waits for a commit in flight, and reads its result."""
        return query if self.in_file else query.with_for_update()

    def lock_for_overwrite(self, connection: Connection, table: TableName) -> None:
        """Wait for other jobs that overwrite this table, if a DELETE would miss their new rows."""

    @contextmanager
    def sole_use(self, connection: Connection, table: TableName) -> Iterator[None]:
        """Keep others from writing the table. In a file, the transaction does that."""
        if not self.in_file:
            execute(connection, f"LOCK TABLE {table.quoted(connection)} IN ACCESS EXCLUSIVE MODE")
        yield

    def check_deferred(self, connection: Connection) -> None:
        """Raise the errors of constraints that would otherwise be checked only by COMMIT."""

    @contextmanager
    def large_window(
        self, connection: Connection, row_bytes: int, keyed: Sequence[TableName]
    ) -> Iterator[None]:
        """Save memory while built-in modes write rows of this average size. Raises NeedsMemory."""
        yield

    def after_large_window(self, connection: Connection) -> None:
        """Free memory after a large window was committed. Called outside a transaction."""

    def after_close(self, engine: Engine) -> None:
        """Clean up after the last connection of a run was closed."""

    # Errors

    def lock_holder(self, engine: Engine, reason: str) -> str | None:
        """Name who holds the lock if the driver's message is about one. The sink then retries."""
        return None

    def remedy(self, reason: str) -> str:
        """Return what the user should do about this message of the driver."""
        what = "the file and its folder" if self.in_file else "the database"
        otherwise = f"Check the URL, and that this user may read and write {what}."
        return next((advice for sign, advice in self.remedies if sign in reason), otherwise)

    def is_data_error(self, error: sql.exc.DBAPIError) -> bool:
        """Return whether the rows caused the error, so that some may become dead letters."""
        return isinstance(error, sql.exc.IntegrityError | sql.exc.DataError)

    def is_bad_definition(self, error: sql.exc.DBAPIError) -> bool:
        """Return whether CREATE or ALTER TABLE failed because of what it asked for."""
        return isinstance(error, sql.exc.ProgrammingError | sql.exc.NotSupportedError)

    def is_write_conflict(self, error: Exception) -> bool:
        """Return whether an UPDATE failed because another transaction changed the row."""
        return False

    def is_transient(self, error: Exception) -> bool:
        """Return whether the same transaction may succeed later, as after a lost connection."""
        return isinstance(error, sql.exc.DBAPIError) and error.connection_invalidated

    # Catalog. An Inspector caches its answers, so each call creates a new one.

    def default_schema(self, connection: Connection) -> str:
        """Return the schema of tables that are named without one."""
        return str(sql.inspect(connection).default_schema_name)

    def schema_of(self, connection: Connection, table: TableName) -> str | None:
        """Return the schema in which this name finds or creates a table.

        With None, the ledger is always where its name leads. Otherwise it is kept beside the
        sink's tables, and `schemas_with` is needed too.
        """
        return None

    def place_of(self, connection: Connection, table: TableName) -> TableName:
        """Return one lower-case name for all spellings of a table. It is only for comparing."""
        schema = (
            table.schema or self.schema_of(connection, table) or self.default_schema(connection)
        )
        return TableName(fold(table.name), fold(schema))

    def schemas_with(self, connection: Connection, name: str) -> list[str]:
        """Return the schemas that have a table or view of this name which the user may read."""
        return []

    def may_create(self, connection: Connection, table: TableName) -> bool:
        """Return whether the user may create this table, or write it if it exists."""
        return self.has_schema(connection, table)

    def is_among(self, name: str, names: Iterable[str]) -> bool:
        """Return whether the database treats this quoted name as one of `names`."""
        return name in names

    def has_schema(self, connection: Connection, table: TableName) -> bool:
        """Return whether the table's schema exists."""
        if table.schema is None:
            return True
        return self.is_among(table.schema, sql.inspect(connection).get_schema_names())

    def schema_findings(self, connection: Connection, table: TableName) -> list[str]:
        """Return why the table's schema cannot be created, if it is missing."""
        if self.has_schema(connection, table):
            return []
        if not self.creates_schemas or _QUOTED.fullmatch(table.schema or ""):
            return [f"there is no schema {table.schema}: create it first"]
        return []

    def create_schema(self, connection: Connection, table: TableName) -> None:
        """Create the table's schema if it is missing. Call `schema_findings` first."""
        if table.schema is not None and not self.has_schema(connection, table):
            execute(connection, f"CREATE SCHEMA IF NOT EXISTS {quote(connection, table.schema)}")
            tell(f"Creating schema {table.schema}.", logger)

    def origin(self, connection: Connection, table: TableName) -> Origin:
        """Return who has created an existing table."""
        return Origin.OTHER

    def table_statements(self, connection: Connection, table: TableName) -> list[str]:
        """Return CREATE TABLE and all else that makes the table again, if a file knows that."""
        return []

    def referrers(self, connection: Connection, table: TableName) -> list[TableName]:
        """Return the tables that have a foreign key to this one, with their `schema_of`."""
        return []

    def has_views(self, connection: Connection, table: TableName) -> bool:
        """Return whether a view or the like may need this table."""
        return True

    def is_table(self, connection: Connection, table: TableName) -> bool:
        """Return whether a table of this name exists."""
        if not self.has_schema(connection, table):
            return False
        return self.is_among(table.name, sql.inspect(connection).get_table_names(table.schema))

    def is_view(self, connection: Connection, table: TableName) -> bool:
        """Return whether a view of this name exists."""
        if not self.has_schema(connection, table):
            return False
        return self.is_among(table.name, sql.inspect(connection).get_view_names(table.schema))

    def is_writable_view(self, connection: Connection, table: TableName) -> bool:
        """Return whether this is a view that takes an INSERT."""
        return False

    def columns(self, connection: Connection, table: TableName) -> dict[str, Column]:
        """Return the columns of an existing table by lower-case name."""
        return {
            fold(column["name"]): Column(
                name=column["name"],
                type=column["type"].compile(connection.dialect),
                optional=column["nullable"]
                or any(map(column.get, ("default", "computed", "identity"))),
                generated="computed" in column,
                refuses_null=not column["nullable"],
            )
            for column in sql.inspect(connection).get_columns(table.name, table.schema)
        }

    def numbered_column(self, connection: Connection, table: TableName) -> str | None:
        """Return the column in which the database replaces NULL with a generated number."""
        return None

    def unique_keys(self, connection: Connection, table: TableName) -> list[list[str]]:
        """Return the columns of each key that ON CONFLICT can use.

        The default finds primary keys and unique constraints. An override may add unique indexes,
        except partial ones and those on expressions.
        """
        inspector = sql.inspect(connection)
        primary = inspector.get_pk_constraint(table.name, table.schema)
        unique = inspector.get_unique_constraints(table.name, table.schema)
        return [primary["constrained_columns"], *(each["column_names"] for each in unique)]

    def primary_key(self, connection: Connection, table: TableName) -> list[str]:
        """Return the columns of the table's primary key, or none."""
        found = sql.inspect(connection).get_pk_constraint(table.name, table.schema)
        return found["constrained_columns"]

    def key_takes_null(self, connection: Connection, table: TableName, key: Sequence[str]) -> bool:
        """Return whether the unique index of this key treats NULL as equal to NULL."""
        return False

    def dependents(self, connection: Connection, table: TableName) -> list[TableName]:
        """Return the tables whose rows a foreign key deletes or changes along with this one's."""
        return []

    def triggers(self, connection: Connection, table: TableName) -> list[str]:
        """Name the triggers that this session fires, which a copied schema may have brought."""
        return []

    def row_security(self, connection: Connection, table: TableName) -> RowSecurity:
        """Return how row-level security limits this user's deletes."""
        return RowSecurity.NONE

    def may_keep_rows(self, connection: Connection, table: TableName) -> bool:
        """Return whether a policy, rule or trigger may keep rows from a DELETE without an error."""
        return True

    def may_route_rows(self, connection: Connection, table: TableName) -> bool:
        """Return whether rows that an INSERT does not count may be stored in another table."""
        return False

    def server_zone(self, connection: Connection) -> str:
        """Return the server's time zone, for a JDBC URL that asks for it."""
        return ""

    def other_time_form(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> str | None:
        """Return a stored value that no timestamp of this type equals, though it means a time."""
        return None

    def longest_text(self, connection: Connection) -> int | None:
        """Return how many bytes a text in a statement may have, if that limit is low."""
        return None

    def inexact_keys(
        self, connection: Connection, table: TableName, columns: Sequence[str]
    ) -> list[str]:
        """Return those key columns whose collation may treat different strings as equal."""
        found = self.columns(connection, table)
        return [column for column in columns if "COLLATE" in found[fold(column)].type]

    def name_findings(self, connection: Connection, table: TableName) -> list[str]:
        """Return why a new table cannot have this name, if CREATE TABLE would not say so."""
        # Spark's dbtable is SQL, so a name that was copied from there may have quotes.
        if not self.in_file and _QUOTED.fullmatch(table.name):
            return [
                f"its quotes would become part of the name: write {table.name[1:-1]} without them"
            ]
        return []

    def table_findings(
        self, connection: Connection, table: TableName, key: Sequence[str]
    ) -> list[str]:
        """Return why an existing table is unsafe to write, such as a lack of transactions.

        Also asked for the ledger and the dead letters. `key` is empty unless rows are merged.
        """
        return []

    def definition(self, connection: Connection, table: TableName) -> str:
        """Return a text that changes when the table is altered, or "" if there is no table."""
        if not self.is_table(connection, table):
            return ""
        return repr((self.columns(connection, table), self.unique_keys(connection, table)))

    # Types

    def column_types(self, schema: pyarrow.Schema) -> tuple[dict[str, str], list[str]]:
        """Return the type of each column, and a finding for each column that cannot be stored."""
        names = self.type_names
        findings = [
            f"column {field.name} is {field.type}: this type is not supported, so cast it"
            for field in schema
            if field.type not in names
        ]
        return {field.name: names[field.type] for field in schema if field.type in names}, findings

    def own_type(self, kind: str, declared: Declared | None, present: str = "") -> str:
        """Return the type for values of type `kind` in a table that has an `Origin`.

        The column must take them without a conversion, through `cast_sql`. `declared` is their type
        in the source, and `present` that of a column which is being widened.
        """
        return kind

    def exact_type(self, column: Column, values: pyarrow.ChunkedArray | None) -> str:
        """Return the type that a column of `own_type` needs to keep these values, or any sums."""
        return column.type

    def fits(self, source: str, target: str) -> bool:
        """Return whether a column of type `target` stores every value of `source` unchanged."""
        return target in (source, self.sum_type(source))

    def arrow_type(self, kind: str) -> pyarrow.DataType:
        """Return the type to convert values to if their own does not fit a column of type `kind`.

        The null type means that only NULL is converted.
        """
        found = (each for each, name in self.type_names.items() if name == kind)
        return next(found, pyarrow.null())

    def form(self, column: Column | None) -> Form:
        """Describe how a column rounds and prints values, or without one the database's habits."""
        return Form("other")

    def key_types(self, kinds: Mapping[str, str]) -> Mapping[str, str]:
        """Return the types that these columns get as the primary key of a new table."""
        return kinds

    def exact_text(self, length: int | None) -> TypeEngine[str]:
        """Return a type for the sink's own tables that stores any text and compares it exactly."""
        return sql.Text() if length is None else sql.String(length)

    def compared_text(self) -> TypeEngine[str]:
        """Return the type of the ledger's long texts that occur in a WHERE clause."""
        return self.exact_text(None)

    def has_order(self, kind: str) -> bool:
        """Return whether values of this type sort as they do in Spark."""
        return True

    def sum_type(self, summand: str) -> str | None:
        """Return a type that is wide enough for sums, or None if the values cannot be added."""
        return "BIGINT" if summand in ("SMALLINT", "INTEGER", "BIGINT") else None

    # SQL. It is run by `execute`, so % and : need no escaping.

    def create_statements(self, table: str, definition: str, origin: Origin) -> list[str]:
        """Return the statements that create the quoted table."""
        create = f"CREATE TABLE {table} {definition}"
        if origin is Origin.OTHER:
            return [create]
        return [create, f"COMMENT ON TABLE {table} IS '{origin.value}'"]

    def emptying_statements(self, connection: Connection, tables: Sequence[TableName]) -> list[str]:
        """Empty those of these tables, parents first, that DELETE cannot in one transaction."""
        return []

    def merge_statements(self, merge: Merge) -> list[str]:
        """Return the statements that update the rows of known keys and insert the others."""
        updates = merge.updates("target", "excluded")
        action = "NOTHING"
        if updates:
            assignments = ", ".join(f"{column} = {value}" for column, value in updates.items())
            condition = merge.condition("target", "excluded")
            action = f"UPDATE SET {assignments}" + (f" WHERE {condition}" if condition else "")
        insert = f"INSERT INTO {merge.table} AS target ({', '.join(merge.columns)}) {merge.rows}"
        return [f"{insert} ON CONFLICT ({', '.join(merge.key)}) DO {action}"]

    def delete_sql(self, deletion: Deletion) -> str:
        """Return the statement that deletes the stored rows that match the window's deletes."""
        return (
            f"DELETE FROM {deletion.table} AS target USING ({deletion.rows}) gone"
            f" WHERE {deletion.condition}"
        )

    def lookup_sql(self, value: str, column: Column) -> str:
        """Return SQL for a value that the index of this key column can search for."""
        return value

    def window_column_statements(self, table: str, column: str) -> list[str]:
        """Return what prepares a new table for the search by window id in each window."""
        return []

    def keyless_statements(self, table: str) -> list[str]:
        """Return what a new table without a key needs before rows can be deleted from it."""
        return []

    def cast_sql(self, value: str, kind: str, column: Column) -> str:
        """Return SQL that casts a value for a column that it `fits`, if INSERT would not."""
        return value

    def retype_sql(self, column: str, kind: str) -> str:
        """Return the clause of ALTER TABLE that replaces the placeholder type of a column."""
        # Without USING, DuckDB cannot write the implied cast of a nested type to its WAL.
        return f"ALTER COLUMN {column} TYPE {kind} USING {column}"

    def widening_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Return the statements that give a column a wider type, and keep all else about it."""
        value = widened_sql(connection, column, kind)
        change = f"ALTER COLUMN {quote(connection, column.name)} TYPE {kind} USING {value}"
        return [f"ALTER TABLE {table.quoted(connection)} {change}"]

    def replacing_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Return the statements that give a column any type, in a table that loses all rows."""
        target = table.quoted(connection)
        change = f"ALTER COLUMN {quote(connection, column.name)} TYPE {kind} USING NULL"
        return [f"DELETE FROM {target}", f"ALTER TABLE {target} {change}"]

    def first_row_sql(self, query: str) -> str:
        """Limit a query of which only the first row is read. It may also be left as it is."""
        return f"{query} LIMIT 1"

    def descending_sql(self, value: str) -> str:
        """Return the terms of an ORDER BY that puts the greatest value first and NULL last."""
        return f"{value} DESC NULLS LAST"

    def distinct_sql(self, column: str, kind: str) -> str:
        """Return SQL for a quoted column in which SELECT DISTINCT tells all values apart."""
        return column

    def extreme_sql(self, function: str, value: str, kind: str) -> str:
        """Return SQL for the "min" or "max" of a group.

        A type without an order is asked for "max" too, if at most one value is not NULL.
        """
        return f"{function}({value})"

    def sum_sql(self, column: str, kind: str) -> str:
        """Return SQL for the sum of a quoted column in a group. It must fail on overflow."""
        return f"sum({column})"

    def add_sql(self, old: str, new: str, kind: str) -> str:
        """Return SQL for the sum of two values that are not NULL. It must fail on overflow."""
        return f"{old} + {new}"

    def order_sql(self, column: str, kind: str) -> str:
        """Return SQL for a quoted column that sorts as in Spark, where strings sort by bytes."""
        return column

    # Following a source's migrations. No statements mean that the table cannot be altered so.

    @contextmanager
    def sole_migration(self, connection: Connection, name: str) -> Iterator[None]:
        """Exclude other drivers by this name, if DDL would end the lock on the ledger's row."""
        yield

    def end_step(self, connection: Connection) -> None:
        """Inside `sole_migration`, commit if one transaction cannot take several steps."""

    def renaming_statements(
        self, connection: Connection, table: TableName, names: Mapping[str, str]
    ) -> list[str]:
        """Rename all these columns at once. Two may swap their names."""
        steps = [(old, f"windowed_renamed_{at}") for at, old in enumerate(names)]
        steps += [(passing, names[old]) for old, passing in steps]
        alter = f"ALTER TABLE {table.quoted(connection)} RENAME COLUMN"
        return [f"{alter} {quote(connection, a)} TO {quote(connection, b)}" for a, b in steps]

    def relaxing_statements(
        self, connection: Connection, table: TableName, column: Column
    ) -> list[str]:
        """Let a column take NULL."""
        change = f"ALTER COLUMN {quote(connection, column.name)} DROP NOT NULL"
        return [f"ALTER TABLE {table.quoted(connection)} {change}"]

    def unkeying_statements(
        self, connection: Connection, table: TableName, key: Sequence[str]
    ) -> list[str]:
        """Drop one of the `unique_keys`."""
        return []

    def keying_statements(
        self, connection: Connection, table: TableName, key: Sequence[str], *, is_primary: bool
    ) -> list[str]:
        """Add a primary key or a unique constraint."""
        constraint = key_sql(connection, key, is_primary=is_primary)
        return [f"ALTER TABLE {table.quoted(connection)} ADD {constraint}"]

    @contextmanager
    def unconvertible(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> Iterator[str]:
        """Yield a condition for the values, other than NULL, that type `kind` cannot keep."""
        yield "1 = 1"

    def checks_json(self, connection: Connection, table: TableName, column: Column) -> bool:
        """Return whether a column that `columns` shows as text takes only JSON."""
        return False

    def converted_sql(self, value: str, old: str, kind: str) -> str:
        """Return SQL for a value of type `old` in any type for which it is not `unconvertible`."""
        return f"CAST(CAST({value} AS TEXT) AS {kind})"

    def retyping_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Give any type to a column that has no `unconvertible` values."""
        return []

    def around_views(
        self, connection: Connection, table: TableName, column: Column, statements: list[str]
    ) -> list[str]:
        """Add what the column's views need to the statements that change its type."""
        return statements

    # Reading rows

    def read_sql(self, column: str, kind: pyarrow.DataType, stored: str) -> str:
        """Return SQL for a quoted column of type `stored` that Arrow casts to `kind` unchanged."""
        return column

    def latest_sql(self, query: str) -> str:
        """Return a query that sees rows as they are now committed."""
        return query

    def read_pieces(
        self, connection: Connection, query: str, size: int = ROWS_PER_PIECE
    ) -> Generator[Sequence[Any], None, None]:
        """Yield the columns of a result in pieces of `size` rows."""
        options = {"no_parameters": True, "stream_results": True}
        with connection.exec_driver_sql(query, execution_options=options) as result:
            for rows in result.partitions(size):
                yield list(zip(*rows, strict=True))

    # Loading rows

    def bad_value(self, column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
        """Return (value, reason) for a value that the database would change or reject."""
        return next(filter(None, (broken_text(array) for array, _ in leaves(column))), None)

    def value_check(self, kind: str, column: Column) -> ValueCheck | None:
        """Return a check for values of type `kind` that this column would round, cut or pad."""
        return None

    def parts(self, rows: pyarrow.Table, most: int) -> list[pyarrow.Table]:
        """Return the rows of each statement, in order. `most` is the sink's rows_per_statement."""
        # A server limits its own memory, and would have to receive the parts a second time.
        return (
            [rows.slice(at, most) for at in range(0, len(rows), most)] if self.in_file else [rows]
        )

    @contextmanager
    def relation(self, connection: Connection, rows: pyarrow.Table) -> Iterator[str]:
        """Yield a name under which SQL can read the rows. The default fills a temporary table."""
        kinds, _ = self.column_types(rows.schema)
        columns = ", ".join(f"{quote(connection, name)} {kind}" for name, kind in kinds.items())
        execute(connection, f"CREATE TEMPORARY TABLE {RELATION} ({columns})")
        self.append(connection, rows, self.temporary_table)
        yield self.temporary_table
        # After an error, the rollback removes the table.
        execute(connection, f"DROP TABLE IF EXISTS {self.temporary_table}")

    def source(self, connection: Connection, rows: pyarrow.Table) -> AbstractContextManager[str]:
        """Like `relation`, for the built-in modes. These accept any FROM item with an alias."""
        return self.relation(connection, rows)

    def can_append(
        self, connection: Connection, table: TableName, kinds: Mapping[str, str]
    ) -> bool:
        """Return whether `append` can fill this table. Otherwise rows go through `relation`."""
        return True

    def append(self, connection: Connection, rows: pyarrow.Table, table: str) -> int | None:
        """Insert all rows into the quoted table. If it can drop rows, return how many it took."""
        names = [sql.quoted_name(name, quote=True) for name in rows.schema.names]
        table = table.replace("%", _percent(connection))
        insert = sql.table(sql.quoted_name(table, quote=False), *map(sql.column, names)).insert()
        for batch in batches_of(rows):
            connection.execute(insert, batch.to_pylist())
        return None

    def can_parse(self, connection: Connection, table: TableName, schema: pyarrow.Schema) -> bool:
        """Return whether `append_parsed` can fill this table, though its columns need casts."""
        return False

    def append_parsed(self, connection: Connection, rows: pyarrow.Table, table: str) -> int | None:
        """Like `append`, but the database parses texts. None means that nothing was inserted."""
        return None

    def staging_table_sql(self, table: str, columns: str) -> str:
        """Return the statement that creates a table for tasks to fill. A crash may empty it."""
        return f"CREATE TABLE {table} ({columns})"

    def task_loader(self) -> ModuleType | None:
        """Return the module with which Spark tasks fill a staging table, if there is one.

        It has `load_rows(driver_connection, quoted_table, schema, batches)`. Tasks receive it by
        value, as they do `bad_value` and the results of `value_check`, so none of these may refer
        to the Database.
        """
        return None


def execute(connection: Connection, statement: str) -> CursorResult[Any]:
    """Run SQL without parameters. No driver takes a % or : in it for a placeholder."""
    return connection.exec_driver_sql(statement, execution_options={"no_parameters": True})


def fold(name: str) -> str:
    """Return a name in lower case as databases compare it: only ASCII letters have a case."""
    return name.translate(_ASCII_LOWER)


def widened_sql(connection: Connection, column: Column, kind: str) -> str:
    """Return SQL for a column's values in a wider type."""
    name = quote(connection, column.name)
    # The direct cast of a wide decimal can miss the nearest double.
    is_printed = re.match(r"(DECIMAL|NUMERIC)[^\[]*$|TEXT$", column.type)
    return f"CAST(CAST({name} AS TEXT) AS {kind})" if is_printed else f"CAST({name} AS {kind})"


def key_sql(connection: Connection, key: Sequence[str], *, is_primary: bool) -> str:
    """Return the constraint for a key."""
    names = ", ".join(quote(connection, name) for name in key)
    return f"{'PRIMARY KEY' if is_primary else 'UNIQUE'} ({names})"


def mentions(statement: str, table: TableName) -> bool:
    """Return whether a view's SQL may name the table."""
    spellings = {table.name.replace(mark, mark * 2) for mark in '"`'}
    return any(re.search(rf"(?i)(?<!\w){re.escape(each)}(?!\w)", statement) for each in spellings)


def quote(connection: Connection, name: str) -> str:
    """Return an identifier quoted as the database reads it, for use with `execute`."""
    preparer = connection.dialect.identifier_preparer
    # Oracle and Snowflake store plain names in upper case, so quotes would change their meaning.
    plain = connection.dialect.requires_name_normalize
    quoted = preparer.quote(name) if plain else preparer.quote_identifier(name)
    return quoted.replace(_percent(connection), "%") if "%" in name else quoted


def _percent(connection: Connection) -> str:
    """Return how the driver wants a % written in a statement that has parameters."""
    return connection.dialect.identifier_preparer.quote_identifier("%")[1:-1]


def process_name(pid: int, program: str = "") -> str:
    """Describe a process for a message, such as `process 42 (python job.py)`."""
    try:
        words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except OSError:
        return f"process {pid} ({program})" if program else f"process {pid}"
    command = b" ".join(words).decode(errors="replace").strip()
    return f"process {pid} ({redacted(command[:200]) or program})"
