"""The position of a CursorInput, and which rows lie beyond it."""

from __future__ import annotations

import hashlib
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from fractions import Fraction
from operator import itemgetter
from typing import Any, TypeAlias

from .rows import Row

# The values of a row's key columns as texts, so that a wider column type keeps them valid.
Key: TypeAlias = "tuple[str | None, ...]"


@dataclass(frozen=True)
class Position:
    """How far an input has read.

    Attributes:
        value: The cursor's value: an int, a str, a date or a datetime. None is the beginning.
        keys: The keys of the rows that were read at this value. With None, all count as read.
        digests: The digests of those rows, or None if some were read with another schema.
    """

    value: Any = None
    keys: frozenset[Key] | None = None
    digests: frozenset[str] | None = field(default=None, compare=False)


@dataclass(frozen=True)
class RowOrder:
    """Compares rows with positions. Without `key_columns`, the cursor is unique."""

    cursor: str
    key_columns: tuple[str, ...]

    def key_of(self, row: Row) -> Key:
        """Return what tells the row from the others with its cursor's value."""
        return tuple(_as_text(row[name]) for name in self.key_columns)

    def is_new(self, row: Row, position: Position) -> bool:
        """Tell whether the row lies beyond the position."""
        if row[self.cursor] == position.value:
            return position.keys is not None and self.key_of(row) not in position.keys
        return position.value is None or bool(row[self.cursor] > position.value)

    def has_changed(self, row: Row, position: Position) -> bool:
        """Tell whether the row was read at the position, and had other values then."""
        if position.digests is None or self.is_new(row, position):
            return False
        return digest_of(row) not in position.digests

    def advance(self, position: Position, rows: Sequence[Row]) -> Position:
        """Return the position after these new rows, which are in the cursor's order."""
        if not rows:
            return position
        value = rows[-1][self.cursor]
        if not self.key_columns:
            return Position(value)
        first_tie = bisect_left(rows, value, key=itemgetter(self.cursor))
        keys = frozenset(map(self.key_of, rows[first_tie:]))
        digests = frozenset(map(digest_of, rows[first_tie:]))
        if value != position.value or not position.keys:
            return Position(value, keys, digests)
        if position.digests is None:
            return Position(value, keys | position.keys)
        return Position(value, keys | position.keys, digests | position.digests)


def digest_of(value: object) -> str:
    """Return a short hash of a row or a schema."""
    return hashlib.sha256(ascii(value).encode()).hexdigest()[:12]


def _as_text(value: Any) -> str | None:
    if isinstance(value, Decimal):
        return str(Fraction(value))  # The same for 1.5 and 1.50, and never rounded.
    if isinstance(value, datetime) and value.tzinfo is not None:
        return str(value.astimezone(UTC))
    return None if value is None else str(value)
