"""Finds the kit's own tables in the source, which a pattern must not match.

A mirror into the same database would otherwise mirror its own tables, and those again.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

import sqlalchemy as sql

from connectors.table.changes.catalog.selection import Relation
from connectors.table.finding import LEDGER_COLUMNS, is_own

_CANDIDATES = sql.text("""
    SELECT c.oid::bigint, c.oid::regclass::text, has_schema_privilege(relnamespace, 'USAGE')
          AND has_table_privilege(c.oid, 'SELECT') AND NOT row_security_active(c.oid),
        ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0)
    FROM pg_class c WHERE relkind = 'r' AND relpersistence <> 't'
    AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'pipeline')
""")


def own_tables(connection: sql.Connection, relations: Sequence[Relation], log_id: str) -> set[int]:
    """Return the ids of ledgers, logs and staging tables, and of the targets of this log."""
    by_oid = {each.oid: each for each in relations}
    columns, targets = {}, set[tuple[str, str]]()
    for oid, sql_name, may_read, names in connection.execute(_CANDIDATES).all():
        columns[oid] = set(names)
        if may_read and oid in by_oid and {*LEDGER_COLUMNS, "target", "positions"} <= columns[oid]:
            ledger = sql_name.replace(":", r"\:")
            query = sql.text(f"SELECT target, positions FROM {ledger} WHERE log_id = :log_id")
            for target, positions in connection.execute(query, {"log_id": log_id}):
                targets.update(_written(target, positions, by_oid[oid].schema))
    return {
        each.oid
        for each in relations
        if is_own(each.name, columns.get(each.oid, set())) or (each.schema, each.name) in targets
    }


def _written(target: str, positions: str, beside: str) -> Iterator[tuple[str, str]]:
    """Yield the tables of a ledger's row. Its stored form never changes."""
    notes = json.loads(positions).get("", {})
    for table in target.partition(" ")[2].split(", "):
        schema, _, name = table.rpartition(".")
        schema = schema or notes.get("schemas", {}).get(table, beside)
        yield from ((schema, each) for each in notes.get("tables", {}).values() or [name])
