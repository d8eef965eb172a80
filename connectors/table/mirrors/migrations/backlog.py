"""Moves a table's frame through the migrations of its backlog, up to the catalog's columns.

A table has a backlog while its unread changes may be from before a migration. Its `layout` has the
columns that its frame has reached, and its `latest_layout` has those of the catalog.

A new name, a wider type and a dropped NOT NULL suit all changes, so the frame gets them at once. It
gains or loses a column with the first transaction that does. Another type or key awaits the copy.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

import pyarrow

from windowed_base.contracts import Migration
from windowed_base.rows.postgresql_texts import decoded, is_special
from windowed_base.rows.unfit import is_mixed

from ..position.columns import ColumnType, FrameColumn, Layout
from ..position.state import Note, TableState
from ..slot.pgoutput import Relation
from .column_matching import match_column_numbers

CHANGES_SKIPPED = Note("gap", "lacks the versions of the changes that the copy replaces")


class ColumnMapping(NamedTuple):
    """How the changes after a Relation message are read.

    Attributes:
        table: The table's new state. It may have another layout, or take no changes any more.
        value_indexes: For each column of the frame, the index of its value in a change, or None if
            the changes lack the column.
        dropped_names: The changes' columns that were dropped later, and are not in the frame.
    """

    table: TableState
    value_indexes: list[int | None]
    dropped_names: list[str]


def migration_between(old: Layout, new: Layout) -> Migration:
    """Return what a sink must do to get from one layout to the other."""
    added = {}
    renamed = {}
    widened = []
    rewritten = []
    nullable = []
    for number, after in new.columns.items():
        before = old.columns.get(number)
        if before is None:
            added[after.name] = value_in_older_rows(after)
            continue
        if before.name != after.name:
            renamed[before.name] = after.name
        if not after.holds(before):
            rewritten.append(after.name)
        elif not after.has_type_of(before):
            widened.append(after.name)
        if before.column.is_required and not after.column.is_required:
            nullable.append(after.name)
    dropped = [column.name for number, column in old.columns.items() if number not in new.columns]
    return Migration(
        renamed=renamed,
        dropped=tuple(dropped),
        added=added,
        widened=tuple(widened),
        rewritten=tuple(rewritten),
        nullable=tuple(nullable),
        has_new_key=old.key != new.key,
    )


def value_in_older_rows(added: FrameColumn) -> pyarrow.Scalar | None:
    """Return a column's value in the rows that are older than it, if every sink can store it."""
    text = added.column.constant
    if text is None or is_special(text):
        return None
    values = decoded([text], added.field.type)
    return None if is_mixed(values.type) else values[0]


def apply_immediate_migrations(table: TableState, *, sinks_follow: bool) -> TableState:
    """Apply the migrations of a backlog that suit all its changes, before any change is read.

    Unless the sinks are sure to follow migrations, a renamed column or a new column's default also
    schedules a copy, which brings them the same result.
    """
    assert table.definition is not None
    layout = table.layout
    latest = table.latest_layout
    source_columns = table.definition.columns_by_number
    # A column that is excluded now leaves the frame at once. A dropped column stays for now.
    names = {
        number: column.name
        for number, column in layout.columns.items()
        if number in latest.columns or number not in source_columns or number in layout.key
    }
    if not sinks_follow:
        pending = migration_between(layout, latest)
        adds_default = any(value is not None for value in pending.added.values())
        # A sink may still have a dropped column under the name of a new column.
        has_dropped_columns = (table.definition.last_number or 0) > len(source_columns)
        if pending.renamed or adds_default or (pending.added and has_dropped_columns):
            table = table.with_new_copy("a transform or a sink may not follow that")
        # A transform that was changed with the source expects the new columns.
        all_names = {number: column.name for number, column in latest.columns.items()} | names
        if _are_unique_ignoring_case(_latest_names(all_names, latest)):
            names = all_names
    return _set_frame_columns(table, names) if table.takes_changes else table


def map_columns(table: TableState, relation: Relation, commit_lsn: int) -> ColumnMapping:
    """Map a Relation's columns to the frame, or schedule a copy if its changes cannot be read."""
    assert table.definition is not None
    backlog = table.backlog
    newest = table.definition
    is_in_backlog = backlog is not None and commit_lsn < (backlog.until_lsn or 0)
    oldest = backlog.oldest if backlog and backlog.oldest and is_in_backlog else newest
    numbers = match_column_numbers(relation, oldest, newest)
    if numbers is None:
        return _copy_instead(table, "the write-ahead log does not prove which column is which")
    index_by_number = {number: index for index, number in enumerate(numbers) if number is not None}
    if backlog is not None:
        table = _add_and_drop_columns(table, relation, index_by_number)

    layout = table.layout
    if relation.is_full and layout.key and oldest.key_id != newest.key_id:
        return _copy_instead(table, "its key may have had duplicates while it was made anew")
    if reason := _type_or_key_mismatch(table, relation, index_by_number):
        return _copy_instead(table, reason)
    # The copy can begin only in a window without rows of the old layout.
    if not is_in_backlog and layout != table.latest_layout:
        return _copy_instead(table, "its changes have the new columns")

    left_out_numbers = {column.number for column in oldest.columns if column.kind != "read"}
    known_numbers = {*layout.columns, *newest.columns_by_number, *left_out_numbers}
    dropped_names = [
        name
        for name, number in zip(relation.columns, numbers, strict=True)
        if number not in known_numbers
    ]
    value_indexes = [index_by_number.get(number) for number in layout.columns]
    return ColumnMapping(table, value_indexes, dropped_names)


def end_backlog_if_read(
    table: TableState, lsn: int, *, has_rows: bool, is_copied: bool = False
) -> TableState:
    """Remove a backlog whose changes all lie before `lsn`, so the frame gets the latest columns.

    The columns cannot change if the table `has_rows` in this window. A migration that needs a copy
    also waits for the window in which the table `is_copied`.
    """
    if table.backlog is None or lsn < (table.backlog.until_lsn or 0):
        return table
    pending = migration_between(table.layout, table.latest_layout)
    needs_copy = bool(pending.rewritten) or pending.has_new_key or not table.takes_changes
    may_change_columns = not has_rows and (is_copied or not needs_copy)
    if may_change_columns or table.layout == table.latest_layout:
        return replace(table, backlog=None)
    return table


def _add_and_drop_columns(
    table: TableState, relation: Relation, index_by_number: Mapping[int, int]
) -> TableState:
    """Add the relation's new columns to the frame, and remove dropped columns that it lacks.

    The frame only moves towards the latest layout: it gains no column that was dropped later.
    """
    layout = table.layout
    latest = table.latest_layout
    names = {
        number: relation.columns[index]
        for number, index in index_by_number.items()
        if number in latest.columns
    }
    for number, column in layout.columns.items():
        index = index_by_number.get(number)
        if number in latest.columns or number in layout.key:
            names.setdefault(number, column.name)
        elif index is not None and _holds_type(column, relation.types[index]):
            names[number] = relation.columns[index]
    if names.keys() == layout.columns.keys():
        return table
    return _set_frame_columns(table, names)


def _set_frame_columns(table: TableState, names: Mapping[int, str]) -> TableState:
    """Give the frame the columns with these numbers, with their latest names and types if safe."""
    assert table.backlog is not None
    layout = table.layout
    latest = table.latest_layout
    chosen_names = _choose_names(names, latest, layout.key)
    if len(set(chosen_names.values())) < len(chosen_names):
        return table  # A column has the name of the dropped key, so a copy is due.
    columns = {}
    for number, name in sorted(chosen_names.items()):
        current_column = layout.columns.get(number)
        latest_column = latest.columns.get(number)
        if latest_column is None:
            # Later changes lack a dropped column, so it must allow NULL unless it is in the key.
            source_column, field = layout.columns[number]
            column = FrameColumn(source_column._replace(is_required=number in layout.key), field)
        elif current_column is None or latest_column.holds(current_column):
            column = latest_column
        else:
            column = current_column
        columns[number] = column.with_name(name)
    return replace(table, backlog=replace(table.backlog, layout=Layout(columns, layout.key)))


def _choose_names(
    names: Mapping[int, str], latest: Layout, key: tuple[int, ...]
) -> Mapping[int, str]:
    """Return the columns' latest names, or the given names while a dropped column is in the way.

    If both have duplicates, the dropped columns outside the key are left out.
    """
    latest_names = _latest_names(names, latest)
    if _are_unique_ignoring_case(latest_names):
        return latest_names
    if _are_unique_ignoring_case(names):
        return names
    return {
        number: name
        for number, name in latest_names.items()
        if number in latest.columns or number in key
    }


def _latest_names(names: Mapping[int, str], latest: Layout) -> dict[int, str]:
    """Return each column's name in the latest layout. A dropped column keeps its given name."""
    return {
        number: latest.columns[number].name if number in latest.columns else name
        for number, name in names.items()
    }


def _are_unique_ignoring_case(names: Mapping[int, str]) -> bool:
    return len({name.lower() for name in names.values()}) == len(names)


def _holds_type(frame_column: FrameColumn, sent_type: tuple[int, int]) -> bool:
    """Tell whether a frame's column can hold all values of a type in a Relation message."""
    column_type = frame_column.column.type
    return column_type is not None and column_type.holds(ColumnType(*sent_type))


def _type_or_key_mismatch(
    table: TableState, relation: Relation, index_by_number: Mapping[int, int]
) -> str | None:
    """Say how the relation's types or key do not fit the frame, or return None if they fit."""
    layout = table.layout
    for number, column in layout.columns.items():
        index = index_by_number.get(number)
        if index is not None and not _holds_type(column, relation.types[index]):
            return f"some changes have another type in column {column.name}"
    if relation.is_full or not layout.key:
        # The message does not say which columns are the key, so the catalog decides.
        has_same_key = layout.key == table.latest_layout.key
    else:
        sent_key = {number for number, index in index_by_number.items() if relation.key[index]}
        has_same_key = sent_key == set(layout.key)
    return None if has_same_key else "some changes have another key"


def _copy_instead(table: TableState, reason: str) -> ColumnMapping:
    """Return a mapping that skips the table's changes, and schedules a copy in their place."""
    table = table.with_new_copy(reason, skips=True).with_notes(CHANGES_SKIPPED)
    return ColumnMapping(table, value_indexes=[], dropped_names=[])
