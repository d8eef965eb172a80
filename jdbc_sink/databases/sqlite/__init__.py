"""SQLite."""

from jdbc_sink.databases.sqlite.database import Sqlite

__all__ = ["Sqlite"]
