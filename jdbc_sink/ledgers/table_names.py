"""Reads a table's name as SQL, as the database does for Spark's JDBC writer.

The sink takes a name exactly as it is given. Only if no table has that name does it use an existing
table that Spark would find. The ledger notes this choice, so that it never changes by itself.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from jdbc_sink.ledgers.ledger import Ledger
from jdbc_sink.ledgers.rows import LedgerRow
from windowed_base.clients.sql.databases.names import TableName, fold
from windowed_base.rows.stored_modes import modes_by_table

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Database

_PART = r'"(?:[^"]|"")+"|`(?:[^`]|``)+`|\[(?:[^\]]|\]\])+\]|[\w$#]+'
_NAME = re.compile(rf"\s*(?:{_PART})(?:\s*\.\s*(?:{_PART}))*\s*")
# These give a name without quotes one case. SQLAlchemy spells Oracle's upper case as lower case.
_FOLDING_DIALECTS = ("postgresql", "oracle")


def parse_sql_name(text: str, dialect: str) -> list[str]:
    """Return the exact parts of a name in SQL, or none if the text is no name.

    Example:
        >>> parse_sql_name('Sales."Orders"', "postgresql")
        ['sales', 'Orders']
    """
    parts = []
    for part in re.findall(_PART, text) if _NAME.fullmatch(text) else ():
        if part[0] in '"`[':
            closing_quote = part[-1]
            parts.append(part[1:-1].replace(closing_quote * 2, closing_quote))
        else:
            parts.append(fold(part) if dialect in _FOLDING_DIALECTS else part)
    return parts


def find_spark_names(
    connection: Connection, database: Database, ledger: Ledger, tables: Iterable[TableName]
) -> dict[str, str]:
    """Return the exact name of each table that the sink finds under another than the given one."""
    catalog = database.catalog

    def exists(table: TableName) -> bool:
        """Tell whether a table or view has exactly this name."""
        return catalog.is_table(connection, table) or catalog.is_view(connection, table)

    names: dict[str, str] = {}
    for given in tables:
        parts = parse_sql_name(str(given), connection.dialect.name)
        found = TableName.parse(".".join(parts))
        if found == given or not parts or any("." in part for part in parts):
            continue
        rows = _read_own_rows(connection, database, ledger, [given, found])
        noted = _find_noted_names(rows, str(given))
        if noted is not None:
            names |= noted
        elif exists(found) and not exists(given):
            names[str(given)] = str(found)
    return names


def _read_own_rows(
    connection: Connection, database: Database, ledger: Ledger, tables: Iterable[TableName]
) -> Iterator[LedgerRow]:
    """Yield the sink's rows in the default ledger, and in those beside these tables."""
    catalog = database.catalog
    names = [ledger.name] if catalog.is_table(connection, ledger.name) else []
    if ledger.name.schema is None:
        beside = {catalog.schema_of(connection, table) for table in tables}
        readable = catalog.schemas_with(connection, ledger.name.name)
        names += [TableName(ledger.name.name, schema) for schema in readable if schema in beside]
    for name in names:
        if ledger.has_same_columns(connection, name):
            yield from filter(ledger.is_own, ledger.sink_rows(connection, name))


def _find_noted_names(rows: Iterable[LedgerRow], given: str) -> Mapping[str, str] | None:
    """Return what the ledger has noted for this name, or None if the sink has not written to it."""
    for row in rows:
        if row.held.window_id and given in modes_by_table(row.held.identity):
            return {name: exact for name, exact in row.notes.names.items() if name == given}
    return None
