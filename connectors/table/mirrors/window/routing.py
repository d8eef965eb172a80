"""Rewrites the change log's messages, so that every table looks like an ordinary one.

A partition's changes get the id and the order of columns of its table. A table without a key gets
a delete and an insert for each update, and none of the transactions that its copy has seen.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from ..position.coverage import visibility_test
from ..position.state import TableState
from ..slot import pgoutput
from ..slot.pgoutput import (
    BEGIN,
    INSERT,
    RELATION,
    ROW_CHANGES,
    TRUNCATE,
    UPDATE,
    kind_of,
    table_id_of,
)


@dataclass(slots=True)
class _Route:
    """How the changes of one partition, or of one table without a key, reach a frame.

    Attributes:
        table_id: The encoded oid of the frame's table.
        is_reordered: The partition has its columns in another order than the table.
        is_in_snapshot: The table's last copy has read the rows of this partition or table.
        relation_message: The last Relation message, rewritten for the frame's table.
        column_order: The index of each of the table's columns in the partition, if they differ.
        is_order_in_doubt: The order could not be proven once. Changes may have been dropped
            then, so later changes are dropped too.
    """

    frame: str
    table: TableState
    table_id: bytes
    has_key: bool
    is_reordered: bool = False
    is_in_snapshot: bool = True
    relation_message: bytes = b""
    column_order: Sequence[int] | None = None
    is_order_in_doubt: bool = False

    def note_columns(self, message: bytes) -> None:
        """Remember a Relation message, and the order of the columns in the changes after it."""
        if self.is_reordered:
            names = pgoutput.parse_relation(message).columns
            numbers = [_column_numbers_with_name(name, self.table) for name in names]
            if any(len(candidates) != 1 for candidates in numbers):
                self.is_order_in_doubt = True
            self.column_order = sorted(range(len(names)), key=lambda index: sorted(numbers[index]))
        self.relation_message = pgoutput.rewrite_relation(message, self.table_id, self.column_order)


class Router:
    """Rewrites the messages of one read of the change log, which begins at `start_lsn`.

    Attributes:
        outdated: Why a table must be copied again, by the name of its frame.
    """

    def __init__(self, tables: Mapping[str, TableState], start_lsn: int) -> None:
        self.outdated: dict[str, str] = {}
        self._start_lsn = start_lsn
        # The routes by the table id that their messages arrive with.
        self._routes: dict[bytes, list[_Route]] = defaultdict(list)
        # An ordinary table needs no route, but it may also be a partition of another table.
        self._ordinary_ids: set[bytes] = set()
        # The Relation message that was passed on last for each frame.
        self._sent_relations: dict[str, bytes] = {}
        self._transaction = pgoutput.Begin(commit_lsn=0, committed_us=0, xid=0)
        for frame, table in tables.items():
            self._add_table(frame, table)

    def _add_table(self, frame: str, table: TableState) -> None:
        """Register a table as ordinary, or add a route for it or for each of its partitions."""
        if table.definition is None or not table.takes_changes:
            return
        table_id = pgoutput.encode_table_id(table.definition.oid)
        has_key = bool(table.definition.key)
        coverage = table.coverage
        if coverage.partitions is not None:
            copied_oids = coverage.copied
            for oid in coverage.joined:
                route = _Route(
                    frame=frame,
                    table=table,
                    table_id=table_id,
                    has_key=has_key,
                    is_reordered=coverage.partitions[oid].is_reordered,
                    is_in_snapshot=oid in copied_oids,
                )
                self._routes[pgoutput.encode_table_id(oid)].append(route)
        elif has_key:
            self._ordinary_ids.add(table_id)
        else:
            self._routes[table_id].append(_Route(frame, table, table_id, has_key=False))

    def route(self, messages: Iterable[bytes]) -> Iterable[bytes]:
        """Return the messages, lazily rewritten. If all tables are ordinary, this costs nothing."""
        return self._rewrite_messages(messages) if self._routes else messages

    def _rewrite_messages(self, messages: Iterable[bytes]) -> Iterator[bytes]:
        """Rewrite the messages of the tables that have routes, and pass all others on."""
        for message in messages:
            kind = kind_of(message)
            is_about_table = kind in ROW_CHANGES or kind == RELATION
            if is_about_table and (table_id := table_id_of(message)) in self._routes:
                if table_id in self._ordinary_ids:
                    yield message
                for route in self._routes[table_id]:
                    if kind == RELATION:
                        route.note_columns(message)
                    elif self._needs_transaction(route):
                        yield from self._rewrite_change(route, message)
            elif kind == TRUNCATE:
                yield self._rewrite_truncate(message)
            else:
                if kind == BEGIN:
                    self._transaction = pgoutput.parse_begin(message)
                yield message

    def _needs_transaction(self, route: _Route) -> bool:
        """Tell whether the route's frame needs the changes of the current transaction.

        It does not if an earlier window had them, or if the copy of a table without a key saw them.
        """
        commit_lsn = self._transaction.commit_lsn
        if commit_lsn < self._start_lsn:
            return False
        if route.has_key:
            return True
        snapshot = route.table.coverage.snapshot
        if snapshot is None or commit_lsn >= snapshot.end_lsn or not route.is_in_snapshot:
            return True
        was_seen_by_copy = visibility_test(snapshot.text)
        return not was_seen_by_copy(self._transaction.xid)

    def _rewrite_change(self, route: _Route, message: bytes) -> Iterator[bytes]:
        """Yield the messages that bring one change to the route's frame, or mark it as outdated."""
        needs_old_row = not route.has_key and kind_of(message) != INSERT
        if needs_old_row and not pgoutput.has_whole_old_row(message):
            self.outdated[route.frame] = "it had changes while its replica identity was not FULL"
            return
        if route.is_order_in_doubt:
            self.outdated[route.frame] = "the columns of a partition's changes cannot be placed"
            return
        if self._sent_relations.get(route.frame) != route.relation_message:
            self._sent_relations[route.frame] = route.relation_message
            yield route.relation_message
        if needs_old_row and kind_of(message) == UPDATE:
            yield from pgoutput.split_update(message, route.table_id, route.column_order)
        else:
            yield pgoutput.rewrite_change(message, route.table_id, route.column_order)

    def _rewrite_truncate(self, message: bytes) -> bytes:
        """Return a Truncate message for the followed tables that have lost all their rows.

        If only some partitions are truncated, a sink cannot know which rows are gone, so their
        table is marked as outdated.
        """
        emptied_ids = []
        routes_by_frame = defaultdict(list)
        for table_id in pgoutput.truncated_table_ids(message):
            if table_id in self._ordinary_ids:
                emptied_ids.append(table_id)
            for route in self._routes.get(table_id, ()):
                if self._needs_transaction(route):
                    routes_by_frame[route.frame].append(route)
        for frame, routes in routes_by_frame.items():
            if len(routes) >= len(routes[0].table.coverage.joined):
                emptied_ids.append(routes[0].table_id)
            else:
                self.outdated[frame] = "a partition was truncated"
        return pgoutput.rewrite_truncate(message, emptied_ids)


def _column_numbers_with_name(name: str, table: TableState) -> set[int]:
    """Return the numbers of the columns that have this name now, or had it before the backlog."""
    columns = list(table.definition.columns) if table.definition else []
    if table.backlog and table.backlog.oldest:
        columns += table.backlog.oldest.columns
    return {column.number for column in columns if column.name == name}
