"""The checked arguments of a TableInput, and its position as the log stores it."""

from __future__ import annotations

import base64
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypeAlias

import pyarrow

from windowlog.arguments import check_count
from windowlog.errors import BadArgument
from windowlog.retry import check_seconds
from windowlog.values import Json

# A value of the cursor or the key. Anything but a plain number is written as text.
Value: TypeAlias = int | float | str


@dataclass(frozen=True, slots=True)
class Settings:
    """What TableInput was given. `key` is None for the primary key."""

    table: str | None
    query: str | None
    cursor: str
    key: tuple[str, ...] | None
    lag_s: float | None
    deletes: bool
    max_rows: int
    max_bytes: int
    lock_wait_s: float

    def __post_init__(self) -> None:
        self._check_source()
        if not _is_name(self.cursor):
            allowed = "Pass the name of a column that grows with each change, such as updated_at"
            raise BadArgument(argument="cursor", value=self.cursor, allowed=allowed)
        if self.lag_s is not None:
            check_seconds("lag_s", self.lag_s)
        check_seconds("lock_wait_s", self.lock_wait_s)
        check_count("max_bytes_per_window", self.max_bytes)

    def _check_source(self) -> None:
        if (self.table is None) == (self.query is None):
            allowed = "Pass either table= or query=, but not both"
            raise BadArgument(argument="table", value=self.table, allowed=allowed)
        if self.query is None:
            parts = self.table.split(".") if isinstance(self.table, str) else []
            if len(parts) not in (1, 2) or not all(map(_is_name, parts)):
                allowed = "Pass TABLE or SCHEMA.TABLE, without quotes"
                raise BadArgument(argument="table", value=self.table, allowed=allowed)
        elif not _is_name(self.query):
            raise BadArgument(argument="query", value=self.query, allowed="Pass a SELECT statement")
        elif self.deletes:
            allowed = "Rows cannot be deleted from a query. Pass table=, or remove on_committed="
            raise BadArgument(argument="on_committed", value="delete", allowed=allowed)

    @property
    def source(self) -> str:
        """What is read, for messages."""
        return "the query" if self.table is None else f"table {self.table}"


def checked_key(key: object) -> tuple[str, ...] | None:
    """Accept None, a column's name, or a list of names."""
    names = [key] if isinstance(key, str) else key
    if names is None:
        return None
    if not isinstance(names, list | tuple) or not all(map(_is_name, names)):
        allowed = "Pass a list of column names, or None for the primary key"
        raise BadArgument(argument="key", value=key, allowed=allowed)
    return tuple(names)


def _is_name(value: object) -> bool:
    return isinstance(value, str) and bool(value.strip()) and "\0" not in value


@dataclass(frozen=True, slots=True)
class Limit:
    """A comparison of the first columns of (cursor, key) with `values`, made by the database."""

    operator: Literal["<", "<=", "=", ">=", ">"]
    values: Sequence[Value]


@dataclass(frozen=True, slots=True)
class Position:
    """Where the next window starts.

    Attributes:
        order: The cursor's column, then those of the key.
        start: Selects the unread rows. None selects all.
        schema: The columns, so that a window without rows is replayed without the database.
        is_reset: It was set by `reset`, and no row has been read since.
    """

    order: Sequence[str]
    start: Limit | None
    schema: pyarrow.Schema
    is_reset: bool = False

    def to_json(self) -> Json:
        """Return the form that the log stores."""
        packed = zlib.compress(self.schema.serialize().to_pybytes())
        return {
            "order": list(self.order),
            "start": [self.start.operator, *self.start.values] if self.start else None,
            "columns": base64.b64encode(packed).decode(),
            "reset": self.is_reset,
        }

    @classmethod
    def from_json(cls, stored: Any) -> Position:
        """Undo `to_json`."""
        start = Limit(stored["start"][0], stored["start"][1:]) if stored["start"] else None
        packed = pyarrow.py_buffer(zlib.decompress(base64.b64decode(stored["columns"])))
        return cls(stored["order"], start, pyarrow.ipc.read_schema(packed), stored["reset"])

    def __str__(self) -> str:
        if self.start is None:
            return "at the beginning"
        pairs = zip(self.order, self.start.values, strict=False)
        word = "after" if self.start.operator == ">" else "from"
        return f"{word} {', '.join(f'{name}={value}' for name, value in pairs)}"
