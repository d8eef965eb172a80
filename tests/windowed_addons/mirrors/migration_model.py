"""What a mirror and a history must hold after a migration. This imports nothing from the kit.

A column is an object here, so its values follow it whatever its name becomes.
"""

from dataclasses import dataclass, field
from decimal import Decimal

import pyarrow

IS_CURRENT = "is_current"
NAME_LENGTH = 63


@dataclass(eq=False)
class Column:
    name: str
    kind: str


@dataclass
class Row:
    values: dict
    is_current: bool = True


def sample_value(kind, number):
    """Return a value that no narrower type holds."""
    return {
        "text": f"new {number}",
        "integer": 100 + number,
        "bigint": 2**40 + number,
        "numeric(14,4)": number + Decimal("0.0625"),
    }[kind]


def converted(value, kind):
    """Return the value in another type, or None if it would not be printed as before."""
    if value is None or kind == "text":
        return value and str(value)
    return int(value) if value.isdigit() and str(int(value)) == value else None


@dataclass
class Announcement:
    """What the source has done since the last window."""

    names: dict
    key: list
    defaults: dict = field(default_factory=dict)
    widened: list = field(default_factory=list)
    rewritten: list = field(default_factory=list)


class Model:
    """The columns of a source, and the columns and rows of its target."""

    def __init__(self, kinds, *, is_history):
        self.is_history = is_history
        self.live = [Column(name, kind) for name, kind in kinds.items()]
        self.retired = []
        # The source's column by the retired one that keeps its earlier values.
        self.keepers = {}
        self.key = self.live[:1]
        self.rows = []
        self.begin_window()

    def begin_window(self):
        self.since = Announcement({column: column.name for column in self.live}, self.key)

    def column(self, name):
        """Return a column of the source. Raises KeyError if it has none of this name."""
        return {column.name: column for column in self.live}[name]

    @property
    def current(self):
        return [row for row in self.rows if row.is_current]

    # The source's statements

    def add(self, name, kind, default=None):
        if name in (column.name for column in self.live):
            raise KeyError(name)
        column = Column(name, kind)
        self.live.append(column)
        self.since.defaults[column] = default
        for row in self.current:
            row.values[column] = default

    def drop(self, name):
        column = self.column(name)
        if column in self.key:
            raise KeyError(name)
        self.live.remove(column)
        if column in self.since.names:
            column.name = self.since.names[column]
            self.retired.append(column)

    def rename(self, **names):
        columns = [self.column(old) for old in names]
        if any(c.name in names.values() for c in self.live if c not in columns):
            raise KeyError(names)
        for column in columns:
            column.name = names[column.name]

    def widen(self, name, kind):
        column = self._stored_column(name, "integer")
        column.kind = kind
        self.since.widened.append(column)

    def retype(self, name, old_kind, kind):
        """A history keeps all old values if any does not convert. A mirror is copied again."""
        column = self._stored_column(name, old_kind)
        values = [row.values.get(column) for row in self.rows]
        if self.is_history and any(v is not None and converted(v, kind) is None for v in values):
            self._keep_values(column)
        for row, value in zip(self.rows, values, strict=True):
            row.values[column] = converted(value, kind)
        column.kind = kind
        self.since.rewritten.append(column)

    def rekey(self, *names):
        """A row that the key does not tell from another leaves the mirror, or ends."""
        self.key = [self._stored_column(name) for name in names]
        keys = [self._key_of(row.values) for row in self.current]
        repeated = [row for row in self.current if keys.count(self._key_of(row.values)) > 1]
        if repeated and self.is_history:
            self._keep_values(self.key[0])
        for row in repeated:
            row.values[self.key[0]] = None
            row.is_current = False

    def _stored_column(self, name, kind=None):
        """Return a column that the target has, and whose type is unchanged in this window."""
        column = self.column(name)
        is_changed = column in (*self.since.widened, *self.since.rewritten)
        if column not in self.since.names or is_changed or kind not in (None, column.kind):
            raise KeyError(name)
        return column

    def _keep_values(self, column):
        kept = Column(column.name, column.kind)
        self.retired.append(kept)
        self.keepers[kept] = column
        for row in self.rows:
            row.values[kept] = row.values.get(column)

    def _key_of(self, values):
        return [values.get(column) for column in self.key]

    # Windows

    def news(self, types):
        """Return the arguments of this window's `Migration`, and whether a copy begins."""
        names, since = self.since.names, self.since
        added = {c: value for c, value in since.defaults.items() if c in self.live}
        has_new_key = self.key != since.key
        return {
            "renamed": {
                old: c.name for c, old in names.items() if c in self.live and old != c.name
            },
            "dropped": [old for column, old in names.items() if column not in self.live],
            "added": {
                c.name: value and pyarrow.scalar(value, types.get(c.kind))
                for c, value in added.items()
            },
            "widened": [column.name for column in since.widened if column in self.live],
            "rewritten": [column.name for column in since.rewritten if column in self.live],
            "has_new_key": has_new_key,
            "is_copied": has_new_key or bool(since.rewritten),
        }

    def write(self, *rows):
        """Apply the rows of a window, which have a value for each column of the source."""
        self._free_names()
        for given in rows:
            values = dict(zip(self.live, given, strict=True))
            key = self._key_of(values)
            stored = next((row for row in self.current if self._key_of(row.values) == key), None)
            if stored is None:
                self.rows.append(Row(values))
            elif not self.is_history:
                stored.values |= values
            elif self.source_values(stored) != tuple(given):
                stored.is_current = False
                self.rows.append(Row(values))
        self.begin_window()

    def _free_names(self):
        """An old column gives up its name to a new one, unless it is empty and can be reused."""
        for kept, column in self.keepers.items():
            kept.name = column.name
        self.keepers.clear()
        for old in list(self.retired):
            new = next((column for column in self.live if column.name == old.name), None)
            if new is None:
                continue
            is_empty = all(row.values.get(old) is None for row in self.rows)
            if is_empty and new in self.since.defaults and old not in self.since.names:
                self.retired.remove(old)
                continue
            taken = [column.name for column in (*self.live, *self.retired)]
            names = (old.name[: NAME_LENGTH - len(end)] + end for end in ("_old", "_old2"))
            old.name = next(name for name in names if name not in taken)

    def source_values(self, row):
        return tuple(row.values.get(column) for column in self.live)

    def expected(self):
        """Return the target's rows, as dicts."""
        columns = [*self.live, *self.retired]
        return [
            {column.name: row.values.get(column) for column in columns}
            | {IS_CURRENT: row.is_current}
            for row in (self.rows if self.is_history else self.current)
        ]
