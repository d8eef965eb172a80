"""DuckDB, which reads Arrow directly and lets one process at a time open a file."""

from __future__ import annotations

import fcntl
import logging
import os
import re
import sys
import threading
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from string import ascii_lowercase, ascii_uppercase
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pyarrow
import sqlalchemy as sql
from sqlalchemy import event

from jdbc_sink.casts.rules import Form
from jdbc_sink.databases.base import (
    RELATION,
    ROWS_PER_PIECE,
    Column,
    Database,
    Merge,
    Origin,
    TableName,
    execute,
    fold,
    mentions,
    process_name,
    quote,
    widened_sql,
)
from jdbc_sink.databases.create_text import renamed_index
from jdbc_sink.databases.duckdb import catalog, memory
from jdbc_sink.databases.duckdb import types as duckdb_types
from jdbc_sink.databases.guard import Guard
from jdbc_sink.databases.rebuilding import Rebuilds
from jdbc_sink.errors import TransactionOpen
from windowlog.access.sql.embedded.duckdb_engines import (
    NEEDS_DEFAULT,
    doublewrite_of,
    duckdb_engine,
)
from windowlog.access.sql.embedded.duckdb_recovery import sync_folder
from windowlog.arguments import known_arguments
from windowlog.rows.conversion import is_text, leaves
from windowlog.rows.pieces import piece_bytes, slices
from windowlog.special_kinds import Special

if TYPE_CHECKING:
    from sqlalchemy import Connection, Engine


logger = logging.getLogger(__name__)

_migration_turn = threading.Lock()

_REMEDIES = (
    ("deleted or replaced", "Close all of its duckdb connections to that file, or restart it."),
    ("already attached", "DETACH it, or USE it and pass that connection to the sink."),
    ("is a SQLite database", "Use the URL sqlite:///FILE for it, or choose another file."),
    ("Is a directory", "Add a file name to the path."),
    ("No such file or directory", "Create the folder, or correct the path."),
    ("Permission denied", "Give this user permission to read and write the file and its folder."),
    ("Read-only file system", "Choose a file on a writable file system."),
    ("No space left", "Free some space and run again."),
    ("File too large", "Raise the file size limit (ulimit -f) and run again."),
    ("not a valid DuckDB", "It is not a DuckDB database. Move it, or choose another file."),
    (
        "Could not read enough bytes",
        "The file is truncated. Restore it from a backup, or move it away.",
    ),
    (
        NEEDS_DEFAULT,
        "Keep FILE.wal. Start duckdb without a file, and run: ATTACH 'FILE' AS d; CHECKPOINT d.",
    ),
    (
        "replaying WAL",
        "Its FILE.wal is damaged: restore both files from one backup.",
    ),
    ("version number", "Another version of duckdb wrote it. Install that version or a newer one."),
)


@known_arguments
class DuckDb(Rebuilds):
    """A DuckDB database in a file, in memory, or behind the user's own connection."""

    lacks = Special.UNFIT | Special.INFINITE_INTERVAL
    in_file = True
    # DO NOTHING keeps only one of the rows that have NULL in a unique column (DuckDB 1.5).
    ignores_conflicts = False
    waits_for_locks = False
    concurrent_ddl = False
    limits_texts = False
    renames_in_views = False
    notes_origin = True
    creates_schemas = True
    remedies = _REMEDIES

    def __init__(self) -> None:
        self._limit = memory.Limit()
        # The sink opens the file itself, and the user has given no settings.
        self._owns_settings = False
        self._replaces_rows = False

    # Connections and errors

    def engine(self, given: Any, password: Any = None) -> tuple[Engine, bool]:
        """Accept a URL, an engine or the user's own duckdb connection."""
        engine, keep = duckdb_engine(given)
        if not event.contains(engine, "handle_error", _drop_statement):
            event.listen(engine, "handle_error", _drop_statement)
        is_file = doublewrite_of(engine) is not None
        self._owns_settings = is_file and isinstance(given, str) and not engine.url.query
        return engine, keep

    def is_own_connection(self, given: Any) -> bool:
        """Return whether this is a duckdb connection."""
        # Nobody can hold one without having imported it.
        duckdb = sys.modules.get("duckdb")
        return duckdb is not None and isinstance(given, duckdb.DuckDBPyConnection)

    def refuse_open_transaction(self, own: Any, sink: str) -> None:
        """Refuse an open transaction, which would block the sink or not see its rows."""
        if not self.is_own_connection(own):
            return
        import duckdb

        # Trying BEGIN would abort the user's transaction. Outside a transaction, each statement
        # gets a new id.
        ids = set()
        for _ in range(2):
            try:
                ids.add(own.execute("SELECT txid_current()").fetchall()[0][0])
            except duckdb.TransactionException as error:
                raise TransactionOpen(sink=sink) from error
            except duckdb.ConnectionException:
                return  # closed: the first use says so
        if len(ids) == 1:
            raise TransactionOpen(sink=sink)

    def is_missing(self, engine: Engine) -> bool:
        """Return False for a remote database, and check the file otherwise."""
        name = engine.url.database or ":memory:"
        return not name.startswith(_REMOTE) and super().is_missing(engine)

    def create_file(self, path: Path) -> None:
        """Create the database under a temporary name and link it into place.

        DuckDB creates a file before it fills it, so a kill in between would leave an unreadable
        one.
        """
        import duckdb

        whole = path.with_name(f"{path.name}.{uuid4().hex[:8]}.new")
        try:
            duckdb.connect(str(whole)).close()
            with _creating_in(path.parent), suppress(FileExistsError):
                if not path.exists():
                    _set_leftovers_aside(path)
                    _link(whole, path)
            sync_folder(path.parent)
        finally:
            whole.unlink(missing_ok=True)

    def lock_holder(self, engine: Engine, reason: str) -> str | None:
        """Take the process from DuckDB's message."""
        if _OTHER_SETTINGS in reason:
            return "this process itself, opened with other settings,"
        match = _HOLDER.search(reason)
        if match is not None and int(match[2]):
            return process_name(int(match[2]), match[1] or "")
        # The system reports PID 0 for a process that is not visible from here.
        if match is not None:
            return "a process in another container or on another machine"
        return "another process" if _LOCKED.search(reason) else None

    def check_settings(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Refuse a read-only database and an inexact default collation."""
        collation, readonly = connection.execute(_FACTS).one()
        connection.rollback()
        if readonly:
            return "it is opened read-only", "Remove access_mode from its settings."
        if self._owns_settings:
            memory.sweep(
                connection.connection.driver_connection, str(connection.engine.url.database)
            )
        if collation and collation.lower() != "binary":
            # This also affects the ledger's key, so two pipelines could be confused.
            reason = f"its setting default_collation={collation} makes distinct keys equal"
            return (
                reason,
                "Remove that setting, and set a collation only on the columns that need one.",
            )
        return None

    @contextmanager
    def guard_transaction(self, connection: Connection) -> Iterator[None]:
        """Also compare transaction ids, which reveals a direct use of the driver afterwards."""
        driver: Any = connection.connection.driver_connection
        before = _transaction_id(driver)
        guard = Guard(
            connection,
            ends=lambda text: _ends_transaction(driver, text),
            lasts=lambda: _transaction_id(driver) in (before, _ABORTED),
            aborted=lambda: _transaction_id(driver) == _ABORTED,
        )
        with guard.around():
            yield
        catalog.forget(connection)

    @contextmanager
    def large_window(
        self, connection: Connection, row_bytes: int, keyed: Sequence[TableName]
    ) -> Iterator[None]:
        """Write each row group when it is full, and limit the memory."""
        driver: Any = connection.connection.driver_connection
        if is_ours := self._owns_settings and memory.is_alone(driver):
            driver.execute(_SPARING)
        self._replaces_rows = row_bytes > _UPDATED_BYTES_MAX and not any(
            connection.execute(_NEEDS_UPDATE, _parameters(table)).first() for table in keyed
        )
        try:
            with self._limit.applied(driver) if is_ours else nullcontext():
                yield
        finally:
            self._replaces_rows = False

    def after_large_window(self, connection: Connection) -> None:
        """Checkpoint now under a low memory limit. Closing would need much more memory."""
        driver: Any = connection.connection.driver_connection
        with suppress(Exception):  # closing does it, in more memory
            limit_mib = memory.limit_mib(driver)
            if self._owns_settings and memory.is_alone(driver) and limit_mib > _CHECKPOINT_MIB:
                _before_checkpoint(connection)
                try:
                    memory.set_limit(driver, _CHECKPOINT_MIB)
                    driver.execute("CHECKPOINT")
                finally:
                    memory.set_limit(driver, limit_mib)

    def after_close(self, engine: Engine) -> None:
        """Delete the doublewrite file if it is no longer needed."""
        copy = doublewrite_of(engine)
        if copy is not None:
            copy.forget()

    def is_write_conflict(self, error: Exception) -> bool:
        """Recognize DuckDB's conflict messages."""
        return "onflict" in str(error)

    # Catalog

    def default_schema(self, connection: Connection) -> str:
        """Return the connection's current schema."""
        return catalog.current_schema(connection)

    def schema_of(self, connection: Connection, table: TableName) -> str:
        """Return the given or the current schema, in lower case."""
        return fold(table.schema or self.default_schema(connection))

    def schemas_with(self, connection: Connection, name: str) -> list[str]:
        """Look in the current database, ignoring case."""
        return [*map(fold, connection.execute(_SCHEMAS_WITH, {"name": name}).scalars())]

    def has_schema(self, connection: Connection, table: TableName) -> bool:
        """Look for the schema in the current database, ignoring case."""
        return bool(connection.execute(_SCHEMA, {"schema": table.schema}).scalar())

    def schema_findings(self, connection: Connection, table: TableName) -> list[str]:
        """Refuse the name of a database, since DuckDB could not tell the two apart."""
        names = connection.exec_driver_sql("SELECT database_name FROM duckdb_databases()").scalars()
        if fold(table.schema or "") in map(fold, names) and not self.has_schema(connection, table):
            return [f"there is no schema {table.schema}, and a database has that name: use another"]
        return super().schema_findings(connection, table)

    def origin(self, connection: Connection, table: TableName) -> Origin:
        """Read the table's comment."""
        found = catalog.listed(connection, catalog.TABLES, table)
        return Origin.of(found[0].comment if found else None)

    def table_statements(self, connection: Connection, table: TableName) -> list[str]:
        """Return the DDL of the table, its indexes and its comments."""
        name = table.quoted(connection)
        statements = _statements(connection, table, catalog.TABLES, catalog.INDEXES)
        for column, comment in connection.execute(_COMMENTS, _parameters(table)):
            what = f"COLUMN {name}.{quote(connection, column)}" if column else f"TABLE {name}"
            text = comment.replace("'", "''")
            statements.append(f"COMMENT ON {what} IS '{text}'")
        return statements

    def referrers(self, connection: Connection, table: TableName) -> list[TableName]:
        """Look in the table's schema, which a foreign key cannot leave."""
        names = connection.execute(_REFERRERS, _parameters(table)).scalars().all()
        return [TableName(name, self.schema_of(connection, table)) for name in names]

    def has_views(self, connection: Connection, table: TableName) -> bool:
        """Search the definitions."""
        views = connection.exec_driver_sql("SELECT sql FROM duckdb_views() WHERE NOT internal")
        return any(mentions(text, table) for text in views.scalars())

    def is_table(self, connection: Connection, table: TableName) -> bool:
        """Look for the table in the current database, ignoring case."""
        return bool(catalog.listed(connection, catalog.TABLES, table))

    def is_view(self, connection: Connection, table: TableName) -> bool:
        """Look for the view in the current database, ignoring case."""
        return bool(catalog.listed(connection, catalog.VIEWS, table))

    def definition(self, connection: Connection, table: TableName) -> str:
        """Return the DDL of the table and its indexes."""
        return "; ".join(sorted(_statements(connection, table, catalog.TABLES, catalog.INDEXES)))

    def columns(self, connection: Connection, table: TableName) -> dict[str, Column]:
        """Return the columns with DuckDB's own type names."""
        # DESCRIBE is faster, but does not show which columns are generated.
        if any("GENERATED" not in each for each in _statements(connection, table, catalog.TABLES)):
            described = execute(connection, f"DESCRIBE {table.quoted(connection)}").all()
            rows = [(e.column_name, e.column_type, e.null == "YES", e.default) for e in described]
        else:
            rows = [*map(tuple, connection.execute(_COLUMNS, _parameters(table)))]
        return {
            fold(name): Column(
                name=name,
                type=kind,
                optional=nullable or default is not None,
                generated=default is not None and not _is_writable(connection, table, name),
                serial=str(default).startswith("nextval("),
                refuses_null=not nullable,
            )
            for name, kind, nullable, default in rows
        }

    def unique_keys(self, connection: Connection, table: TableName) -> list[list[str]]:
        """Return primary keys, unique constraints and unique indexes on plain columns."""
        constraints = catalog.listed(connection, catalog.CONSTRAINTS, table)
        keys = [each.names for each in constraints if each.kind in ("PRIMARY KEY", "UNIQUE")]
        # DuckDB reports an index only as text. ON CONFLICT would mistake an index on lower(word)
        # for one on word, so only plain column names count.
        for index in catalog.listed(connection, catalog.INDEXES, table):
            names = index.expressions[1:-1].split(", ")
            keys += [names] if index.is_unique and all(map(_PLAIN.fullmatch, names)) else []
        return keys

    def primary_key(self, connection: Connection, table: TableName) -> list[str]:
        """Look among the constraints."""
        constraints = catalog.listed(connection, catalog.CONSTRAINTS, table)
        return next((each.names for each in constraints if each.kind == "PRIMARY KEY"), [])

    def inexact_keys(
        self, connection: Connection, table: TableName, columns: Sequence[str]
    ) -> list[str]:
        """Probe the collation of each string column."""
        there = self.columns(connection, table)
        texts = [name for name in columns if there[fold(name)].type == "VARCHAR"]
        return [column for column in texts if _is_inexact(connection, table, column)]

    # Types

    placeholder_type = duckdb_types.PLACEHOLDER
    column_types = staticmethod(duckdb_types.column_types)
    arrow_type = staticmethod(duckdb_types.arrow_type)
    own_type = staticmethod(duckdb_types.own_type)
    fits = staticmethod(duckdb_types.fits)
    sum_type = staticmethod(duckdb_types.sum_type)
    sum_sql = staticmethod(duckdb_types.sum_sql)
    bad_value = staticmethod(duckdb_types.bad_value)

    def form(self, column: Column | None) -> Form:
        """Return DuckDB's habits, which are the same for every column."""
        return Form("duckdb")

    def key_types(self, kinds: Mapping[str, str]) -> Mapping[str, str]:
        """Keep an interval as its text, since DuckDB cannot index it."""
        return {name: "VARCHAR" if kind == "INTERVAL" else kind for name, kind in kinds.items()}

    def has_order(self, kind: str) -> bool:
        """Exclude maps, which have no order in Spark either."""
        return "MAP(" not in kind

    def cast_sql(self, value: str, kind: str, column: Column) -> str:
        """Parse UUIDs before rows are grouped, so that two spellings are one key."""
        return duckdb_types.cast_sql(value, kind, column.type)

    def widening_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Make the table again if an index is in the way of ALTER TABLE."""
        altering = super().widening_statements(connection, table, column, kind)
        keyed = {fold(name) for key in self.unique_keys(connection, table) for name in key}
        has_index = catalog.listed(connection, catalog.INDEXES, table)
        if not (has_index or fold(column.name) in keyed):
            return altering
        value = widened_sql(connection, column, kind)
        return self._with_type(connection, table, column, kind, value) or altering

    def replacing_statements(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> list[str]:
        """Make the table again, or else alter it first. ALTER TABLE brings back deleted keys."""
        altering = super().replacing_statements(connection, table, column, kind)[1:]
        if self.origin(connection, table) is Origin.OTHER:
            return altering
        return self._with_type(connection, table, column, kind, None) or altering

    def emptying_statements(self, connection: Connection, tables: Sequence[TableName]) -> list[str]:
        """Make tables again that refer to each other. Until the commit, deleted rows still do."""
        places = [self.place_of(connection, table) for table in tables]
        pairs = [
            (parent, self.place_of(connection, child))
            for parent in places
            for child in self.referrers(connection, parent)
        ]
        if any(child not in places for _, child in pairs):
            return []
        linked = [table for table in places if any(table in pair for pair in pairs)]
        drops = [f"DROP TABLE {table.quoted(connection)}" for table in reversed(linked)]
        return drops + [each for t in linked for each in self.table_statements(connection, t)]

    def order_sql(self, column: str, kind: str) -> str:
        """Compare strings by their bytes."""
        # Otherwise the column's collation would apply across windows, but not within one.
        return f'CAST({column} AS VARCHAR) COLLATE "binary"' if kind == "VARCHAR" else column

    def merge_statements(self, merge: Merge) -> list[str]:
        """Give known keys their stored ids, since defaults are computed before conflicts."""
        if merge.only_updates:
            # ON CONFLICT would bring all columns of the rows into memory.
            updates = ", ".join(map(" = ".join, merge.updates("target", "given").items()))
            source = f"({merge.rows}) given WHERE {merge.same_key('target', 'given')}"
            return [f"UPDATE {merge.table} AS target SET {updates} FROM {source}"]
        if self._replaces_rows and merge.updates("target", "excluded"):
            # DuckDB deletes and inserts a row whose key is assigned.
            key, others = merge.key[0], merge.updates
            merge = replace(
                merge, updates=lambda old, new: {**others(old, new), key: f"{old}.{key}"}
            )
        parts = [merge.with_stored_ids(), merge.of_new_keys()] if merge.serials else [merge]
        return [statement for part in parts for statement in Database.merge_statements(self, part)]

    def read_sql(self, column: str, kind: pyarrow.DataType, stored: str) -> str:
        """Print the values that have arrived as text."""
        return duckdb_types.text_sql(column, stored) if all(map(is_text, leaves(kind))) else column

    def read_pieces(
        self, connection: Connection, query: str, size: int = ROWS_PER_PIECE
    ) -> Generator[Sequence[Any], None, None]:
        """Fetch Arrow. As Python values, instants need pytz and nanoseconds are lost."""
        driver: Any = connection.connection.driver_connection
        return (batch.columns for batch in driver.execute(query).to_arrow_reader(size))

    # Following a source's migrations

    converted_sql = staticmethod(duckdb_types.converted_sql)

    @contextmanager
    def sole_migration(self, connection: Connection, name: str) -> Iterator[None]:
        """Exclude this process's other drivers. The open file excludes all others."""
        with _migration_turn:
            self.end_step(connection)
            yield
            self.end_step(connection)

    def end_step(self, connection: Connection) -> None:
        """DuckDB 1.5 cannot commit a transaction that alters a table after updating it."""
        _before_checkpoint(connection)
        connection.exec_driver_sql("COMMIT")
        connection.exec_driver_sql("BEGIN TRANSACTION")

    def renaming_statements(
        self, connection: Connection, table: TableName, names: Mapping[str, str]
    ) -> list[str]:
        """Make the table again without its indexes. DuckDB 1.5 crashes on DROP INDEX and ALTER."""
        renaming = super().renaming_statements(connection, table, names)
        if not (indexes := _statements(connection, table, catalog.INDEXES)):
            return renaming
        quoted = {fold(old): quote(connection, new) for old, new in names.items()}
        bare = [e for e in self._rebuilt(connection, table, lambda _: None, {}) if e not in indexes]
        return bare and [*bare, *renaming, *(renamed_index(each, quoted) for each in indexes)]

    @contextmanager
    def unconvertible(
        self, connection: Connection, table: TableName, column: Column, kind: str
    ) -> Iterator[str]:
        """Try each value there and back."""
        name = quote(connection, column.name)
        back = self.converted_sql(self.converted_sql(name, column.type, kind), kind, column.type)
        yield f"CAST({back} AS VARCHAR) IS DISTINCT FROM CAST({name} AS VARCHAR)"

    # Loading rows

    def parts(self, rows: pyarrow.Table, most: int) -> list[pyarrow.Table]:
        """Also cut by bytes, since a statement holds its rows several times."""
        parts = super().parts(rows, most)
        return [some for part in parts for some in slices(part, 2 * piece_bytes())]

    @contextmanager
    def relation(self, connection: Connection, rows: pyarrow.Table) -> Iterator[str]:
        """Register the Arrow table. DuckDB keeps a large one until the transaction ends."""
        driver: Any = connection.connection.driver_connection
        self._limit.adjust(driver)
        if rows.num_rows <= _ROWS_IN_PLACE_MAX:
            with _in_place(connection, rows.schema).filled(rows):
                yield RELATION
            return
        connection.info.pop(_IN_PLACE, None)
        driver.register(RELATION, rows)
        try:
            yield RELATION
        finally:
            driver.unregister(RELATION)

    def append(self, connection: Connection, rows: pyarrow.Table, table: str) -> None:
        """Insert all rows with one INSERT … SELECT."""
        names = ", ".join(quote(connection, name) for name in rows.schema.names)
        with self.relation(connection, rows) as source:
            connection.exec_driver_sql(
                f"INSERT INTO {table} ({names}) SELECT {names} FROM {source}"
            )


# ----------------------------------------------------------------------------
# Files, settings and transactions

_HOLDER = re.compile(r"[Cc]onflicting lock is held in (?:(.*?) \()?PID (\d+)")
_LOCKED = re.compile(r"Could not set lock.*(is held|is already held|temporarily unavailable)")
# DuckDB's names for a database that is a service.
_REMOTE = ("md:", "motherduck:")
_FACTS = sql.text(
    "SELECT current_setting('default_collation'), readonly FROM duckdb_databases()"
    " WHERE database_name = current_database()"
)
_OTHER_SETTINGS = "with a different configuration"
# Stands for the id of an aborted transaction, which answers no query.
_ABORTED = -1

# DuckDB keeps what a checkpoint has read, up to its own limit: 580 MB for 10 million rows. With
# this limit it took 280 MB and the same time.
_CHECKPOINT_MIB = 192
# These last until the sink disconnects, which it does after a large window.
_SPARING = (
    "SET write_buffer_row_group_count = 1; SET allocator_flush_threshold = '16MB';"
    " SET allocator_bulk_deallocation_flush_threshold = '16MB'"
)
# Updated values stay in memory until the commit. Inserted rows do not, but their keys do. So wider
# rows than this are deleted and inserted where that is safe.
_UPDATED_BYTES_MAX = 200


def _transaction_id(driver: Any) -> int | None:
    """Return the current transaction id, _ABORTED, or None if the connection is closed."""
    import duckdb

    try:
        return int(driver.execute("SELECT txid_current()").fetchall()[0][0])
    except duckdb.TransactionException:
        return _ABORTED
    except duckdb.Error:
        return None


def _ends_transaction(driver: Any, text: str) -> bool:
    import duckdb

    try:
        statements = driver.extract_statements(text)
    except duckdb.Error:
        return False  # the database says what is wrong with it
    return any(each.type == duckdb.StatementType.TRANSACTION for each in statements)


@contextmanager
def _creating_in(folder: Path) -> Iterator[None]:
    """Exclude other sinks, so that none mistakes the WAL of a new database for a leftover."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        with suppress(OSError):  # Some network file systems cannot lock a folder.
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _set_leftovers_aside(database: Path) -> None:
    """Keep DuckDB from replaying the WAL of a missing database into a new one.

    The files are not deleted, because a database that was only moved still needs them.
    """
    mark = f"orphaned-{uuid4().hex[:8]}"
    for suffix in ("wal", "wal.checkpoint", "wal.recovery", "doublewrite"):
        leftover = Path(f"{database}.{suffix}")
        if leftover.is_file():
            aside = leftover.rename(f"{leftover}.{mark}")
            sync_folder(database.parent)
            logger.warning("Renamed %s to %s, because its database is gone.", leftover, aside.name)


def _link(source: Path, target: Path) -> None:
    try:
        os.link(source, target)
    except FileExistsError:
        raise
    except OSError:
        # A file system without hard links. Two drivers that begin at once may both be here: the
        # file that loses is empty.
        if not target.exists():
            source.rename(target)


# ----------------------------------------------------------------------------
# Catalog queries
#
# SQLAlchemy's Inspector does not fit DuckDB. It matches schema names case-sensitively and across
# attached databases, hides schemas named pg_*, renames types and misses generated columns.


def _same_name(one: str, other: str) -> str:
    """Return SQL that compares names as `fold` does. lower() would also equate É and é."""
    letters = f"'{ascii_uppercase}', '{ascii_lowercase}'"
    return f"translate({one}, {letters}) = translate({other}, {letters})"


_IN_SCHEMA = " WHERE database_name = current_database() AND " + _same_name(
    "schema_name", "coalesce(:schema, current_schema())"
)
_HERE = f"{_IN_SCHEMA} AND {_same_name('table_name', ':name')}"
_SCHEMA = sql.text(f"SELECT count(*) FROM duckdb_schemas(){_IN_SCHEMA}")
_SCHEMAS_WITH = sql.text(
    "SELECT schema_name FROM duckdb_tables() WHERE database_name = current_database()"
    f" AND {_same_name('table_name', ':name')}"
)
_COLUMNS = sql.text(
    f"SELECT column_name, data_type, is_nullable, column_default FROM duckdb_columns(){_HERE}"
)
_COMMENTS = sql.text(
    f"SELECT NULL, comment FROM duckdb_tables(){_HERE} AND comment IS NOT NULL UNION ALL"
    f" SELECT column_name, comment FROM duckdb_columns(){_HERE} AND comment IS NOT NULL"
)
_REFERRERS = sql.text(
    "SELECT DISTINCT table_name FROM duckdb_constraints()"
    + _HERE.replace("table_name", "referenced_table")
)
# A foreign key forbids deleting a row to insert it again. After a kill, DuckDB 1.5 would lose such
# a row from an index of CREATE INDEX.
_NEEDS_UPDATE = sql.text(
    f"SELECT 1 FROM duckdb_indexes(){_HERE} UNION ALL SELECT 1 FROM duckdb_constraints()"
    + _HERE.replace("table_name", "referenced_table")
)
_PLAIN = re.compile(r"\w+")
# Pairs of different strings. Comparing them reveals an inexact collation, whatever its name.
_PAIRS = (("a", "A"), ("a", "á"), ("é", "e\u0301"), ("a", "a "))


def _before_checkpoint(connection: Connection) -> None:
    """Do what the engine does before its own commits, so that a kill cannot tear the file."""
    if (copy := doublewrite_of(connection.engine)) is not None:
        copy.keep(connection.connection.driver_connection)


def _statements(connection: Connection, table: TableName, *lists: str) -> list[str]:
    return [row.sql for each in lists for row in catalog.listed(connection, each, table)]


def _is_inexact(connection: Connection, table: TableName, column: str) -> bool:
    # A NULL that carries the column's collation.
    nothing = f"(SELECT {quote(connection, column)} FROM {table.quoted(connection)} WHERE false)"
    equal = " OR ".join(f"coalesce({nothing}, '{one}') = '{other}'" for one, other in _PAIRS)
    answer: Any = connection.exec_driver_sql(f"SELECT {equal}").scalar()
    return bool(answer)


def _is_writable(connection: Connection, table: TableName, column: str) -> bool:
    """Return whether the column accepts an INSERT. A failed EXPLAIN aborts no transaction."""
    name = quote(connection, column)
    insert = f"INSERT INTO {table.quoted(connection)} ({name}) SELECT NULL WHERE false"
    try:
        connection.exec_driver_sql(f"EXPLAIN {insert}")
    except sql.exc.ProgrammingError:
        return False
    return True


def _parameters(table: TableName) -> dict[str, str | None]:
    return {"name": table.name, "schema": table.schema}


# ----------------------------------------------------------------------------
# Loading rows
#
# DuckDB reads Arrow at 6.7 million rows/s, compared with 58,000 through executemany.

# Registering and unregistering rows takes 0.9 ms, a fifth of a small window's statement, so small
# windows reuse one registration. Large tables are faster when registered directly.
_ROWS_IN_PLACE_MAX = 10_000
_IN_PLACE = "windowed_rows_in_place"


class _InPlace:
    """An Arrow stream that stays registered with DuckDB while its rows are replaced."""

    def __init__(self, schema: pyarrow.Schema) -> None:
        self.schema = schema
        self._rows: pyarrow.Table | None = None

    @contextmanager
    def filled(self, rows: pyarrow.Table) -> Iterator[None]:
        """Serve these rows inside the block."""
        self._rows = rows
        try:
            yield
        finally:
            self._rows = None

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        # Asked outside of `filled` it is empty.
        rows = self.schema.empty_table() if self._rows is None else self._rows
        return rows.__arrow_c_stream__(requested_schema)


def _in_place(connection: Connection, schema: pyarrow.Schema) -> _InPlace:
    """Return the connection's registered stream. A rollback undoes the registration."""
    known: _InPlace | None = connection.info.get(_IN_PLACE)
    if known is None or not known.schema.equals(schema, check_metadata=True):
        driver: Any = connection.connection.driver_connection
        known = _InPlace(schema)
        driver.register(RELATION, known)
        if not event.contains(connection, "rollback", _forget):
            event.listen(connection, "rollback", _forget)
        connection.info[_IN_PLACE] = known
    return known


def _drop_statement(context: sql.ExceptionContext) -> None:
    """Where a value is at fault, the SQL that DuckDB quotes says nothing to the user."""
    cause = context.original_exception
    if str(cause).startswith("Conversion Error"):
        cause.args = (re.sub(r"\s*\nLINE \d+: .*\n *\^\s*\Z", "", str(cause)),)


def _forget(connection: Connection) -> None:
    connection.info.pop(_IN_PLACE, None)
