"""Turns `start=` and `reset --to` into positions."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

from windowed_base.messages.errors import BadArgument

from .columns import choose_layout
from .position import Position
from .settings import EARLIEST, Settings, Start
from .table import BEFORE_FIRST, Head, Table, Version, VersionGone

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def find_start(table: Table, head: Head, settings: Settings, start: Start, name: str) -> Position:
    """Return the first position of a log. Raises BadArgument for the argument of this `name`."""
    if isinstance(start, str):
        layout = choose_layout(settings, head.columns, head, None)
        if start == EARLIEST:
            return Position(head.table_id, BEFORE_FIRST, layout).with_copy_due("first")
        return Position(head.table_id, head.version, layout)
    try:
        version = _version_before(table, start)
        first = next(table.commits(version, head.version), None)
        stored = head.columns if first is None else table.columns(first.version)
    except VersionGone as gone:
        allowed = (
            f"The table cannot be read from there, because {gone}. Its newest version is"
            f" {head.version.number}"
        )
        shown = start.isoformat() if isinstance(start, datetime) else start
        raise BadArgument(argument=name, value=shown, allowed=allowed) from None
    return Position(head.table_id, version, choose_layout(settings, stored, head, None))


def _version_before(table: Table, start: int | datetime) -> Version:
    if isinstance(start, int):
        return table.parent(start)
    if start > datetime.now(UTC):
        raise VersionGone("that time has not come yet")
    return table.version_before((start - _EPOCH) // timedelta(microseconds=1))


def move_position(position: Position, target: Position) -> Position:
    """Move to a result of `find_start`. The next plan tells a mirror how its columns differ."""
    if target.copy is not None:
        return position.with_copy_due("reset")
    layout = target.layout
    if position.table_id == target.table_id:
        layout = position.layout
    return replace(
        position.at(target.version),
        table_id=target.table_id,
        layout=layout,
        next_columns=target.layout.stored,
    )
