"""Looks up the precision of timestamp columns where SQLAlchemy leaves it out.

Its Inspector reports SQL Server's DATETIME2(3) as DATETIME2, and Oracle's TIMESTAMP(3) as
TIMESTAMP. Any user may read the views that are queried here.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

import sqlalchemy as sql

from windowed_base.clients.sql.databases.names import TableName, fold

if TYPE_CHECKING:
    from sqlalchemy import Connection

_QUERIES = {
    # A database with a case-sensitive collation knows these names only in upper case.
    "mssql": (
        "SELECT COLUMN_NAME, DATETIME_PRECISION FROM INFORMATION_SCHEMA.COLUMNS"
        " WHERE TABLE_SCHEMA = :schema_name AND TABLE_NAME = :table_name AND DATETIME_PRECISION < 6"
    ),
    "oracle": (
        "SELECT column_name, data_scale FROM all_tab_columns"
        " WHERE owner = :schema_name AND table_name = :table_name AND data_scale < 6"
    ),
}


def read_second_digits(
    connection: Connection, family: Collection[str], table: TableName, timestamps: Collection[str]
) -> dict[str, int]:
    """Return the digits after the second for those timestamp columns that keep fewer than six.

    Args:
        connection: A connection to the table's database.
        family: The names of its dialect and of those that the dialect is derived from.
        table: An existing table.
        timestamps: The lower-case names of the columns to look up.
    """
    query = next((text for name, text in _QUERIES.items() if name in family), None)
    if query is None or not timestamps:
        return {}
    dialect = connection.dialect
    schema = table.schema or dialect.default_schema_name or ""
    names = {"schema_name": schema, "table_name": table.name}
    if dialect.requires_name_normalize:
        names = {key: str(dialect.denormalize_name(name)) for key, name in names.items()}
    rows = connection.execute(sql.text(query), names)
    return {fold(column): int(digits) for column, digits in rows if fold(column) in timestamps}
