"""Watches the rows just below the position for rows and values that came too late to be read.

A position stores how many rows the table had in a range that ends at it. Updates and deletes only
take rows out of that range, so a greater count means that rows have appeared there.
"""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING

import pyarrow

from connectors.table.errors import ColumnAdded, LateRows
from connectors.table.settings import Limit, Position, Recent
from windowed_base.messages.errors import pipeline_command, warn

if TYPE_CHECKING:
    from connectors.table.databases.base import Source

# The range is counted for each window, so it is cut to this many rows when it has twice as many.
_RECENT_ROWS = 10_000


class RecentRows:
    """The checks of one run."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._reported: tuple[Position, int] | None = None
        self._checked_columns: set[str] = set()
        self._replaced_at: Limit | None = None

    def check(self, position: Position) -> Recent:
        """Count the rows below the position, and warn if there are more than were read."""
        if position.recent is None:
            return Recent(position.start, 0)
        self._check_last_row(position)
        start = position.recent.start
        count = self._source.rows.count(_range(position))
        late = count - position.recent.count
        if late + position.recent.newest > 0 and self._is_deleted(position):
            late += position.recent.newest
        if late > 0 and self._reported != (position, count):
            self._reported = position, count
            name, settings = self._source.link.input, self._source.settings
            to = str(start.values[0]) if start else "beginning"
            text = (
                f"Input {name}: {settings.source} has gained rows below the position ({position}),"
                f" at least {late}, and they are not read. They were"
                f" committed later than lag_s allows, or their {settings.cursor} was in the past."
                " Raise lag_s or correct the writer. This command reads them, but also repeats rows"
                f" that the sinks have: {pipeline_command('reset', name, '--to', to)}"
            )
            warn(LateRows(text))
        return Recent(start, count)

    def _check_last_row(self, position: Position) -> None:
        """Warn if another row has the position's id. The count does not show that."""
        was = position.recent and position.recent.last_row
        if not was or position.start is None or position.start == self._replaced_at:
            return
        now = _checksums(self._source.rows.row_at(position.start.values))
        if any(was[name] != now[name] for name in was.keys() & now.keys()):
            name, last = self._source.link.input, str(position.start.values[0])
            text = (
                f"Input {name}: row {last} of {self._source.settings.source}, the last one that was"
                " read, has other values now, and they are not read. It was updated, or the newest"
                " rows were deleted and SQLite has given their ids to new ones. Declare the id with"
                " AUTOINCREMENT. This command reads again from that row; use a lower id if more"
                f" were deleted: {pipeline_command('reset', name, '--to', last)}"
            )
            warn(LateRows(text))
            self._replaced_at = position.start

    def _is_deleted(self, position: Position) -> bool:
        """Return whether an outbox has lost the last window's rows, which go all at once."""
        if not self._source.settings.deletes or position.start is None:
            return False
        return not self._source.rows.count([Limit("=", position.start.values)], 1)

    def after(self, position: Position | None, rows: pyarrow.Table) -> Recent:
        """Check the old position, and return the range for the one that follows these rows."""
        recent = Recent(None, 0)
        if position is not None and position.start is not None:
            recent = self.check(position)
            self.check_columns(position, rows.schema)
        last_row = (
            _checksums(rows.slice(len(rows) - 1)) if self._source.columns.reuses_ids else None
        )
        if len(rows) > _RECENT_ROWS:
            before = self._source.rows.position_of(rows.slice(0, len(rows) - _RECENT_ROWS))
            return Recent(Limit(">", before), _RECENT_ROWS, _RECENT_ROWS, last_row)
        if position is not None and recent.count > 2 * _RECENT_ROWS:
            first = self._source.rows.last(_range(position), _RECENT_ROWS + 1)
            recent = Recent(Limit(">", first), _RECENT_ROWS) if first else recent
        return Recent(recent.start, recent.count + len(rows), len(rows), last_row)

    def check_columns(self, position: Position, schema: pyarrow.Schema) -> None:
        """Warn if a default or a backfill has given values to rows without raising their cursor."""
        if position.start is None or position.is_reset:
            return
        known = {*position.schema.names, *self._source.columns.unlisted, *self._checked_columns}
        added = [name for name in schema.names if name not in known]
        self._checked_columns.update(added)
        read = [Limit("<=", position.start.values)]
        if filled := [name for name in added if self._source.rows.has_values(name, read)]:
            name, source = self._source.link.input, self._source.settings.source
            text = (
                f"Input {name}: the new column {', '.join(filled)} of {source} arrives from this"
                " window on. Rows that were read earlier have values in it too, which the sinks do"
                " not get. Fill them in there, or read all rows again:"
                f" {pipeline_command('reset', name, '--to', 'beginning')}"
            )
            warn(ColumnAdded(text))


def _checksums(row: pyarrow.Table) -> dict[str, int]:
    """Return nothing if there is no row."""
    values = (pair for one in row.to_pylist() for pair in one.items())
    return {name: zlib.crc32(repr(value).encode()) for name, value in values}


def _range(position: Position) -> list[Limit]:
    assert position.start is not None
    start = position.recent.start if position.recent else None
    return [*([start] if start else []), Limit("<=", position.start.values)]
