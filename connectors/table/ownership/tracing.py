"""Asks a source which tables a query reads, and of which tables its own tables are copies."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import sqlalchemy as sql

from windowed_addons.ownership.abilities import StoredClaim, Trace
from windowed_base.clients.sql.databases.names import TableName, fold
from windowed_base.model.wiring import Held, SinkIdentity

if TYPE_CHECKING:
    from windowed_base.clients.sql.databases.catalog import Catalog
    from windowed_base.model.location import ResolvedLocation

    from ..link import Link

_LEDGER = "window_ledger"
_COLUMNS = ("pipeline", "sink", "log_id", "window_id", "positions")


def trace_tables(
    link: Link, catalog: Catalog, locations: Mapping[str, ResolvedLocation]
) -> dict[str, Trace]:
    """Return the trace of each frame, with as much as the source tells."""
    located = {frame: _with_query_tables(link, catalog, one) for frame, one in locations.items()}
    schemas = {schema for location in located.values() for schema, _ in location.tables}
    read = partial(_read_claims, catalog=catalog, schemas=schemas)
    claims = link.try_beside("read the ledger", read) or {}
    return {
        frame: Trace(location, [one for table in location.tables for one in claims.get(table, ())])
        for frame, location in located.items()
    }


def _with_query_tables(
    link: Link, catalog: Catalog, location: ResolvedLocation
) -> ResolvedLocation:
    if not location.query:
        return location
    _, listed = link.try_beside("list the tables", catalog.list_tables) or ("", [])
    tables = {(fold(table.schema), fold(table.name)) for table in listed}
    named = [
        (schema, name)
        for schema, name in sorted(filter(location.names_table, tables))
        # A bare name means the table in the default schema, if that has one.
        if schema == location.schema
        or (location.schema, name) not in tables
        or f"{schema}.{name}" in location.query_words
    ]
    return replace(location, query_tables=tuple(named))


def _read_claims(
    connection: sql.Connection, catalog: Catalog, schemas: set[str]
) -> dict[tuple[str, str], list[StoredClaim]]:
    """Return the claims on each (schema, table), as jdbc_sink/ownership/claims.py stores them."""
    claims = defaultdict(list)
    for ledger in _find_ledgers(connection, catalog, schemas):
        home = catalog.place_of(connection, ledger).schema
        table = sql.table(ledger.name, *map(sql.column, _COLUMNS), schema=ledger.schema)
        for row in connection.execute(sql.select(table).where(table.c.positions.like("%claims%"))):
            held = Held(row.log_id, int(row.window_id), "", "", SinkIdentity("", ""))
            for entry in json.loads(row.positions).get("", {}).get("claims", ()):
                for name in entry["tables"]:
                    claim = StoredClaim(name, row.pipeline, row.sink, held, entry["claim"])
                    claims[entry.get("schema", home), name].append(claim)
    return claims


def _find_ledgers(
    connection: sql.Connection, catalog: Catalog, schemas: set[str]
) -> list[TableName]:
    """A job keeps its ledger beside its tables, or else in the default schema."""
    default = TableName(_LEDGER, None)
    if catalog.schema_of(connection, default) is None:
        return [default] if catalog.is_table(connection, default) else []
    near = {*schemas, fold(catalog.default_schema(connection))}
    found = catalog.schemas_with(connection, _LEDGER)
    return [TableName(_LEDGER, schema) for schema in found if fold(schema) in near]
