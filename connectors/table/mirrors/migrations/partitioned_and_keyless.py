"""Decides when a table with partitions, or one without a key, needs a copy.

Attaching or dropping a partition sends no changes. A new partition is therefore copied by itself.
Only a copy of the whole table shows which rows have left with an old one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from ..catalog.reader import Attribute, Table
from ..position.columns import ColumnType, Definition
from ..position.coverage import Partition
from ..position.state import Position, TableState
from .backlog import (
    CHANGES_SKIPPED,
    migration_between,
)


def copy_keyless_table_if_needed(old: TableState, new: TableState) -> TableState:
    """Return the new state of a table without a key, with a copy if its digests have changed.

    The sinks find such a table's rows by a digest of all their values. They cannot find them while
    a whole copy is due, so the table's changes are skipped until then.
    """
    if old.definition is None or new is old:
        return new
    if names := _columns_that_change_digests(old, new):
        new = new.with_new_copy(f"it has no key, and column {names[0]} has changed in every row")
    if new.takes_changes and new.copying and not new.copying.is_part:
        return replace(new, copying=replace(new.copying, skips=True)).with_notes(CHANGES_SKIPPED)
    return new


def _columns_that_change_digests(old: TableState, new: TableState) -> list[str]:
    """Name the columns that were dropped, added with a default, or given another Arrow type."""
    before = old.latest_layout
    after = new.latest_layout
    migration = migration_between(before, after)
    names = list(migration.dropped)
    names += [name for name, default in migration.added.items() if default is not None]
    for number in before.columns.keys() & after.columns.keys():
        if before.columns[number].field.type != after.columns[number].field.type:
            names.append(after.columns[number].name)
    return names


def followed_partitions(table: Table, position: Position) -> set[int] | None:
    """Return the oids of a table's followed partitions, or None if it is new or not partitioned."""
    if table.partitions is None:
        return None
    for state in position.tables.values():
        if state.definition is not None and state.definition.oid == table.oid:
            return set(state.coverage.partitions or ())
    return None


def update_partitioned_state(
    old: TableState | None, table: Table, update_ordinary: Callable[[Table], TableState]
) -> TableState:
    """Return the state of a partitioned table with the catalog's columns and partitions.

    `update_ordinary` returns the new state of an ordinary table, and so handles the columns. This
    function adds a copy of the new partitions, or of the whole table if a partition has left.
    """
    partitions = {
        partition.oid: Partition(partition.mark, partition.file, _is_reordered(partition, table))
        for partition in table.partitions or ()
    }
    if old is None or old.definition is None:
        state = update_ordinary(_as_ordinary_table(table, rewrite_count=0, constants={}))
        coverage = replace(state.coverage, partitions=partitions, new=frozenset(partitions))
        return replace(state, coverage=coverage)

    old_partitions = old.coverage.partitions or {}
    kept_oids = {
        oid
        for oid in old_partitions.keys() & partitions.keys()
        if old_partitions[oid].mark == partitions[oid].mark
    }
    rewrite_count = old.definition.file
    if any(old_partitions[oid].file != partitions[oid].file for oid in kept_oids):
        rewrite_count += 1
    constants = _column_constants(table, old.definition, kept_oids)
    state = update_ordinary(_as_ordinary_table(table, rewrite_count, constants))
    if partitions == old_partitions:
        return state

    added_oids = partitions.keys() - kept_oids
    uncopied_oids = (old.coverage.new & kept_oids) | added_oids
    state = replace(state, coverage=replace(old.coverage, partitions=partitions, new=uncopied_oids))
    if old.coverage.joined - kept_oids:
        state = state.with_new_copy(
            "a partition was detached, dropped or taken out of the publication"
        )
    if added_oids and state.copying is not None and state.is_copy_due:
        # The copy must also wait for the transactions that write to the new partitions.
        return replace(state, copying=replace(state.copying, start_lsn=None))
    return state.with_partition_copy_if_due()


def _column_constants(
    table: Table, previous: Definition, kept_oids: set[int]
) -> dict[str, str | None]:
    """Return by name the value that each column has in the rows that are older than the column.

    A new column takes it from the partitions that were there before, because an attached table may
    bring another value. A known column keeps its value while its type still holds that.
    """
    constants: dict[str, str | None] = {}
    for partition in table.partitions or ():
        if partition.oid in kept_oids:
            for column in partition.columns:
                if column.constant is not None:
                    constants[column.name] = column.constant
    old_columns = previous.columns_by_number
    for column in table.columns:
        old = old_columns.get(column.number)
        if old is not None:
            new_type = ColumnType(column.type_oid, column.modifier)
            holds_old_values = old.type is not None and new_type.holds(old.type)
            constants[column.name] = old.constant if holds_old_values else None
    return constants


def _as_ordinary_table(
    table: Table, rewrite_count: int, constants: Mapping[str, str | None]
) -> Table:
    """Return a partitioned table as if it were published and had storage of its own.

    The number of its partitions' rewrites stands in for the id of its file.
    """
    columns = [column._replace(constant=constants.get(column.name)) for column in table.columns]
    return replace(table, file=rewrite_count, columns=columns, details={})


def _is_reordered(partition: Table, table: Table) -> bool:
    """Tell whether a partition has its columns in another order than its table."""
    return _names_in_order(partition.columns) != _names_in_order(table.all_columns)


def _names_in_order(columns: Sequence[Attribute]) -> list[str]:
    return [column.name for column in sorted(columns, key=lambda column: column.number)]
