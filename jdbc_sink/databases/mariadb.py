"""MariaDB, for URLs and engines that use its own name."""

from __future__ import annotations

from jdbc_sink.databases.mysql.database import MySql


class MariaDb(MySql):
    """The same as MySql, since either URL scheme may lead to either server."""
