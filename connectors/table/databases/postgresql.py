"""PostgreSQL, which shows its open transactions and sends rows quickly with COPY."""

from __future__ import annotations

import operator
import selectors
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from datetime import UTC, datetime, timedelta
from functools import partial
from types import SimpleNamespace
from typing import Any

import pyarrow
import pyarrow.csv
import pyarrow.types as arrow
import sqlalchemy as sql

from connectors.table.databases.base import Source
from connectors.table.databases.parts.checks import Checks
from connectors.table.databases.parts.clock import Clock, Transactions
from connectors.table.databases.parts.columns import Columns, schema_of
from connectors.table.databases.parts.errors import WAITING, Errors
from connectors.table.databases.parts.fetcher import PIECE_BYTES, Add, Fetcher
from connectors.table.databases.parts.session import Session
from connectors.table.databases.parts.statements import Expression, Statements
from connectors.table.databases.postgresql_catalog import (
    Secured,
    find_secured_tables,
    list_transactions,
    outdates_snapshot,
    read_setters,
)
from connectors.table.errors import CachedSequence, HiddenRows
from connectors.table.settings import Value
from windowlog.access.sql.databases.catalog import Select
from windowlog.access.sql.databases.postgresql.catalog import PostgreSqlCatalog
from windowlog.access.sql.databases.postgresql.types import PostgreSqlTypes
from windowlog.access.sql.databases.types import ResultColumn
from windowlog.access.threads import ThreadPool
from windowlog.errors import KitWarning
from windowlog.retry import Backoff
from windowlog.rows.postgresql_texts import decoded
from windowlog.rows.unfit import table_of

# These last for one transaction, so they also work behind pgbouncer.
_SETTINGS = sql.text(
    "SELECT set_config('TimeZone', 'UTC', true), set_config('DateStyle', 'ISO', true),"
    " set_config('extra_float_digits', '3', true), set_config('bytea_output', 'hex', true),"
    " set_config('lock_timeout', :wait_ms, true)"
)
# In the style sql_standard, a server with another style would read some intervals differently.
_INTERVALS = sql.text("SET LOCAL IntervalStyle = postgres")
_SET_BACK = sql.text(
    "SELECT extract(timezone FROM now()) - extract(timezone FROM now() + interval '61 minutes')"
)
# Each piece begins with a line that is skipped, or Arrow would drop a value's byte order mark.
_FIRST_LINE = b"-\n"
_BYTES = pyarrow.binary()
_Parse = Callable[[bytearray], None]
_SIGNS = {"<": operator.lt, "<=": operator.le, ">=": operator.ge, ">": operator.gt}


class PostgreSqlSession(Session):
    """Applies its settings for one transaction at a time."""

    snapshot_level = "REPEATABLE READ"

    def set_up(self, connection: sql.Connection) -> None:
        """Use transactions, whatever the engine says. Refuse a standby without `lag_s`."""
        connection.execution_options(isolation_level="READ COMMITTED")
        is_standby = connection.exec_driver_sql("SELECT pg_is_in_recovery()").scalar()
        if is_standby and self._settings.lag_s is None:
            error = Errors(self._settings, self.link).unsuitable(
                "the server is a standby, which cannot see the primary's open transactions",
                "Read from the primary, or pass lag_s= with the seconds that the longest writing"
                " transaction and the replication may take together.",
            )
            raise error.fixed_by(WAITING)

    def begin(self, connection: sql.Connection) -> None:
        """Fix how values are printed, and how long a lock is waited for."""
        fix_settings(connection, self._settings.lock_wait_s, declares=self.declares)

    def outdates_snapshot(self, connection: sql.Connection) -> bool:
        """A table that was truncated or rewritten looks empty to an older snapshot."""
        return outdates_snapshot(connection)


class PostgreSqlStatements(Statements):
    """Lets the server parse and compare the values of a position."""

    binds_text = True

    def parameter(self, column: ResultColumn, value: Value) -> Expression:
        """Pass text without a type, which the server reads in the column's type."""
        text = rf"\x{value}" if arrow.is_binary(column.type) else str(value)
        return sql.bindparam(None, text, type_=_Untyped())

    def comparison(
        self, sign: str, left: Sequence[Expression], right: Sequence[Expression]
    ) -> Expression:
        """Compare rows, which an index answers even if millions of rows share a cursor."""
        condition: Expression = _SIGNS[sign](sql.tuple_(*left), sql.tuple_(*right))
        return condition


class PostgreSqlColumns(Columns):
    """Also notes the sequences of the cursor that cache their values."""

    cached_sequences: Sequence[str] = ()

    def find_setters(self, connection: sql.Connection, cursor: str) -> str:
        """Follow the column to its table, also through a query or a view."""
        setters, self.cached_sequences = read_setters(connection, self._statements.select([cursor]))
        return setters


class PostgreSqlFetcher(Fetcher):
    """Fetches rows with COPY."""

    def fetch(
        self, connection: sql.Connection, select: Select, columns: Sequence[ResultColumn], add: Add
    ) -> None:
        """Have the server send CSV, and let Arrow parse it."""
        parsing: list[Future[pyarrow.Table]] = []

        def parse(piece: bytearray) -> None:
            # The server is the slowest part, so it must not wait while a piece is parsed.
            parsing.append(parser.submit(self._parse_csv, memoryview(piece), columns))
            if len(parsing) > 2:
                add(parsing.pop(0).result())

        with ThreadPool(1) as parser:
            if connection.dialect.driver == "psycopg2":
                _copy_psycopg2(*_prepare_copy(connection, select), parse)
            else:
                for piece in _copy_psycopg(*_prepare_copy(connection, select)):
                    parse(piece)
        for future in parsing:
            add(future.result())

    @property
    def streams(self) -> bool:
        """psycopg2 cannot pause a COPY."""
        return self._session.reads_ahead and self._session.link.engine.driver == "psycopg"

    def stream(
        self, connection: sql.Connection, select: Select, columns: Sequence[ResultColumn]
    ) -> Iterator[pyarrow.Table]:
        """Parse each piece while the next one arrives."""
        pieces = (memoryview(piece) for piece in _copy_psycopg(*_prepare_copy(connection, select)))
        with ThreadPool(1) as parser:
            yield from parser.map_ahead(partial(self._parse_csv, columns=columns), pieces, 2)

    def _parse_csv(self, data: memoryview, columns: Sequence[ResultColumn]) -> pyarrow.Table:
        if len(data) == len(_FIRST_LINE):
            return schema_of(columns).empty_table()
        kinds = [_BYTES if _is_encoded(column.type) else column.type for column in columns]
        try:
            rows = _read_csv(data, kinds)
        except pyarrow.ArrowInvalid:
            # Some value is special, such as infinity.
            rows = _read_csv(data, [_BYTES] * len(columns))
        arrays = [
            decoded(array, column.type) if array.type == _BYTES else array
            for column, array in zip(columns, rows.columns, strict=True)
        ]
        return table_of(arrays, schema_of(columns))


class PostgreSqlChecks(Checks):
    """Warns of cached sequences and row-level security."""

    _columns: PostgreSqlColumns
    _secured: Sequence[Secured] = ()

    def doubts(self) -> list[KitWarning]:
        """Report a cached sequence and row-level security. Refuse a table that shows no row."""
        # The table may have had its first update.
        self._columns.setters = self._session.read(
            partial(self._columns.find_setters, cursor=self._columns.order[0])
        )
        return [
            *self.hidden_rows(self._columns.order[0]),
            *map(self._cached_sequence_warning, self._columns.cached_sequences),
        ]

    def hidden_rows(self, column: str) -> list[KitWarning]:
        """Report row-level security. Refuse a table that shows no row."""
        select = self._statements.select([column])
        self._secured = self._session.read(
            lambda connection: find_secured_tables(connection, select, self._secured)
        )
        return list(map(self._hidden_rows_warning, self._secured))

    def _hidden_rows_warning(self, secured: Secured) -> KitWarning:
        remedy = (
            "Read with a role that has BYPASSRLS, or remove restrictive policies and allow it, and"
            " the owner of a view, all rows: CREATE POLICY read_all ON"
            f" {secured.table} FOR SELECT TO {secured.role} USING (true)"
        )
        if secured.hides_all and self._settings.table is not None:
            reason = f"row-level security hides every row from role {secured.role}"
            raise self._session.link.unreadable(f"read {self._settings.source}", reason, remedy)
        later = ", and once the position has passed them, only a reset reads them"
        name = self._session.link.input
        return HiddenRows(
            f"Input {name}: row-level security on {secured.table} may hide rows from"
            f" role {secured.role}. They are not read{later if self._settings.cursor else ''}."
            f" {remedy}"
        )

    def _cached_sequence_warning(self, sequence: str) -> KitWarning:
        name = self._session.link.input
        return CachedSequence(
            f"Input {name}: {self._columns.order[0]} of {self._settings.source} comes from"
            f" sequence {sequence}, of which each session caches several values. A later row can"
            f" get a lower value, and is then not read. Run: ALTER SEQUENCE {sequence} CACHE 1"
        )


class PostgreSqlClock(Clock):
    """Reads the server's time, and the open transactions of other sessions."""

    # A session reads the clock for now() a moment before its transaction shows in pg_locks.
    margin_s = 0.1

    def now(self, connection: sql.Connection, kind: pyarrow.DataType) -> datetime:
        """Read the clock in the session's own zone, in which a column's default is stored."""
        clock = "clock_timestamp() AT TIME ZONE 'UTC'" if kind.tz else "clock_timestamp()"
        select = f"SELECT to_char({clock}, 'YYYY-MM-DD HH24:MI:SS.US')"
        moment = datetime.fromisoformat(connection.exec_driver_sql(select).scalar_one())
        return moment.replace(tzinfo=UTC) if kind.tz else moment

    def set_back(self) -> timedelta:
        """Compare the offsets of the session's zone."""
        seconds = self._session.link.run(
            "read the clock", lambda connection: connection.execute(_SET_BACK).scalar_one()
        )
        return timedelta(seconds=max(0, int(seconds)))

    def open_transactions(self) -> Transactions:
        """Leave out those that have written nothing, unless they could write their now() later."""
        may_be_now = arrow.is_timestamp(self._columns.by_name[self._columns.order[0]].type)
        if self._columns.setters:
            # Any function of the user's may call now().
            may_be_now = (
                self._columns.is_set_by_clock or "nextval" not in self._columns.setters.lower()
            )
        lag_s = self._settings.lag_s or 0
        look = partial(list_transactions, with_readers=may_be_now, lag_s=lag_s)
        return self._session.link.run("list the open transactions", look)


class PostgreSql(Source):
    """A table or query in PostgreSQL, through psycopg or psycopg2."""

    needs_lag = False
    types_class = PostgreSqlTypes
    catalog_class = PostgreSqlCatalog
    session_class = PostgreSqlSession
    statements_class = PostgreSqlStatements
    columns_class = PostgreSqlColumns
    fetcher_class = PostgreSqlFetcher
    checks_class = PostgreSqlChecks
    clock_class = PostgreSqlClock


def fix_settings(connection: sql.Connection, lock_wait_s: float, *, declares: bool) -> None:
    """Fix how values are printed in this transaction, and how long a lock is waited for."""
    wait_ms = min(max(1, int(Backoff(lock_wait_s).timeout_s * 1000)), 2**31 - 1)
    connection.execute(_SETTINGS, {"wait_ms": str(wait_ms)})
    if declares:
        connection.execute(_INTERVALS)


def sent_encoding(driver: Any) -> str:
    """Return the encoding in which to ask this connection's server for values.

    SQL_ASCII stores any bytes. Asked for UTF-8, the server would fail on the first that are not.
    """
    is_raw = driver.info.parameter_status("server_encoding") == "SQL_ASCII"
    return "SQL_ASCII" if is_raw else "UTF8"


class _Untyped(sql.types.UserDefinedType[str]):
    """Keeps SQLAlchemy from guessing a parameter's type and adding a cast."""

    cache_ok = True


def _prepare_copy(connection: sql.Connection, select: Select) -> tuple[Any, str, object]:
    """Return the driver's connection, the COPY statement and its parameters."""
    compiled = select.compile(connection)
    driver: Any = connection.connection.driver_connection
    statement = f"COPY ({compiled}) TO STDOUT (FORMAT csv, ENCODING '{sent_encoding(driver)}')"
    return driver, statement, compiled.params


def _copy_psycopg(driver: Any, statement: str, values: object) -> Iterator[bytearray]:
    """Yield pieces of whole rows. psycopg's own loop costs several times as much per row."""
    import psycopg

    line = driver.pgconn
    text = psycopg.ClientCursor(driver).mogrify(statement, values)  # type: ignore[arg-type]
    result = line.exec_(text.encode(driver.info.encoding))
    piece = bytearray(_FIRST_LINE)
    take = line.get_copy_data
    with selectors.DefaultSelector() as socket:
        socket.register(line.socket, selectors.EVENT_READ)
        while result.status == psycopg.pq.ExecStatus.COPY_OUT:
            size, row = take(1)
            while size > 0:
                piece += row
                size, row = take(1)
            if size < 0:
                result = line.get_result()
            elif len(piece) >= PIECE_BYTES:
                yield piece
                piece = bytearray(_FIRST_LINE)
            else:
                socket.select()
                line.consume_input()
    if result.status != psycopg.pq.ExecStatus.COMMAND_OK:
        error = psycopg.errors.error_from_result(result, driver.info.encoding)
        raise error if error.sqlstate else psycopg.OperationalError(str(error))
    while line.get_result() is not None:
        pass
    yield piece


def _copy_psycopg2(driver: Any, statement: str, values: object, parse: _Parse) -> None:
    piece = bytearray(_FIRST_LINE)

    def write(row: bytes) -> None:
        nonlocal piece
        piece += row
        if len(piece) >= PIECE_BYTES:
            parse(piece)
            piece = bytearray(_FIRST_LINE)

    with driver.cursor() as cursor:
        cursor.copy_expert(cursor.mogrify(statement, values), SimpleNamespace(write=write))
    parse(piece)


def _read_csv(data: memoryview, kinds: Sequence[pyarrow.DataType]) -> pyarrow.Table:
    names = [str(index) for index in range(len(kinds))]
    return pyarrow.csv.read_csv(
        pyarrow.BufferReader(pyarrow.py_buffer(data)),
        # A row must not be longer than a block.
        pyarrow.csv.ReadOptions(
            use_threads=False,
            block_size=min(len(data) + 1, 2**31 - 1),
            skip_rows=1,
            column_names=names,
        ),
        pyarrow.csv.ParseOptions(newlines_in_values=True, ignore_empty_lines=False),
        pyarrow.csv.ConvertOptions(
            column_types=dict(zip(names, kinds, strict=True)),
            null_values=[""],
            true_values=["t"],
            false_values=["f"],
            strings_can_be_null=True,
            quoted_strings_can_be_null=False,
        ),
    )


def _is_encoded(kind: pyarrow.DataType) -> bool:
    return bool(arrow.is_list(kind) or arrow.is_binary(kind))
