"""Gives `compare` a table's rows, and the keys whose changes are under way.

The keys come from a temporary copy of the slot. It is made before the mirror is read, so it keeps
every change that the mirror may lack, wherever a running job moves the slot itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from uuid import uuid4

import pyarrow
import sqlalchemy as sql

from connectors.table.changes.copier import Copier
from connectors.table.changes.pgoutput import parsed
from connectors.table.changes.position import Followed, Position
from connectors.table.changes.reshaping import Reshaping
from connectors.table.changes.rows import WindowRows
from connectors.table.changes.server import Server, peek
from windowlog.contracts import Original
from windowlog.rows.changes import ROW_KEY
from windowlog.rows.keyless import FIELDS, with_key
from windowlog.rows.spill import Spill


@contextmanager
def original_of(
    server: Server, copier: Copier, table: Followed, held: Position
) -> Iterator[Original]:
    """Offer a table, as the catalog has it now, for a mirror that has reached `held`."""
    assert table.definition is not None
    key, slot = table.definition.key or ROW_KEY, f"windowed_compare_{uuid4().hex}"
    schema = table.schema if table.definition.key else pyarrow.schema([*table.schema, *FIELDS])
    changed = partial(_changed, server, copier, table, held, slot)
    if table.copying is not None or table.backlog is not None:
        yield Original(schema, key, None, changed)
        return
    copier.use(table)
    server.copy_slot(held.slot, slot)
    copier.may_disconnect = False
    try:
        yield Original(schema, key, partial(_rows if table.key else _keyless, copier), changed)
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


def _keyless(copier: Copier) -> Iterator[pyarrow.Table]:
    yield with_key(copier.all_rows()[0])


def _changed(
    server: Server, copier: Copier, table: Followed, held: Position, slot: str
) -> Iterator[pyarrow.Table]:
    fields = map(table.schema.field, table.key or table.schema.names)
    keys = replace(table, schema=pyarrow.schema(fields), backlog=None)
    up_to = server.flush()

    def read(connection: sql.Connection) -> Spill:
        if server.slot(connection, slot) is None:
            raise server.refused("the connection was lost meanwhile", "Run the command again.")
        window = WindowRows({"keys": keys}, {"keys": copier}, held.lsn or 0, 0, bytes_left=2**63)
        messages = window.counted(peek(connection, slot, held.publication, up_to, None))
        reshaping = Reshaping({"keys": keys}, held.lsn or 0)
        window.take(parsed(reshaping.messages(messages)), lambda _: True, connection)
        if reshaping.outdated:
            rows = window.of("keys")
            rows.add([None] * len(rows.names), "truncate", 0, 0)
        window.flush()
        return window.spill

    return iter(server.ask_slot(f"read slot {slot}", read))
