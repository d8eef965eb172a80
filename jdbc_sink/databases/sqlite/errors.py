"""What the errors of SQLite mean."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

import sqlalchemy as sql

from jdbc_sink.databases.parts.errors import Errors, process_name

if TYPE_CHECKING:
    from sqlalchemy import Engine

_REMEDIES = (
    ("is a DuckDB database", "Use the URL duckdb:///FILE for it, or choose another file."),
    ("unable to open database file", "Create the folder, or correct the path or its permissions."),
    ("readonly database", "Give this user permission to write the file and its folder."),
    ("file is not a database", "It is not a SQLite database. Move it, or choose another file."),
    (
        "malformed",
        "It is damaged: restore it, or recover what is readable with `sqlite3 .recover`.",
    ),
    ("disk is full", "Free some space and run again."),
    ("disk I/O error", "Check the disk and its free space, then run again."),
)
_BUSY = ("database is locked", "database table is locked", "database schema is locked")
# The messages for sums that overflow, in SQLite itself and in the decimal functions.
_REFUSED = ("integer overflow", "user-defined function raised", "user-defined aggregate")


class SqliteErrors(Errors):
    """Goes by the text of SQLite's messages."""

    remedies = _REMEDIES

    def lock_holder(self, engine: Engine, reason: str) -> str | None:
        """Look up the process, since SQLite's message does not name it."""
        if not any(busy in reason for busy in _BUSY):
            return None
        return _lock_holder(engine.url.database or "") or "another connection"

    def is_data_error(self, error: sql.exc.DBAPIError) -> bool:
        """Also count sums that overflow."""
        return super().is_data_error(error) or any(sign in str(error.orig) for sign in _REFUSED)


def _lock_holder(name: str) -> str | None:
    """The process that holds a lock on the file, from the system's list of locks."""
    try:
        locks = Path("/proc/locks").read_text().splitlines()
    except OSError:
        return None
    # With journal_mode=wal the lock is on the file beside it.
    inodes = {_inode(name), _inode(f"{name}-shm")}
    for lock in locks:
        words = lock.split()
        # "1: POSIX ADVISORY WRITE 4711 fe:01:123456 1073741824 1073741824"
        place = next((word for word in words if word.count(":") == 2), "")
        if place.rpartition(":")[2] in inodes and "WRITE" in words:
            pid = int(words[words.index("WRITE") + 1])
            if pid > 0 and pid != os.getpid():
                return process_name(pid)
    return None


def _inode(name: str) -> str:
    try:
        return str(os.stat(name).st_ino)
    except OSError:
        return "none"
