"""Creates a table again when an overwrite of all its rows has other columns.

That happens in the window's transaction. In MySQL, DDL would commit that transaction. There a
second connection fills a spare table and swaps it in, while the first has locked the ledger and
only needs to commit. Readers see the old table or the new one. After a kill between the swap and
the commit, the replay overwrites the new rows with themselves.
"""

from __future__ import annotations

import hashlib
import secrets
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

import pyarrow
import sqlalchemy as sql

from jdbc_sink.writing.table import WIDEN, TargetTable
from jdbc_sink.writing.widening import column_type
from windowed_base.clients.sql.databases.catalog import Column, Origin
from windowed_base.clients.sql.databases.names import TableName, execute, fold
from windowed_base.rows.conversion import completed, lacks_type

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.connections import Connections
    from jdbc_sink.writing.rows import Rows
    from jdbc_sink.writing.writer import Writer
    from windowed_base.model.window import Window

_SPARE_TABLES = sql.text(
    "SELECT table_name FROM information_schema.tables"
    " WHERE table_schema = :schema AND table_name LIKE :pattern"
)


def brings_own_columns(target: TargetTable) -> bool:
    """Tell whether the frame decides the table's types. A user's table only ever widens."""
    is_allowed = target.new_table.replaces_any_table or target.origin is Origin.SINK
    return (
        is_allowed
        and target.evolve == WIDEN
        and target.mode.replaces_all
        and not target.follows_source
    )


def may_renew(connection: Connection, target: TargetTable) -> bool:
    """Only Spark's overwrite may cost a table its indexes, grants and defaults."""
    ddl = target.database.ddl
    if not ddl.can_renew(connection, target.name):
        return False
    return target.new_table.replaces_any_table or ddl.is_bare(connection, target.name)


def plan_renewal(
    connection: Connection, target: TargetTable, schema: pyarrow.Schema
) -> TargetTable:
    """Return the target with the frame's columns in its `reload`, unless the table stays."""
    stored = target.columns(connection)
    renewed = replace(target, origin=Origin.SINK)
    wanted = [_plan_column(renewed, field, stored.get(fold(field.name))) for field in schema]
    is_same = len(wanted) == len(stored) and all(
        _is_same_column(connection, target, old, new)
        for old, new in zip(stored.values(), wanted, strict=True)
    )
    if is_same and not _is_always_renewed(connection, target):
        return target
    is_bare = target.database.ddl.is_bare(connection, target.name)
    if not (is_same and is_bare):
        listed = ", ".join(f"{column.name} {column.type}" for column in wanted)
        renewed.changes.append(f"it is created again as ({listed})")
    if not is_bare:
        renewed.changes.append(
            "as with Spark's writer, any indexes, grants, defaults and constraints (also NOT NULL)"
            ' go with the old table, whereas option("truncate", True) keeps them'
        )
    renewed.stored.clear()
    for column in wanted:
        renewed.reload.columns[fold(column.name)] = column
        renewed.plan(column, column.type)
    return renewed


def _is_always_renewed(connection: Connection, target: TargetTable) -> bool:
    new_table = target.new_table
    if new_table.options or new_table.comment:
        return True  # The catalog does not tell whether a table was created with the same.
    is_faster = new_table.prefers_dropping and not target.database.in_file
    return is_faster and target.database.ddl.is_bare(connection, target.name)


def _plan_column(target: TargetTable, field: pyarrow.Field, stored: Column | None) -> Column:
    if stored is None:
        kind = target.stored_type(field.name, target.kind_of(field.type))
    elif lacks_type(field.type):
        typed = completed(field.type, target.input_type(stored))
        kind = column_type(target, field.name, typed, stored)
    else:
        kind = column_type(target, field.name, field.type, stored)
    return Column(field.name, target.chosen_type(field.name) or kind, optional=True)


def _is_same_column(connection: Connection, target: TargetTable, old: Column, new: Column) -> bool:
    if old.name != new.name or old.generated or old.refuses_null:
        return False
    # The catalogs of MySQL and MariaDB have other names for these two types.
    if target.database.catalog.checks_json(connection, target.name, old):
        return new.type == "JSON"
    return new.type == ("BOOLEAN" if old.is_flag else old.type)


def renew_table(connection: Connection, target: TargetTable) -> None:
    """Replace the table by an empty one, in a transaction that can roll that back."""
    target.reload.has_begun = True
    if target.database.catalog.has_search_path:
        # The new table must be in the old one's schema, beside its ledger.
        target = replace(target, name=target.database.catalog.full_name(connection, target.name))
    target.run_ddl(connection, f"DROP TABLE {target.name.quoted(connection)}")
    _create_planned(connection, target)


def _create_planned(connection: Connection, target: TargetTable) -> None:
    kinds = {column.name: column.type for column in target.reload.columns.values()}
    target.create(connection, kinds)


class SpareTable:
    """The successor of a table, in a database whose DDL commits."""

    def __init__(self, connections: Connections, writer: Writer) -> None:
        self._connections = connections
        self._writer = writer
        self._target = writer.target
        digest = hashlib.sha256(self._target.name.name.encode()).hexdigest()
        self._prefix = f"windowed_spare_{digest[:16]}_"
        self._name = self._choose_name()

    def _choose_name(self) -> TableName:
        """The name is random, so that no driver swaps in a table that another is still filling."""
        return replace(self._target.name, name=self._prefix + secrets.token_hex(8))

    def drop_leftovers(self, connection: Connection) -> None:
        """Drop the spare tables of earlier attempts. The given connection only looks for them."""
        schema = self._target.database.catalog.schema_of(connection, self._target.name)
        search = {"schema": schema, "pattern": f"{self._prefix}%"}
        for name in connection.scalars(_SPARE_TABLES, search).all():
            with self._connections.second_transaction() as second:
                _drop_table(second, TableName(name, schema))

    def fill(self, rows: Rows, window: Window) -> None:
        """Create the spare table, and commit the rows to it."""
        spare = replace(self._target, name=self._name, in_window=False)
        with self._connections.second_transaction() as second:
            _create_planned(second, spare)
            try:
                replace(self._writer, target=spare).write(second, rows, window)
            except Exception:
                with suppress(sql.exc.SQLAlchemyError):
                    _drop_table(second, self._name)
                raise

    def swap_in(self) -> None:
        """Give the spare table the target's name in one step, and drop the old table."""
        target = self._target
        target.reload.has_begun = True
        old_name = self._choose_name()
        renames = {target.name: old_name, self._name: target.name}
        with self._connections.second_transaction() as second:
            execute(second, target.database.ddl.swapping_sql(second, renames))
            _drop_table(second, old_name)


def _drop_table(connection: Connection, table: TableName) -> None:
    execute(connection, f"DROP TABLE IF EXISTS {table.quoted(connection)}")
