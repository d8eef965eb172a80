"""Makes a window of a ChangeInput: whole transactions first, then the next rows of a copy.

Copied rows are at least as new as the changes before them, and every later change follows them. So
the sink equals the source once the changes have passed the moment of the last copied rows.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial

import sqlalchemy as sql

from connectors.table.changes.copier import Copier
from connectors.table.changes.migrations.backlog import migration, prepared, settled
from connectors.table.changes.position.state import Note, Position, TableState
from connectors.table.changes.slot.pgoutput import parse_messages
from connectors.table.changes.slot.server import Server
from connectors.table.changes.window.routing import Router
from connectors.table.changes.window.rows import WindowRows
from connectors.table.settings import Settings
from windowlog.contracts import FrameNews, Migration, TableCopy
from windowlog.rows.keyless import with_key

# Most transactions end at once, and the run's own pauses are longer.
_WRITER_WAITS_S = (0.01, 0.02, 0.05, 0.1, 0.2)
_PARTITION_HAD_ROWS = Note("gap", "lacks any earlier versions of the rows of a new partition")


class Planner:
    """Fetches the rows after a position whose tables are up to date with the catalog.

    Only the tables with a copier are read. `is_followed` is the context's `follows_migrations`.

    Attributes:
        waiting: What has held rows back.
        is_cut: Whether the changes ended before the place that was asked for.
    """

    def __init__(
        self,
        server: Server,
        copiers: Mapping[str, Copier],
        limits: Settings,
        start: Position,
        is_followed: Callable[[str], bool],
    ) -> None:
        self._server, self._copiers, self._limits, self._start = server, copiers, limits, start
        self._is_followed = is_followed
        self._flushed_lsn = 0
        self._copies: dict[str, TableCopy] = {}
        busy = (name for name in copiers if start.tables[name].backlog or start.is_partial)
        self.rows = self._no_rows({**start.tables, **{name: self._prepared(name) for name in busy}})
        self.waiting: list[str] = []
        self.is_cut = False

    def _prepared(self, name: str) -> TableState:
        table = self._start.tables[name]
        if self._start.is_partial and table.copying and table.copying.cause == "first":
            table = replace(table, copying=None).with_new_copy(
                "the lost log had its state", skips=True
            )
        if table.backlog is None:
            return table
        if table.backlog.until_lsn is None:
            self._flushed_lsn = self._flushed_lsn or self._server.flush()
            table = replace(table, backlog=replace(table.backlog, until_lsn=self._flushed_lsn))
        table = prepared(table, is_followed=self._is_followed(name))
        return settled(table, self._start.lsn or 0, has_rows=False)

    def _no_rows(self, tables: Mapping[str, TableState]) -> WindowRows:
        start = self._start
        return WindowRows(
            tables, self._copiers, start.lsn or 0, start.sequence, self._limits.max_bytes
        )

    @property
    def end(self) -> Position:
        """The position after the rows."""
        rows = self.rows
        moved = replace(self._start, lsn=rows.lsn, sequence=rows.sequence, tables=rows.states)
        return replace(moved, timeline=self._server.timeline, is_partial=False)

    def news(self, name: str) -> FrameNews:
        """Return how a table's frame differs from its last, and a copy that has gone on."""
        found = migration(self._start.tables[name].layout, self.rows.states[name].layout)
        return FrameNews(None if found == Migration() else found, self._copies.get(name))

    def take_notes(self) -> dict[str, tuple[Note, ...]]:
        """Return what there is to warn of, by table. The position must not have it."""
        tables = self.rows.states
        notes = {name: table.pending_notes for name, table in tables.items() if table.pending_notes}
        tables |= {name: replace(tables[name], pending_notes=()) for name in notes}
        return notes

    def read_changes(self, up_to: int, is_visible: Callable[[int], bool]) -> None:
        """Take the visible transactions that were committed before `up_to`, as far as they fit.

        A frame has one layout, so the window ends before a transaction that needs another. If that
        is its first, all of its changes are read again with the columns of its end.
        """
        tables, end_lsn = self.rows.states, None
        while True:
            read = partial(self._read_changes, tables, up_to, end_lsn, is_visible)
            self._server.ask_slot(f"read slot {self._start.slot}", read)
            if (rows := self.rows).migration_lsn is None:
                break
            if rows.lsn == self._start.lsn:
                tables = rows.states
            else:
                end_lsn = rows.migration_lsn
        states = rows.states
        lsn = self._server.flush() if rows.reread else 0
        states |= {name: replace(states[name], reread_lsn=lsn) for name in rows.reread}
        states |= {name: replace(states[name], settled_lsn=lsn) for name in rows.unsettled}
        for name in [name for name in self._copiers if states[name].backlog]:
            states[name] = settled(states[name], rows.lsn, has_rows=name in rows.tables)
        if rows.is_held_back:
            self.waiting.append("a commit that is not visible yet, as when it waits for a standby")

    def _read_changes(
        self,
        tables: Mapping[str, TableState],
        up_to: int,
        end_lsn: int | None,
        is_visible: Callable[[int], bool],
        connection: sql.Connection,
    ) -> None:
        start, self.rows = self._start, (rows := self._no_rows(tables))
        router = Router(tables, rows.lsn)
        with self._server.changes(connection, start, up_to, self._limits.max_rows) as messages:
            events = parse_messages(router.route(rows.counted(messages)))
            has_all = rows.take(events, is_visible, connection, end_lsn)
            rows.flush()
        for name, reason in router.outdated.items():
            rows.states[name] = rows.states[name].with_new_copy(reason)
        self._server.filling_count = rows.message_count if rows.bytes_left <= 0 else 0
        self.is_cut = not has_all or messages.is_cut
        self.waiting = list(messages.waiting)
        if not self.is_cut:
            rows.lsn = max(rows.lsn, up_to)

    def copy(self, *, waits: bool, leaving: Collection[str] = ()) -> None:
        """Add the next rows of the tables that are being copied, until the window is full."""
        tables, spill = self.rows.states, self.rows.spill
        max_rows = spill.row_count + self._limits.max_rows
        max_bytes = spill.size_bytes + self._limits.max_bytes // 2
        for name in self._copiers:
            if (copying := tables[name].copying) is None or name in leaving:
                continue
            begins = tables[name].is_copy_due
            has_room = spill.row_count < max_rows and spill.size_bytes < max_bytes
            if copying.is_read or (has_room and self._copy(name, waits=waits)):
                self._tell_of_copy(name, begins=begins)

    def _tell_of_copy(self, name: str, *, begins: bool) -> None:
        table = self.rows.states[name]
        copying = table.copying
        assert copying is not None
        # The sinks cannot have a row from before a first copy that the changes will delete.
        has_caught_up = copying.cause == "first" or self.rows.lsn >= (copying.start_lsn or 0)
        ends = copying.is_read and has_caught_up
        if copying.position is not None:
            told = copying.cause, begins, ends, self._start.may_ask
            self._copies[name] = TableCopy(copying.position, *told)
        if ends:
            self.rows.states[name] = replace(table, copying=None).with_partition_copy_if_due()

    def _copy(self, name: str, *, waits: bool) -> bool:
        """Add a table's next rows, and return whether that was possible yet."""
        tables = self.rows.states
        self._copiers[name].use(tables[name])
        if waits and not self._may_copy(name):
            return False
        lsn = max(self.rows.lsn, tables[name].due_lsn)
        table = settled(tables[name], lsn, has_rows=name in self.rows.tables, is_copied=True)
        if table.backlog is None:
            tables[name] = table
            count = self.rows.spill.row_count
            tables[name] = self._next_rows(name, table)
            if table.awaits_partitions and self.rows.spill.row_count > count:
                tables[name] = tables[name].with_notes(_PARTITION_HAD_ROWS)
        return table.backlog is None

    def _may_copy(self, name: str) -> bool:
        table = self.rows.states[name]
        assert table.copying is not None
        if table.copying.start_lsn is None:
            if not self._writers_have_ended(name):
                return False
            # Some releases hide a new table's later changes from a peek that has such a writer.
            copying = replace(table.copying, start_lsn=self._server.flush())
            self.rows.states[name] = table = replace(table, copying=copying)
        return self.rows.lsn >= table.due_lsn

    def _writers_have_ended(self, name: str) -> bool:
        for pause_s in _WRITER_WAITS_S:
            if (writer := self._copiers[name].earlier_writer()) is None:
                return True
            time.sleep(pause_s)
        self.waiting.append(f"{writer}, before table {name} is copied")
        return False

    def _next_rows(self, name: str, table: TableState) -> TableState:
        copying, window, rows = table.copying, self.rows, self.rows.of(name)
        assert copying is not None
        now_us, position = self._server.clock_us(), window.next_position(window.lsn)
        if begins := table.is_copy_due:
            self._server.decode_anew()
            copying = replace(copying, skips=False, position=None if copying.is_part else position)
            table = replace(table, coverage=table.coverage.begun(is_whole=not copying.is_part))
            rows.copier.use(table)
        if begins and copying.cause != "first" and not copying.is_part:
            rows.add([None] * len(rows.names), "truncate", position, now_us)
            position = window.next_position(window.lsn)
        if not table.key:
            found, snapshot = rows.copier.all_rows()
            # The sinks number the rows of new partitions, as they do those of inserts.
            rows.add_copied(found if copying.is_part else with_key(found), position, now_us)
            table = replace(table, coverage=replace(table.coverage, snapshot=snapshot))
            # It ends at once, since the next changes are numbered by what the sinks have.
            copying = replace(copying, is_read=True)
            return replace(table, copying=copying, settled_lsn=snapshot.end_lsn)
        found, last = rows.copier.next_rows(copying.after)
        if found is not None:
            rows.add_copied(found, position, now_us)
        rows.flush()
        lsn = self._server.flush()
        if last is None:
            copying = replace(copying, is_read=True, start_lsn=lsn)
        return replace(table, copying=replace(copying, after=last), settled_lsn=lsn)
