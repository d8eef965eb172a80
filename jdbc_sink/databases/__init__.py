"""The supported databases: one module each, named after its SQLAlchemy dialect.

To add a database, create `NAME.py` in this folder with one subclass of `base.Database`. Import its
driver inside methods only, so that the module also loads where the driver is not installed.
"""

from __future__ import annotations

import pkgutil
import re
from importlib import import_module
from typing import TYPE_CHECKING, Any

from jdbc_sink.databases.base import Database
from windowlog.access.urls import redacted
from windowlog.errors import BadArgument

if TYPE_CHECKING:
    from sqlalchemy import Engine


def database_of(given: Any) -> tuple[Database, Engine, bool]:
    """Return the database for a URL, an engine or a connection, and the result of its `engine`.

    Raises:
        BadArgument: No module in this package supports it.
    """
    supported = _supported()
    if isinstance(given, str):
        dialect, shown = re.split("[:+]", given.removeprefix("jdbc:"))[0], redacted(given)
    elif hasattr(given, "dialect") and hasattr(given, "connect"):
        dialect = shown = given.dialect.name
    else:
        owners = (name for name, each in supported.items() if each.is_own_connection(given))
        dialect, shown = next(owners, ""), type(given).__name__
    if dialect not in supported:
        allowed = (
            "Pass a URL such as duckdb:///counts.duckdb, a SQLAlchemy engine, or an open duckdb"
            f" connection. Supported databases: {', '.join(sorted(supported))}"
        )
        raise BadArgument(argument="database", value=shown, allowed=allowed)
    database = supported[dialect]
    return database, *database.engine(given)


def _supported() -> dict[str, Database]:
    found = {}
    for entry in pkgutil.iter_modules(__path__):
        module = import_module(f"{__name__}.{entry.name}")
        for member in vars(module).values():
            defined_here = isinstance(member, type) and member.__module__ == module.__name__
            if defined_here and member is not Database and issubclass(member, Database):
                found[entry.name] = member()
    return found
