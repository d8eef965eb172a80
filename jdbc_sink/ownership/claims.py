"""Reads the claims of all jobs from the ledgers of a database, and writes this sink's.

A table is stored under its bare name if it lies beside the ledger, so both can move together.
Tables with equal claims share one entry, since every window writes the notes again.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from jdbc_sink.ledgers.rows import LedgerRow
from windowed_base.clients.sql.databases.names import TableName, fold
from windowed_base.contracts.claims import Claim, Writer, inherit_claim

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Database
    from jdbc_sink.ledgers.ledger import Ledger

# By `Database.place_of` of their tables.
Claims = dict[TableName, Claim]


def read_claims(
    connection: Connection, database: Database, ledger: Ledger, places: Iterable[TableName]
) -> tuple[Claims, Mapping[TableName, list[Writer]]]:
    """Return all claims of this sink, and the other sinks that claim the tables at these places."""
    own: Claims = {}
    others: dict[TableName, list[Writer]] = defaultdict(list)
    for name in _ledgers_near(connection, database, ledger, places):
        home = database.catalog.place_of(connection, name).schema
        for row in ledger.sink_rows(connection, name):
            claims = _claims_in(row, home)
            if name == ledger.name and ledger.is_own(row):
                own = claims
                continue
            for place, claim in claims.items():
                others[place].append(Writer(row.pipeline, row.sink, row.held, claim))
    return own, others


def _ledgers_near(
    connection: Connection, database: Database, ledger: Ledger, places: Iterable[TableName]
) -> Iterator[TableName]:
    """A job keeps its ledger beside its tables, or else in the default schema."""
    if ledger.exists(connection):
        yield ledger.name
    own = database.catalog.place_of(connection, ledger.name)
    near = {fold(database.catalog.default_schema(connection)), *(place.schema for place in places)}
    if near == {own.schema}:
        return
    for schema in database.catalog.schemas_with(connection, ledger.name.name):
        name = TableName(ledger.name.name, schema)
        if fold(schema) in near - {own.schema} and ledger.has_same_columns(connection, name):
            yield name


def _claims_in(row: LedgerRow, home: str | None) -> Claims:
    if row.notes.claims is None:
        return {
            TableName(fold(table.name), fold(table.schema) if table.schema else home): claim
            for label, table in row.tables()
            if (claim := inherit_claim(row.held, label)) is not None
        }
    claims: Claims = {}
    for entry in row.notes.claims:
        places = (TableName(name, entry.get("schema", home)) for name in entry["tables"])
        claims |= dict.fromkeys(places, Claim.from_json(entry["claim"]))
    return claims


def write_claims(claims: Claims, home: str | None) -> list[Any]:
    """Return the note `claims` of a ledger in the schema `home`."""
    entries: dict[str, dict[str, Any]] = {}
    for place, claim in claims.items():
        entry: dict[str, Any] = {"claim": claim.to_json()}
        if place.schema != home:
            entry["schema"] = place.schema
        shared = entries.setdefault(json.dumps(entry, sort_keys=True), {**entry, "tables": []})
        shared["tables"].append(place.name)
    return list(entries.values())
