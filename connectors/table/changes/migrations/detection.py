"""Compares a table's definition in the catalog with that of the position."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pyarrow

from connectors.table.changes.catalog.reader import Attribute, Table
from connectors.table.changes.copier import Copier
from connectors.table.changes.migrations.backlog import REPLACED, constant, migration
from connectors.table.changes.position.columns import (
    ColumnType,
    Definition,
    FrameColumn,
    Layout,
    SourceColumn,
)
from connectors.table.changes.position.state import Backlog, Copying, Note, TableState
from connectors.table.changes.slot.server import Server
from connectors.table.errors import ColumnLeftOut
from windowlog.errors import warn
from windowlog.rows.declared import declared_type


class Definitions:
    """Follows the definitions of an input's tables through one run."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._warned: set[str] = set()

    def followed(self, old: TableState | None, row: Table, copier: Copier) -> TableState:
        """Return the state of a table that is now as in the catalog. Its frame stays as it was."""
        now = _definition(row)
        for column in (each.name for each in row.columns if each.generated):
            self._warn(
                f"column {column} of table {row.name} is generated, and the change log does not"
                " have such columns. It is left out. Compute it in the transform or the sink."
            )
        if old is not None and old.definition == now:
            return old
        with self._server.needing(lambda: f"GRANT SELECT ON {row.sql_name} TO {self._server.role}"):
            schema = copier.schema_now([each.name for each in now.columns if each.kind == "read"])
        if old is None:
            return TableState(schema, now, Copying("first", skips=True))
        if old.definition is None:
            return _returned(old, schema, now)
        return _changed(replace(old, definition=_completed(old.definition, now)), schema, now)

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            warn(ColumnLeftOut(f"Input {self._server.input}: {text}"))
            self._warned.add(text)


def _definition(row: Table) -> Definition:
    columns = [
        *(_numbered(each, is_excluded=False) for each in row.columns),
        *(_numbered(each, is_excluded=True) for each in row.hidden),
    ]
    member = None if row.details is None else row.member or 0
    found = tuple(sorted(columns)), row.columns_ever, tuple(row.key)
    return Definition(row.oid, row.file, *found, row.publication, member, row.labels, row.key_id)


def _numbered(each: Attribute, *, is_excluded: bool) -> SourceColumn:
    kind = ColumnType(each.type_oid, each.modifier)
    column = SourceColumn(each.number, each.name, each.version, kind, each.is_required)
    if each.generated or is_excluded:
        return column._replace(kind="generated" if each.generated else "excluded")
    return column._replace(constant=each.constant)


def _completed(was: Definition, now: Definition) -> Definition:
    """Add to the definition of an earlier release what has not changed since."""
    if was.last_number is not None:
        return was
    columns, last = was.columns_by_number, max(was.columns_by_number)
    for each in now.columns:
        old = columns.get(each.number)
        if old is not None and old.version == each.version:
            columns[each.number] = each._replace(kind="read")
        elif old is None and (each.number < last or each.kind == "generated"):
            columns[each.number] = each._replace(kind="generated")
    last_number = max(columns) if now.columns_by_number.keys() - columns.keys() else now.last_number
    found = tuple(sorted(columns.values()))
    return replace(was, columns=found, last_number=last_number, key_id=now.key_id)


def _changed(old: TableState, schema: pyarrow.Schema, now: Definition) -> TableState:
    was = old.definition
    assert was is not None
    new = replace(old, schema=_as_before(old.latest_layout, schema, now), definition=now)
    has_same_key = (was.key, was.key_id) == (now.key, now.key_id)
    if not has_same_key or (was.columns, was.last_number) != (now.columns, now.last_number):
        backlog = Backlog(old.layout, old.backlog.oldest if old.backlog else was)
        new = replace(new, backlog=backlog).with_notes(
            *_described(old.latest_layout, new.latest_layout, now)
        )
    if (reason := next(_reasons_to_copy(old, new), None)) is None:
        return new
    new = new.with_new_copy(reason)
    # A copy that was due already must not be overwritten by the changes before this migration.
    return replace(new, copying=new.copying and replace(new.copying, start_lsn=None))


def _returned(old: TableState, schema: pyarrow.Schema, now: Definition) -> TableState:
    """Return the state of a forgotten table. If it is another one, its columns count by name."""
    was, layout = old.backlog and old.backlog.oldest, old.layout
    if not was or (was.oid, was.publication) != (now.oid, now.publication):
        numbers = {each.name: each.number for each in now.columns}
        new = {n: numbers.get(each.field.name, -abs(n)) for n, each in layout.columns.items()}
        columns = {
            new[n]: FrameColumn(each.column._replace(number=new[n]), each.field)
            for n, each in layout.columns.items()
        }
        # Earlier releases did not keep the key of a forgotten table.
        key = [new[n] for n in layout.key] if was else [numbers[name] for name in now.key]
        layout = Layout(columns, tuple(number for number in key if number in columns))
    copying = old.copying or Copying("source", skips=True)
    table = TableState(_as_before(layout, schema, now), now, copying, backlog=Backlog(layout, None))
    return table.with_notes(REPLACED) if copying.cause == "source" else table


def _as_before(old: Layout, schema: pyarrow.Schema, now: Definition) -> pyarrow.Schema:
    """A column keeps its type in the frames, even if this release would give it another."""
    fields = []
    for number, each in Layout.of(schema, now).columns.items():
        was = old.columns.get(number)
        is_same = was is not None and was.column.type == each.column.type
        fields.append(was.field.with_name(each.field.name) if was and is_same else each.field)
    return pyarrow.schema(fields)


def _reasons_to_copy(old: TableState, new: TableState) -> Iterator[str]:
    """Yield what may have changed rows without sending changes."""
    was, now = old.definition, new.definition
    assert was is not None
    assert now is not None
    before, after = old.latest_layout.columns, new.latest_layout.columns
    found = migration(old.latest_layout, new.latest_layout)
    if found.has_new_key:
        yield "it has another key"
    if was.key_id != now.key_id and old.copying and old.copying.after is not None:
        yield "its key was made anew during a copy, and may have another order"
    for name in found.rewritten:
        yield f"column {name} has another type"
    for number, each in after.items():
        name, column = each.field.name, was.columns_by_number.get(number)
        if column is not None and number not in before:
            yield f"column {name} was left out so far"
        # The catalog does not say whether ALTER TYPE had a USING clause, or which columns it took.
        if was.file != now.file and (column is None or column.version != each.column.version):
            yield f"it was rewritten, which may have changed the values of column {name}"
        if column is None and each.column.constant is not None and constant(each) is None:
            yield f"column {name} has an unusual default"
    if any(now.labels.get(oid, label) != label for oid, label in was.labels.items()):
        yield "ALTER TYPE has changed an enum or a composite type in it"


def _described(old: Layout, new: Layout, now: Definition) -> Iterator[Note]:
    found, fields = migration(old, new), new.schema
    for was, name in found.renamed.items():
        yield Note("followed", f"column {was} is now called {name}")
    for number, each in old.columns.items():
        if number not in new.columns:
            what = "is left out now" if number in now.columns_by_number else "was dropped"
            yield Note(
                "dropped", f"column {each.field.name} {what}, and a sink keeps its old values"
            )
    for name in (name for name, value in found.added.items() if value is not None):
        yield Note("followed", f"column {name} was added with a default")
    for field in map(fields.field, (*found.widened, *found.rewritten)):
        declared = declared_type(field)
        yield Note("followed", f"column {field.name} is now {(declared or field).type}")
    for name in found.nullable:
        yield Note("followed", f"column {name} may be NULL now")
