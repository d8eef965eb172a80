"""Finds the kit's own tables in the source, which a pattern must not match.

A mirror into the same database would otherwise mirror its own tables, and those again.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

import sqlalchemy as sql

from ...finding import LEDGER_COLUMNS, is_own
from .selection import Relation

_CANDIDATES = sql.text("""
    SELECT c.oid::bigint, c.oid::regclass::text, has_schema_privilege(relnamespace, 'USAGE')
          AND has_table_privilege(c.oid, 'SELECT') AND NOT row_security_active(c.oid),
        ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0)
    FROM pg_class c WHERE relkind = 'r' AND relpersistence <> 't'
    AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'pipeline')
""")


def find_own_tables(
    connection: sql.Connection, relations: Sequence[Relation], log_id: str
) -> set[int]:
    """Return the oids of ledgers, logs and staging tables, and of the targets of this log."""
    relations_by_oid = {relation.oid: relation for relation in relations}
    columns_by_oid = {}
    targets: set[tuple[str, str]] = set()
    for oid, sql_name, may_read, column_names in connection.execute(_CANDIDATES).all():
        columns_by_oid[oid] = set(column_names)
        is_ledger = {*LEDGER_COLUMNS, "target", "positions"} <= columns_by_oid[oid]
        if is_ledger and may_read and oid in relations_by_oid:
            # A colon in a name would begin a parameter.
            ledger = sql_name.replace(":", r"\:")
            query = sql.text(f"SELECT target, positions FROM {ledger} WHERE log_id = :log_id")
            for target, positions in connection.execute(query, {"log_id": log_id}):
                targets.update(_target_tables(target, positions, relations_by_oid[oid].schema))
    return {
        relation.oid
        for relation in relations
        if is_own(relation.name, columns_by_oid.get(relation.oid, set()))
        or (relation.schema, relation.name) in targets
    }


def _target_tables(target: str, positions: str, ledger_schema: str) -> Iterator[tuple[str, str]]:
    """Yield the schema and name of each table that the sink of one ledger row writes.

    `target` and `positions` are columns of that row, whose stored form never changes.
    """
    sink_notes = json.loads(positions).get("", {})
    # A sink with a template notes the tables that it has made from it.
    names_from_template = list(sink_notes.get("tables", {}).values())
    _, _, tables = target.partition(" ")
    for table in tables.split(", "):
        schema, _, bare_name = table.rpartition(".")
        if not schema:
            schema = sink_notes.get("schemas", {}).get(table, ledger_schema)
        for name in names_from_template or [bare_name]:
            yield schema, name
