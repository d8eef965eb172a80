"""Engines for DuckDB that share a file within a process, keep it locked, and repair it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

import sqlalchemy as sql

from windowed_base.clients.local_paths import expand_path
from windowed_base.clients.sql.embedded.descriptors import borrow, lock_again, read_head
from windowed_base.clients.sql.embedded.duckdb_recovery import Doublewrite
from windowed_base.clients.urls import (
    LOCAL_DATABASE,
    engine_for_file,
    make_engine,
    misread_url_error,
    refuse_unusable_url,
)

if TYPE_CHECKING:
    from sqlalchemy import Engine

NEEDS_DEFAULT = "no default database set"
_COPIES: WeakKeyDictionary[Engine, Doublewrite] = WeakKeyDictionary()
# The first bytes of a SQLite file.
_SQLITE = b"SQLite format 3\0"


def duckdb_engine(given: Any) -> tuple[Engine, bool]:
    """Return the engine for a URL, an engine or a duckdb connection. Nothing is opened yet.

    The second result is True if the database is not a file that the engine opens itself.
    """
    if not isinstance(given, str) and not hasattr(given, "dialect"):
        return _duplicating_engine(given), True
    if isinstance(given, str):
        given = make_engine(given)
        if _is_memory(given):
            return _duplicating_engine(_memory()), True
        return _plain(given), False
    if given.url.host:
        raise misread_url_error(str(given.url), str(given.url).replace("://", ":///", 1))
    if _is_memory(given):
        return _duplicating_engine(_driver_connection(given)), True
    return _with_doublewrite(given), False


def doublewrite_of(engine: Engine) -> Doublewrite | None:
    """Return the Doublewrite of the engine's file, or None without a file."""
    return _COPIES.get(engine)


def _is_memory(engine: Engine) -> bool:
    return (engine.url.database or ":memory:").startswith(":memory:")


def _memory() -> Any:
    import duckdb

    return duckdb.connect(":memory:")


def _driver_connection(engine: Engine) -> Any:
    # Keeping this connection keeps the database alive, whatever the pool does.
    with engine.connect() as connection:
        return connection.connection.driver_connection


def _plain(engine: Engine) -> Engine:
    """The same database, opened as `duckdb.connect(FILE)` opens it.

    DuckDB lets one process open a file several times only with equal settings, and the dialect
    adds a setting of its own: a reader beside the sink would be refused, or the sink beside it."""
    name = engine.url.database
    if name is None or _is_service(name):
        refuse_unusable_url("database", name or "", LOCAL_DATABASE)
        return _with_doublewrite(engine)
    engine = engine_for_file(engine, expand_path(name))
    if engine.url.query:
        return _with_doublewrite(engine)  # settings of the user's
    name = str(engine.url.database)

    def connect() -> Any:
        # An engine with a creator does not fire do_connect.
        with copy.opening():
            return _open_file(Path(name))

    copy = Doublewrite(Path(name))
    return _with_doublewrite(_connected_by(connect, engine.url), copy)


def _with_doublewrite(engine: Engine, copy: Doublewrite | None = None) -> Engine:
    """Attach a Doublewrite to the engine's events."""
    name = engine.url.database
    if engine in _COPIES or name is None or _is_service(name):
        return engine
    copy = _COPIES[engine] = copy or Doublewrite(Path(name))
    sql.event.listen(engine, "do_connect", lambda *_: copy.mend())
    sql.event.listen(engine, "commit", lambda held: copy.keep(held.connection.driver_connection))
    sql.event.listen(engine, "close", _end_statement)
    sql.event.listen(engine, "close", lambda driver, _: copy.keep_for_close(driver))
    sql.event.listen(engine, "close_detached", copy.keep_for_close)
    return engine


def _end_statement(driver: Any, _: object) -> None:
    """Closing after Ctrl-C in an upsert leaves the file open, and the next connect never ends."""
    with suppress(Exception):  # Usually there is no transaction.
        driver.rollback()


def _is_service(name: str) -> bool:
    # DuckDB reads a single letter before a colon as a drive.
    return ":" in name.partition("/")[0][2:]


def _open_file(path: Path) -> Any:
    import duckdb

    # DuckDB would download an extension and write to the file without its own types and without ON
    # CONFLICT.
    if read_head(path, len(_SQLITE)) == _SQLITE:
        raise ValueError("it is a SQLite database")
    try:
        connection = _connect_or_recover(path)
    except duckdb.Error as error:
        if "already attached" in str(error):
            lock_again(path)  # DuckDB itself has opened and closed the file to find its format.
        raise
    # DuckDB caches open databases by path. Rows written to a deleted one would be lost.
    if borrow(path) is None:
        connection.close()
        raise ValueError("the file was deleted or replaced while this process had it open")
    return connection


def _connect_or_recover(path: Path) -> Any:
    """Connect, even if the WAL alters a table that has a default such as now().

    DuckDB 1.5 replays such a WAL only if another database is already open.
    """
    import duckdb

    try:
        return duckdb.connect(str(path))
    except duckdb.InternalException as error:
        if NEEDS_DEFAULT not in str(error):
            raise
    # The doublewrite file of the sink's last commit also covers this checkpoint.
    with duckdb.connect() as scratch:
        name = str(path).replace("'", "''")
        scratch.execute(f"ATTACH '{name}' AS recovered; CHECKPOINT recovered")
    return duckdb.connect(str(path))


def _duplicating_engine(connection: Any) -> Engine:
    """Return an engine that duplicates `connection`: same database, separate transactions."""
    place: list[str] = []

    def connect() -> Any:
        beside = connection.duplicate()
        if not place:
            # A duplicate does not inherit USE. The schema is read only once, so that a later USE
            # does not move the target.
            where = connection.execute("SELECT current_database(), current_schema()").fetchall()
            place.append(".".join('"' + name.replace('"', '""') + '"' for name in where[0]))
        beside.execute(f"USE {place[0]}")
        return beside

    engine = _connected_by(connect, "duckdb:///:memory:")
    sql.event.listen(engine, "close", _end_statement)
    return engine


def _connected_by(connect: Callable[[], Any], url: Any) -> Engine:
    from duckdb_sqlalchemy import ConnectionWrapper

    return sql.create_engine(
        url, creator=lambda: ConnectionWrapper(connect()), poolclass=sql.NullPool
    )
