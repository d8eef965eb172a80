"""How the sink connects to PostgreSQL."""

from __future__ import annotations

from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from jdbc_sink.databases.parts.sessions import Sessions
from windowed_base.clients.sql.servers import server_engine
from windowed_base.messages.errors import BadArgument

if TYPE_CHECKING:
    from sqlalchemy import Connection, Engine


class PostgreSqlSessions(Sessions):
    """Accepts connections that have COPY, transactions and UTF-8."""

    def engine(self, given: Any, password: Any = None) -> tuple[Engine, bool]:
        """Accept a URL, or an engine whose driver has COPY."""
        engine = server_engine(given, password=password, may_lack_driver=True)
        if engine.driver not in ("psycopg", "psycopg2") or engine.dialect.is_async:
            allowed = "Pass a postgresql:// URL, or an engine with the driver psycopg or psycopg2"
            raise BadArgument(argument="database", value=engine.url.drivername, allowed=allowed)
        return engine, False

    def require_packages(self, engine: Engine) -> None:
        """Also require the encoder of COPY."""
        super().require_packages(engine)
        if find_spec("pgpq") is None:
            allowed = "Writing to PostgreSQL needs the package pgpq: pip install pgpq"
            raise BadArgument(argument="database", value=engine.url.drivername, allowed=allowed)

    def check_settings(
        self, connection: Connection, schemas: frozenset[str | None]
    ) -> tuple[str, str] | None:
        """Refuse a connection that has no transactions, or that would misread UTF-8."""
        driver = driver_of(connection)
        if driver.autocommit:
            reason = "with its setting autocommit=True each statement commits by itself"
            return reason, "Remove that setting, so that rows and ledger commit together."
        encoding = driver.info.parameter_status("client_encoding")
        if encoding.upper() not in ("UTF8", "UTF-8", "UNICODE"):  # A pooler keeps the spelling.
            reason = f"its setting client_encoding={encoding} would garble text"
            return reason, "Add client_encoding=utf8 to the parameters of the URL."
        return None


def driver_of(connection: Connection) -> Any:
    """Return the connection of psycopg or psycopg2."""
    return connection.connection.driver_connection
