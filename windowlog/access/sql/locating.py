"""Asks a database who it is, since many addresses can lead to one database."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

import sqlalchemy as sql

from windowlog.access.sql.servers import describe_engine
from windowlog.access.urls import redacted
from windowlog.location import Location

_CLUSTER = sql.text(
    "SELECT system_identifier || '/' || current_database() FROM pg_control_system()"
)
_LATER_IN_SEARCH_PATH = sql.text("""
    SELECT lower(relname), lower(nspname) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = ANY (current_schemas(false)) AND nspname <> current_schema()
    AND relkind IN ('r', 'p', 'v', 'm', 'f') AND pg_table_is_visible(pg_class.oid)
""")
# MySQL has the first, and MariaDB needs the others.
_SERVER = sql.text(
    "SHOW VARIABLES WHERE Variable_name IN ('server_uuid', 'server_uid', 'hostname', 'port')"
)


@dataclass(frozen=True, slots=True)
class KnownDatabase:
    """A database with its default schema, and the schemas of tables that are found elsewhere."""

    location: Location
    schemas: Mapping[str, str] = field(default_factory=dict)

    def locate_table(self, name: str) -> Location:
        """Return the table that this name finds."""
        schema, _, table = name.lower().rpartition(".")
        schema = schema or self.schemas.get(table, self.location.schema)
        return replace(self.location, schema=schema, table=table)


def is_in_file(engine: sql.Engine) -> bool:
    """Tell whether the database is known by its path, and has no server to ask."""
    return engine.dialect.name in ("duckdb", "sqlite")


def locate_by_url(engine: sql.Engine) -> KnownDatabase:
    """Return what is known without a connection."""
    if not is_in_file(engine):
        return KnownDatabase(Location(describe_engine(engine)))
    name = engine.url.database or ":memory:"
    if name == ":memory:":
        # Each engine has its own.
        location = Location(name, id=str(id(engine)), is_id_lasting=True, schema="main")
        return KnownDatabase(location)
    path = name.removeprefix("file:")
    if ":" not in path.partition("/")[0]:  # Otherwise it names a service.
        path = os.path.realpath(os.path.expanduser(path))
    return KnownDatabase(Location(f"{engine.dialect.name}:///{redacted(path)}", schema="main"))


def locate_by_asking(connection: sql.Connection) -> KnownDatabase:
    """Ask a server. It may refuse a question, so roll the transaction back afterwards."""
    dialect = connection.dialect
    schema = (dialect.default_schema_name or "").lower()
    location = Location(describe_engine(connection.engine), schema=schema)
    schemas: dict[str, str] = {}
    with suppress(sql.exc.DBAPIError):
        if dialect.name == "postgresql":
            schemas = {row[0]: row[1] for row in connection.execute(_LATER_IN_SEARCH_PATH)}
            location = replace(location, id=connection.scalar(_CLUSTER), is_id_lasting=True)
        elif dialect.name in ("mysql", "mariadb"):
            facts = {row[0]: row[1] for row in connection.execute(_SERVER)}
            location = replace(location, id=facts.get("server_uuid") or "/".join(facts.values()))
    return KnownDatabase(location, schemas)
