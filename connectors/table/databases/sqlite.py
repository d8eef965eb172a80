"""SQLite, which has one writer at a time, and whose columns may hold values of any type."""

from __future__ import annotations

import logging
import re
import sqlite3
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pyarrow
import pyarrow.types as arrow
import sqlalchemy as sql

from connectors.table.databases.base import TEXT, Add, Column, Select, Source, is_computed
from connectors.table.settings import Settings, Value
from windowlog.errors import BadArgument, tell
from windowlog.rows.declared import Declared, declared_type

logger = logging.getLogger(__name__)

_PROBE = "temp.windowed_probe"
# By affinity. A column of any other affinity arrives as text.
_TYPES = {"INT": pyarrow.int64(), "REAL": pyarrow.float64(), "TEXT": TEXT}
# What the values of a column without an affinity can be. A double would round a long integer.
_INTEGER, _LONG, _REAL, _TEXT, _BLOB = "integer", "long", "real", "text", "blob"
_CLASSES = {int: _INTEGER, float: _REAL, str: _TEXT, bytes: _BLOB}
_SHOWN_BY = {
    pyarrow.int64(): {_INTEGER},
    pyarrow.float64(): {_REAL},
    pyarrow.binary(): {_BLOB},
    TEXT: {_INTEGER, _TEXT},
}
_OPEN = "no affinity"
_UNTYPED = sql.text("SELECT name FROM pragma_table_xinfo(:name, :schema) WHERE type = ''")
_TIME = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)?")
_UPDATED = re.compile(r"updat|modif", re.IGNORECASE)
_ON_UPDATE = re.compile(r"\b(BEFORE|AFTER)\s+UPDATE\b", re.IGNORECASE)
_NOT_UTF8 = re.compile(r"Could not decode to UTF-8 column 'value_(\d+)'")
# Any other primary key than the row id has an index.
_DEFAULT = sql.text(
    "SELECT CASE WHEN pk AND NOT EXISTS"
    " (SELECT 1 FROM pragma_index_list(:table, :schema) WHERE origin = 'pk') THEN 'rowid'"
    " ELSE coalesce(dflt_value, '') END FROM pragma_table_xinfo(:table, :schema) WHERE name = :name"
)
_OBJECTS = sql.text("SELECT type, sql FROM sqlite_master WHERE tbl_name = :table COLLATE NOCASE")


class Sqlite(Source):
    """A table or query in SQLite. A cursor of ISO text is a time, by default in UTC."""

    needs_lag = False
    has_null_keys = True
    may_round = False
    _separator = " "

    def __init__(self, engine: sql.Engine, settings: Settings) -> None:
        super().__init__(engine, settings)
        # The kinds of values that each column without a type has had.
        self._seen: defaultdict[str, set[str]] = defaultdict(set)

    def set_up(self, connection: sql.Connection) -> None:
        """Leave the waiting for locks to the link, where it can be interrupted."""
        connection.exec_driver_sql("PRAGMA busy_timeout = 100")

    def describe(self, connection: sql.Connection, names: Sequence[str] | None) -> list[Column]:
        """Copy no rows to learn each column's affinity. Only a view keeps the declared BLOB."""
        select = self.select(names).where(sql.false()).compile(connection)
        found = []
        for kind in ("TABLE", "VIEW"):
            connection.exec_driver_sql(f"CREATE {kind} {_PROBE} AS {select}")
            found.append(connection.exec_driver_sql("PRAGMA temp.table_info(windowed_probe)").all())
            connection.exec_driver_sql(f"DROP {kind} {_PROBE}")
        # From version 3.41 on, a view also says BLOB for a column without a type.
        schema, _, name = (self.settings.table or "").rpartition(".")
        untyped = set(connection.scalars(_UNTYPED, {"name": name, "schema": schema or None}))
        columns = []
        for copied, viewed in zip(*found, strict=True):
            is_blob = not copied.type and "BLOB" in viewed.type.upper()
            kind = pyarrow.binary() if is_blob else _TYPES.get(copied.type, TEXT)
            reason = "" if copied.type or is_blob else "has no declared type"
            declared = Declared("sqlite", "" if copied.name in untyped else viewed.type.lower())
            columns.append(Column(copied.name, kind, copied.type or _OPEN, reason, declared))
        return columns

    def guessed(self, column: Column) -> Column:
        """Give a column without a type that of its values. The sinks learn that it is a guess."""
        if not self._is_open(column) or _BLOB in (seen := self._seen[column.name]):
            return column
        if seen:
            return replace(column, type=_type_for(seen), declared=None)
        return replace(column, type=TEXT) if column.declared == Declared("sqlite", "") else column

    def _is_open(self, column: Column) -> bool:
        """The values of a cursor or key are sent back, so they must be fetched as they are."""
        return column.native == _OPEN and column.name not in self._order

    def keep_guesses(self, schema: pyarrow.Schema) -> None:
        """A job that began without declarations thereby keeps its texts."""
        for field in schema:
            if declared_type(field) is None:
                self._seen[field.name] |= _SHOWN_BY.get(field.type, set())

    def close(self) -> None:
        """Also forget the guesses, since the next run may have another log."""
        super().close()
        self._seen.clear()

    def primary_key(self, connection: sql.Connection, name: str, schema: str | None) -> list[str]:
        """Return the declared primary key."""
        select = sql.text("SELECT name FROM pragma_table_info(:name, :schema) WHERE pk ORDER BY pk")
        return list(connection.execute(select, {"name": name, "schema": schema}).scalars())

    def unique_key(self, connection: sql.Connection, name: str, schema: str | None) -> list[str]:
        """Return no key if a row has NULL in it, which only SQLite allows."""
        key = self.primary_key(connection, name, schema)
        table = self.relation(key)
        nulls = sql.select(table).where(sql.or_(sql.false(), *(each.is_(None) for each in table.c)))
        return [] if not key or connection.execute(nulls.limit(1)).first() else key

    def begin_snapshot(self, connection: sql.Connection) -> None:
        """Begin a transaction, which the driver does only before a write."""
        connection.rollback()
        connection.begin()
        driver: Any = connection.connection.driver_connection
        if not driver.in_transaction:
            connection.exec_driver_sql("BEGIN")

    def find_setters(self, connection: sql.Connection, cursor: str) -> str:
        """Look at each table from which a column of this name is read, also through a view."""
        read: set[tuple[str, str, str]] = set()

        def note(action: int, table: str, name: str, schema: str, _: object) -> int:
            if action == sqlite3.SQLITE_READ and name.lower() == cursor.lower():
                read.add((table, name, schema))
            return sqlite3.SQLITE_OK

        driver: Any = connection.connection.driver_connection
        driver.set_authorizer(note)
        try:
            connection.execute(self.select([cursor]).limit(0)).close()
        finally:
            driver.set_authorizer(None)
        found = []
        for table, name, schema in read:
            objects = connection.execute(_OBJECTS, {"table": table}).all()
            if any(kind == "view" for kind, _ in objects):
                continue
            update = rf"(?is)\b{re.escape(table)}\W+SET\b((?!\bWHERE\b)[^;])*"
            assigns = re.compile(rf"{update}\b{re.escape(name)}\W?\s*=")
            place = {"table": table, "name": name, "schema": schema}
            defaults = filter(is_computed, connection.execute(_DEFAULT, place).scalars())
            triggers = [
                each for kind, each in objects if kind == "trigger" and assigns.search(each)
            ]
            # A default does nothing in an update. Only the name shows that updates set the column.
            is_covered = _UPDATED.search(name) is None or any(map(_ON_UPDATE.search, triggers))
            found.append(" ".join([*defaults, *triggers]) if is_covered else "")
        return " ".join(found) if all(found) else ""

    def check_order(self, connection: sql.Connection, order: Sequence[Column]) -> None:
        """Also refuse to delete by a row id that SQLite would hand out again."""
        super().check_order(connection, order)
        cursor, name = order[0], str(self.settings.table).rpartition(".")[2]
        if not (self.settings.table and arrow.is_integer(cursor.type)):
            return
        select = sql.text("SELECT sql FROM sqlite_master WHERE name = :name COLLATE NOCASE")
        definition = str(connection.execute(select, {"name": name}).scalar()).upper()
        is_row_id = self.primary_key(connection, name, None) == [cursor.name]
        self.reuses_ids = is_row_id and not re.search(r"AUTOINCREMENT|WITHOUT\s+ROWID", definition)
        if self.reuses_ids and self.settings.deletes:
            raise self.unsuitable(
                f"SQLite reuses the values of {cursor.name} once their rows are deleted",
                "Declare the column as INTEGER PRIMARY KEY AUTOINCREMENT.",
            )

    def check_position(self, cursor: Value) -> None:
        """Look for later times that are numbers, or have a space where this one has a T."""
        if not _TIME.fullmatch(text := str(cursor)):
            return
        column, day = self.column(self.order[0]), text[:10]
        seconds = sql.cast(sql.func.strftime("%s", text), sql.Integer)
        # Every number is less than the empty text, and "!" follows the space.
        ranges = [(seconds, ""), *[(f"{day} {text[11:]}", f"{day}!")] * (text[10] == "T")]
        if any(self._count([column > low, column < high], 1) for low, high in ranges):
            raise self.unsuitable(
                f"the times in {self.order[0]} are written in more than one way, so that a row"
                f" which is later than {text} is sorted before it",
                "Make every writer use that format, and convert the other rows to it. A converted"
                " row may be read again, so a sink that appends could get it twice.",
            )

    def fetch(
        self, connection: sql.Connection, select: Select, columns: Sequence[Column], add: Add
    ) -> None:
        """Name the column of a text that the driver cannot decode."""
        try:
            super().fetch(connection, select, columns, add)
        except sql.exc.OperationalError as error:
            if found := _NOT_UTF8.match(str(error.orig)):
                reason = "it is not UTF-8, and can only be read with a cast to BLOB"
                raise self.unsupported(columns[int(found[1])], reason) from None
            raise

    def array(self, column: Column, values: Sequence[Any]) -> pyarrow.Array:
        """Write numbers as text where needed, and refuse a value that Arrow would convert."""
        if self._is_open(column):
            self._note_values(column.name, values)
            if column.type != TEXT and _BLOB not in self._seen[column.name]:
                values = [None if each is None else str(each).encode() for each in values]
        if column.type == TEXT:
            values = [str(each) if isinstance(each, int | float) else each for each in values]
        wanted = {"int64": int, "double": float, "string": str}.get(str(column.type), bytes)
        if others := set(map(type, values)) - {wanted, type(None)}:
            raise ValueError(f"it is of type {others.pop().__name__}")
        return super().array(column, values)

    def _note_values(self, name: str, values: Sequence[Any]) -> None:
        seen = self._seen[name]
        was_mixed = _is_mixed(seen)
        seen.update(_CLASSES[kind] for kind in set(map(type, values)) & _CLASSES.keys())
        if _BLOB in seen and len(seen) > 1:
            raise ValueError("the column has both bytes and other values")
        if _INTEGER in seen and any(type(each) is int and abs(each) > 2**53 for each in values):
            seen.add(_LONG)
        if _is_mixed(seen) and not was_mixed:
            others = "texts" if _TEXT in seen else "integers that a double would round"
            text = (
                f"Input {self.link.input}: column {name} of {self.settings.source} is read as text,"
                f" because it has no declared type, and {others} among its numbers."
            )
            tell(text, logger)

    def clock(self) -> datetime | None:
        """Return this machine's time, if the greatest cursor is written as a time."""
        last = self.last([])
        if last is None or not _TIME.fullmatch(text := str(last[0])):
            return None
        self._separator = text[10]
        zone = datetime.fromisoformat(text).tzinfo or self.settings.zone
        return datetime.now(zone) if zone else datetime.now(UTC).replace(tzinfo=None)

    def time_value(self, moment: datetime) -> Value:
        """Leave out final zeros, so that no spelling of the same time sorts before this one."""
        text = moment.replace(tzinfo=None).isoformat(self._separator, "microseconds")
        return text.rstrip("0").rstrip(".")

    def cursor_value(self, text: str, argument: str = "to") -> Value:
        """Spell a time as the table does, because it is compared as text."""
        if self.clock() is None:
            return super().cursor_value(text, argument)
        try:
            return self.time_value(datetime.fromisoformat(text))
        except ValueError:
            allowed = "Pass 'beginning', 'end' or a time such as '2026-01-31 12:00:00'"
            raise BadArgument(argument=argument, value=text, allowed=allowed) from None


def _type_for(seen: set[str]) -> pyarrow.DataType:
    if _TEXT in seen or seen >= {_LONG, _REAL}:
        return TEXT
    return pyarrow.float64() if _REAL in seen else pyarrow.int64()


def _is_mixed(seen: set[str]) -> bool:
    return _type_for(seen) == TEXT and seen != {_TEXT}
