"""Finds the source for a URL, an engine or a connection."""

from __future__ import annotations

import re
import sys
from typing import Any

import sqlalchemy as sql

from windowed_base.clients.sql.databases.description import load_registered_class
from windowed_base.clients.sql.embedded.duckdb_engines import duckdb_engine
from windowed_base.clients.sql.embedded.sqlite_engines import sqlite_engine
from windowed_base.clients.sql.servers import Password, server_engine
from windowed_base.messages.errors import BadArgument

from ..settings import Settings
from .base import Source
from .duckdb import DuckDb
from .generic import Generic
from .mysql import MySql
from .postgresql import PostgreSql
from .sqlite import Sqlite

_BUILT_IN_SERVERS = ("postgresql", "mysql", "mariadb")
_BY_DRIVER: dict[str, type[Source]] = {
    "psycopg": PostgreSql,
    "psycopg2": PostgreSql,
    "pymysql": MySql,
}


def source_of(given: Any, password: Password, settings: Settings) -> Source:
    """Return the source for a URL, an engine or a duckdb connection. Nothing connects yet."""
    if isinstance(given, sql.URL):
        given = given.render_as_string(hide_password=False)
    dialect = dialect_of(given)
    if dialect in ("duckdb", "sqlite") and password is not None:
        allowed = "A database in a file has no password. Remove password="
        raise BadArgument(argument="password", value="***", allowed=allowed)
    if dialect == "duckdb":
        return DuckDb(duckdb_engine(given)[0], settings)
    if dialect == "sqlite":
        engine = sqlite_engine(given)
        if engine is None:
            allowed = "Another connection cannot see its rows. Pass a SQLite database in a file"
            raise BadArgument(argument="database", value="SQLite in memory", allowed=allowed)
        return Sqlite(engine, settings)
    registered = _registered_class(dialect)
    engine = server_engine(given, password=password)
    if registered is None and isinstance(given, str):
        # A scheme such as jdbc:sqlserver has another name in SQLAlchemy.
        registered = _registered_class(engine.url.get_backend_name())
    if registered is not None:
        return registered(engine, settings)
    # Other databases use PostgreSQL's drivers too, without its catalog.
    is_known = engine.dialect.name in _BUILT_IN_SERVERS
    source = (_BY_DRIVER.get(engine.driver, Generic) if is_known else Generic)(engine, settings)
    # The user's engine may give one connection to both the input and a sink.
    source.session.reads_ahead = isinstance(given, str) and not isinstance(source, Generic)
    return source


def _registered_class(dialect: str) -> type[Source] | None:
    """Return another package's class for a dialect. A built-in one needs no package's metadata."""
    return None if dialect in _BUILT_IN_SERVERS else load_registered_class(dialect, Source)


def dialect_of(given: Any) -> str:
    """Return the kind of database of a URL, an engine or a duckdb connection."""
    if isinstance(given, str):
        return re.split("[:+]", given.removeprefix("jdbc:"))[0]
    if isinstance(given, sql.Engine):
        return given.dialect.name
    # Nobody can hold a connection without having imported its module.
    duckdb = sys.modules.get("duckdb")
    if duckdb is not None and isinstance(given, duckdb.DuckDBPyConnection):
        return "duckdb"
    allowed = "Pass a URL such as postgresql://user@host/shop, an engine or a duckdb connection"
    raise BadArgument(argument="database", value=type(given).__name__, allowed=allowed)
