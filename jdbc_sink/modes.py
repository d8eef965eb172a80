"""Write modes: append, upsert, accumulate, replace_window, and custom SQL; with their
statements.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from sqlalchemy import event

from windowlog.errors import BadArgument

if TYPE_CHECKING:
    import pyarrow
    from sqlalchemy import Connection

    from jdbc_sink.databases import Types
    from windowlog.window import Window


# ----------------------------------------------------------------------------
# Keeps people's own work inside the window's transaction: what would end it is refused before it
# runs, as far as it is seen, and noticed afterwards.

_CLOSERS = ("close", "invalidate", "detach")


class Ended(Exception):
    """Own work ended the transaction; or, with `prevented`, was kept from it."""

    def __init__(self, *, prevented: bool) -> None:
        super().__init__(prevented)
        self.prevented = prevented


class Hidden(Ended):
    """Own work hid an error after which the database keeps nothing of the transaction, although it
    answers its COMMIT with a yes."""

    def __init__(self) -> None:
        super().__init__(prevented=False)


class EndRefused(Exception):
    """What own work gets that tries to end the transaction."""

    def __init__(self) -> None:
        super().__init__(
            "This transaction belongs to the sink. Do not commit, roll back or close it."
        )


class Guard:
    """Refuses commit, rollback and close of a SQLAlchemy connection.

    `ends`: does this SQL text end a transaction? `lasts`: is the driver's connection still in the
    same one? `aborted`: can nothing of it be kept any more?"""

    def __init__(
        self,
        connection: Connection,
        *,
        ends: Callable[[str], bool],
        lasts: Callable[[], bool],
        aborted: Callable[[], bool] = lambda: False,
    ) -> None:
        self._connection = connection
        self._ends = ends
        self._lasts = lasts
        self._aborted = aborted
        self.tried = False

    def _refuse(self, *_: Any) -> None:
        self.tried = True
        raise EndRefused

    def _look(self, connection: Any, cursor: Any, statement: str, *_: Any) -> None:
        if self._ends(statement):
            self._refuse()

    @contextmanager
    def around(self) -> Iterator[None]:
        """Guard what is done inside. Ended if it ended the transaction or tried to; anything else
        that it raises passes."""
        listeners: tuple[tuple[str, Any], ...] = (
            ("commit", self._refuse),
            ("rollback", self._refuse),
            ("before_cursor_execute", self._look),
        )
        for name, listener in listeners:
            event.listen(self._connection, name, listener)
        for name in _CLOSERS:
            # No event comes before them.
            setattr(self._connection, name, self._refuse)
        try:
            yield
        except Exception as error:
            self._judge(error)
            raise
        finally:
            for name, listener in listeners:
                event.remove(self._connection, name, listener)
            for name in _CLOSERS:
                delattr(self._connection, name)
        self._judge(None)

    def _judge(self, error: Exception | None) -> None:
        if not self._lasts():
            raise Ended(prevented=False) from error
        if self.tried or not self._connection.in_transaction():
            raise Ended(prevented=True) from error
        if error is None and self._aborted():
            raise Hidden


# ----------------------------------------------------------------------------
# The SQL of the modes, the same for every database that has INSERT … ON CONFLICT. Pure.
#
# The target's rows are called `target`, the window's rows come from a relation. Names arrive
# unquoted and are quoted here; table and relation arrive as SQL.

# A column of our own beside the frame's; a frame that has it is refused.
RANK = "windowed_rank"


@dataclass(frozen=True, slots=True)
class Terms:
    """What a statement speaks of.

    `columns` are the frame's, with the type of each in `kinds`. `repeats`: two rows of the
    relation have one key."""

    table: str
    source: str
    columns: tuple[str, ...]
    kinds: Mapping[str, str]
    quote: Callable[[str], str]
    types: Types
    window_id: int
    repeats: bool = True

    def names(self, columns: Iterable[str]) -> str:
        """Columns, quoted, with commas."""
        return ", ".join(map(self.quote, columns))

    def ordered(self, relation: str, column: str) -> str:
        """A column in a form that compares as its values do."""
        name = self.quote(column) if not relation else f"{relation}.{self.quote(column)}"
        return self.types.ordered(name, self.kinds[column])


def insert_sql(terms: Terms) -> str:
    """Every row becomes a row."""
    names = terms.names(terms.columns)
    return f"INSERT INTO {terms.table} ({names}) SELECT {names} FROM {terms.source}"


def delete_window_sql(terms: Terms, column: str) -> str:
    """Take away what the window wrote before."""
    return f"DELETE FROM {terms.table} WHERE {terms.quote(column)} = {int(terms.window_id)}"


def insert_window_sql(terms: Terms, column: str) -> str:
    """Every row becomes a row with the window's number in `column`."""
    names = terms.names(terms.columns)
    return (
        f"INSERT INTO {terms.table} ({names}, {terms.quote(column)})"
        f" SELECT {names}, {int(terms.window_id)} FROM {terms.source}"
    )


# ----------------------------------------------------------------------------
# The SQL of the modes with a key: combined inside the window, then with the table's row. Pure.


def repeated_key_sql(terms: Terms, keys: Sequence[str]) -> str:
    """Answers with a row if two rows have one key."""
    names = terms.names(keys)
    return f"SELECT 1 FROM {terms.source} GROUP BY {names} HAVING count(*) > 1 LIMIT 1"


def _ranked(terms: Terms, keys: Sequence[str], order_by: str | None, function: str) -> str:
    """The rows with `rank()` or `row_number()` inside their key, the greatest `order_by` first."""
    order = ""
    if order_by is not None:
        order = f" ORDER BY {terms.ordered('', order_by)} DESC NULLS LAST"
    over = f"OVER (PARTITION BY {terms.names(keys)}{order})"
    return f"(SELECT *, {function} {over} AS {RANK} FROM {terms.source}) AS ranked"


def ambiguous_key_sql(
    terms: Terms, keys: Sequence[str], order_by: str | None, columns: Sequence[str]
) -> str:
    """Answers with a key whose newest rows differ in `columns`."""
    source = f"{terms.source} WHERE true"
    if order_by is not None:
        source = f"{_ranked(terms, keys, order_by, 'rank()')} WHERE {RANK} = 1"
    different = terms.names(dict.fromkeys((*keys, *columns)))
    names = terms.names(keys)
    return (
        f"SELECT {names} FROM (SELECT DISTINCT {different} FROM {source}) AS rows_of_key"
        f" GROUP BY {names} HAVING count(*) > 1 LIMIT 1"
    )


def upsert_sql(terms: Terms, keys: Sequence[str], order_by: str | None) -> str:
    """Insert, or overwrite a row that is not newer."""
    source = terms.source
    where = "true"
    if terms.repeats:
        source = _ranked(terms, keys, order_by, "row_number()")
        where = f"{RANK} = 1"
    names = terms.names(terms.columns)
    others = {name: f"excluded.{terms.quote(name)}" for name in terms.columns if name not in keys}
    condition = "" if order_by is None else f" WHERE {_not_older(terms, order_by)}"
    return (
        f"INSERT INTO {terms.table} AS target ({names}) SELECT {names} FROM {source} WHERE {where}"
        f"{_on_conflict(terms, keys, others)}{condition if others else ''}"
    )


def accumulate_sql(
    terms: Terms,
    keys: Sequence[str],
    combine: Mapping[str, str],
    order_by: str | None,
) -> str:
    """Combine the window's rows of each key, then each with the table's."""
    source = terms.source
    if "last" in combine.values():
        source = _ranked(terms, keys, order_by, "row_number()")
    selected = ", ".join(_combined(terms, column, combine.get(column)) for column in terms.columns)
    merged = {column: _merged(terms, column, how, order_by) for column, how in combine.items()}
    return (
        f"INSERT INTO {terms.table} AS target ({terms.names(terms.columns)})"
        f" SELECT {selected} FROM {source} WHERE true GROUP BY {terms.names(keys)}"
        f"{_on_conflict(terms, keys, merged)}"
    )


def _combined(terms: Terms, column: str, how: str | None) -> str:
    name = terms.quote(column)
    if how is None:
        return name
    kind = terms.kinds[column]
    if how == "sum":
        value = terms.types.total(name, kind)
    elif how == "last":
        value = f"max(CASE WHEN {RANK} = 1 THEN {name} END)"
    else:
        value = f"{how}({terms.types.ordered(name, kind)})"
    return f"{value} AS {name}"


def _merged(terms: Terms, column: str, how: str, order_by: str | None) -> str:
    old, new = f"target.{terms.quote(column)}", f"excluded.{terms.quote(column)}"
    if how == "last":
        if order_by is None:
            return new
        return f"CASE WHEN {_not_older(terms, order_by)} THEN {new} ELSE {old} END"
    if how == "sum":
        value = terms.types.plus(old, new, terms.kinds[column])
    else:
        sign = "<" if how == "min" else ">"
        wins = f"{terms.ordered('excluded', column)} {sign} {terms.ordered('target', column)}"
        value = f"CASE WHEN {wins} THEN {new} ELSE {old} END"
    return f"CASE WHEN {old} IS NULL THEN {new} WHEN {new} IS NULL THEN {old} ELSE {value} END"


def _not_older(terms: Terms, order_by: str) -> str:
    # So the outcome does not depend on where windows begin and end.
    old, new = terms.ordered("target", order_by), terms.ordered("excluded", order_by)
    return f"({old} IS NULL OR {new} >= {old})"


def _on_conflict(terms: Terms, keys: Sequence[str], values: Mapping[str, str]) -> str:
    if not values:
        return f" ON CONFLICT ({terms.names(keys)}) DO NOTHING"
    updates = ", ".join(f"{terms.quote(column)} = {value}" for column, value in values.items())
    return f" ON CONFLICT ({terms.names(keys)}) DO UPDATE SET {updates}"


# ----------------------------------------------------------------------------
# How the rows of a window take effect: what each mode needs of a frame, asks, and states. Made by
# the functions of modes.py.


@dataclass(frozen=True, slots=True)
class Mode:
    """How rows take effect: this one is append, and what the others differ from. Made by the
    functions below.

    `key`: columns that are never NULL in a frame, and unique in the table."""

    key: tuple[str, ...] = ()

    @property
    def makes_table(self) -> bool:
        """Is a table that is not there made, and one that is there checked?"""
        return True

    def describe(self) -> str:
        """As the ledger remembers it."""
        return "append"

    def added(self) -> dict[str, str]:
        """Columns of the table that are not the frame's: name -> SQL type."""
        return {}

    def sums(self) -> tuple[str, ...]:
        """Columns that grow, and so need room."""
        return ()

    def findings(self, kinds: Mapping[str, str], types: Types) -> Iterator[str]:
        """What is wrong with a frame of these columns."""
        yield from _missing(kinds, self.key)

    def questions(self, terms: Terms) -> list[str]:
        """Queries that answer with a key for which the window does not say what becomes of it.
        Asked where keys repeat."""
        return []

    def beforehand(self, terms: Terms) -> list[str]:
        """What comes once, before the window's rows."""
        return []

    def statements(self, terms: Terms) -> list[str]:
        """What lets the rows of the relation take effect. The relation may be a part of the
        window."""
        return [insert_sql(terms)]


@dataclass(frozen=True, slots=True)
class Upsert(Mode):
    """The newest row of each key."""

    order_by: str | None = None

    def describe(self) -> str:
        """As the ledger remembers it."""
        order = "" if self.order_by is None else f", the greatest {self.order_by}"
        return f"upsert by {', '.join(self.key)}{order}"

    def findings(self, kinds: Mapping[str, str], types: Types) -> Iterator[str]:
        """Columns that are not there."""
        yield from _missing(kinds, (*self.key, *_given(self.order_by)))
        yield from _unordered(kinds, types, _given(self.order_by))

    def questions(self, terms: Terms) -> list[str]:
        """Several different rows, none of which is the greatest."""
        return [ambiguous_key_sql(terms, self.key, self.order_by, terms.columns)]

    def statements(self, terms: Terms) -> list[str]:
        """Insert, or overwrite what is not newer."""
        return [upsert_sql(terms, self.key, self.order_by)]


@dataclass(frozen=True, slots=True)
class Accumulate(Mode):
    """One row for each key, which each window changes. `combine` gives for each other column how
    two values become one: "sum", "min", "max" or "last"."""

    combine: tuple[tuple[str, str], ...] = ()
    order_by: str | None = None

    def describe(self) -> str:
        """As the ledger remembers it."""
        columns = [f"{how} {column}" for column, how in sorted(self.combine)]
        order = "" if self.order_by is None else f", the last by {self.order_by}"
        return f"accumulate by {', '.join(self.key)}: {', '.join(columns)}{order}"

    def sums(self) -> tuple[str, ...]:
        """What is added."""
        return tuple(column for column, how in self.combine if how == "sum")

    def findings(self, kinds: Mapping[str, str], types: Types) -> Iterator[str]:
        """Columns that are not there, too many, or cannot be added."""
        wanted = (*self.key, *(column for column, _ in self.combine))
        yield from _missing(kinds, wanted)
        for column in kinds:
            if column not in wanted:
                yield f"column {column} is neither key nor accumulated"
        for column in self.sums():
            if column in kinds and types.sum_type(kinds[column]) is None:
                yield f"column {column} is {kinds[column]}, which cannot be added"
        compared = [column for column, how in self.combine if how in ("min", "max")]
        yield from _unordered(kinds, types, compared)

    def questions(self, terms: Terms) -> list[str]:
        """A key with several last values."""
        lasts = [column for column, how in self.combine if how == "last"]
        if not lasts:
            return []
        return [ambiguous_key_sql(terms, self.key, self.order_by, lasts)]

    def statements(self, terms: Terms) -> list[str]:
        """Combine the window's rows, then those with the table's."""
        return [accumulate_sql(terms, self.key, dict(self.combine), self.order_by)]


@dataclass(frozen=True, slots=True)
class ReplaceWindow(Mode):
    """Each row becomes a row that carries its window's number."""

    column: str = "window_id"

    def describe(self) -> str:
        """As the ledger remembers it."""
        return f"replace_window in {self.column}"

    def added(self) -> dict[str, str]:
        """The window's number."""
        return {self.column: "BIGINT"}

    def findings(self, kinds: Mapping[str, str], types: Types) -> Iterator[str]:
        """The column is ours."""
        for column in kinds:
            if column.lower() == self.column.lower():
                yield f"column {column} is in the frame, but is reserved for the window id"

    def beforehand(self, terms: Terms) -> list[str]:
        """Take away what the window wrote before."""
        return [delete_window_sql(terms, self.column)]

    def statements(self, terms: Terms) -> list[str]:
        """Every row becomes a row with the window's number."""
        return [insert_window_sql(terms, self.column)]


def _given(name: str | None) -> tuple[str, ...]:
    return () if name is None else (name,)


def _missing(kinds: Mapping[str, str], wanted: Sequence[str]) -> Iterator[str]:
    for column in dict.fromkeys(wanted):
        if column not in kinds:
            yield f"the frame has no column {column}"


def _unordered(kinds: Mapping[str, str], types: Types, compared: Sequence[str]) -> Iterator[str]:
    for column in compared:
        if column in kinds and not types.has_order(kinds[column]):
            yield f"column {column} is {kinds[column]}, which cannot be ordered"


# ----------------------------------------------------------------------------
# What a window's rows do to the target: `append()`, `upsert(key)`, `accumulate(key, …)`,
# `replace_window()`.
#
# Where several rows of a window have one key, they are combined first, by the same SQL on every
# database: `accumulate` sums `add` and takes the least of `min` and the greatest of `max`; for
# `upsert` and `last` equal rows are one, the greatest by `order_by` counts, and where that leaves
# several different rows, the window is refused with the key.


def append() -> Mode:
    """Each row of a window becomes a row of the table."""
    return Mode()


def upsert(key: Sequence[str], *, order_by: str | None = None) -> Mode:
    """One row for each key: the newest.

    With `order_by`, the row with the greatest value in that column, in its window and across
    windows, NULL being the least; equal ones count as newer when their window is. Without it, the
    row of the latest window. Two different rows that are both the newest of their key in one
    window are refused (AmbiguousKey), equal ones are one. NULL in a key is refused. BadArgument
    unless key is a list of columns."""
    keys = _keys(key)
    return Upsert(keys, _order(order_by, keys))


def accumulate(
    key: Sequence[str],
    *,
    add: Sequence[str] = (),
    min: Sequence[str] = (),  # noqa: A002 (the words of the field)
    max: Sequence[str] = (),  # noqa: A002
    last: Sequence[str] = (),
    order_by: str | None = None,
) -> Mode:
    """One row for each key: `add`ed columns grow by the window's sums, `min` and `max` keep the
    least and greatest, `last` the value of the newest row.

    Rows of one window with the same key are combined first. NULL in a key is refused; NULL in
    an added, least or greatest column counts as no value: NULL and 3 make 3, NULL and NULL stay
    NULL. What is newest says `order_by`, as for `upsert`: a column of the frame that is kept in the
    table as its greatest value. BadArgument unless key and at least one column are given."""
    keys = _keys(key)
    combine: list[tuple[str, str]] = []
    hows = (("add", add, "sum"), ("min", min, "min"), ("max", max, "max"), ("last", last, "last"))
    for argument, columns, how in hows:
        combine += [(column, how) for column in _names(argument, columns)]
    if not combine:
        raise BadArgument(
            argument="add",
            value=add,
            allowed="Name at least one column in add=, min=, max= or last=",
        )
    order = _order(order_by, keys)
    if order is not None and not last:
        allowed = "It applies only to columns in last=. Pass last=, or remove order_by="
        raise BadArgument(argument="order_by", value=order_by, allowed=allowed)
    if order is not None and order not in max:
        combine.append((order, "max"))
    named = [*keys, *(column for column, _ in combine)]
    if len({name.lower() for name in named}) < len(named):
        allowed = "Name each column only once across key, add, min, max, last and order_by"
        raise BadArgument(argument="accumulate", value=named, allowed=allowed)
    return Accumulate(keys, tuple(combine), order)


def replace_window(*, column: str = "window_id") -> Mode:
    """Each row becomes a row, with its window's number in `column`, which the sink fills and, in a
    table that it makes, creates as BIGINT. A window that is written again replaces its own rows.
    BadArgument unless column is a name."""
    given: Any = column
    if not isinstance(given, str) or not given.strip():
        raise BadArgument(argument="column", value=column, allowed="Pass a column name")
    return ReplaceWindow((), column)


def _keys(key: Sequence[str]) -> tuple[str, ...]:
    keys = _names("key", key)
    if not keys or len({name.lower() for name in keys}) < len(keys):
        allowed = "Pass a list of at least one column, each named once"
        raise BadArgument(argument="key", value=key, allowed=allowed)
    return keys


def _names(argument: str, columns: Sequence[str]) -> tuple[str, ...]:
    given: Any = columns
    if isinstance(given, str) or not all(isinstance(name, str) and name for name in given):
        raise BadArgument(argument=argument, value=columns, allowed="Pass a list of column names")
    return tuple(columns)


def _order(order_by: str | None, keys: tuple[str, ...]) -> str | None:
    if order_by is None:
        return None
    given: Any = order_by
    folded = [key.lower() for key in keys]
    if not isinstance(given, str) or not given or given.lower() in folded:
        allowed = "Pass the name of a column that is not in the key, or None"
        raise BadArgument(argument="order_by", value=order_by, allowed=allowed)
    return order_by


# ----------------------------------------------------------------------------
# People's own statements as a mode: `sql(…)` and `call(…)`, inside the ledger's transaction.

if TYPE_CHECKING:
    Effect = Callable[[Connection, pyarrow.Table, Window], object]

# Calling such a function does nothing yet: the window would be held without its effect.
_PUT_OFF = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
ROWS = "{rows}"
WINDOW_ID = "{window_id}"


@dataclass(frozen=True, slots=True)
class OwnStatements(Mode):
    """SQL of the user's, for a table of the user's."""

    texts: tuple[str, ...] = ()

    @property
    def makes_table(self) -> bool:
        """What the table must be like, only the user knows."""
        return False

    def describe(self) -> str:
        """As the ledger remembers it: that it is one's own. Which one may change."""
        return "own sql"

    def statements(self, terms: Terms) -> list[str]:
        """With the relation's name and the window's number put in."""
        return [
            text.replace(ROWS, terms.source).replace(WINDOW_ID, str(int(terms.window_id)))
            for text in self.texts
        ]


@dataclass(frozen=True, slots=True)
class OwnFunction(Mode):
    """A function of the user's."""

    function: Effect | None = None

    @property
    def makes_table(self) -> bool:
        """What the table must be like, only the user knows."""
        return False

    def describe(self) -> str:
        """As the ledger remembers it: that it is one's own. Which one may change."""
        return "own function"


def sql(*statements: str) -> Mode:
    """Your own statements, for what the other modes cannot: `sql("MERGE INTO words USING {rows} AS
    new ON …")`.

    They run once a window, in order, in one transaction with the ledger. `{rows}` stands for a
    relation with the window's rows, and must be in one of them; `{window_id}` for the window's
    number. The table must be there. A statement that would end the transaction is refused
    (TransactionEnded). BadArgument for anything but text with `{rows}`."""
    for text in statements:
        given: Any = text
        if not isinstance(given, str) or not given.strip():
            raise BadArgument(
                argument="statements",
                value=text,
                allowed="Pass each SQL statement as a non-empty string",
            )
    if not any(ROWS in text for text in statements):
        allowed = "At least one statement must read the window's rows from {rows}"
        raise BadArgument(argument="statements", value=statements, allowed=allowed)
    return OwnStatements((), tuple(statements))


def call(function: Effect) -> Mode:
    """Your own function: `function(connection, rows, window)`, called once a window inside the
    ledger's transaction.

    `connection` is a sqlalchemy.Connection that is in that transaction, `rows` a pyarrow.Table,
    `window` says which window it is. What it raises rolls everything back. To commit, roll back
    or close is refused (TransactionEnded); savepoints are allowed. It must not write anywhere else:
    a window that is replayed would do that twice. The table must be there. BadArgument unless it
    can be called, and does its work when it is: `async def` and functions with `yield` do not."""
    if not callable(function):
        raise BadArgument(
            argument="function", value=function, allowed="Pass a function(connection, rows, window)"
        )
    if any(puts_off(function) for puts_off in _PUT_OFF):
        raise _put_off(function)
    return OwnFunction((), function)


def check_done(function: Effect, result: object) -> None:
    """BadArgument if what the function returned says that its work is still to be done."""
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        if inspect.iscoroutine(result):
            result.close()
        raise _put_off(function)


def _put_off(function: Effect) -> BadArgument:
    allowed = "Its body does not run when it is called. Pass a function without async and yield"
    return BadArgument(argument="function", value=function, allowed=allowed)
