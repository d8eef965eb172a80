"""Reads a table in the order of (cursor, key). Only the database compares values, so its
collations apply."""

from __future__ import annotations

import operator
import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from difflib import get_close_matches
from itertools import chain
from typing import Any, TypeVar

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow
import sqlalchemy as sql

from connectors.table.errors import NullInOrder, OrderUnsuitable, ValueUnsupported
from connectors.table.link import Link
from connectors.table.settings import ASSUMED_LAG_S, Limit, Settings, Value
from windowlog.errors import BadArgument, Choice, KitError, KitWarning
from windowlog.rows.declared import Declared, with_declared
from windowlog.rows.pieces import map_slices, slices
from windowlog.rows.special import has_infinity, is_beyond_python, printed
from windowlog.rows.spill import Spill
from windowlog.rows.unfit import is_mixed, joined, mixed, mixed_like, table_of, unmixed
from windowlog.words import Fix

TEXT = pyarrow.string()
INSTANT = pyarrow.timestamp("us", "UTC")
LOCAL_TIME = pyarrow.timestamp("us")
DECIMAL_DIGITS_MAX = 38

# A window is fetched in several statements. The first is small, to learn the width of the rows.
_FIRST_ROWS = 1000
_STATEMENT_BYTES = 16 * 2**20
# A statement's rows are converted to Arrow in pieces of about this size.
PIECE_BYTES = 2**21
# The width of rows is unknown until the driver has returned them, so it is asked for few.
ROWS_AT_ONCE = 32
# SQLite refuses an expression that is more than 1,000 levels deep.
_DELETED_AT_ONCE = 200
_OPERATORS = {"<": operator.lt, "<=": operator.le, ">=": operator.ge, ">": operator.gt}
WAITING = Fix(f"wait {ASSUMED_LAG_S:g} s for rows that commit late", {"lag_s": int(ASSUMED_LAG_S)})
_NOT_WAITING = Fix("do not wait, if only one connection writes", {"lag_s": 0})
_IS_DATE = "is a date, which later rows of that day share"
_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_SYSTEM = ("information_schema", "sys")
_NOT_FINITE = re.compile(r"nan|inf(inity)?", re.IGNORECASE)
_NUMBERED = re.compile(r"[A-Za-z]\D*\d+")
_RANDOM_UUID = re.compile(r"\w{8}-\w{4}-4\w{3}-[89abAB]\w{3}-\w{12}")
_LITERAL = re.compile(r"'[^']*'|::[\w ]+(\([\d,]+\)[\w ]*)?|\bNULL\b", re.IGNORECASE)
_CLOCK = re.compile(r"\bnow\b|(current_|local|_)timestamp|unixepoch|strftime", re.IGNORECASE)
_UNFIT = (ValueError, TypeError, OverflowError)
_Result = TypeVar("_Result")
Select = sql.Select[Any]
Expression = sql.ColumnElement[Any]
# Takes the next piece of a statement's rows.
Add = Callable[[pyarrow.Table], None]


@dataclass(frozen=True, slots=True)
class Column:
    """A column with its type in Arrow, and with a name for its type in the database.

    Attributes:
        unordered: Why it cannot be part of the cursor or key, if that is so.
        declared: Its type for the sinks, unless the kit does not know the database.
    """

    name: str
    type: pyarrow.DataType
    native: str = ""
    unordered: str = ""
    declared: Declared | None = None


@dataclass(frozen=True, slots=True)
class Listed:
    """A table in the catalog.

    Attributes:
        kind: "table", or what it is instead, such as "view".
        parents: The (schema, name) of which it is a partition.
    """

    schema: str
    name: str
    kind: str = "table"
    parents: Sequence[tuple[str, str]] = ()


@dataclass(frozen=True, slots=True)
class Transactions:
    """The open transactions that may yet commit a row with a cursor from the past.

    Attributes:
        running: Their descriptions by id.
        prepared: The same for prepared transactions.
        reading_since: For those that have written nothing, a time not after their start.
        passed: The descriptions of those that are not awaited because they look like a backup.
    """

    running: dict[str, str] = field(default_factory=dict)
    prepared: dict[str, str] = field(default_factory=dict)
    reading_since: dict[str, datetime] = field(default_factory=dict)
    passed: dict[str, str] = field(default_factory=dict)


class Enough(Exception):
    """Ends a statement whose rows are wider than expected. The link then drops its connection."""


@dataclass(slots=True)
class Fetched:
    """The first rows of a statement, up to the piece that exceeds `bytes_left`."""

    bytes_left: int
    may_disconnect: bool
    pieces: list[pyarrow.Table] = field(default_factory=list)

    def add(self, rows: pyarrow.Table) -> None:
        """Keep the next rows if they are wanted. Otherwise raise Enough, or discard them."""
        if self.bytes_left >= 0:
            self.pieces.append(rows)
            self.bytes_left -= rows.nbytes
        elif self.may_disconnect and len(rows):
            raise Enough


class Source(ABC):
    """A table or query in one database. Its columns are looked up again after each window.

    Attributes:
        needs_lag: Late commits can only be excluded by `lag_s`.
        margin_s: How far a timestamp cursor is held back beyond `lag_s`.
        has_null_keys: A column of the primary key can be NULL.
        binds_text: `bound` also takes the text of a value that its Arrow type cannot hold.
        may_round: `fetch` may round the values of a column whose type changes during a run.
        reads_ahead: Another thread may use the connection while the sinks work.
        may_disconnect: The session has nothing that a new one would lack.
        quotes: True quotes every name, and None only those for which SQLAlchemy sees a need.
        setters: The SQL by which the database sets the cursor, or "" if the catalog shows none.
        reuses_ids: A new row can get the cursor of a deleted last row.
        declares: The sinks get the columns' declared types. Jobs that began without them do not.
        snapshot_level: The isolation level in which several statements see one state.
    """

    needs_lag = True
    margin_s = 0.0
    has_null_keys = False
    binds_text = False
    may_round = True
    reads_ahead = False
    may_disconnect = True
    quotes: bool | None = True
    declares = True
    snapshot_level = "SERIALIZABLE"

    def __init__(self, engine: sql.Engine, settings: Settings) -> None:
        if self.needs_lag and settings.lag_s is None:
            allowed = (
                f"The open transactions of {engine.dialect.name} cannot be seen, so a row that"
                " commits late could be lost. Pass the seconds that the longest writing"
                " transaction may take, or 0 if only one connection writes"
            )
            raise BadArgument(argument="lag_s", value=None, allowed=allowed).fixed_by(
                WAITING, _NOT_WAITING
            )
        self.settings = settings
        self.link = Link(engine, settings.lock_wait_s, self.set_up)
        self.setters = ""
        self.reuses_ids = False
        self._row_bytes = 1
        self._columns: dict[str, Column] = {}
        self._unlisted: list[str] = []
        self._order: list[str] = []
        self._primary_key: list[str] = []
        self._relation = self.relation([])

    # What a database defines

    @abstractmethod
    def describe(self, connection: sql.Connection, names: Sequence[str] | None) -> list[Column]:
        """Return these columns of the table or query, or for None those of SELECT *."""

    def describe_invisible(self, connection: sql.Connection, names: Sequence[str]) -> list[Column]:
        """Return these columns if they exist, although SELECT * leaves them out."""
        return []

    def find_setters(self, connection: sql.Connection, cursor: str) -> str:
        """Return the SQL of the default and the triggers that set this column."""
        return ""

    def doubts(self) -> list[KitWarning]:
        """Return what the catalog shows now that could keep rows from being read."""
        return []

    def primary_key(self, connection: sql.Connection, name: str, schema: str | None) -> list[str]:
        """Return the table's primary key, or an empty list."""
        return sql.inspect(connection).get_pk_constraint(name, schema)["constrained_columns"]

    def unique_key(self, connection: sql.Connection, name: str, schema: str | None) -> list[str]:
        """Return the primary key if it holds for all rows that a SELECT of the table returns."""
        return self.primary_key(connection, name, schema)

    def list_tables(self, connection: sql.Connection) -> tuple[str, list[Listed]]:
        """Return the default schema, and the users' tables and views in all schemas."""
        catalog = sql.inspect(connection)
        default = catalog.default_schema_name or ""
        schemas = [each for each in catalog.get_schema_names() if each.lower() not in _SYSTEM]
        found = [Listed(s, name) for s in schemas for name in catalog.get_table_names(s)]
        found += [Listed(s, name, "view") for s in schemas for name in catalog.get_view_names(s)]
        return default, found

    def begin_snapshot(self, connection: sql.Connection) -> None:
        """Begin a transaction whose statements all see one state of the database."""
        connection.rollback()
        connection.execution_options(isolation_level=self.snapshot_level)

    def outdates_snapshot(self, connection: sql.Connection) -> bool:
        """Tell whether a table that was described has been replaced since the snapshot began."""
        return False

    def hidden_rows(self, column: str) -> list[KitWarning]:
        """Report what may hide rows from a SELECT of this column."""
        return []

    def set_up(self, connection: sql.Connection) -> None:  # noqa: B027 (optional)
        """Configure a new connection."""

    def begin(self, connection: sql.Connection) -> None:  # noqa: B027 (optional)
        """Configure a transaction that reads or deletes rows."""

    def now(self, connection: sql.Connection, kind: pyarrow.DataType) -> datetime:
        """Return the database's clock: in UTC for an INSTANT, else in the session's zone."""
        found: datetime = connection.execute(sql.select(sql.func.current_timestamp())).scalar_one()
        if not kind.tz:
            return found.replace(tzinfo=None)
        return found.astimezone(UTC) if found.tzinfo else datetime.now(UTC)

    def set_back(self) -> timedelta:
        """Return by how much the session's zone sets its clocks back in the next 61 minutes."""
        return timedelta(0)

    def open_transactions(self) -> Transactions:
        """Return the transactions of others, if the database shows them."""
        return Transactions()

    def check_position(self, cursor: Value) -> None:  # noqa: B027 (optional)
        """Raise OrderUnsuitable if a newer row is sorted before this value of the cursor."""

    def guessed(self, column: Column) -> Column:
        """Return a column as the sinks get it. Without a type, it is fetched as text and cast."""
        return column

    def keep_guesses(self, schema: pyarrow.Schema) -> None:  # noqa: B027 (optional)
        """Guess no narrower types than those of these earlier rows."""

    def selected(self, column: Column) -> Expression:
        """Return the expression by which a column is read."""
        return self.column(column.name)

    def bound(self, column: Column, value: Value) -> Expression:
        """Return a parameter that the database compares with the column in the column's type."""
        return sql.bindparam(None, parsed(column.type, value), type_=sql.types.NullType())

    def narrowed(self, limits: list[Limit], count: int, bytes_max: int) -> list[Limit]:
        """Return limits that end just past `bytes_max`, if `fetch` cannot stop by itself."""
        return limits

    def fetch(
        self, connection: sql.Connection, select: Select, columns: Sequence[Column], add: Add
    ) -> None:
        """Run a statement that selects these columns, and add its rows in at least one piece."""
        with self.streamed(connection, select) as result:
            rows: list[Any] = []
            size_bytes = 0
            for some in result.partitions(ROWS_AT_ONCE):
                rows += some
                size_bytes += sum(map(operator.length_hint, chain.from_iterable(some)))
                if size_bytes + 8 * len(rows) * len(columns) >= PIECE_BYTES:
                    add(self._table(rows, columns))
                    rows = []
                    size_bytes = 0
        add(self._table(rows, columns))

    def fetch_all(self, connection: sql.Connection, columns: Sequence[Column], add: Add) -> None:
        """Like `fetch`, for all rows in any order, however many they are."""
        self.fetch(connection, self.selecting(columns), columns, add)

    @property
    def streams(self) -> bool:
        """Whether `stream` is defined, and may be used while a sink writes."""
        return False

    def stream(
        self, connection: sql.Connection, select: Select, columns: Sequence[Column]
    ) -> Iterator[pyarrow.Table]:
        """Like `fetch`, but yield the pieces."""
        raise NotImplementedError

    def streamed(self, connection: sql.Connection, select: Select) -> AbstractContextManager[Any]:
        """Return a result whose rows the driver fetches on demand, if it can."""
        # A cursor in the server needs a transaction.
        streams = getattr(connection.connection.driver_connection, "autocommit", None) is not True
        return connection.execute(select, execution_options={"stream_results": streams})

    def _table(self, rows: Sequence[Any], columns: Sequence[Column]) -> pyarrow.Table:
        by_column = zip(*rows, strict=True) if rows else [()] * len(columns)
        arrays = []
        for column, values in zip(columns, by_column, strict=True):
            try:
                arrays.append(self.array(column, values))
            except _UNFIT as error:
                arrays.append(self._mixed(column, values, error))
        return table_of(arrays, schema_of(columns))

    def _mixed(self, column: Column, values: Sequence[Any], error: Exception) -> pyarrow.Array:
        """Keep the text of each value that `array` refuses."""

        def text(value: Any) -> bytes | None:
            try:
                self.array(column, [value])
            except _UNFIT:
                return str(value).encode(errors="backslashreplace")
            return None

        texts = list(map(text, values))
        fitting = [each if own is None else None for each, own in zip(values, texts, strict=True)]
        try:
            return mixed(self.array(column, fitting), pyarrow.array(texts, pyarrow.binary()))
        except _UNFIT:
            raise self.unsupported(column, error) from None

    def array(self, column: Column, values: Sequence[Any]) -> pyarrow.Array:
        """Convert the driver's values of one column."""
        return pyarrow.array(values, column.type)

    def comparison(
        self, sign: str, left: Sequence[Expression], right: Sequence[Expression]
    ) -> Expression:
        """Compare two rows of values in a way that can use an index on the first."""
        found: Expression = _OPERATORS[sign](left[-1], right[-1])
        strict, loose = _OPERATORS[sign[0]], _OPERATORS[f"{sign[0]}="]
        for column, value in reversed(list(zip(left[:-1], right[:-1], strict=True))):
            found = sql.and_(loose(column, value), sql.or_(strict(column, value), found))
        return found

    # Columns

    @property
    def columns(self) -> dict[str, Column]:
        """The columns by name. Empty while they cannot be known. Raises OrderUnsuitable."""
        if not self._columns:
            self._read(self._look_up)
        return self._columns

    @property
    def order(self) -> list[str]:
        """The cursor's column, then those of the key."""
        return self._order if self.columns else []

    @property
    def schema(self) -> pyarrow.Schema:
        """The schema of the rows."""
        return schema_of([*map(self.guessed, self.columns.values())])

    @property
    def unlisted(self) -> list[str]:
        """The columns that are read only because they are part of the cursor or key."""
        return self._unlisted if self.columns else []

    @property
    def is_set_by_clock(self) -> bool:
        """Whether the cursor's default or trigger reads the database's clock."""
        return bool(_CLOCK.search(self.setters))

    def _look_up(self, connection: sql.Connection) -> None:
        listed = self.describe(connection, self.settings.columns)
        if not listed:
            return
        if self.settings.table is not None:
            schema, _, name = self.settings.table.rpartition(".")
            self._primary_key = self.primary_key(connection, name, schema or None)
        key = self._primary_key if self.settings.key is None else self.settings.key
        more = self._describe_missing(connection, listed, [self.settings.cursor, *key])
        columns = self._by_name([*listed, *more])
        self._unlisted = [each.name for each in more if self.settings.columns]
        names = [self._spelled(each, columns) for each in (self.settings.cursor, *key)]
        self._order = list(dict.fromkeys(names))
        self.check_order(connection, [columns[name] for name in self._order])
        self.setters = self.find_setters(connection, self._order[0])
        self._relation = self.relation(list(columns))
        self._columns = columns

    def look_up_all(self, connection: sql.Connection) -> tuple[list[Column], list[str]]:
        """Return the columns for a full load, and the primary key if they include it."""
        listed, key = self.describe(connection, self.settings.columns), []
        if self.settings.table is not None:
            schema, _, name = self.settings.table.rpartition(".")
            key = self.unique_key(connection, name, schema or None)
        if not self.settings.columns:
            listed += self._describe_missing(connection, listed, key)
        names = {name.lower(): name for name in self._by_name(listed)}
        self._relation = self.relation([each.name for each in listed])
        if not all(name.lower() in names for name in key):
            return listed, []
        return listed, [n if n in self._relation.c else names[n.lower()] for n in key]

    def _describe_missing(
        self, connection: sql.Connection, found: Sequence[Column], needed: Sequence[str]
    ) -> list[Column]:
        present = {column.name.lower() for column in found}
        missing = list(dict.fromkeys(name for name in needed if name.lower() not in present))
        describe = self.describe if self.settings.columns else self.describe_invisible
        return describe(connection, missing) if missing else []

    def _by_name(self, found: Sequence[Column]) -> dict[str, Column]:
        columns = {column.name: column for column in found}
        if len(columns) < len(found):
            raise self.unsuitable("two columns have the same name", "Rename one with AS.")
        return columns

    def _spelled(self, name: str, columns: dict[str, Column]) -> str:
        alike = [each for each in columns if each.lower() == name.lower()]
        if name not in columns and len(alike) != 1:
            remedy = f"Its columns are {', '.join(columns)}."
            near = get_close_matches(name, columns, 1) if name == self.settings.cursor else []
            fixes = (Fix(f"follow the column {each}", {"cursor": each}) for each in near)
            raise self.unsuitable(f"it has no column {name}", remedy).fixed_by(*fixes)
        return name if name in columns else alike[0]

    def check_order(self, connection: sql.Connection, order: Sequence[Column]) -> None:
        """Raise OrderUnsuitable if rows could be lost in this order."""
        for column in order:
            if reason := column.unordered or ("is nested" * arrow.is_nested(column.type)):
                remedy = "Choose another column, or cast it with query=."
                raise self.unsuitable(f"column {column.name} {reason}", remedy)
        cursor = order[0]
        if arrow.is_date(cursor.type):
            raise self._no_cursor(cursor.name, _IS_DATE)
        if arrow.is_timestamp(cursor.type) and self.settings.key is None and not self._primary_key:
            reason = f"it has no primary key to tell rows with the same {cursor.name} apart"
            raise self.unsuitable(reason, "Pass key= with the columns that identify a row.")

    def check_greatest(self, cursor: Value) -> None:
        """Raise OrderUnsuitable if the greatest cursor shows that later rows would be below it."""
        name, text = self.order[0], str(cursor)
        if _NOT_FINITE.fullmatch(text):
            reason = f"the greatest {name} is {text}, so no later row could follow it"
            raise self.unsuitable(reason, "Correct that row, or leave it out with query=.")
        if _DATE.fullmatch(text):
            raise self._no_cursor(name, _IS_DATE)
        if _RANDOM_UUID.fullmatch(text):
            # One ULID in 64 looks like a random UUID.
            greatest = self._rows([], 10, last=True)[name].to_pylist()
            if all(map(_RANDOM_UUID.fullmatch, greatest)):
                raise self._no_cursor(name, "holds random UUIDs, which do not grow")
        if _NUMBERED.fullmatch(text) or self._is_digits_in_text_order(cursor):
            length = sql.func.char_length(sql.cast(self.column(name), sql.String))
            if self._count([length > len(text)], 1):
                raise self._no_cursor(name, f"is text, in which longer numbers sort before {text}")

    def _is_digits_in_text_order(self, greatest: Value) -> bool:
        """Wide numbers arrive as text too, but the database sorts them before a longer one."""
        if not (self.columns[self.order[0]].type == TEXT and str(greatest).isdecimal()):
            return False
        return self.count([Limit(">", ["1" + "0" * len(str(greatest))])], 1) > 0

    # Statements

    def relation(self, names: Sequence[str]) -> sql.FromClause:
        """Return the table or the query, with these columns."""
        columns: list[Any] = [sql.column(sql.quoted_name(name, self.quotes)) for name in names]
        if self.settings.table is not None:
            parts = [sql.quoted_name(each, self.quotes) for each in self.settings.table.split(".")]
            return sql.table(parts[-1], *columns, schema=parts[0] if parts[1:] else None)
        # A colon would begin a parameter, and a final comment would swallow the parenthesis.
        text = str(self.settings.query).strip().rstrip(";").replace(":", r"\:") + "\n"
        return sql.text(text).columns(*columns).subquery("source")

    def select(self, names: Sequence[str] | None) -> Select:
        """Return a SELECT of these columns of the table or query, or for None a SELECT *."""
        if names is not None:
            return sql.select(self.relation(names))
        return sql.select(sql.literal_column("*")).select_from(self.relation([]))

    def selecting(self, columns: Sequence[Column]) -> Select:
        """Return the SELECT by which these columns are fetched."""
        # Unique labels keep ORDER BY on the table's columns, not on their casts.
        return sql.select(*(self.selected(c).label(f"value_{at}") for at, c in enumerate(columns)))

    def column(self, name: str) -> Expression:
        """Return a column for use in a statement."""
        return self._relation.c[name]

    def _where(self, limits: Sequence[Limit]) -> list[Expression]:
        found: list[Expression] = []
        for limit in limits:
            pairs = list(zip(self.order, limit.values, strict=False))
            left = [self.column(name) for name, _ in pairs]
            right = [self.bound(self.columns[name], value) for name, value in pairs]
            if limit.operator == "=":
                found += map(operator.eq, left, right)
            else:
                found.append(self.comparison(limit.operator, left, right))
        return found

    def _read(self, work: Callable[[sql.Connection], _Result]) -> _Result:
        def attempt(connection: sql.Connection) -> _Result:
            self.begin(connection)
            return work(connection)

        return self.link.run(f"read {self.settings.source}", attempt)

    def _rows(
        self,
        limits: Sequence[Limit],
        count: int,
        bytes_max: int | None = None,
        *,
        last: bool = False,
    ) -> pyarrow.Table:
        """Return the first or last rows within the limits, and stop soon after `bytes_max`.

        Without that, only their cursor and key are read.
        """
        columns = [self.columns[name] for name in (self.columns if bytes_max else self.order)]
        order = [self.column(name).desc() if last else self.column(name) for name in self.order]
        select = self.selecting(columns).where(*self._where(limits)).order_by(*order).limit(count)
        pieces: list[pyarrow.Table] = []

        def attempt(connection: sql.Connection) -> None:
            pieces.clear()
            into = Fetched(bytes_max or sys.maxsize, self.may_disconnect, pieces)
            self.fetch(connection, select, columns, into.add)

        with suppress(Enough):
            self._read(attempt)
        rows = joined(pieces)
        for name in self.order:
            if rows[name].null_count:
                raise self._null(name)
            if is_mixed(rows[name].type) and not self.binds_text:
                text = rows[name].flatten()[1].drop_null()[0].as_py()
                raise self.unsupported(self.columns[name], text.decode())
        return rows

    def _count(self, conditions: Sequence[Expression], at_most: int | None) -> int:
        ones: Select = sql.select(sql.literal_column("1").label("one")).select_from(self._relation)
        rows = ones.where(*conditions).limit(at_most).subquery("counted")
        select = sql.select(sql.func.count()).select_from(rows)
        return int(self._read(lambda connection: connection.execute(select).scalar_one()))

    # What the input asks

    def count(self, limits: Sequence[Limit], at_most: int | None = None) -> int:
        """Count the rows within the limits."""
        return self._count(self._where(limits), at_most) if self.columns else 0

    def row_at(self, values: Sequence[Value]) -> pyarrow.Table:
        """Return the row with this (cursor, key), or no row."""
        return self._rows([Limit("=", values)], 1, _STATEMENT_BYTES)

    def has_values(self, name: str, limits: Sequence[Limit]) -> bool:
        """Return whether a row within the limits has a value in this column."""
        return self._count([*self._where(limits), self.column(name).is_not(None)], 1) > 0

    def last(self, limits: Sequence[Limit], nth: int = 1) -> list[Value] | None:
        """Return the greatest or nth greatest (cursor, key) within the limits, or None."""
        rows = self._rows(limits, nth, last=True) if self.columns else None
        return self.position_of(rows) if rows else None

    def with_guesses(self, rows: pyarrow.Table) -> pyarrow.Table:
        """Return the rows of a `window` with the types of `schema`."""
        return with_types(rows, self.schema)

    def position_of(self, rows: pyarrow.Table) -> list[Value]:
        """Return the cursor and key of the last of these rows."""
        return [self._values(rows[-1:], name)[0] for name in self.order]

    def _values(self, rows: pyarrow.Table, name: str) -> list[Value]:
        """Return a column of the cursor or key as a position holds it."""
        values, unfit = unmixed(rows[name].combine_chunks())
        try:
            texts = unfit.cast(TEXT)
        except pyarrow.ArrowInvalid:
            raise self.unsupported(self.columns[name], "it is not UTF-8") from None
        if has_infinity(values.type) and (is_odd := is_beyond_python(values)).true_count:
            texts = compute.if_else(is_odd, printed(values), texts)
            values = compute.if_else(is_odd, None, values)
        pairs = zip(values.to_pylist(), texts.to_pylist(), strict=True)
        return [as_value(value) if text is None else text for value, text in pairs]

    def window(self, start: Sequence[Limit], ends: Sequence[Limit]) -> pyarrow.Table | None:
        """Return the first rows within the limits that fit into a window, or None."""
        rows = self._window(start, ends)
        # The rows cannot have had a column that the table does not have after they were fetched.
        while rows is not None and self._read(self._follow_columns):
            rows = self._window(start, ends)
        return rows

    def _window(self, start: Sequence[Limit], ends: Sequence[Limit]) -> pyarrow.Table | None:
        kept = Spill()
        max_rows, max_bytes = self.settings.max_rows, self.settings.max_bytes
        rows_left = min(_FIRST_ROWS, max_rows)
        while rows_left and (bytes_left := max_bytes - kept.size_bytes) > max_bytes // 8:
            # Without the margins, slightly wider rows would have to be fetched twice.
            fitting = min(_STATEMENT_BYTES, bytes_left * 9 // 10) // self._row_bytes
            bytes_max = min(2 * _STATEMENT_BYTES, bytes_left)
            count = min(rows_left, max(1, fitting))
            limits = self.narrowed([*start, *ends], count, bytes_max)
            if not (found := self._rows(limits, count, bytes_max)):
                break
            self._row_bytes = max(1, -(-found.nbytes // len(found)))
            rows = next(slices(found, bytes_left))
            if rows.nbytes > bytes_left and kept.row_count:
                break
            last = self.position_of(rows)
            self._check_cut(last, start)
            kept.add(rows)
            if len(found) < count and found.nbytes <= bytes_max:
                break
            start = [Limit(">", last)]
            rows_left = max_rows - kept.row_count
        return joined(kept.tables()) if kept.row_count else None

    def _follow_columns(self, connection: sql.Connection) -> bool:
        """Take on new columns and return whether there are any. Refuse a type that has changed."""
        listed = self.describe(connection, self.settings.columns)
        more = self._describe_missing(connection, listed, self._order) if listed else []
        found = self._by_name([*listed, *more])
        for column in found.values():
            was = self._columns.get(column.name, column).type
            if was != column.type and self.may_round:
                reason = f"the type of {column.name} has changed from {was} to {column.type}"
                remedy = "Start the run again, and it will use the new type."
                raise self.link.unreadable(f"read {self.settings.source}", reason, remedy)
        for name in found.keys() & self._columns.keys():
            # A longer varchar has the same type in Arrow.
            if found[name].type == self._columns[name].type:
                self._columns[name] = replace(self._columns[name], declared=found[name].declared)
        if found.keys() <= self._columns.keys():
            return False
        # In the table's order, which the next run will use too.
        self._columns = found | self._columns
        self._relation = self.relation(list(self._columns))
        return True

    def _check_cut(self, last: list[Value], start: Sequence[Limit]) -> None:
        """Refuse to continue after `last` if that would pass over a row, or repeat one forever."""
        cursor, *key = self.order
        for name in self._nullable(key):
            if self._count([*self._where([Limit("=", last[:1])]), self.column(name).is_(None)], 1):
                raise self._null(name)
        is_unique = self._primary_key and set(self._primary_key) <= set(self.order)
        if not is_unique and self.count([Limit("=", last)], 2) > 1:
            shown = ", ".join(map("{}={}".format, self.order, last))
            remedy = "Pass key= with the columns that identify a row."
            raise self.unsuitable(f"several rows have {shown}", remedy)
        if list(start) == [Limit(">", last)]:
            reason = f"the driver returns {cursor} or the key with fewer digits than are stored"
            raise self.unsuitable(reason, "Cast the column to a coarser type with query=.")

    def refuse_null_cursors(self) -> None:
        """Raise NullInOrder if a row has no cursor."""
        for name in self._nullable(self.order[:1]):
            if self._count([self.column(name).is_(None)], 1):
                raise self._null(name)

    def _nullable(self, names: Sequence[str]) -> list[str]:
        return [name for name in names if self.has_null_keys or name not in self._primary_key]

    def clock(self) -> datetime | None:
        """Return the time that a row written now would get, or None if the cursor is no time.

        If the writers' zone is unknown, the result has none and is that of the session's clock.
        """
        kind = self.columns[self.order[0]].type if self.columns else TEXT
        if not arrow.is_timestamp(kind):
            return None
        zone = UTC if kind.tz else self.settings.zone
        asked = INSTANT if zone else LOCAL_TIME
        now = self.link.run("read the clock", lambda connection: self.now(connection, asked))
        return now.astimezone(zone) if zone else now

    def time_value(self, moment: datetime) -> Value:
        """Return a time of `clock` as a value of the cursor."""
        has_zone = self.columns[self.order[0]].type.tz
        return as_value(moment if has_zone else moment.replace(tzinfo=None))

    def cursor_value(self, text: str, argument: str = "to") -> Value:
        """Check the user's value of the cursor. A time without a zone is UTC for an INSTANT."""
        kind = self.columns[self.order[0]].type if self.columns else TEXT
        try:
            value = parsed(kind, text)
        except (ValueError, ArithmeticError):
            allowed = f"Pass 'beginning', 'end' or a value of {self.settings.cursor} ({kind})"
            raise BadArgument(argument=argument, value=text, allowed=allowed) from None
        if isinstance(value, datetime) and kind.tz:
            value = value.astimezone(UTC) if value.tzinfo else value.replace(tzinfo=UTC)
        elif isinstance(value, datetime) and value.tzinfo:
            allowed = f"Column {self.settings.cursor} has no time zone. Pass a time without one"
            raise BadArgument(argument=argument, value=text, allowed=allowed)
        return as_value(value)

    def delete(self, rows: pyarrow.Table) -> None:
        """Delete, in one transaction, the rows that still have one of these cursors and keys."""
        columns = [self.columns[self._spelled(name, self.columns)] for name in rows.column_names]

        def work(connection: sql.Connection) -> None:
            self.begin(connection)
            table: Any = self._relation
            for start in range(0, len(rows), _DELETED_AT_ONCE):
                some = rows.slice(start, _DELETED_AT_ONCE)
                values = [
                    [self.bound(column, value) for value in self._values(some, name)]
                    for column, name in zip(columns, some.column_names, strict=True)
                ]
                left = [self.column(column.name) for column in columns]
                same = (sql.and_(*map(operator.eq, left, row)) for row in zip(*values, strict=True))
                among = left[0].in_(values[0]) if len(left) == 1 else sql.or_(*same)
                connection.execute(sql.delete(table).where(among))

        self.link.run(f"delete from {self.settings.source}", work, commits=True)

    def close(self) -> None:
        """Close the connection and forget the columns."""
        self.link.drop()
        self._columns = {}

    # Errors

    def unsuitable(self, reason: str, remedy: str, choices: Sequence[Choice] = ()) -> KitError:
        """Build OrderUnsuitable."""
        place = {"input": self.link.input, "source": self.settings.source}
        return OrderUnsuitable(choices=choices, reason=reason, remedy=remedy, **place)

    def unsupported(self, column: Column, reason: object) -> Exception:
        """Build ValueUnsupported."""
        return ValueUnsupported(
            input=self.link.input,
            source=self.settings.source,
            column=column.name,
            kind=str(column.type),
            action=f"read as {column.type}",
            reason=str(reason)[:200].rstrip("."),
            remedy="Correct the value, or cast the column to text with query=.",
        )

    def _no_cursor(self, name: str, reason: str) -> Exception:
        remedy = "Choose a timestamp, or a number from a sequence."
        return self.unsuitable(f"the cursor {name} {reason}", remedy)

    def _null(self, name: str) -> Exception:
        role = "cursor" if name == self.order[0] else "key"
        source = self.settings.source
        return NullInOrder(input=self.link.input, source=source, role=role, column=name)


def schema_of(columns: Sequence[Column]) -> pyarrow.Schema:
    """Return the Arrow schema of these columns."""
    return pyarrow.schema(map(_field, columns))


def with_types(rows: pyarrow.Table, schema: pyarrow.Schema) -> pyarrow.Table:
    """Give fetched rows the types that were guessed from them."""
    schema = mixed_like(schema, rows.schema.types)
    return rows if rows.schema == schema else map_slices(lambda some: some.cast(schema), rows)


def _field(column: Column) -> pyarrow.Field:
    plain = pyarrow.field(column.name, column.type)
    return with_declared(plain, column.declared) if column.declared else plain


def is_computed(default: str) -> bool:
    """Return whether a column's default is more than a constant."""
    return any(map(str.isalpha, _LITERAL.sub("", default)))


def decimal_or_text(precision: int | None, scale: int | None) -> pyarrow.DataType:
    """Return a decimal type if Spark has one for every value, and otherwise text."""
    if precision and scale is not None and 0 <= scale <= precision <= DECIMAL_DIGITS_MAX:
        return pyarrow.decimal128(precision, scale)
    return TEXT


def as_value(value: Any) -> Value:
    """Return a value of an Arrow column as a position holds it."""
    if isinstance(value, bytes):
        return value.hex()
    return value if isinstance(value, int | float) else str(value)


def parsed(kind: pyarrow.DataType, value: Value) -> Any:
    """Undo `as_value`."""
    parsers: list[tuple[Callable[[Any], bool], Callable[[str], Any]]] = [
        (arrow.is_timestamp, datetime.fromisoformat),
        (arrow.is_date, date.fromisoformat),
        (arrow.is_decimal, Decimal),
        (arrow.is_binary, bytes.fromhex),
        (arrow.is_integer, int),
        (arrow.is_floating, float),
    ]
    parse = next((each for applies, each in parsers if applies(kind)), str)
    return parse(value) if isinstance(value, str) else value
