"""PostgreSQL."""

from jdbc_sink.databases.postgresql.database import PostgreSql

__all__ = ["PostgreSql"]
