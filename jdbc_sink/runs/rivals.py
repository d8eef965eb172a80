"""Refuses two sinks that use `replace_window` on the same table and column.

Window ids repeat across sinks, so they would delete each other's rows.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from jdbc_sink.errors import TargetUnsuitable
from jdbc_sink.ledgers.neighbours import find_active_sinks
from jdbc_sink.modes import Mode, ReplaceWindow
from windowed_base.clients.sql.databases.names import TableName, fold

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from sqlalchemy import Connection

    from jdbc_sink.runs.run import Run

WindowColumn = tuple[str, str, str]


def window_columns(
    modes: Iterable[tuple[TableName, Mode]], home: str
) -> Mapping[WindowColumn, TableName]:
    """Return the replace_window tables by lower-case (schema, table, mode description)."""
    return {
        _window_column(str(name), mode.describe(), home): name
        for name, mode in modes
        if isinstance(mode, ReplaceWindow)
    }


def stored_window_columns(target: str, mode: str, home: str) -> Iterator[WindowColumn]:
    """Yield the same triples from the target and mode that a ledger row stores."""
    word, _, name = target.partition(" ")
    if word == "table":
        yield _window_column(name, mode, home)
    else:
        for each in mode.split("; "):
            name, _, described = each.partition(": ")
            yield _window_column(name, described, home)


def _window_column(name: str, mode: str, home: str) -> WindowColumn:
    schema, _, table = name.rpartition(".")
    return (fold(schema or home), fold(table), fold(mode))


def refuse_rivals(run: Run, connection: Connection) -> None:
    """Raise TargetUnsuitable if this sink and another would delete each other's rows."""
    if not any(isinstance(mode, ReplaceWindow) for _, mode in run.tables.modes):
        return
    home = run.database.catalog.default_schema(connection)
    mine = window_columns(run.tables.modes, home)
    others = find_active_sinks(run.ledger, connection, run.context.run_id)
    for pipeline, sink, target, mode in others:
        for place in filter(mine.__contains__, stored_window_columns(target, mode, home)):
            findings = (
                f"sink {sink} of pipeline {pipeline} fills it by {place[2]} as well,"
                " and each would delete the other's rows: give one of them a different"
                " column="
            )
            raise TargetUnsuitable(
                table=str(mine[place]), sink=run.context.sink, findings=findings, remedy=""
            )
