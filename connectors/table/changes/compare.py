"""Gives `compare` a table's rows, and the keys whose changes are under way.

The keys come from a temporary copy of the slot. It is made before the mirror is read, so it keeps
every change that the mirror may lack, wherever a running job moves the slot itself.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from uuid import uuid4

import pyarrow
import sqlalchemy as sql

from connectors.table.changes.copier import Copier
from connectors.table.changes.position.state import Position, TableState
from connectors.table.changes.slot.pgoutput import parse_messages
from connectors.table.changes.slot.server import Server, peek
from connectors.table.changes.window.routing import Router
from connectors.table.changes.window.rows import WindowRows
from windowlog.contracts import Original
from windowlog.rows.changes import ROW_KEY
from windowlog.rows.keyless import FIELDS, with_key
from windowlog.rows.spill import Spill

_FRAME = "keys"
_AGAIN = "Run the command again when the job has caught up."


@contextmanager
def original_of(
    server: Server,
    copier: Copier,
    table: TableState,
    held: Position,
    is_altered: Callable[[], bool],
) -> Iterator[Original]:
    """Offer a table, as the catalog has it now, for a mirror that has reached `held`.

    `is_altered` tells whether a migration has come to it since.
    """
    slot, key = f"windowed_compare_{uuid4().hex}", table.key or ROW_KEY
    schema = table.schema if table.key else pyarrow.schema([*table.schema, *FIELDS])
    changed = partial(_changed, server, copier, table, replace(held, slot=slot), is_altered)
    if table.copying is not None or table.backlog is not None:
        yield Original(schema, key, None, changed)
        return
    copier.use(table)
    server.copy_slot(held.slot, slot)
    copier.may_disconnect = False
    try:
        yield Original(schema, key, partial(_rows if table.key else _numbered, copier), changed)
    finally:
        copier.may_disconnect = True
        # Behind a pooler, the server's session outlives the connection.
        for what, statement in server.removals(slot, None).items():
            server.execute(f"drop {what}", statement)


def _rows(copier: Copier) -> Iterator[pyarrow.Table]:
    after = None
    while True:
        rows, after = copier.next_rows(after)
        if rows is not None:
            yield rows
        if after is None:
            return


def _numbered(copier: Copier) -> Iterator[pyarrow.Table]:
    yield with_key(copier.all_rows()[0])


def _changed(
    server: Server,
    copier: Copier,
    table: TableState,
    start: Position,
    is_altered: Callable[[], bool],
) -> Iterator[pyarrow.Table]:
    # Without a key, all columns make a row's digest.
    schema = pyarrow.schema(map(table.schema.field, table.key or table.schema.names))
    states, lsn, up_to = {_FRAME: replace(table, schema=schema)}, start.lsn or 0, server.flush()

    def read(connection: sql.Connection) -> Spill:
        if server.slot(connection, start.slot) is None:
            raise server.refused("the connection was lost meanwhile", _AGAIN)
        window = WindowRows(states, {_FRAME: copier}, lsn, 0, bytes_left=2**63)
        router = Router({_FRAME: table}, lsn)
        messages = window.counted(peek(connection, start.slot, start.publication, up_to, None))
        window.take(parse_messages(router.route(messages)), lambda _: True, connection)
        if router.outdated or window.states[_FRAME].copying or window.migration_lsn:
            # Any row may have changed, as in a truncation.
            window.of(_FRAME).add([None] * len(schema), "truncate", 0, 0)
        window.flush()
        return window.spill

    keys = server.ask_slot(f"read slot {start.slot}", read)
    if is_altered():
        raise server.refused("a migration has changed the table meanwhile", _AGAIN)
    return iter(keys)
