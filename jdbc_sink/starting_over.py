"""Drops or empties a sink's tables, so that its pipeline can begin again."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import sqlalchemy as sql

from jdbc_sink.connections import one_line
from jdbc_sink.databases.base import Origin, TableName, execute
from jdbc_sink.errors import ClearingRefused, DatabaseUnusable, LedgerUnsuitable
from jdbc_sink.writing.clearing import Clearing
from windowlog.access.urls import redacted

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.transaction import Committer
    from jdbc_sink.writing.table import TargetTable
    from windowlog.contracts import RollUp


@dataclass(frozen=True, slots=True)
class _Step:
    """What happens to one table, and the line that says so."""

    target: TargetTable
    drops: bool
    line: str


def proposal(run: Committer, *, keeps_rows: bool) -> RollUp:
    """Return what `Sink.clearing` does."""

    def _lines(connection: Connection) -> list[str]:
        found = [step.line for step in _steps(run, connection, keeps_rows=keeps_rows)]
        if run.letters and not keeps_rows and (count := run.letters.count(connection, run.context)):
            found.append(f"Delete this sink's {count:,} dead letter(s) from {run.letters.name}.")
        return found

    found = []
    with _if_allowed(keeps_rows):
        found = [] if run.connections.missing else run.connections.run(_lines, reads=True)
    return found, partial(_clear, run, keeps_rows=keeps_rows) if found else None


def _if_allowed(keeps_rows: bool) -> AbstractContextManager[None]:
    """A run removes an empty table unasked, and can also do without the rights for that."""
    return suppress(DatabaseUnusable) if keeps_rows else nullcontext()


def _clear(run: Committer, *, keeps_rows: bool) -> None:
    steps = run.connections.run(lambda c: list(_steps(run, c, keeps_rows=keeps_rows)), reads=True)
    run.tables.reset(run.context)
    run.has_cleared = True
    # DuckDB lets go of a referenced row only after the commit that deletes the referring one.
    for step in steps:
        try:
            with _if_allowed(keeps_rows):
                run.connections.run(partial(_apply, step, keeps_rows=keeps_rows))
        except sql.exc.IntegrityError as error:
            reason = one_line(redacted(error.orig)).rstrip(".")
            raise ClearingRefused(table=str(step.target.name), reason=reason) from error
    if run.letters is not None and not keeps_rows:
        run.connections.run(partial(run.letters.delete, context=run.context, window_id=None))


def _apply(step: _Step, connection: Connection, *, keeps_rows: bool) -> None:
    target = step.target
    drop = f"DROP TABLE IF EXISTS {target.name.quoted(connection)}"
    if not step.drops:
        Clearing(connection, target, {}, 0).delete_all()
    elif not keeps_rows:
        execute(connection, drop)
    elif target.exists(connection):
        with target.database.sole_use(connection, target.name):
            if not target.has_rows(connection):
                execute(connection, drop)


def _steps(run: Committer, connection: Connection, *, keeps_rows: bool) -> Iterator[_Step]:
    """Yield the tables that change, each before those that it refers to."""
    with suppress(LedgerUnsuitable):
        run.recall_tables(connection)
    database, targets = run.database, list(run.tables.parents_first(connection).values())
    place = partial(database.place_of, connection)
    ours = {place(each.name) for each in targets}
    gone: set[TableName] = set()
    for target in reversed(targets):
        name = target.name
        if not target.takes_rows(connection):
            continue
        is_own = database.origin(connection, name) is not Origin.OTHER
        if keeps_rows and (not is_own or target.has_rows(connection)):
            continue
        others = {
            writer: window_id
            for writer, window_id, table in run.ledger.other_tables(connection, name.name)
            if place(table) == place(name)
        }
        referrers = set(map(place, database.referrers(connection, name))) - gone - {place(name)}
        # Another pipeline that has written the table would stop if it were missing.
        is_needed = referrers or any(others.values())
        drops = is_own and not (is_needed or database.has_views(connection, name))
        if drops:
            gone.add(place(name))
            line = f"Drop {'the empty ' * keeps_rows}table {name} in {run.connections.name}."
        elif not keeps_rows and target.has_rows(connection):
            line = f"Delete all rows of table {name} in {run.connections.name}."
        else:
            continue
        if others:
            line += f" It is also written by {' and '.join(others)}, whose rows are deleted too."
        if cascades := [e for e in database.dependents(connection, name) if place(e) not in ours]:
            line += (
                f" A foreign key also deletes or changes rows of {', '.join(map(str, cascades))}."
            )
        yield _Step(target, drops, line)
