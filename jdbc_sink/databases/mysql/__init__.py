"""MySQL and MariaDB."""

from jdbc_sink.databases.mysql.database import MySql

__all__ = ["MySql"]
