"""Compares a table's definition in the catalog with that of the position."""

from __future__ import annotations

from dataclasses import replace

import pyarrow
import pyarrow.types as arrow

from connectors.table.changes.catalog import Table
from connectors.table.changes.copier import Copier
from connectors.table.changes.position import Copying, Definition, Followed
from connectors.table.changes.server import Server
from connectors.table.errors import ColumnLeftOut, CopiedAgain
from windowlog.errors import warn


class Definitions:
    """Follows the definitions of an input's tables through one run."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._warned: set[str] = set()

    def followed(self, old: Followed | None, row: Table, copier: Copier) -> Followed:
        """Return the state of a table that is now as in the catalog, or raise ChangesLost."""
        now, name = _definition(row), row.name
        for column in (each.name for each in row.columns if each.generated):
            self._warn(
                f"column {column} of table {name} is generated, and the change log does not"
                " have such columns. It is left out. Compute it in the transform or the sink."
            )
        if old is not None and old.definition == now:
            return old
        with self._server.needing(lambda: f"GRANT SELECT ON {row.sql_name} TO {self._server.role}"):
            schema = copier.schema_now(list(now.columns))
        if old is None or not old.takes_changes:
            is_first = old is None or (old.copying is not None and old.copying.kind == "first")
            return Followed(schema, now, Copying("first" if is_first else "again"))
        assert old.definition is not None
        new = replace(old, schema=schema, definition=now)
        if change := _rewritten(old.definition, now, old.schema, schema):
            raise self._server.lost(f"{change} of table {name}, which sends no changes", name)
        for column in old.definition.columns.keys() - now.columns.keys():
            self._warn(f"column {column} of table {name} was dropped. A sink keeps its old values.")
        if altered := _altered(old.definition, now):
            text = (
                f"Input {self._server.input}: table {name} was rewritten, and its column"
                f" {altered[0]} may have other values now. Its rows are copied once more."
            )
            warn(CopiedAgain(text))
        needs_copy = altered or _has_filled_column(row, old.definition, now)
        return replace(new, copying=Copying("refresh")) if needs_copy else new

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            warn(ColumnLeftOut(f"Input {self._server.input}: {text}"))
            self._warned.add(text)


def _definition(row: Table) -> Definition:
    columns = {one.name: [one.number, one.version] for one in row.columns if not one.generated}
    member = None if row.details is None else row.member or 0
    unread = [one.name for one in (*row.columns, *row.hidden) if one.name not in columns]
    return Definition(
        row.oid, row.file, columns, unread, row.key, row.publication, member, row.labels
    )


def _rewritten(
    was: Definition, now: Definition, old: pyarrow.Schema, new: pyarrow.Schema
) -> str | None:
    """Say what has changed the rows so much that the sink must start again."""
    for oid, label in was.labels.items():
        if now.labels.get(oid, label) != label:
            return f"ALTER TYPE has renamed the value {label!r} in a column"
    names = {number: name for name, (number, _) in now.columns.items()}
    for name, (number, _) in was.columns.items():
        if names.get(number, name) != name:
            return f"ALTER TABLE has renamed column {name}"
        if name not in now.columns:
            continue
        before, after = old.field(name).type, new.field(name).type
        is_widened = all(map(arrow.is_decimal, (before, after))) and before.scale == after.scale
        is_altered = name in was.key and name in _altered(was, now)
        if number not in names or is_altered or (before != after and not is_widened):
            return f"ALTER TABLE has rewritten column {name}"
    return "ALTER TABLE has changed the key" if list(was.key) != list(now.key) else None


def _altered(was: Definition, now: Definition) -> list[str]:
    """Return the columns that a rewrite may have changed. A harmless ALTER looks the same."""
    changed = (name for name, old in was.columns.items() if now.columns.get(name, old) != old)
    return list(changed) if now.file != was.file else []


def _has_filled_column(row: Table, was: Definition, now: Definition) -> bool:
    """Tell whether a new column may differ from the sink's in rows that have had no change."""
    # The sink may still have a dropped column of the same name.
    has_dropped = row.columns_ever > len(row.columns) + len(row.hidden)
    return any(
        each.has_missing or has_dropped or each.name in was.generated or now.file != was.file
        for each in row.columns
        if each.name in now.columns and each.name not in was.columns
    )
