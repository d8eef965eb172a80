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

from connectors.table.databases import postgresql_catalog as catalog
from connectors.table.databases.base import (
    INSTANT,
    LOCAL_TIME,
    PIECE_BYTES,
    TEXT,
    WAITING,
    Add,
    Column,
    Expression,
    Listed,
    Select,
    Source,
    Transactions,
    decimal_or_text,
    schema_of,
)
from connectors.table.errors import CachedSequence, HiddenRows
from connectors.table.settings import Value
from windowlog.access.threads import ThreadPool
from windowlog.errors import KitWarning
from windowlog.retry import Backoff
from windowlog.rows.declared import Declared
from windowlog.rows.postgresql_texts import decoded
from windowlog.rows.unfit import table_of

# By type id. Every other type arrives as the text that PostgreSQL prints.
_TYPES = {
    16: pyarrow.bool_(),
    17: pyarrow.binary(),
    20: pyarrow.int64(),
    21: pyarrow.int16(),
    23: pyarrow.int32(),
    700: pyarrow.float32(),
    701: pyarrow.float64(),
    1082: pyarrow.date32(),
    1114: LOCAL_TIME,
    1184: INSTANT,
}
_NUMERIC = 1700
# char, varchar, their arrays and that of numeric. psycopg2 reports their modifier as the size.
_SIZED = (1042, 1043, 1014, 1015, 1231)
_ELEMENTS = sql.text(
    "SELECT a.oid, e.oid FROM pg_type a JOIN pg_type e ON (e.oid, e.typarray) = (a.typelem, a.oid)"
    " WHERE a.oid = ANY (CAST(:types AS oid[])) AND e.typdelim = ','"
)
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


class PostgreSql(Source):
    """A table or query in PostgreSQL, through psycopg or psycopg2."""

    needs_lag = False
    binds_text = True
    # A session reads the clock for now() a moment before its transaction shows in pg_locks.
    margin_s = 0.1
    snapshot_level = "REPEATABLE READ"
    _cached: Sequence[str] = ()
    _secured: Sequence[catalog.Secured] = ()

    def set_up(self, connection: sql.Connection) -> None:
        """Use transactions, whatever the engine says. Refuse a standby without `lag_s`."""
        connection.execution_options(isolation_level="READ COMMITTED")
        is_standby = connection.exec_driver_sql("SELECT pg_is_in_recovery()").scalar()
        if is_standby and self.settings.lag_s is None:
            raise self.unsuitable(
                "the server is a standby, which cannot see the primary's open transactions",
                "Read from the primary, or pass lag_s= with the seconds that the longest writing"
                " transaction and the replication may take together.",
            ).fixed_by(WAITING)

    def begin(self, connection: sql.Connection) -> None:
        """Fix how values are printed, and how long a lock is waited for."""
        fix_settings(connection, self.settings.lock_wait_s, declares=self.declares)

    def describe(self, connection: sql.Connection, names: Sequence[str] | None) -> list[Column]:
        """Take the types from an empty result, where a domain has its base type."""
        result = connection.execute(self.select(names).limit(0))
        cursor: Any = result.cursor
        found = list(cursor.description or ())
        types = [(each.type_code, _modifier(cursor, at)) for at, each in enumerate(found)]
        arrays = connection.execute(_ELEMENTS, {"types": [each.type_code for each in found]})
        elements = {row[0]: row[1] for row in arrays}
        columns = []
        for at, name in enumerate(catalog.type_names(connection, types)):
            each = found[at]
            element = elements.get(each.type_code, each.type_code)
            kind = _TYPES.get(element, TEXT)
            if element == _NUMERIC:
                kind = decimal_or_text(*_precision_and_scale(cursor, at))
            kind = kind if element == each.type_code else pyarrow.list_(kind)
            columns.append(Column(each.name, kind, declared=Declared("postgresql", name.lower())))
        result.close()
        return columns

    def unique_key(self, connection: sql.Connection, name: str, schema: str | None) -> list[str]:
        """Return no key for a table that others inherit from, since their rows may repeat it."""
        return catalog.unique_key(connection, name, schema)

    def list_tables(self, connection: sql.Connection) -> tuple[str, list[Listed]]:
        """Also name the tables of which each is a partition."""
        return catalog.tables(connection)

    def outdates_snapshot(self, connection: sql.Connection) -> bool:
        """A table that was truncated or rewritten looks empty to an older snapshot."""
        return catalog.outdates_snapshot(connection)

    def now(self, connection: sql.Connection, kind: pyarrow.DataType) -> datetime:
        """Read the clock in the session's own zone, in which a column's default is stored."""
        clock = "clock_timestamp() AT TIME ZONE 'UTC'" if kind.tz else "clock_timestamp()"
        select = f"SELECT to_char({clock}, 'YYYY-MM-DD HH24:MI:SS.US')"
        found = datetime.fromisoformat(connection.exec_driver_sql(select).scalar_one())
        return found.replace(tzinfo=UTC) if kind.tz else found

    def set_back(self) -> timedelta:
        """Compare the offsets of the session's zone."""
        seconds = self.link.run("read the clock", lambda each: each.execute(_SET_BACK).scalar_one())
        return timedelta(seconds=max(0, int(seconds)))

    def find_setters(self, connection: sql.Connection, cursor: str) -> str:
        """Follow the column to its table, also through a query or a view."""
        setters, self._cached = catalog.setters(connection, self.select([cursor]))
        return setters

    def doubts(self) -> list[KitWarning]:
        """Report a cached sequence and row-level security. Refuse a table that shows no row."""
        # The table may have had its first update.
        self.setters = self._read(partial(self.find_setters, cursor=self.order[0]))
        return [*self.hidden_rows(self.order[0]), *map(self._cached_sequence, self._cached)]

    def hidden_rows(self, column: str) -> list[KitWarning]:
        """Report row-level security. Refuse a table that shows no row."""
        select = self.select([column])
        self._secured = self._read(lambda each: catalog.secured(each, select, self._secured))
        return list(map(self._hidden_rows, self._secured))

    def _hidden_rows(self, secured: catalog.Secured) -> KitWarning:
        remedy = (
            "Read with a role that has BYPASSRLS, or remove restrictive policies and allow it, and"
            " the owner of a view, all rows: CREATE POLICY read_all ON"
            f" {secured.table} FOR SELECT TO {secured.role} USING (true)"
        )
        if secured.hides_all and self.settings.table is not None:
            reason = f"row-level security hides every row from role {secured.role}"
            raise self.link.unreadable(f"read {self.settings.source}", reason, remedy)
        later = ", and once the position has passed them, only a reset reads them"
        return HiddenRows(
            f"Input {self.link.input}: row-level security on {secured.table} may hide rows from"
            f" role {secured.role}. They are not read{later if self.settings.cursor else ''}."
            f" {remedy}"
        )

    def _cached_sequence(self, sequence: str) -> KitWarning:
        return CachedSequence(
            f"Input {self.link.input}: {self.order[0]} of {self.settings.source} comes from"
            f" sequence {sequence}, of which each session caches several values. A later row can"
            f" get a lower value, and is then not read. Run: ALTER SEQUENCE {sequence} CACHE 1"
        )

    def open_transactions(self) -> Transactions:
        """Leave out those that have written nothing, unless they could write their now() later."""
        may_be_now = arrow.is_timestamp(self.columns[self.order[0]].type)
        if self.setters:
            # Any function of the user's may call now().
            may_be_now = self.is_set_by_clock or "nextval" not in self.setters.lower()
        lag_s = self.settings.lag_s or 0
        look = partial(catalog.transactions, with_readers=may_be_now, lag_s=lag_s)
        return self.link.run("list the open transactions", look)

    def bound(self, column: Column, value: Value) -> Expression:
        """Pass text without a type, which the server reads in the column's type."""
        text = rf"\x{value}" if arrow.is_binary(column.type) else str(value)
        return sql.bindparam(None, text, type_=_Untyped())

    def comparison(
        self, sign: str, left: Sequence[Expression], right: Sequence[Expression]
    ) -> Expression:
        """Compare rows, which an index answers even if millions of rows share a cursor."""
        found: Expression = _SIGNS[sign](sql.tuple_(*left), sql.tuple_(*right))
        return found

    def fetch(
        self, connection: sql.Connection, select: Select, columns: Sequence[Column], add: Add
    ) -> None:
        """Have the server send CSV, and let Arrow parse it."""
        parsing: list[Future[pyarrow.Table]] = []

        def parse(piece: bytearray) -> None:
            # The server is the slowest part, so it must not wait while a piece is parsed.
            parsing.append(parser.submit(self._parse, memoryview(piece), columns))
            if len(parsing) > 2:
                add(parsing.pop(0).result())

        with ThreadPool(1) as parser:
            if connection.dialect.driver == "psycopg2":
                _copy_psycopg2(*_copy_of(connection, select), parse)
            else:
                for piece in _copy_psycopg(*_copy_of(connection, select)):
                    parse(piece)
        for each in parsing:
            add(each.result())

    @property
    def streams(self) -> bool:
        """psycopg2 cannot pause a COPY."""
        return self.reads_ahead and self.link.engine.driver == "psycopg"

    def stream(
        self, connection: sql.Connection, select: Select, columns: Sequence[Column]
    ) -> Iterator[pyarrow.Table]:
        """Parse each piece while the next one arrives."""
        pieces = (memoryview(each) for each in _copy_psycopg(*_copy_of(connection, select)))
        with ThreadPool(1) as parser:
            yield from parser.map_ahead(partial(self._parse, columns=columns), pieces, 2)

    def _parse(self, data: memoryview, columns: Sequence[Column]) -> pyarrow.Table:
        if len(data) == len(_FIRST_LINE):
            return schema_of(columns).empty_table()
        kinds = [_BYTES if _is_encoded(each.type) else each.type for each in columns]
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


def _copy_of(connection: sql.Connection, select: Select) -> tuple[Any, str, object]:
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
    piece, take = bytearray(_FIRST_LINE), line.get_copy_data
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


def _modifier(cursor: Any, at: int) -> int:
    """Return the number that holds a type's length or precision, or -1 if there is none."""
    if hasattr(cursor, "pgresult"):
        return int(cursor.pgresult.fmod(at))
    column = cursor.description[at]
    if column.type_code == _NUMERIC and (column.precision or 0xFFFF) != 0xFFFF:
        return int(column.precision << 16 | column.scale) + 4
    is_sized = column.type_code in _SIZED and (column.internal_size or 0) > 0
    return column.internal_size + 4 if is_sized else -1


def _precision_and_scale(cursor: Any, at: int) -> tuple[int | None, int | None]:
    """Decode the modifier of a numeric column. For an array, psycopg2 reports it as the size."""
    column = cursor.description[at]
    if column.type_code == _NUMERIC:
        return column.precision, column.scale
    modifier = cursor.pgresult.fmod(at) - 4 if hasattr(cursor, "pgresult") else column.internal_size
    return modifier >> 16, modifier & 0xFFFF


def _read_csv(data: memoryview, kinds: Sequence[pyarrow.DataType]) -> pyarrow.Table:
    names = [str(at) for at in range(len(kinds))]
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
