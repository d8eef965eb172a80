"""How the sink connects to SQLite."""

from __future__ import annotations

import sqlite3
import weakref
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import sqlalchemy as sql

from jdbc_sink.databases.parts.sessions import Sessions
from jdbc_sink.databases.sqlite.decimals import install_functions
from windowed_base.clients.sql.databases.names import fold
from windowed_base.clients.sql.embedded.sqlite_engines import sqlite_engine
from windowed_base.messages.errors import BadArgument

if TYPE_CHECKING:
    from sqlalchemy import Connection, Engine

# Journal -> what is wrong with it.
_UNSAFE_JOURNALS = {"off": "cannot roll back", "memory": "is corrupted by a crash"}
_SYNCHRONOUS = ("off", "normal", "full", "extra")


class SqliteSessions(Sessions):
    """Opens a file or a database in memory, and refuses settings that can lose a commit."""

    def engine(self, given: Any, password: Any = None) -> tuple[Engine, bool]:
        """Accept a URL, or an engine for a file."""
        engine = sqlite_engine(given)
        if engine is not None:
            return engine, False
        if isinstance(given, str):
            return _shared_memory_engine(), True
        # Its database belongs to one connection of its pool, which a failed window would close.
        allowed = (
            "Its data would be lost with the connection. Pass an engine for a file, or the URL"
            " sqlite:///:memory:"
        )
        raise BadArgument(argument="engine", value="a SQLite database in memory", allowed=allowed)

    def is_missing(self, engine: Engine) -> bool:
        """Return False for a file: URI, and check the file otherwise."""
        name = engine.url.database or ""
        return not name.startswith("file:") and super().is_missing(engine)

    def check_settings(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Refuse settings that can lose a commit, and install the decimal functions."""
        driver: Any = connection.connection.driver_connection
        # The caller does the waiting, so that it can be interrupted.
        driver.execute("PRAGMA busy_timeout = 0")
        flaw = flaw_of(driver, frozenset(fold(schema or "main") for schema in schemas))
        install_functions(driver)
        connection.rollback()
        return flaw


def flaw_of(driver: Any, schemas: frozenset[str]) -> tuple[str, str] | None:
    """Return (reason, remedy) if the connection is unsafe for these lower-case schemas."""
    if getattr(driver, "autocommit", None) is True:
        reason = "with its setting autocommit=True a commit does nothing"
        return reason, "Remove that setting, so that rows and ledger commit together."
    if _pragma(driver, "query_only"):
        return "its setting query_only prevents writing", "Set PRAGMA query_only=OFF."
    files = {fold(row[1]): row[2] for row in driver.execute("PRAGMA database_list")}
    attached = sorted(schema for schema in schemas if schema in files)
    for schema in attached:
        flaw = _flaw_of_file(driver, schema, files[schema])
        if flaw is not None:
            return flaw
    _try_to_write(driver, attached)
    journals = {_pragma(driver, f'"{schema}".journal_mode') for schema in attached}
    if len(attached) > 1 and ("wal" in journals or not files["main"]):
        reason = f"a crash may commit one of its files {' and '.join(attached)} without the others"
        return reason, "Put tables and ledger into one file, or use journal_mode=delete in each."
    return None


def _flaw_of_file(driver: Any, schema: str, file: str) -> tuple[str, str] | None:
    if not file:
        if schema == "main":
            return None  # which lives as long as the sink
        reason = f"its schema {schema} is lost when the connection closes"
        return reason, "Put tables and ledger into a file."
    journal = str(_pragma(driver, f'"{schema}".journal_mode')).lower()
    synchronous = int(_pragma(driver, f'"{schema}".synchronous'))
    if journal in _UNSAFE_JOURNALS:
        reason = f"with its setting journal_mode={journal} it {_UNSAFE_JOURNALS[journal]}"
        return reason, "Use journal_mode delete, truncate, persist or wal."
    if synchronous == 0 or (synchronous == 1 and journal == "wal"):
        setting = _SYNCHRONOUS[synchronous]
        reason = f"its setting synchronous={setting} can lose commits in a power failure"
        return reason, "Set PRAGMA synchronous=FULL."
    return None


def _try_to_write(driver: Any, schemas: list[str]) -> None:
    """Write and roll back, since BEGIN IMMEDIATE alone succeeds on a read-only file."""
    if driver.in_transaction:
        driver.execute("ROLLBACK")
    driver.execute("BEGIN IMMEDIATE")
    try:
        for schema in schemas:
            version = _pragma(driver, f'"{schema}".user_version')
            driver.execute(f'PRAGMA "{schema}".user_version = {version}')
    finally:
        driver.execute("ROLLBACK")


def _pragma(driver: Any, name: str) -> Any:
    return driver.execute(f"PRAGMA {name}").fetchone()[0]


def _shared_memory_engine() -> Engine:
    name = f"file:windowed-{uuid4().hex}?mode=memory&cache=shared"

    def connect() -> Any:
        return sqlite3.connect(name, uri=True, check_same_thread=False)

    engine = sql.create_engine("sqlite://", creator=connect, poolclass=sql.NullPool)
    # The database lives as long as one connection: this one, as long as the engine.
    weakref.finalize(engine, connect().close)
    return engine
