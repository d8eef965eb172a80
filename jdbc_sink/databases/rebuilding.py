"""Gives a column another type by making its table again, where ALTER TABLE cannot do it.

DuckDB alters no table that has an index, and SQLite no column at all. Neither has grants, and their
views find a table by its name, so only the table's own DDL must be repeated.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from jdbc_sink.databases.base import Origin, quote

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Column, Database, TableName

_KEPT = "windowed_kept_rows"


def rebuilding_statements(
    connection: Connection,
    database: Database,
    table: TableName,
    column: Column,
    kind: str,
    value: str | None,
) -> list[str]:
    """Return the statements, or none for a table that is the user's own or has foreign keys to it.

    `value` is SQL for the column's new values. With None, the table ends up empty.
    """
    if database.origin(connection, table) is Origin.OTHER or database.referrers(connection, table):
        return []
    create, *others = database.table_statements(connection, table) or [""]
    name = quote(connection, column.name)
    spellings = f"{re.escape(name)}|{re.escape(column.name)}"
    definition = rf"(?:(?<=\()|(?<=, ))(?:{spellings}) {re.escape(column.type)}(?=[ ,)])"
    create, count = re.subn(definition, lambda _: f"{name} {kind}", create)
    if count != 1:
        return []
    target = table.quoted(connection)
    if value is None:
        return [f"DROP TABLE {target}", create, *others]
    stored = database.columns(connection, table).values()
    names = [quote(connection, each.name) for each in stored if not each.generated]
    values = ", ".join(f"{value} AS {name}" if each == name else each for each in names)
    return [
        f"CREATE TEMPORARY TABLE {_KEPT} AS SELECT {values} FROM {target}",
        f"DROP TABLE {target}",
        create,
        f"INSERT INTO {target} ({', '.join(names)}) SELECT * FROM {_KEPT}",
        f"DROP TABLE {_KEPT}",
        *others,
    ]
