"""Counts the rows of a table, as far as the user can see them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import sqlalchemy as sql

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.writing.table import TargetTable


def may_hide_rows(connection: Connection, table: TargetTable) -> bool:
    """Tell whether row-level security may hide rows from this user."""
    security = table.database.checks.row_security(connection, table.name)
    return security.may_hide_rows


def count_rows(connection: Connection, table: TargetTable) -> int | None:
    """Return the number of a table's rows: 0 if it is missing, and None if some may be hidden."""
    if not table.exists(connection):
        return 0
    if may_hide_rows(connection, table):
        return None
    rows = sql.table(table.name.name, schema=table.name.schema)
    return int(connection.scalar(sql.select(sql.func.count()).select_from(rows)) or 0)
