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

from windowed_addons.mirrors.abilities import Original
from windowed_addons.mirrors.keyless import FIELDS, with_key
from windowed_base.rows.change_columns import ROW_KEY
from windowed_base.rows.spill import Spill

from ..aside import Aside
from .copier import Copier
from .position.state import Position, TableState
from .slot.pgoutput import parse_messages
from .slot.server import Server, peek
from .window.routing import Router
from .window.rows import WindowRows

_FRAME = "keys"
_AGAIN = "Run the command again when the job has caught up."


def without_set_aside(original: Original, aside: Aside, frame: str) -> Original:
    """Return a source's table without the values that its input sets aside."""
    read = original.rows
    if not aside.sets_aside or read is None:
        return original
    fit = partial(aside.expected, frame, original.key)
    return replace(original, rows=lambda: map(fit, read()))


@contextmanager
def open_original(
    server: Server,
    copier: Copier,
    table: TableState,
    held: Position,
    is_altered: Callable[[], bool],
) -> Iterator[Original]:
    """Offer a source's table for comparison with a mirror that has reached the position `held`.

    No rows are offered during a copy or a migration. `is_altered` tells whether the table was
    migrated after `table` was read from the catalog.
    """
    temporary_slot = f"windowed_compare_{uuid4().hex}"
    key = table.key or ROW_KEY
    schema = table.schema if table.key else pyarrow.schema([*table.schema, *FIELDS])
    start = replace(held, slot=temporary_slot)
    read_changed_keys = partial(_read_changed_keys, server, copier, table, start, is_altered)
    if table.copying is not None or table.backlog is not None:
        yield Original(schema, key, rows=None, changed=read_changed_keys)
        return
    read_rows = partial(_read_rows_by_key if table.key else _read_keyless_rows, copier)
    copier.use_state(table)
    server.copy_slot(held.slot, temporary_slot)
    copier.session.may_disconnect = False
    try:
        yield Original(schema, key, rows=read_rows, changed=read_changed_keys)
    finally:
        copier.session.may_disconnect = True
        # Behind a pooler, the server's session outlives the connection.
        for description, statement in server.drop_statements(temporary_slot, None).items():
            server.execute(f"drop {description}", statement)


def _read_rows_by_key(copier: Copier) -> Iterator[pyarrow.Table]:
    """Yield all rows of a table in pieces, in the order of its key."""
    last_key = None
    while True:
        rows, last_key = copier.next_rows(last_key)
        if rows is not None:
            yield rows
        if last_key is None:
            return


def _read_keyless_rows(copier: Copier) -> Iterator[pyarrow.Table]:
    """Yield all rows of a table without a key at once, with the key that a mirror gives them."""
    rows, _ = copier.all_rows()
    yield with_key(rows)


def _read_changed_keys(
    server: Server,
    copier: Copier,
    table: TableState,
    start: Position,
    is_altered: Callable[[], bool],
) -> Iterator[pyarrow.Table]:
    """Return the keys of all changes of a table from `start` until now."""
    # Without a key, all columns make a row's digest.
    key_schema = pyarrow.schema(map(table.schema.field, table.key or table.schema.names))
    start_lsn = start.lsn or 0
    end_lsn = server.flush()

    def read_keys(connection: sql.Connection) -> Spill:
        if server.find_slot(connection, start.slot) is None:
            raise server.refusal_error("the connection was lost meanwhile", _AGAIN)
        window = WindowRows(
            states={_FRAME: replace(table, schema=key_schema)},
            copiers={_FRAME: copier},
            lsn=start_lsn,
            sequence=0,
            bytes_left=2**63,
        )
        router = Router({_FRAME: table}, start_lsn)
        messages = peek(connection, start.slot, start.publication, end_lsn, limit=None)
        events = parse_messages(router.route(window.count_messages(messages)))
        window.take_transactions(events, is_visible=lambda _: True, connection=connection)
        if router.outdated or window.states[_FRAME].copying or window.migration_lsn:
            # Any row may have changed, as in a truncation.
            window.rows_of(_FRAME).add_truncation(position=0, time_us=0)
        window.flush()
        return window.spill

    keys = server.run_on_slot(f"read slot {start.slot}", read_keys)
    if is_altered():
        raise server.refusal_error("a migration has changed the table meanwhile", _AGAIN)
    return iter(keys)
