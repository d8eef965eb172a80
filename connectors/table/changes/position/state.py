"""The position of a ChangeInput: its place in the change log, and what it knows of each table."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal, NamedTuple

import pyarrow

from connectors.table.changes.position.columns import Definition, Layout
from connectors.table.changes.position.coverage import Coverage
from connectors.table.settings import Value
from windowlog.rows.keyless import as_changes

Cause = Literal["first", "reset", "source"]


@dataclass(frozen=True, slots=True)
class Copying:
    """A copy that is not finished.

    Attributes:
        cause: As in `TableCopy`. All but a first copy begin with a truncation.
        skips: The table's changes are passed over until the copy begins, which has their effect.
        start_lsn: It begins only when the changes up to here are read. It is None until the
            table's earlier writers have ended.
        after: The key of the last copied row, or None before the first.
        position: The `_position` by which the sinks know the copy, once they do.
        is_read: All rows are read. It ends at `start_lsn`, now the moment of the last. Before
            that, a row that was deleted meanwhile would count as one that the source never had.
        is_part: It only adds the rows of new partitions, so the sinks need not know of it.
    """

    cause: Cause
    skips: bool = False
    start_lsn: int | None = None
    after: Sequence[Value] | None = None
    position: int | None = None
    is_read: bool = False
    is_part: bool = False


@dataclass(frozen=True, slots=True)
class Backlog:
    """What is kept of a table while its unread changes may be older than its definition.

    Attributes:
        layout: The columns that its frame has reached.
        oldest: No unread change is older than this definition. None if there is no such one.
        until_lsn: No change from here on is older than the table's own. The planner sets it.
    """

    layout: Layout
    oldest: Definition | None
    until_lsn: int | None = None


class Note(NamedTuple):
    """A clause of the warning about a table: what was followed, why it is copied, or a gap."""

    kind: Literal["followed", "dropped", "copy", "gap"]
    text: str


@dataclass(frozen=True, slots=True)
class TableState:
    """One table. Without a `definition`, it is to be copied again.

    Attributes:
        schema: The columns that are read, as the definition has them. See also `layout`.
        settled_lsn: Changes before it may be older than the rows that were copied.
        reread_lsn: A key that changes before it may carry a value that was read too late.
        is_read_late: The user knows that large values were read late during the last copy.
        pending_notes: What the planner has yet to warn of. It is not stored.
    """

    schema: pyarrow.Schema
    definition: Definition | None
    copying: Copying | None = None
    settled_lsn: int = 0
    reread_lsn: int = 0
    backlog: Backlog | None = None
    is_read_late: bool = False
    coverage: Coverage = field(default_factory=Coverage)
    pending_notes: tuple[Note, ...] = ()

    @property
    def latest_layout(self) -> Layout:
        """The columns that the frame has once the backlog is read."""
        return Layout.of(self.schema, self.definition)

    @property
    def layout(self) -> Layout:
        """The columns that the frame has now."""
        return self.backlog.layout if self.backlog else self.latest_layout

    @property
    def key(self) -> tuple[str, ...]:
        """The key that the frame has now."""
        return self.layout.key_names

    @property
    def takes_changes(self) -> bool:
        """False while a copy is due that replaces the changes."""
        return self.definition is not None and not (self.copying and self.copying.skips)

    @property
    def is_copy_due(self) -> bool:
        """Whether a copy has yet to begin."""
        return bool(self.copying and self.copying.after is None and not self.copying.is_read)

    @property
    def awaits_partitions(self) -> bool:
        """Whether the sinks have all rows but those of new partitions, whose copy is due."""
        return bool(self.copying and self.copying.is_part and self.is_copy_due)

    @property
    def due_lsn(self) -> int:
        """How far the changes must be read for the copy to go on, or to agree with them."""
        lsn = (self.copying.start_lsn or 0) if self.copying else self.settled_lsn
        return max(lsn, self.backlog.until_lsn or 0) if self.backlog else lsn

    def no_rows(self) -> pyarrow.Table:
        """Return its frame for a window in which it has no rows."""
        layout = self.layout
        return as_changes(layout.schema.empty_table(), layout.key_names, [], [], [], [])

    def with_notes(self, *notes: Note) -> TableState:
        """Return it with more to warn of."""
        return replace(self, pending_notes=tuple(dict.fromkeys((*self.pending_notes, *notes))))

    def with_new_copy(self, reason: str, *, skips: bool = False) -> TableState:
        """Return it with a copy that has yet to begin. One that is under way is given up."""
        if self.copying is not None and self.is_copy_due and not self.awaits_partitions:
            return replace(self, copying=replace(self.copying, skips=skips or self.copying.skips))
        again = replace(self, copying=Copying("source", skips), is_read_late=False)
        return again.with_notes(Note("copy", reason))

    def with_partition_copy_if_due(self) -> TableState:
        """Return it with a copy of its new partitions, if it has any and no other copy."""
        is_due = self.coverage.new and self.copying is None
        return replace(self, copying=Copying("source", is_part=True)) if is_due else self

    def forgotten(self, *, is_asked: bool = False) -> TableState:
        """Return the state from which it is copied again, in place of its unread changes."""
        if self.definition is None and not is_asked:
            return self
        due = self.copying.cause if self.copying and self.is_copy_due else "source"
        oldest = self.definition or (self.backlog.oldest if self.backlog else None)
        layout, copying = self.layout, Copying("reset" if is_asked else due, skips=True)
        return TableState(layout.schema, None, copying, backlog=Backlog(layout, oldest))


@dataclass(frozen=True, slots=True)
class Position:
    """Where the next window starts. All fields but `tables` are stored as they are.

    Attributes:
        lsn: All transactions whose commit record starts before it have been read. None starts anew.
        sequence: The `_position` of the last row.
        tables: By the names of their frames.
        timeline: The server's, which a promotion changes.
        excluded: The numbers of the excluded columns, by table.
        printed: The numbers of the columns that travel as text for good, by their table's id.
        may_ask: As in `TableCopy`.
        is_partial: Some tables are missing, because the input's memory was lost with its log.
    """

    slot: str
    publication: str
    lsn: int | None = None
    sequence: int = 0
    tables: Mapping[str, TableState] = field(default_factory=dict)
    timeline: int | None = None
    excluded: Mapping[str, Any] = field(default_factory=dict)
    printed: Mapping[str, Any] = field(default_factory=dict)
    may_ask: bool = True
    is_partial: bool = False

    @property
    def seen_lsn(self) -> int:
        """The furthest place in the server's log whose effect the sinks may have."""
        places = (max(each.settled_lsn, each.reread_lsn) for each in self.tables.values())
        return max([self.lsn or 0, *places])

    def printed_names(self, frame: str) -> list[str]:
        """Name a frame's columns that are in `printed`."""
        table = self.tables.get(frame)
        if table is None or table.definition is None:
            return []
        numbers = self.printed.get(str(table.definition.oid), ())
        return [each.field.name for n, each in table.layout.columns.items() if n in numbers]

    def printing(self, frame: str, names: Sequence[str]) -> Position:
        """Add a frame's columns to `printed`.

        A sink now has values in them that it could not read back in the columns' own types, as it
        does for a later update that lacks a large value, and for the keys at the end of a copy.
        """
        table = self.tables[frame]
        if not names or table.definition is None:
            return self
        oid = str(table.definition.oid)
        numbers = {n for n, each in table.layout.columns.items() if each.field.name in names}
        both = sorted(numbers.union(self.printed.get(oid, ())))
        return replace(self, printed={**self.printed, oid: both})

    def forgetting(self, names: Sequence[str]) -> Position:
        """Return the position from which these tables are copied again, as the user has asked."""
        forgotten = {name: self.tables[name].forgotten(is_asked=True) for name in names}
        return replace(self, tables={**self.tables, **forgotten})


def lsn_text(lsn: int) -> str:
    """Return a place in the write-ahead log as PostgreSQL writes it."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"
