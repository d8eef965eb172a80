"""Offers a table to `compare`, with the keys whose changes its mirror may still lack."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow

from windowed_addons.mirrors.abilities import Original

from .columns import choose_layout, find_migration
from .position import Position
from .reading import Step, Window, frame_schema, read_slices
from .settings import Settings
from .table import Table, VersionGone


def find_original(table: Table, settings: Settings, held: Position | None) -> Original:
    """Return the table as it is now. It has no rows if the mirror awaits a copy or a migration."""
    head = table.head()
    unready = Original(head.columns, settings.key, None, lambda: iter(()))
    if held is None or held.copy or held.recognised_in(table, head).table_id != head.table_id:
        return unready
    layout = choose_layout(settings, head.columns, head, held.layout)
    if find_migration(held.layout, layout):
        return unready
    try:
        if table.missing_file(table.difference(held.version, head.version)):
            return unready
    except VersionGone:
        return unready
    window = Window([Step("copy", table.files(head.version))], layout.chosen)
    return Original(
        schema=frame_schema(window),
        key=layout.key,
        rows=lambda: read_slices(window),
        changed=lambda: _read_changed_keys(table, held),
    )


def _read_changed_keys(table: Table, held: Position) -> Iterator[pyarrow.Table]:
    """A running job may have applied any of the later commits, so each one counts by itself."""
    after = held.version
    for commit in table.commits(after, table.head().version):
        step = Step("compare", table.difference(after, commit.version))
        for changes in read_slices(Window([step], held.layout.chosen, held.layout.key)):
            yield changes.select(held.layout.key)
        after = commit.version
