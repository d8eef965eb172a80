"""Moves a table's frame through the migrations of its backlog, up to the catalog's columns.

A new name, a wider type and a dropped NOT NULL suit all changes, so the frame has them at once. It
gains or loses a column with the first transaction that does. Another type or key awaits the copy.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

import pyarrow

from connectors.table.changes.migrations.column_matching import match_column_numbers
from connectors.table.changes.position.columns import ColumnType, FrameColumn, Layout
from connectors.table.changes.position.state import Note, TableState
from connectors.table.changes.slot.pgoutput import Relation
from windowlog.contracts import Migration
from windowlog.rows.postgresql_texts import decoded, is_special
from windowlog.rows.unfit import is_mixed

REPLACED = Note("gap", "lacks the versions of the changes that the copy replaces")


class ColumnMapping(NamedTuple):
    """How the changes after a Relation message are read.

    Attributes:
        table: Its state for them. It may have another layout, or take no changes any more.
        places: Where each column of the frame is among a change's values. None if it is newer.
        unread: The names of their columns that were dropped later, and are not in the frame.
    """

    table: TableState
    places: list[int | None]
    unread: list[str]


def migration(old: Layout, new: Layout) -> Migration:
    """Return what a sink must do to get from one layout to the other."""
    kept = [(old.columns[n], now) for n, now in new.columns.items() if n in old.columns]
    retyped = [(was, now) for was, now in kept if not now.has_type_of(was)]
    return Migration(
        renamed={
            was.field.name: now.field.name for was, now in kept if was.field.name != now.field.name
        },
        dropped=tuple(was.field.name for n, was in old.columns.items() if n not in new.columns),
        added={
            now.field.name: constant(now) for n, now in new.columns.items() if n not in old.columns
        },
        widened=tuple(now.field.name for was, now in retyped if now.holds(was)),
        rewritten=tuple(now.field.name for was, now in retyped if not now.holds(was)),
        nullable=tuple(
            now.field.name for was, now in kept if was.column.is_required > now.column.is_required
        ),
        has_new_key=old.key != new.key,
    )


def constant(typed: FrameColumn) -> pyarrow.Scalar | None:
    """Return a column's value in the rows that are older than it, if every sink can store it."""
    if (text := typed.column.constant) is None or is_special(text):
        return None
    found = decoded([text], typed.field.type)
    return None if is_mixed(found.type) else found[0]


def prepared(table: TableState, *, is_followed: bool) -> TableState:
    """Return a table that has a backlog with what its frame can have before a change is read.

    Unless the sinks are sure to follow, a copy brings them what a migration would have done.
    """
    assert table.definition is not None
    layout, latest, now = table.layout, table.latest_layout, table.definition.columns_by_number
    names = {
        number: each.field.name
        for number, each in layout.columns.items()
        if number in latest.columns or number not in now or number in layout.key
    }
    if not is_followed:
        ahead = migration(layout, latest)
        # A sink may still have a dropped column under a new one's name.
        has_dropped = (table.definition.last_number or 0) > len(now)
        if ahead.renamed or any(has_dropped or each is not None for each in ahead.added.values()):
            table = table.with_new_copy("a transform or a sink may not follow that")
        # A transform that was changed with the source expects the new columns.
        every = {number: each.field.name for number, each in latest.columns.items()} | names
        names = every if _are_unique(_newest_names(every, latest)) else names
    return _laid_out(table, names) if table.takes_changes else table


def reading(table: TableState, relation: Relation, commit_lsn: int) -> ColumnMapping:
    """Return how to read the changes of a transaction that have these columns."""
    assert table.definition is not None
    backlog, newest = table.backlog, table.definition
    is_old = backlog is not None and commit_lsn < (backlog.until_lsn or 0)
    oldest = (backlog.oldest if backlog and is_old else None) or newest
    numbers = match_column_numbers(relation, oldest, newest)
    if numbers is None:
        return _unreadable(table, "the change log does not prove which column is which")
    places = {number: at for at, number in enumerate(numbers) if number is not None}
    if backlog is not None:
        table = _advanced(table, relation, places)
    layout = table.layout
    if relation.is_full and layout.key and oldest.key_id != newest.key_id:
        return _unreadable(table, "its key may have had duplicates while it was made anew")
    if reason := _misfit(table, relation, places, is_old=is_old):
        return _unreadable(table, reason)
    left_out = {each.number for each in oldest.columns if each.kind != "read"}
    known = {*layout.columns, *newest.columns_by_number, *left_out}
    unread = [name for name, n in zip(relation.columns, numbers, strict=True) if n not in known]
    return ColumnMapping(table, [places.get(number) for number in layout.columns], unread)


def settled(table: TableState, lsn: int, *, has_rows: bool, is_copied: bool = False) -> TableState:
    """End a backlog that is read at `lsn`, unless the frame cannot change in this window."""
    if table.backlog is None or lsn < (table.backlog.until_lsn or 0):
        return table
    ahead = migration(table.layout, table.latest_layout)
    needs_copy = ahead.rewritten or ahead.has_new_key or not table.takes_changes
    may_change = not has_rows and (is_copied or not needs_copy)
    return (
        replace(table, backlog=None) if may_change or table.layout == table.latest_layout else table
    )


def _advanced(table: TableState, relation: Relation, places: Mapping[int, int]) -> TableState:
    """Give the frame the columns that have come, and take those that have gone. Never go back."""
    layout, latest = table.layout, table.latest_layout
    names = {
        number: relation.columns[at] for number, at in places.items() if number in latest.columns
    }
    for number, each in layout.columns.items():
        if number in latest.columns or number in layout.key:
            names.setdefault(number, each.field.name)
        elif number in places and _can_read(each, relation.types[places[number]]):
            names[number] = relation.columns[places[number]]
    return table if names.keys() == layout.columns.keys() else _laid_out(table, names)


def _laid_out(table: TableState, names: Mapping[int, str]) -> TableState:
    """Give the frame these columns. They keep these names while a dropped one is in the way."""
    assert table.backlog is not None
    layout, latest = table.layout, table.latest_layout
    newest = _newest_names(names, latest)
    left = {n: name for n, name in newest.items() if n in latest.columns or n in layout.key}
    chosen = next((each for each in (newest, names, left) if _are_unique(each)), left)
    if len(set(chosen.values())) < len(chosen):
        return table  # A column has the name of the dropped key, so a copy is due.
    columns = {}
    for number, name in sorted(chosen.items()):
        was, now = layout.columns.get(number), latest.columns.get(number)
        if now is None:
            was = layout.columns[number]
            columns[number] = was._replace(
                column=was.column._replace(is_required=number in layout.key)
            ).named(name)
        else:
            columns[number] = (now if was is None or now.holds(was) else was).named(name)
    return replace(table, backlog=replace(table.backlog, layout=Layout(columns, layout.key)))


def _newest_names(names: Mapping[int, str], latest: Layout) -> dict[int, str]:
    return {
        n: latest.columns[n].field.name if n in latest.columns else was for n, was in names.items()
    }


def _are_unique(names: Mapping[int, str]) -> bool:
    return len({name.lower() for name in names.values()}) == len(names)


def _can_read(typed: FrameColumn, given: tuple[int, int]) -> bool:
    return typed.column.type is not None and typed.column.type.holds(ColumnType(*given))


def _misfit(
    table: TableState, relation: Relation, places: Mapping[int, int], *, is_old: bool
) -> str:
    """Say why the frame cannot take these changes, if it cannot."""
    layout, latest = table.layout, table.latest_layout
    for number, each in layout.columns.items():
        if number in places and not _can_read(each, relation.types[places[number]]):
            return f"some changes have another type in column {each.field.name}"
    if relation.is_full or not layout.key:
        has_key = layout.key == latest.key
    else:
        has_key = {number for number, at in places.items() if relation.key[at]} == set(layout.key)
    if not has_key:
        return "some changes have another key"
    # The copy can begin only in a window without rows of the old layout.
    return "" if is_old or layout == latest else "its changes have the new columns"


def _unreadable(table: TableState, reason: str) -> ColumnMapping:
    return ColumnMapping(table.with_new_copy(reason, skips=True).with_notes(REPLACED), [], [])
