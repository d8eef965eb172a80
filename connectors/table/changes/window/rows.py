"""Collects a window's rows from the change log, with a fixed amount of memory."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import pyarrow

from connectors.table.changes.copier import Copier
from connectors.table.changes.migrations.backlog import reading
from connectors.table.changes.position.columns import Layout
from connectors.table.changes.position.state import Note, TableState
from connectors.table.changes.slot.pgoutput import (
    UNCHANGED,
    Begin,
    Change,
    Commit,
    Relation,
    Run,
    Values,
    encode_row,
    parse_columns,
)
from connectors.table.databases.base import INSTANT
from windowlog.rows.keyless import as_changes
from windowlog.rows.pieces import slices
from windowlog.rows.postgresql_texts import decoded, is_special
from windowlog.rows.spill import Spill
from windowlog.rows.unfit import joined, table_of

# Converting messages takes several times their memory, and a null is only one byte of them.
_PENDING_VALUES, _PENDING_BYTES = 400_000, 8 * 2**20
_READ_LATE = Note(
    "gap",
    "may have later values in some versions, or lack these, because large values that updates left"
    " out during a copy were read from the table. REPLICA IDENTITY FULL avoids that",
)


class TableRows:
    """The rows of one table's frame. A window's tables share one `spill`, and so one budget.

    Attributes:
        unchanged: The columns of which some row lacks a value.
    """

    def __init__(self, layout: Layout, copier: Copier, spill: Spill) -> None:
        self.layout, self.copier, self._spill = layout, copier, spill
        self.schema, self._key = layout.schema, layout.key_names
        self.row_count = self.size_bytes = 0
        self.names: list[str] = self.schema.names
        self.key_at = [self.names.index(name) for name in self._key]
        self.unchanged: set[str] = set()
        self._pending: list[bytes] = []
        self._runs: list[tuple[str, int, int, int]] = []

    def add(self, values: Values, operation: str, position: int, time_us: int) -> None:
        """Append a change, whose values are in the order of `names`."""
        self.add_run([encode_row(values)], operation, position, time_us)

    def add_run(self, messages: list[bytes], operation: str, position: int, time_us: int) -> None:
        """Append such changes as they were sent, with consecutive positions."""
        self._pending += messages
        self._runs.append((operation, position, time_us, len(messages)))

    def add_copied(self, rows: pyarrow.Table, position: int, time_us: int) -> None:
        """Append rows that were read from the table at this time."""
        self.flush()
        same = "copy", position, pyarrow.scalar(time_us, INSTANT)
        for some in slices(rows):
            more = (pyarrow.repeat(value, len(some)) for value in same)
            self._keep(as_changes(some, self._key, *more, None))

    def _keep(self, rows: pyarrow.Table) -> None:
        self._spill.add(rows, id(self))
        self.row_count += len(rows)
        self.size_bytes += rows.nbytes

    def all(self) -> pyarrow.Table:
        """Return the flushed rows, of which there must be some."""
        return joined(self._spill.batches_of([id(self)]))

    def flush(self) -> None:
        """Convert the pending changes to Arrow."""
        if not self._pending:
            return
        texts, unchanged = parse_columns(self._pending)
        operations, positions, times = list[str](), list[int](), list[int]()
        for operation, position, time_us, count in self._runs:
            operations += [operation] * count
            positions += range(position, position + count)
            times += [time_us] * count
        self._pending, self._runs = [], []
        rows = table_of(list(map(decoded, texts, self.schema.types)), self.schema)
        more = operations, positions, times, self._lacking(unchanged, len(rows))
        self._keep(as_changes(rows, self._key, *more))

    def _lacking(self, unchanged: Mapping[int, list[int]], count: int) -> list[Any] | None:
        """Return the names of the columns that each row lacks."""
        if not unchanged:
            return None
        lacking: list[Any] = [None] * count
        for number, rows in unchanged.items():
            self.unchanged.add(name := self.names[number])
            for row in rows:
                lacking[row] = [*(lacking[row] or ()), name]
        return lacking


class WindowRows:
    """The rows of a window, and how far they reach.

    Attributes:
        states: The tables, with what their changes have shown of their columns.
        tables: The rows of those that have any.
        lsn: The end of the last transaction that was taken.
        sequence: The `_position` of the last row.
        reread: The tables from which large values were read.
        unsettled: Those of them in which a changed row was not found.
        is_held_back: Whether a transaction was not taken because queries do not see it yet.
        migration_lsn: The commit of a transaction that gives other columns to a table with rows.
            The rows are then of no use, but `states` has the columns of that transaction's end.
    """

    def __init__(
        self,
        states: Mapping[str, TableState],
        copiers: Mapping[str, Copier],
        lsn: int,
        sequence: int,
        bytes_left: int,
    ) -> None:
        self.states, self._copiers = dict(states), copiers
        self.lsn, self.sequence, self.bytes_left = lsn, sequence, bytes_left
        self.tables: dict[str, TableRows] = {}
        self.spill = Spill()
        self.reread: set[str] = set()
        self.unsettled: set[str] = set()
        self.is_held_back = False
        self.migration_lsn: int | None = None
        self.message_count = 0
        self._pending_values = self._pending_bytes = 0
        self._begin = Begin(0, 0, 0)
        self._locked: str | None = None
        self._names = {
            table.definition.oid: name
            for name, table in states.items()
            if table.definition is not None and name in copiers and table.takes_changes
        }
        # The messages that no change has followed yet, and the columns that no frame takes.
        self._relations: dict[int, Relation] = {}
        self._unread: dict[str, list[str]] = {}
        # For each table, where its columns are among a change's values, unless they are the same.
        self._places: dict[int, list[int | None] | None] = {}

    def of(self, name: str) -> TableRows:
        """Return a table's rows. Its layout cannot change in this window from then on."""
        if name not in self.tables:
            self.tables[name] = TableRows(self.states[name].layout, self._copiers[name], self.spill)
        return self.tables[name]

    def counted(self, messages: Iterable[bytes]) -> Iterable[bytes]:
        """Pass the messages on, and count them."""
        for data in messages:
            self.message_count += 1
            self._pending_bytes += len(data)
            yield data

    def take(
        self,
        events: Iterable[Any],
        is_visible: Callable[[int], bool],
        reread: Any,
        end_lsn: int | None = None,
    ) -> bool:
        """Take whole transactions, and return whether the window had room for all.

        `reread` is the connection on which large values are read from the tables. The window ends
        before the transaction that commits at `end_lsn`.
        """
        start = self.lsn
        for event in events:
            kind = type(event)
            if kind is Run or kind is Change:
                if event.oid in self._names and self._begin.commit_lsn >= start:
                    self._take_change(event, reread)
            elif kind is Begin:
                self._begin, self.is_held_back = event, not is_visible(event.xid)
                is_full = self._pending_bytes >= self.bytes_left and self.lsn > start
                if self.is_held_back or is_full or event.commit_lsn == end_lsn:
                    return False
            elif kind is Commit:
                if self.migration_lsn is not None:
                    return False
                self._commit(event)
            elif kind is Relation and event.oid in self._names:
                self._relations[event.oid] = event
        return True

    def _take_change(self, change: Change | Run, reread: Any) -> None:
        if self._relations and change.oid in self._relations:
            self._note_columns(self._relations.pop(change.oid))
        if self.migration_lsn is not None or (name := self._names.get(change.oid)) is None:
            return
        if isinstance(change, Change):
            self._add(change, reread)
        elif self._places[change.oid] is None and (
            change.operation != "update" or self._sink_has_values(name, moves=False)
        ):
            self._emit_run(self.of(name), change.messages, change.operation)
        else:
            for each in change.changes():
                self._add(each, reread)

    def _commit(self, commit: Commit) -> None:
        """A column that comes and goes within a transaction is in no version of a row."""
        self.lsn = max(self.lsn, commit.end_lsn)
        while self._unread:
            name, columns = self._unread.popitem()
            gaps = (Note("gap", f"lacks values of the dropped column {each}") for each in columns)
            self.states[name] = self.states[name].with_notes(*gaps)

    def _note_columns(self, relation: Relation) -> None:
        name = self._names[relation.oid]
        table, places, unread = reading(self.states[name], relation, self._begin.commit_lsn)
        self.states[name], self._unread[name] = table, unread
        is_same = places == list(range(len(relation.columns)))
        self._places[relation.oid] = None if is_same else places
        if not table.takes_changes:
            del self._names[relation.oid]
        rows = self.tables.get(name)
        if rows is not None and not (table.takes_changes and table.layout == rows.layout):
            self.migration_lsn = self._begin.commit_lsn

    def _sink_has_values(self, name: str, *, moves: bool) -> bool:
        """Tell whether the row that this change finds in the sink is sure to be the right one."""
        table, lsn = self.states[name], self._begin.commit_lsn
        is_copied = table.copying is not None and not table.awaits_partitions
        if is_copied or lsn < table.settled_lsn or name in self.unsettled:
            return False
        # A value that was read late may be that of another row, which has taken this one's key.
        return not (moves and (lsn < table.reread_lsn or name in self.reread))

    def _add(self, change: Change, reread: Any) -> None:
        name = self._names[change.oid]
        rows, old, new, operation = self.of(name), change.old, change.new, change.operation
        if operation != "truncate" and (places := self._places[change.oid]) is not None:
            old, new = (each and _arranged(each, places, rows.layout) for each in (old, new))
        if old is not None and new is not None:
            new = _completed(new, old)
            if any(old[at] != new[at] for at in rows.key_at):
                self._emit(rows, old, "delete")
                operation = "insert"
        lacks = new is not None and UNCHANGED in new
        moves = operation == "insert"
        # A row with such a key may have been set aside.
        is_absent = lacks and moves and any(old and is_special(old[at] or "") for at in rows.key_at)
        if is_absent or (lacks and not self._sink_has_values(name, moves=moves)):
            if (new := self._read_late(name, new or [], reread)) is None:
                # A later change deletes or moves it, or a copy brings it. The sink may lack it.
                self.unsettled.add(name)
                return
            self._pending_bytes += sum(map(len, filter(None, new)))
        self._emit(rows, new or old or [None] * len(rows.names), operation)

    def _read_late(self, name: str, new: Values, connection: Any) -> Values | None:
        """Fill in large values from the table, since the sink may not have the row in a copy."""
        table, rows = self.states[name], self.tables[name]
        if name not in self.reread:
            self.reread.add(name)
            rows.copier.use(table)
            # Once for each copy is enough.
            if not table.is_read_late:
                self.states[name] = replace(table, is_read_late=True).with_notes(_READ_LATE)
        ours = rows.layout.columns
        theirs = table.latest_layout if table.backlog else rows.layout
        lacking = [number for number, value in zip(ours, new, strict=True) if value is UNCHANGED]
        left = {n: theirs.columns[n] for n in (*lacking, *theirs.key) if n in theirs.columns}
        if rows.layout.key != theirs.key or not all(ours[n].has_type_of(left[n]) for n in left):
            return None
        numbers = [number for number in lacking if number in left] or list(theirs.key)
        names = [left[number].field.name for number in numbers]
        self._lock_only(name, connection)
        found = rows.copier.texts(connection, [new[at] for at in rows.key_at], names)
        if found is None:
            return None
        texts = dict(zip(numbers, found, strict=True))
        return [
            texts.get(n) if each is UNCHANGED else each for n, each in zip(ours, new, strict=True)
        ]

    def _lock_only(self, name: str, connection: Any) -> None:
        """Free the table that was read last, or a migration of both could end in a deadlock."""
        if name != self._locked:
            connection.exec_driver_sql("ROLLBACK TO late" if self._locked else "SAVEPOINT late")
            self._locked = name

    def _emit(self, rows: TableRows, values: Values, operation: str) -> None:
        self._emit_run(rows, [encode_row(values)], operation)

    def _emit_run(self, rows: TableRows, messages: list[bytes], operation: str) -> None:
        position = self.next_position(self._begin.commit_lsn)
        self.sequence += len(messages) - 1
        rows.add_run(messages, operation, position, self._begin.committed_us)
        self._pending_values += len(rows.names) * len(messages)
        if self._pending_values >= _PENDING_VALUES or self._pending_bytes >= _PENDING_BYTES:
            self.flush()

    def next_position(self, lsn: int) -> int:
        """Return a new `_position`. Following the log lets it grow across new window logs too."""
        self.sequence = max(self.sequence + 1, lsn)
        return self.sequence

    def flush(self) -> None:
        """Convert all pending changes to Arrow."""
        for rows in self.tables.values():
            rows.flush()
        self.bytes_left -= self._pending_bytes
        self._pending_values = self._pending_bytes = 0


def _arranged(values: Values, places: Sequence[int | None], layout: Layout) -> Values:
    """Return a change's values for the frame. A column that came later has its constant."""
    pairs = zip(places, layout.columns.values(), strict=True)
    return [each.column.constant if at is None else values[at] for at, each in pairs]


def _completed(new: Values, old: Values) -> Values:
    """Take large values from the old row, which has its key or, if the identity is FULL, all."""
    if UNCHANGED not in new:
        return new
    pairs = zip(new, old, strict=True)
    return [was if now is UNCHANGED and was is not None else now for now, was in pairs]
