"""How the sink connects to MySQL and MariaDB."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import sqlalchemy as sql

from jdbc_sink.databases.mysql.errors import explain_collision
from jdbc_sink.databases.parts.sessions import Sessions
from windowed_base.clients.sql.databases.mysql.keys import KEY_BYTES
from windowed_base.clients.sql.databases.names import execute

if TYPE_CHECKING:
    from sqlalchemy import Connection, Engine

    from windowed_base.clients.sql.servers import Password

_MODES_ON = {"STRICT_ALL_TABLES", "NO_AUTO_VALUE_ON_ZERO", "NO_ENGINE_SUBSTITUTION"}
_MODES_OFF = {"", "EMPTY_STRING_IS_NULL", "PAD_CHAR_TO_FULL_LENGTH", "ORACLE", "MAXDB"}


class MySqlSessions(Sessions):
    """Makes each session strict, and notes how the server treats times.

    Attributes:
        cuts_seconds: The server drops the digits of a second that a column lacks.
        offset_s: How far the server's clock was ahead of UTC when the sink connected.
    """

    cuts_seconds = False
    offset_s = 0
    _server_in_utc = False
    began_in_utc = True

    def engine(self, given: Any, password: Password = None) -> tuple[Engine, bool]:
        """Return an engine that explains the error for colliding keys."""
        engine, keep = super().engine(given, password)
        sql.event.listen(engine, "handle_error", explain_collision)
        return engine, keep

    def check_settings(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Set up the session. The sink never returns a connection to the user's pool."""
        query = (
            "SELECT @@sql_mode, database(), @@character_set_client, version(),"
            " IF(@@time_zone = 'SYSTEM', @@system_time_zone, @@time_zone),"
            " TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), NOW())"
        )
        with connection.begin():
            settings: Sequence[Any] = execute(connection, query).one()
            mode, database, charset, version, zone, self.offset_s = settings
            self.cuts_seconds = "TIME_TRUNCATE_FRACTIONAL" in mode or (
                "MariaDB" in version and "TIME_ROUND_FRACTIONAL" not in mode
            )
            # MariaDB keeps the text of JSON. MySQL rounds its numbers to doubles.
            self._types.nests_as_json = "MariaDB" in version
            self._server_in_utc |= zone in ("UTC", "Etc/UTC", "+00:00")
            modes = ",".join(sorted({*mode.split(","), *_MODES_ON} - _MODES_OFF))
            # Sorting and grouping look only at the first max_sort_length bytes of a text.
            execute(
                connection,
                f"SET sql_mode = '{modes}', autocommit = 0, sql_notes = 1,"
                f" sql_safe_updates = 0, unique_checks = 1, max_sort_length = {KEY_BYTES + 8},"
                f" sql_big_selects = 1, sql_select_limit = {2**64 - 1}",
            )
        if database is None:
            return "the URL names no database", "Add it, as in mysql://user@host/shop."
        if charset != "utf8mb4":
            return f"its character set {charset} lacks characters", "Connect with charset=utf8mb4."
        return None

    def is_in_utc(self) -> bool:
        """Return whether the sink's sessions have the time zone UTC."""
        return self.old_session or self._server_in_utc

    def longest_text(self, connection: Connection) -> int:
        """Leave room for the escapes of a text, and for the rest of its statement."""
        return int(execute(connection, "SELECT @@max_allowed_packet").scalar_one() * 0.45)

    def server_zone(self, connection: Connection) -> str:
        """Return the server's setting. Its names for the system's zone, like CST, are ambiguous."""
        query = "SELECT IF(@@global.time_zone = 'SYSTEM' AND @@system_time_zone = 'UTC', 'UTC',"
        return str(execute(connection, f"{query} @@global.time_zone)").scalar_one())
