"""DuckDB: one file, one process at a time; Arrow in, as it is."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4
from weakref import WeakKeyDictionary

import pyarrow
import pyarrow.types as arrow
import sqlalchemy as sql
from sqlalchemy import event
from sqlalchemy.exc import DBAPIError

from jdbc_sink.databases.common import (
    Column,
    TableName,
    broken_text,
    findings_by_column,
    first_beyond,
    first_failing,
    leaves,
    maps,
    opaque_type,
    per_second,
    process_name,
    quote,
    repeated_key,
    shown_value,
)
from jdbc_sink.databases.duckdb_recovery import Doublewrite, sync_folder
from jdbc_sink.errors import TransactionOpen
from jdbc_sink.modes import Guard
from jdbc_sink.staging import Spool
from windowlog.access.urls import engine_for_file, misread_url_error

if TYPE_CHECKING:
    from sqlalchemy import Connection, Engine

    from jdbc_sink.staging import Rows


# ----------------------------------------------------------------------------
# Engines for DuckDB: from a URL, an engine or one's own duckdb connection.

_COPIES: WeakKeyDictionary[Engine, Doublewrite] = WeakKeyDictionary()
# How such a file begins.
_SQLITE = b"SQLite format 3\0"


def engine_for(given: Any, *, by_url: bool) -> tuple[Engine, bool]:
    """The engine to use, and whether its database must outlive our connections: what is in memory
    is gone with the last one."""
    if is_own_connection(given):
        return _beside(given), True
    if by_url:
        return (_beside(_memory()), True) if _is_memory(given) else (_plain(given), False)
    if given.url.host:
        raise misread_url_error(str(given.url), str(given.url).replace("://", ":///", 1))
    if _is_memory(given):
        return _beside(_driver_connection(given)), True
    return _guarded(given), False


def copy_beside(engine: Engine) -> Doublewrite | None:
    """What keeps the copy for the engine's file; None if there is no file."""
    return _COPIES.get(engine)


def refuse_open_transaction(own: Any, sink: str) -> None:
    """TransactionOpen if the user's own connection is inside a transaction: it would not see ours,
    or block it."""
    if own is None or not is_own_connection(own):
        return
    import duckdb

    # `begin` would tell as well, and abort the user's transaction. Outside one each statement has
    # its own id.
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


def _is_memory(engine: Engine) -> bool:
    return (engine.url.database or ":memory:").startswith(":memory:")


def is_own_connection(value: Any) -> bool:
    """Is it an open duckdb connection?"""
    # Nobody can hold one without having imported it.
    duckdb = sys.modules.get("duckdb")
    return duckdb is not None and isinstance(value, duckdb.DuckDBPyConnection)


def _memory() -> Any:
    import duckdb

    return duckdb.connect(":memory:")


def _driver_connection(engine: Engine) -> Any:
    # Held on to: whatever the engine's pool does, the database stays as long as the sink.
    with engine.connect() as connection:
        return connection.connection.driver_connection


def _plain(engine: Engine) -> Engine:
    """The same database, opened as `duckdb.connect(FILE)` opens it.

    DuckDB lets one process open a file several times only with equal settings, and the dialect
    adds a setting of its own: a reader beside the sink would be refused, or the sink beside it."""
    import duckdb

    name = engine.url.database
    if name is None or _is_service(name):
        return _guarded(engine)
    engine = engine_for_file(engine, str(Path(name).expanduser()))  # as DuckDB does
    if engine.url.query:
        return _guarded(engine)  # settings of the user's
    name = str(engine.url.database)

    def connect() -> Any:
        _refuse_sqlite(name)
        # The engine's own events do not come where it has a creator.
        with copy.opening():
            return duckdb.connect(name)

    copy = Doublewrite(Path(name))
    return _guarded(_connected_by(connect, engine.url), copy)


def _guarded(engine: Engine, copy: Doublewrite | None = None) -> Engine:
    """The engine, which keeps what its checkpoints write over: see Doublewrite."""
    name = engine.url.database
    if engine in _COPIES or name is None or _is_service(name):
        return engine
    copy = _COPIES[engine] = copy or Doublewrite(Path(name))
    sql.event.listen(engine, "do_connect", lambda *_: copy.mend())
    sql.event.listen(engine, "commit", lambda held: copy.keep(held.connection.driver_connection))
    sql.event.listen(engine, "close", lambda driver, _: copy.keep_for_close(driver))
    sql.event.listen(engine, "close_detached", copy.keep_for_close)
    return engine


def _is_service(name: str) -> bool:
    # A single letter is a drive to DuckDB, and so no more than a part of a path.
    return ":" in name.partition("/")[0][2:]


def _refuse_sqlite(name: str) -> None:
    # DuckDB would load an extension, from the net if need be, and write into the file: without its
    # own types, and without ON CONFLICT.
    with suppress(OSError), open(name, "rb") as file:
        if file.read(len(_SQLITE)) == _SQLITE:
            raise ValueError("it is a SQLite database")


def _beside(connection: Any) -> Engine:
    """An engine whose connections stand beside `connection`: the same database and schema,
    transactions of their own."""
    place: list[str] = []

    def connect() -> Any:
        beside = connection.duplicate()
        if not place:
            # A duplicate starts in the first database's main schema: where USE led, it must be
            # told. Asked once: a later USE of the user's does not move the target.
            where = connection.execute("SELECT current_database(), current_schema()").fetchall()
            place.append(".".join('"' + name.replace('"', '""') + '"' for name in where[0]))
        beside.execute(f"USE {place[0]}")
        return beside

    return _connected_by(connect, "duckdb:///:memory:")


def _connected_by(connect: Callable[[], Any], url: Any) -> Engine:
    import sqlalchemy
    from duckdb_sqlalchemy import ConnectionWrapper
    from sqlalchemy.pool import NullPool

    return sqlalchemy.create_engine(
        url, creator=lambda: ConnectionWrapper(connect()), poolclass=NullPool
    )


# ----------------------------------------------------------------------------
# Where a DuckDB database is: files made whole or not at all, and why one cannot be opened, in
# words.

_HOLDER = re.compile(r"[Cc]onflicting lock is held in (.*?)(?: \(PID (\d+)\))")
# DuckDB's names for a database that is a service.
_REMOTE = ("md:", "motherduck:")
_FACTS = sql.text(
    "SELECT current_setting('default_collation'), readonly FROM duckdb_databases()"
    " WHERE database_name = current_database()"
)
_OTHER_SETTINGS = "with a different configuration"
# What DuckDB says -> what helps. The first that is found counts.
_REMEDIES = (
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
        "replaying WAL",
        "Its FILE.wal is damaged: restore both files from one backup.",
    ),
    ("version number", "Another version of duckdb wrote it. Install that version or a newer one."),
)
# In place of a transaction's id: after an error it answers no question, and keeps nothing.
_ABORTED = -1
_OTHERWISE = "Check the URL, and that this user may read and write the file and its folder."

# DuckDB keeps what a checkpoint has read, up to its own limit: 580 MB for 10 million rows. With
# this limit it took 280 MB and the same time.
_CHECKPOINT_MIB = 192
_MIB = {"bytes": 2**-20, "KiB": 2**-10, "MiB": 1.0, "GiB": 2.0**10, "TiB": 2.0**20}


class DuckDbPlace:
    """jdbc_sink.databases.Place for DuckDB."""

    def missing(self, engine: Engine) -> bool:
        """True for a database file that is not there yet: to look into it would create it."""
        name = engine.url.database or ":memory:"
        if name.startswith(_REMOTE):
            return False
        return Path(name).parent.is_dir() and not Path(name).exists()

    def create(self, path: Path) -> None:
        """Make an empty database, whole or not at all, unless the file is there already.

        DuckDB makes the file first and fills it then: a driver that was killed in between left a
        file that no DuckDB opens any more."""
        import duckdb

        whole = path.with_name(f"{path.name}.{uuid4().hex[:8]}.new")
        try:
            duckdb.connect(str(whole)).close()
            with suppress(FileExistsError):
                _link(whole, path)
            sync_folder(path.parent)
        finally:
            whole.unlink(missing_ok=True)

    def holder(self, engine: Engine, reason: str) -> str | None:
        """Who holds the database that could not be opened for this reason; None if that is not
        why."""
        if _OTHER_SETTINGS in reason:
            return "this process itself, opened with other settings,"
        match = _HOLDER.search(reason)
        return None if match is None else process_name(int(match[2]), match[1])

    def remedy(self, reason: str) -> str:
        """What to do about a database that cannot be used for this reason."""
        found = (advice for sign, advice in _REMEDIES if sign in reason)
        return next(found, _OTHERWISE)

    def flaw(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Read-only, or a collation for everything."""
        collation, readonly = connection.execute(_FACTS).one()
        connection.rollback()
        if readonly:
            return "it is opened read-only", "Remove access_mode from its settings."
        if collation and collation.lower() != "binary":
            # Also the ledger's key is compared so: two pipelines could be taken for one.
            reason = f"its setting default_collation={collation} makes distinct keys equal"
            return (
                reason,
                "Remove that setting, and set a collation only on the columns that need one.",
            )
        return None

    def begin(self, connection: Connection, lock_wait_s: float) -> None:
        """Nothing more: every transaction may write."""

    @contextmanager
    def enclose(self, connection: Connection) -> Iterator[None]:
        """Around people's own work inside the open transaction. Ended if that ended it, or was kept
        from it: what the driver's own connection is told is only noticed afterwards."""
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

    def refuses_values(self, error: sql.exc.DBAPIError) -> bool:
        """Does this error say that it does not take the values, and not that it is unwell?"""
        return isinstance(error, sql.exc.IntegrityError | sql.exc.DataError)

    def settle(self, connection: Connection) -> None:
        """Write the checkpoint that closing would write, in little memory."""
        driver: Any = connection.connection.driver_connection
        with suppress(Exception):  # closing does it, in more memory
            limit = driver.execute("SELECT current_setting('memory_limit')").fetchall()[0][0]
            if _mib(limit) > _CHECKPOINT_MIB:
                copy = copy_beside(connection.engine)
                if copy is not None:
                    copy.keep(driver)
                try:
                    driver.execute(f"SET memory_limit = '{_CHECKPOINT_MIB}MiB'")
                    driver.execute("CHECKPOINT")
                finally:
                    driver.execute(f"SET memory_limit = '{limit}'")

    def closed(self, engine: Engine) -> None:
        """Leave nothing beside the file that is not needed."""
        copy = copy_beside(engine)
        if copy is not None:
            copy.forget()

    def lost_race(self, error: Exception) -> bool:
        """Does this error of an UPDATE say that another transaction changed the row?"""
        return "onflict" in str(error)


def _mib(size: str) -> float:
    """A size as DuckDB shows it, "1.5 GiB"."""
    number, unit = size.split()
    return float(number) * _MIB[unit]


def _transaction_id(driver: Any) -> int | None:
    """Another for each transaction, and for each statement outside of one. None: there is no
    connection any more."""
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
# What DuckDB says of a table. Names are compared as DuckDB does: without regard to case.

_HERE = (
    " WHERE lower(table_name) = lower(:name) AND database_name = current_database()"
    " AND lower(schema_name) = lower(coalesce(:schema, current_schema()))"
)
_SCHEMA = sql.text(
    "SELECT count(*) FROM duckdb_schemas() WHERE database_name = current_database()"
    " AND lower(schema_name) = lower(coalesce(:schema, current_schema()))"
)
_TABLE = sql.text(f"SELECT count(*) FROM duckdb_tables(){_HERE}")
_VIEW = sql.text(f"SELECT count(*) FROM duckdb_views(){_HERE.replace('table_name', 'view_name')}")
_COLUMNS = sql.text(
    f"SELECT column_name, data_type, is_nullable, column_default FROM duckdb_columns(){_HERE}"
)
_KEYS = sql.text(
    f"SELECT constraint_column_names FROM duckdb_constraints(){_HERE}"
    " AND constraint_type IN ('PRIMARY KEY', 'UNIQUE')"
)
_INDEXES = sql.text(f"SELECT expressions FROM duckdb_indexes(){_HERE} AND is_unique")
_DEFINITION = sql.text(
    f"SELECT sql FROM duckdb_tables(){_HERE} UNION ALL SELECT sql FROM duckdb_indexes(){_HERE}"
)
_PLAIN = re.compile(r"\w+")
# Pairs of texts that differ. A collation that takes one pair for equal says so here, whatever
# its name.
_PAIRS = (("a", "A"), ("a", "á"), ("é", "e\u0301"), ("a", "a "))


class DuckDbCatalog:
    """jdbc_sink.databases.Catalog for DuckDB."""

    shared = False

    def home(self, connection: Connection) -> str:
        """The schema of tables that are named without one."""
        return str(connection.exec_driver_sql("SELECT current_schema()").scalar())

    def has_schema(self, connection: Connection, table: TableName) -> bool:
        """Is the table's schema there?"""
        return bool(connection.execute(_SCHEMA, {"schema": table.schema}).scalar())

    def is_table(self, connection: Connection, table: TableName) -> bool:
        """Is there a table of this name?"""
        return bool(connection.execute(_TABLE, _words(table)).scalar())

    def is_view(self, connection: Connection, table: TableName) -> bool:
        """Is there a view of this name?"""
        return bool(connection.execute(_VIEW, _words(table)).scalar())

    def definition(self, connection: Connection, table: TableName) -> str:
        """What would make it and its indexes."""
        return "; ".join(sorted(connection.execute(_DEFINITION, _words(table)).scalars()))

    def columns(self, connection: Connection, table: TableName) -> dict[str, Column]:
        """Its columns, by lower-case name. Empty if there is no such table."""
        rows = connection.execute(_COLUMNS, _words(table)).all()
        return {
            name.lower(): Column(
                name=name,
                type=kind,
                optional=nullable or default is not None,
                generated=default is not None and not _takes(connection, table, name),
            )
            for name, kind, nullable, default in rows
        }

    def has_key(self, connection: Connection, table: TableName, columns: Sequence[str]) -> bool:
        """Is there a primary key, unique constraint or unique index on exactly these columns?"""
        keys = [*connection.execute(_KEYS, _words(table)).scalars()]
        # Of its indexes DuckDB says only their text. ON CONFLICT would take one on lower(word) for
        # one on word: what is not plain names is none.
        for text in connection.execute(_INDEXES, _words(table)).scalars():
            names = text[1:-1].split(", ")
            keys += [names] if all(map(_PLAIN.fullmatch, names)) else []
        wanted = {column.lower() for column in columns}
        return any({column.lower() for column in key} == wanted for key in keys)

    def blurred(
        self, connection: Connection, table: TableName, columns: Sequence[str]
    ) -> list[str]:
        """Those of these key columns whose collation makes texts equal that differ."""
        there = self.columns(connection, table)
        texts = [name for name in columns if there[name.lower()].type == "VARCHAR"]
        return [column for column in texts if _blurs(connection, table, column)]


def _blurs(connection: Connection, table: TableName, column: str) -> bool:
    # The value of no row, which has the column's collation.
    nothing = f"(SELECT {quote(connection, column)} FROM {table.quoted(connection)} WHERE false)"
    equal = " OR ".join(f"coalesce({nothing}, '{one}') = '{other}'" for one, other in _PAIRS)
    answer: Any = connection.exec_driver_sql(f"SELECT {equal}").scalar()
    return bool(answer)


def _takes(connection: Connection, table: TableName, column: str) -> bool:
    """Would DuckDB take an INSERT into this column? It is not run, and a no does no harm to the
    transaction."""
    name = quote(connection, column)
    insert = f"INSERT INTO {table.quoted(connection)} ({name}) SELECT NULL WHERE false"
    try:
        connection.exec_driver_sql(f"EXPLAIN {insert}")
    except sql.exc.ProgrammingError:
        return False
    return True


def _words(table: TableName) -> dict[str, str | None]:
    return {"name": table.name, "schema": table.schema}


# ----------------------------------------------------------------------------
# DuckDB's column types: which stores which Arrow values unchanged, which holds the values of which,
# and in which a sum has room.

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
# It takes 10 thousand million summands of so many digits to leave 128 bits.
_DECIMAL_DIGITS_SAFE = 28
# A name that is used for a moment in a database of its own.
_PROBE = "probe"


class DuckDbTypes:
    """jdbc_sink.databases.Types for DuckDB."""

    def column_types(self, schema: pyarrow.Schema) -> tuple[dict[str, str], list[str]]:
        """As DuckDB describes the Arrow columns; and those that it refuses, or would change."""
        import duckdb

        types: dict[str, str] = {}
        findings: list[str] = []
        # A database of its own: a column that cannot be described would end a transaction.
        with duckdb.connect() as scratch:
            for field in schema:
                why = _changed(field.type)
                try:
                    types[field.name] = "" if why else _described(scratch, field)
                except duckdb.Error as error:
                    why = str(error).partition("\n")[0]
                if why:
                    findings.append(
                        f"column {field.name} is {opaque_type(field.type) or field.type}: {why}"
                    )
        return types, findings

    def fits(self, source: str, target: str) -> bool:
        """Can a column of type `target` hold every value of `source` unchanged?"""
        if source == target:
            return True
        if source in _INTEGERS and target in _INTEGERS:
            bits, signed = _INTEGERS[source]
            room, minus = _INTEGERS[target]
            return room >= bits if signed == minus else minus and room > bits
        if source in _FLOATS and target in _FLOATS:
            return _FLOATS.index(source) <= _FLOATS.index(target)
        ours, theirs = _DECIMAL.fullmatch(source), _DECIMAL.fullmatch(target)
        if ours is None or theirs is None:
            return False
        whole = int(ours[1]) - int(ours[2]), int(theirs[1]) - int(theirs[2])
        return whole[0] <= whole[1] and int(ours[2]) <= int(theirs[2])

    def has_order(self, kind: str) -> bool:
        """Do values of this type compare as they do in Spark? Maps do not,
        nor do they there."""
        return "MAP(" not in kind

    def sum_type(self, summand: str) -> str | None:
        """The type of a new column that takes sums, which outgrow their summands. None for what
        cannot be added."""
        decimal = _DECIMAL.fullmatch(summand)
        if decimal is not None:
            return f"DECIMAL({_DECIMAL_DIGITS_MAX},{decimal[2]})"
        if summand in _FLOATS:
            return "DOUBLE"
        if summand in _INTEGERS:
            return "BIGINT" if self.fits(summand, "BIGINT") else summand
        return summand if summand == "INTERVAL" else None

    def total(self, column: str, kind: str) -> str:
        """SQL for the sum of a (quoted) column in one group."""
        if kind == "INTERVAL":
            # Which DuckDB only adds, and does not sum. A frame's have neither days nor months.
            return f"to_microseconds(CAST(sum(epoch_us({column})) AS BIGINT))"
        decimal = _DECIMAL.fullmatch(kind)
        if decimal is not None and int(decimal[1]) > _DECIMAL_DIGITS_SAFE:
            return _checked_total(column, int(decimal[2]))
        return f"sum({column})"

    def plus(self, old: str, new: str, kind: str) -> str:
        """SQL for the sum of two values, neither NULL."""
        return f"{old} + {new}"

    def ordered(self, column: str, kind: str) -> str:
        """SQL for a column in a form that compares as its values do."""
        # A collation of the table's column would count across windows, and not inside of them.
        return f'{column} COLLATE "binary"' if kind == "VARCHAR" else column


def _checked_total(column: str, scale: int) -> str:
    """A sum of decimals that fails where it needs more than 38 digits. DuckDB adds up in 128 bits,
    looks at those only inside one thread, and not at the digits."""
    room = f"DECIMAL({_DECIMAL_DIGITS_MAX},{scale})"
    # Far from exact, but a sum that has left 128 bits is seen: no such number is a decimal.
    fits = f"CAST(sum(CAST({column} AS DOUBLE)) / 1.5 AS {room}) IS NOT NULL"
    return f"CASE WHEN {fits} THEN sum({column}) + CAST(0 AS {room}) END"


def _changed(kind: pyarrow.DataType) -> str:
    """Why DuckDB would take this type and alter its values; empty if it would not."""
    if opaque_type(kind):
        return f"DuckDB would store the internal encoding of a {opaque_type(kind)}, so cast it"
    if arrow.is_null(kind):
        return "it has no concrete type, so cast it"
    if arrow.is_decimal(kind) and kind.scale < 0:
        return "its scale is negative, so cast it"
    if arrow.is_date64(kind):
        return "the time of day would be lost, so cast it"
    zoned = arrow.is_timestamp(kind) and kind.tz is not None
    if arrow.is_interval(kind) or ((zoned or arrow.is_duration(kind)) and kind.unit == "ns"):
        return "nanoseconds would be cut to microseconds, so cast it"
    if arrow.is_dictionary(kind):
        return _changed(kind.value_type)
    inner = (_changed(kind.field(number).type) for number in range(kind.num_fields))
    return next(filter(None, inner), "")


def _described(scratch: Any, field: pyarrow.Field) -> str:
    scratch.register(_PROBE, pyarrow.schema([field]).empty_table())
    row = scratch.execute(f"DESCRIBE SELECT * FROM {_PROBE}").fetchall()[0]
    scratch.unregister(_PROBE)
    return str(row[1])


# ----------------------------------------------------------------------------
# Values that DuckDB would take for others, or not take at all.

# DuckDB's own ends. What lies beside them stands for its infinities.
_DAYS = (-(2**31) + 2, 2**31 - 2)
_MICROSECONDS = (-9_223_372_022_400_000_000, 2**63 - 2)
_NANOSECONDS = (-9_223_286_400_000_000_000, 2**63 - 2)
_INTERVAL = (-(2**63), 2**63 - 1)
_PER_SECOND = 10**6
# A name that is used for a moment in a database of its own.


def finding(column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
    """(value, reason) of a value that would not come back; None if all do."""
    for array, _ in leaves(column):
        broken = broken_text(array)
        if broken is not None:
            return broken
        value = _outside(array)
        if value is not None:
            return value, "it is outside the range that DuckDB supports"
    for each in maps(column):
        if arrow.is_nested(each.type.value_type.field(0).type):
            return _refused(column)
        value = repeated_key(each)
        if value is not None:
            return value, "DuckDB does not allow a duplicate key in a map"
    return None


def is_bounded(kind: pyarrow.DataType) -> bool:
    """Has DuckDB fewer values than Arrow for something in this type?"""
    if arrow.is_timestamp(kind) or arrow.is_date32(kind) or arrow.is_duration(kind):
        return True
    return any(is_bounded(kind.field(number).type) for number in range(kind.num_fields))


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


def _refused(column: pyarrow.ChunkedArray) -> tuple[str, str] | None:
    """A map with a key twice: which of these are equal, DuckDB says."""
    reason = _said(column)
    if reason is None:
        return None
    row = first_failing(column, lambda part: _said(part) is not None)
    return shown_value(row[0].as_py()), _said(row) or reason


def _said(column: pyarrow.ChunkedArray) -> str | None:
    import duckdb

    with duckdb.connect() as scratch:
        scratch.register(_PROBE, pyarrow.table({"x": column}))
        try:
            scratch.execute(f"SELECT count(x) FROM {_PROBE}")
        except duckdb.Error as error:
            return str(error).partition("\n")[0]
    return None


# ----------------------------------------------------------------------------
# DuckDB takes Arrow tables as they are: 6.7 million rows/s, against 58 thousand by executemany; and
# reads a spool's Parquet files itself.

# A name in the connection's own namespace, which no user's table shares by accident.
RELATION = "windowed_rows_of_this_window"
# Options that a path could otherwise set: `a=1/` in it would add a column.
_PARQUET = "hive_partitioning = false, union_by_name = false, filename = false"
_PATTERN_CHARACTERS = frozenset("*?[")
# To make a name for rows and take it away costs 0.9 ms, a fifth of a small window's statement;
# DuckDB reads large tables faster under a name of their own.
_ROWS_IN_PLACE_MAX = 10_000
_IN_PLACE = "windowed_rows_in_place"


class DuckDbLoad:
    """jdbc_sink.databases.Load for DuckDB."""

    def findings(self, rows: Rows, *, thorough: bool = False) -> list[tuple[str, str, str]]:
        """What lies outside of DuckDB's types, one for each column. In a spool's text DuckDB looks
        itself, as fast as it reads, and says no without the column's name."""
        every = thorough or not isinstance(rows, Spool)
        columns = [field.name for field in rows.schema if every or is_bounded(field.type)]
        if isinstance(rows, Spool):
            columns = [name for name in columns if not _all_inside(rows, name)]
        return findings_by_column(rows, columns, finding)

    @contextmanager
    def relation(self, connection: Connection, rows: Rows) -> Iterator[str]:
        """The Arrow table itself, or a view of the spool's files, under a name."""
        if isinstance(rows, Spool) and _reads_itself(connection, rows):
            names = ", ".join(map(_literal, rows.paths))
            connection.info.pop(_IN_PLACE, None)
            connection.exec_driver_sql(
                f"CREATE OR REPLACE TEMP VIEW {RELATION} AS"
                f" SELECT * FROM read_parquet([{names}], {_PARQUET})"
            )
            try:
                yield RELATION
            finally:
                # Gone anyway if the transaction failed.
                with suppress(DBAPIError):
                    connection.exec_driver_sql(f"DROP VIEW {RELATION}")
            return
        if not isinstance(rows, Spool) and rows.num_rows <= _ROWS_IN_PLACE_MAX:
            with _in_place(connection, rows.schema).filled(rows):
                yield RELATION
            return
        driver: Any = connection.connection.driver_connection
        connection.info.pop(_IN_PLACE, None)
        driver.register(RELATION, _dataset(rows) if isinstance(rows, Spool) else rows)
        try:
            yield RELATION
        finally:
            driver.unregister(RELATION)

    def append(self, connection: Connection, rows: Rows, table: str) -> None:
        """One INSERT … SELECT."""
        names = ", ".join(quote(connection, name) for name in rows.schema.names)
        with self.relation(connection, rows) as source:
            connection.exec_driver_sql(
                f"INSERT INTO {table} ({names}) SELECT {names} FROM {source}"
            )


class _InPlace:
    """What DuckDB knows by a name and reads anew for each statement: rows that come and go."""

    def __init__(self, schema: pyarrow.Schema) -> None:
        self.schema = schema
        self._rows: pyarrow.Table | None = None

    @contextmanager
    def filled(self, rows: pyarrow.Table) -> Iterator[None]:
        """With these rows."""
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
    """The one of this connection, which a rollback takes its name from."""
    known: _InPlace | None = connection.info.get(_IN_PLACE)
    if known is None or not known.schema.equals(schema, check_metadata=True):
        driver: Any = connection.connection.driver_connection
        known = _InPlace(schema)
        driver.register(RELATION, known)
        if not event.contains(connection, "rollback", _forget):
            event.listen(connection, "rollback", _forget)
        connection.info[_IN_PLACE] = known
    return known


def _forget(connection: Connection) -> None:
    connection.info.pop(_IN_PLACE, None)


def _all_inside(spool: Spool, column: str) -> bool:
    """Do the files' own notes say that DuckDB has all values? Reading 10 million takes 0.4 s."""
    ends = spool.ends(column)
    return ends is not None and finding(pyarrow.chunked_array([ends])) is None


def _reads_itself(connection: Connection, spool: Spool) -> bool:
    """Will DuckDB find the values in the files that Arrow has put there?"""
    if any(_PATTERN_CHARACTERS.intersection(path) for path in spool.paths):
        return False  # it would take the name for a pattern
    if not all(map(_is_same_in_parquet, spool.schema.types)):
        return False
    access = connection.exec_driver_sql("SELECT current_setting('enable_external_access')")
    return bool(access.scalar())


def _is_same_in_parquet(kind: pyarrow.DataType) -> bool:
    """A duration is a plain number in Parquet; only Arrow's own note beside it says more."""
    if arrow.is_nested(kind):
        return all(_is_same_in_parquet(kind.field(at).type) for at in range(kind.num_fields))
    return not arrow.is_duration(kind)


def _dataset(spool: Spool) -> Any:
    from pyarrow import dataset

    return dataset.dataset(spool.paths, schema=spool.schema, format="parquet")


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


# ----------------------------------------------------------------------------
# DuckDB: one file, one process at a time; Arrow in, as it is.


class DuckDb:
    """jdbc_sink.databases.Database for DuckDB."""

    name = "DuckDB"

    def __init__(self) -> None:
        self.place = DuckDbPlace()
        self.catalog = DuckDbCatalog()
        self.types = DuckDbTypes()
        self.load = DuckDbLoad()

    def engine(self, given: Any, *, by_url: bool = False) -> tuple[Engine, bool]:
        """See jdbc_sink.databases.Database."""
        return engine_for(given, by_url=by_url)

    def refuse_open_transaction(self, own: Any, sink: str) -> None:
        """See jdbc_sink.databases.Database."""
        refuse_open_transaction(own, sink)
