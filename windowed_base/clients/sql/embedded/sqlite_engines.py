"""Engines for SQLite files."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import sqlalchemy as sql
from sqlalchemy import Engine

from windowed_base.clients.local_paths import HOME, expand_path
from windowed_base.clients.sql.embedded.descriptors import borrow
from windowed_base.clients.urls import engine_for_file, make_engine


def sqlite_engine(given: str | Engine) -> Engine | None:
    """Return the engine for a URL or the user's engine, or None for a database in memory."""
    engine = make_engine(given) if isinstance(given, str) else given
    if _is_memory(engine):
        return None
    if isinstance(given, str) and not str(engine.url.database).startswith("file:"):
        path = expand_path(str(engine.url.database), once_literal=(HOME,))
        engine = engine_for_file(engine, path)
        sql.event.listen(engine, "do_connect", lambda *_: _refuse_open_duckdb(engine))
    return engine


def _is_memory(engine: Engine) -> bool:
    name = engine.url.database or ":memory:"
    return name in (":memory:", "file::memory:") or "memory" in engine.url.query.get("mode", "")


def _refuse_open_duckdb(engine: Engine) -> None:
    """Refuse the file before SQLite does, since SQLite would close it and so unlock it."""
    descriptor, magic = borrow(Path(str(engine.url.database))), b""
    if descriptor is not None:
        with suppress(OSError):  # Another thread has just closed it.
            magic = os.pread(descriptor, 4, 8)
    if magic == b"DUCK":
        raise ValueError("it is a DuckDB database")
