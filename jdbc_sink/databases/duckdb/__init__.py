"""DuckDB."""

from jdbc_sink.databases.duckdb.database import DuckDb

__all__ = ["DuckDb"]
