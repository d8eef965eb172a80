"""Decides when a table with partitions, or one without a key, needs a copy.

Attaching or dropping a partition sends no changes. A new partition is therefore copied by itself.
Only a copy of the whole table shows which rows have left with an old one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from connectors.table.changes.catalog.reader import Attribute, Table
from connectors.table.changes.migrations.backlog import REPLACED, migration
from connectors.table.changes.position.columns import Definition, Numbered, Type
from connectors.table.changes.position.coverage import Partition
from connectors.table.changes.position.state import Followed, Position


def reshaped(old: Followed | None, table: Table, follow: Callable[[Table], Followed]) -> Followed:
    """Return a table's state. `follow` returns that of an ordinary table in its place."""
    new = follow(table) if table.partitions is None else _partitioned(old, table, follow)
    if old is None or old.definition is None or table.key or new is old:
        return new
    if reason := _other_digests(old, new):
        new = new.copied_again(reason)
    if not (new.takes_changes and new.copying and not new.copying.is_part):
        return new
    # Until that copy, the sinks cannot find the row that a change is about.
    return replace(new, copying=replace(new.copying, skips=True)).noting(REPLACED)


def known_partitions(table: Table, position: Position) -> set[int] | None:
    """Return the ids of those that are followed, or None if the table is new or has none."""
    for each in position.tables.values() if table.partitions is not None else ():
        if each.definition is not None and each.definition.oid == table.oid:
            return set(each.shape.partitions or ())
    return None


def _other_digests(old: Followed, new: Followed) -> str:
    """Say why the stored rows of a table without a key now have other digests, if they do."""
    found, before, after = migration(old.latest, new.latest), old.latest, new.latest
    names = [*found.dropped, *(name for name, value in found.added.items() if value is not None)]
    for number in before.columns.keys() & after.columns.keys():
        if before.columns[number].field.type != after.columns[number].field.type:
            names.append(after.columns[number].field.name)
    return f"it has no key, and column {names[0]} has changed in every row" if names else ""


def _partitioned(
    old: Followed | None, table: Table, follow: Callable[[Table], Followed]
) -> Followed:
    leaves = table.partitions or ()
    now = {each.oid: Partition(each.mark, each.file, _is_reordered(each, table)) for each in leaves}
    if old is None or old.definition is None:
        new = follow(_with_storage(table, 0, {}))
        return replace(new, shape=replace(new.shape, partitions=now, new=frozenset(now)))
    was = old.shape.partitions or {}
    kept = {oid for oid in was.keys() & now.keys() if was[oid].mark == now[oid].mark}
    is_rewritten = any(was[oid].file != now[oid].file for oid in kept)
    constants = _constants(table, old.definition, kept)
    new = follow(_with_storage(table, old.definition.file + is_rewritten, constants))
    if now == was:
        return new
    added = now.keys() - kept
    shape = replace(old.shape, partitions=now, new=old.shape.new & kept | added)
    new = replace(new, shape=shape)
    if old.shape.joined - kept:
        new = new.copied_again("a partition was detached, dropped or taken out of the publication")
    if added and new.copying is not None and new.is_copy_due:
        # The copy must also wait for those who write to the new partitions.
        return replace(new, copying=replace(new.copying, start_lsn=None))
    return new.with_new_partitions()


def _constants(table: Table, was: Definition, kept: set[int]) -> dict[str, str | None]:
    """Return the columns' values in older rows. An attached table may bring others of its own."""
    leaves = (each for each in table.partitions or () if each.oid in kept)
    found = {c.name: c.constant for leaf in leaves for c in leaf.columns if c.constant is not None}
    known = was.numbered
    return found | {
        each.name: old.constant if _holds(each, old) else None
        for each in table.columns
        if (old := known.get(each.number)) is not None
    }


def _holds(column: Attribute, old: Numbered) -> bool:
    return old.type is not None and Type(column.type_oid, column.modifier).holds(old.type)


def _with_storage(table: Table, rewrites: int, constants: Mapping[str, str | None]) -> Table:
    """A partitioned table has no storage. Its partitions show rewrites and constant defaults."""
    columns = [each._replace(constant=constants.get(each.name)) for each in table.columns]
    return replace(table, file=rewrites, columns=columns, details={})


def _is_reordered(leaf: Table, table: Table) -> bool:
    return _names(leaf.columns) != _names([*table.columns, *table.hidden])


def _names(columns: Sequence[Attribute]) -> list[str]:
    return [each.name for each in sorted(columns, key=lambda each: each.number)]
