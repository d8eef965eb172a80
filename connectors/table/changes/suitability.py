"""Says why the changes of a table cannot be followed, and what would mend that."""

from __future__ import annotations

from typing import NamedTuple

from connectors.table.changes.catalog import Table
from windowlog.caller import words
from windowlog.rows.changes import RESERVED
from windowlog.words import Fix

# From this version on, a replica identity may have only generated columns that are published.
GENERATED_FROM = 18


class Obstacle(NamedTuple):
    """A clause that follows the table's name, and a remedy.

    `blocks_writes` says that the table's updates and deletes fail while it is published.
    """

    reason: str
    remedy: str
    blocks_writes: bool = False


MISSING = Obstacle(
    "does not exist", "Pass TABLE or SCHEMA.TABLE, in the letter case of the catalog."
)


def obstacle(table: Table, publication: str, version: int) -> Obstacle | None:
    """Return what keeps a table from being followed on this version of PostgreSQL."""
    return (
        _of_kind(table)
        or _of_identity(table, version)
        or _of_columns(table)
        or _of_publication(table, publication)
    )


def _of_kind(table: Table) -> Obstacle | None:
    relation = table.relation
    if relation.kind == "p":
        reason = "has partitions, and attaching, dropping or truncating one sends no changes"
        return Obstacle(reason, "Pass the partitions as tables, or use TableInput.")
    if relation.kind not in "rp":
        remedy = "Pass the tables behind it, or use TableInput."
        return Obstacle("is a view or a foreign table", remedy)
    if "." in relation.schema + relation.name:
        return Obstacle("has a dot in its name or that of its schema", "Rename it.")
    if not table.is_logged:
        return Obstacle("is not logged", f"Run: ALTER TABLE {table.sql_name} SET LOGGED")
    return None


def _of_identity(table: Table, version: int) -> Obstacle | None:
    alter = f"ALTER TABLE {table.sql_name} REPLICA IDENTITY"
    columns, is_full = [*table.columns, *table.hidden], table.identity == "f"
    key = [each for each in columns if each.name in table.key]
    if table.identity == "n":
        reason = "has no replica identity, so publishing it would make its updates fail"
        return Obstacle(reason, f"Run: {alter} DEFAULT", blocks_writes=True)
    if not key or any(each.generated for each in key):
        reason = "has no primary key, or one that is deferrable or generated"
        remedy = f"Add one, or name a unique index with: {alter} USING INDEX name"
        return Obstacle(reason, remedy, blocks_writes=not (key or is_full))
    if arrays := [each.name for each in key if each.is_array]:
        return Obstacle(f"has the array {arrays[0]} in its key", "Give it another primary key.")
    published = ("", table.published_generated or "s")
    if version >= GENERATED_FROM and is_full and any(c.generated not in published for c in columns):
        reason = (
            "has REPLICA IDENTITY FULL and a generated column that would not be published, with"
            " which a publication makes its updates fail"
        )
        return Obstacle(reason, f"Run: {alter} DEFAULT", blocks_writes=True)
    return None


def _of_columns(table: Table) -> Obstacle | None:
    if hidden := [each.name for each in table.hidden if each.name in table.key]:
        remedy = "Exclude the whole table, or give it another primary key."
        return Obstacle(f"has the excluded column {hidden[0]} in its key", remedy)
    if not table.columns:
        return Obstacle("has no column that can be read", "Exclude it.")
    if taken := [each.name for each in table.columns if each.name.lower() in RESERVED]:
        option = words().passing(Fix("", source={"exclude_columns": [f"{table.name}.{taken[0]}"]}))
        return Obstacle(
            f"has a column {taken[0]}, as each change has", f"Rename it, or pass {option}"
        )
    return None


def _of_publication(table: Table, publication: str) -> Obstacle | None:
    if table.details is None:
        return None
    columns = {each.name for each in (*table.columns, *table.hidden) if not each.generated}
    has_all_columns = columns <= set(table.details.get("attnames", columns))
    if table.has_all_operations and has_all_columns and not table.details.get("rowfilter"):
        return None
    remedy = "Pass a publication without publish=, WHERE or a list of columns."
    return Obstacle(f"has only some of its changes in publication {publication}", remedy)


def missing_grants(table: Table, role: str) -> list[str]:
    """Return the statements without which this role cannot copy a table."""
    needs = {
        f"GRANT USAGE ON SCHEMA {table.sql_schema} TO {role}": not table.may_enter,
        f"GRANT SELECT ON {table.sql_name} TO {role}": not all(c.may_read for c in table.columns),
        f"ALTER ROLE {role} BYPASSRLS": table.is_secured,
    }
    return [statement for statement, is_needed in needs.items() if is_needed]
