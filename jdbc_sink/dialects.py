"""Finds the database for a URL, an engine or a connection."""

from __future__ import annotations

import re
from importlib import import_module
from typing import TYPE_CHECKING, Any

import sqlalchemy as sql

from jdbc_sink import databases
from jdbc_sink.databases.base import Database
from jdbc_sink.generic.database import Generic, refuse_without_transactions
from windowlog.access.sql.servers import Password, server_url
from windowlog.access.urls import redacted, shown_place
from windowlog.discovery import module_names
from windowlog.errors import BadArgument

if TYPE_CHECKING:
    from sqlalchemy import Engine


def database_of(given: Any, password: Password = None) -> tuple[Database, Engine, bool]:
    """Return the database for a URL, an engine or a connection, and the result of its `engine`.

    Raises:
        BadArgument: It is none of these, or the database cannot be used.
    """
    supported = _supported()
    database: Database | None
    if isinstance(given, sql.URL):
        given = given.render_as_string(hide_password=False)
    if isinstance(given, str):
        dialect = re.split("[:+]", given.removeprefix("jdbc:"))[0]
        if dialect not in supported and ("://" in given or given.startswith("jdbc:")):
            refuse_without_transactions(given)
            database = supported.get(server_url(given).get_backend_name(), Generic())
        else:
            database = supported.get(dialect)
    elif hasattr(given, "dialect") and hasattr(given, "connect"):
        database = supported.get(given.dialect.name, Generic())
    else:
        database = next(
            (kind for kind in supported.values() if kind.sessions.is_own_connection(given)), None
        )
    if database is None:
        allowed = (
            "Pass a URL such as duckdb:///counts.duckdb or postgresql://user@host/shop, a"
            " SQLAlchemy engine, or an open duckdb connection. Supported databases:"
            f" {', '.join(sorted(supported))}, and others by their SQLAlchemy dialect"
        )
        shown = redacted(shown_place(given)) if isinstance(given, str) else type(given).__name__
        raise BadArgument(argument="database", value=shown, allowed=allowed)
    if database.in_file and password is not None:
        allowed = "A database in a file has no password. Remove password="
        raise BadArgument(argument="password", value="***", allowed=allowed)
    return database, *database.sessions.engine(given, password)


def _supported() -> dict[str, Database]:
    found = {}
    for file in module_names(databases.__path__):
        if file == "base":
            continue
        module = import_module(f"{databases.__name__}.{file}")
        for member in vars(module).values():
            is_database = isinstance(member, type) and issubclass(member, Database)
            if is_database and f"{member.__module__}.".startswith(f"{module.__name__}."):
                found[file] = member()
    return found
