"""Decides when a table with partitions, or one without a key, needs a copy.

Attaching or dropping a partition sends no changes. A new partition is therefore copied by itself.
Only a copy of the whole table shows which rows have left with an old one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from connectors.table.changes.catalog.reader import Attribute, Table
from connectors.table.changes.migrations.backlog import REPLACED, migration
from connectors.table.changes.position.columns import ColumnType, Definition, SourceColumn
from connectors.table.changes.position.coverage import Partition
from connectors.table.changes.position.state import Position, TableState


def reshaped(
    old: TableState | None, table: Table, follow: Callable[[Table], TableState]
) -> TableState:
    """Return a table's state. `follow` returns that of an ordinary table in its place."""
    new = follow(table) if table.partitions is None else _partitioned(old, table, follow)
    if old is None or old.definition is None or table.key or new is old:
        return new
    if reason := _other_digests(old, new):
        new = new.with_new_copy(reason)
    if not (new.takes_changes and new.copying and not new.copying.is_part):
        return new
    # Until that copy, the sinks cannot find the row that a change is about.
    return replace(new, copying=replace(new.copying, skips=True)).with_notes(REPLACED)


def known_partitions(table: Table, position: Position) -> set[int] | None:
    """Return the ids of those that are followed, or None if the table is new or has none."""
    for each in position.tables.values() if table.partitions is not None else ():
        if each.definition is not None and each.definition.oid == table.oid:
            return set(each.coverage.partitions or ())
    return None


def _other_digests(old: TableState, new: TableState) -> str:
    """Say why the stored rows of a table without a key now have other digests, if they do."""
    found, before, after = (
        migration(old.latest_layout, new.latest_layout),
        old.latest_layout,
        new.latest_layout,
    )
    names = [*found.dropped, *(name for name, value in found.added.items() if value is not None)]
    for number in before.columns.keys() & after.columns.keys():
        if before.columns[number].field.type != after.columns[number].field.type:
            names.append(after.columns[number].field.name)
    return f"it has no key, and column {names[0]} has changed in every row" if names else ""


def _partitioned(
    old: TableState | None, table: Table, follow: Callable[[Table], TableState]
) -> TableState:
    leaves = table.partitions or ()
    now = {each.oid: Partition(each.mark, each.file, _is_reordered(each, table)) for each in leaves}
    if old is None or old.definition is None:
        new = follow(_with_storage(table, 0, {}))
        return replace(new, coverage=replace(new.coverage, partitions=now, new=frozenset(now)))
    was = old.coverage.partitions or {}
    kept = {oid for oid in was.keys() & now.keys() if was[oid].mark == now[oid].mark}
    is_rewritten = any(was[oid].file != now[oid].file for oid in kept)
    constants = _constants(table, old.definition, kept)
    new = follow(_with_storage(table, old.definition.file + is_rewritten, constants))
    if now == was:
        return new
    added = now.keys() - kept
    coverage = replace(old.coverage, partitions=now, new=old.coverage.new & kept | added)
    new = replace(new, coverage=coverage)
    if old.coverage.joined - kept:
        new = new.with_new_copy("a partition was detached, dropped or taken out of the publication")
    if added and new.copying is not None and new.is_copy_due:
        # The copy must also wait for those who write to the new partitions.
        return replace(new, copying=replace(new.copying, start_lsn=None))
    return new.with_partition_copy_if_due()


def _constants(table: Table, was: Definition, kept: set[int]) -> dict[str, str | None]:
    """Return the columns' values in older rows. An attached table may bring others of its own."""
    leaves = (each for each in table.partitions or () if each.oid in kept)
    found = {c.name: c.constant for leaf in leaves for c in leaf.columns if c.constant is not None}
    known = was.columns_by_number
    return found | {
        each.name: old.constant if _holds(each, old) else None
        for each in table.columns
        if (old := known.get(each.number)) is not None
    }


def _holds(column: Attribute, old: SourceColumn) -> bool:
    return old.type is not None and ColumnType(column.type_oid, column.modifier).holds(old.type)


def _with_storage(table: Table, rewrites: int, constants: Mapping[str, str | None]) -> Table:
    """A partitioned table has no storage. Its partitions show rewrites and constant defaults."""
    columns = [each._replace(constant=constants.get(each.name)) for each in table.columns]
    return replace(table, file=rewrites, columns=columns, details={})


def _is_reordered(leaf: Table, table: Table) -> bool:
    return _names(leaf.columns) != _names([*table.columns, *table.hidden])


def _names(columns: Sequence[Attribute]) -> list[str]:
    return [each.name for each in sorted(columns, key=lambda each: each.number)]
