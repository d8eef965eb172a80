"""SQLite, which allows one writer at a time and has only five storage classes."""

from __future__ import annotations

from jdbc_sink.databases.base import Database
from jdbc_sink.databases.sqlite.checks import SqliteChecks
from jdbc_sink.databases.sqlite.ddl import SqliteDdl
from jdbc_sink.databases.sqlite.errors import SqliteErrors
from jdbc_sink.databases.sqlite.loader import SqliteLoader
from jdbc_sink.databases.sqlite.sessions import SqliteSessions
from jdbc_sink.databases.sqlite.statements import SqliteStatements
from jdbc_sink.databases.sqlite.transactions import SqliteTransactions
from jdbc_sink.databases.sqlite.values import SqliteValues
from windowed_base.arguments import known_arguments
from windowed_base.clients.sql.databases.sqlite.catalog import SqliteCatalog
from windowed_base.clients.sql.databases.sqlite.types import SqliteTypes


@known_arguments
class Sqlite(Database):
    """A SQLite database. A schema is an attached database."""

    in_file = True
    dialect = "sqlite"
    types_class = SqliteTypes
    catalog_class = SqliteCatalog
    sessions_class = SqliteSessions
    transactions_class = SqliteTransactions
    errors_class = SqliteErrors
    checks_class = SqliteChecks
    ddl_class = SqliteDdl
    statements_class = SqliteStatements
    values_class = SqliteValues
    loader_class = SqliteLoader
