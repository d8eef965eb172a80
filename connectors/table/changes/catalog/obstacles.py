"""Says why the changes of a table cannot be followed, and what would mend that."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from connectors.table.changes.catalog.reader import Table
from windowlog.caller import words
from windowlog.rows.changes import RESERVED, ROW_KEY
from windowlog.words import Fix

# From this version on, a replica identity may have only generated columns that are published.
GENERATED_FROM = 18
_RUN = "Run: "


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
        or _of_partitions(table, publication, version)
        or _of_publication(table, publication)
    )


def _of_partitions(table: Table, publication: str, version: int) -> Obstacle | None:
    if table.partitions is None:
        return None
    if table.is_via_root and not all(each.is_published for each in table.members):
        reason = (
            f"is partitioned, and with publish_via_partition_root, publication {publication} would"
            " not say when a partition is truncated"
        )
        statement = f"ALTER PUBLICATION {publication} SET (publish_via_partition_root = false)"
        return Obstacle(reason, f"Pass another one or, if nothing else reads it, run: {statement}")
    found = {
        each.sql_name: one
        for each in table.partitions
        if (one := of_partition(each, table, publication, version))
    }
    if not found:
        return None
    name, first = next(iter(found.items()))
    remedy = first.remedy
    if remedy.startswith(_RUN):
        remedies = (each.remedy for each in found.values() if each.remedy.startswith(_RUN))
        remedy = _RUN + "; ".join(each.removeprefix(_RUN) for each in remedies)
    return Obstacle(f"has the partition {name}, which {first.reason}", remedy)


def of_partition(partition: Table, table: Table, publication: str, version: int) -> Obstacle | None:
    """Return what keeps a partition's changes from being those of its table."""
    if partition.relation.kind == "f":
        return Obstacle("is a foreign table", "Pass the other partitions, or use TableInput.")
    identity = partition.identity
    has_key = identity != "n" and table.key and set(partition.key) == set(table.key)
    if not (has_key or identity == "f"):
        reason = "has no key" if not table.key else "does not log its table's key"
        kind = "DEFAULT" if table.key and table.identity != "i" else "FULL"
        remedy = f"{_RUN}ALTER TABLE {partition.sql_name} REPLICA IDENTITY {kind}"
        return Obstacle(reason, remedy, blocks_writes=identity == "n" or not partition.key)
    return (
        _of_kind(partition)
        or _of_generated(partition, version)
        or _of_publication(partition, publication)
    )


def _of_kind(table: Table) -> Obstacle | None:
    relation = table.relation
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
    key = [each for each in (*table.columns, *table.hidden) if each.name in table.key]
    if odd := [each.name for each in key if each.generated or each.is_array]:
        reason = f"has {odd[0]} in its key, which is generated or an array"
        return Obstacle(reason, f"Give it another primary key, or run: {alter} FULL")
    if table.partitions is not None:
        return None  # Each partition has an identity of its own.
    if table.identity == "n" and key:
        reason = "has no replica identity, so publishing it would make its updates fail"
        return Obstacle(reason, f"Run: {alter} DEFAULT", blocks_writes=True)
    if not key and table.identity != "f":
        reason = "has no primary key, or one that is deferrable"
        return Obstacle(reason, f"Add one, or run: {alter} FULL", blocks_writes=True)
    return _of_generated(table, version)


def _of_generated(table: Table, version: int) -> Obstacle | None:
    alter = f"ALTER TABLE {table.sql_name} REPLICA IDENTITY"
    columns, is_full = [*table.columns, *table.hidden], table.identity == "f"
    published = ("", table.published_generated or "s")
    if version >= GENERATED_FROM and is_full and any(c.generated not in published for c in columns):
        reason = (
            "has REPLICA IDENTITY FULL and a generated column that would not be published, with"
            " which a publication makes its updates fail"
        )
        first = _RUN if table.key else "Add a primary key, and run: "
        return Obstacle(reason, f"{first}{alter} DEFAULT", blocks_writes=True)
    return None


def _of_columns(table: Table) -> Obstacle | None:
    if hidden := [each.name for each in table.hidden if each.name in table.key]:
        remedy = "Exclude the whole table, or give it another primary key."
        return Obstacle(f"has the excluded column {hidden[0]} in its key", remedy)
    if not table.columns:
        return Obstacle("has no column that can be read", "Exclude it.")
    reserved = RESERVED if table.key else (*RESERVED, *ROW_KEY)
    if taken := [each.name for each in table.columns if each.name.lower() in reserved]:
        option = words().passing(Fix("", source={"exclude_columns": [f"{table.name}.{taken[0]}"]}))
        return Obstacle(
            f"has a column {taken[0]}, as each change has", f"Rename it, or pass {option}"
        )
    # A SQL sink would refuse a window with both for good. A named table may go to other sinks.
    first: dict[bytes, str] = {}
    for name in () if table.is_named else (each.name for each in table.columns):
        if (twin := first.setdefault(name.encode().lower(), name)) != name:
            reason = f"has the columns {twin} and {name}, which differ only in letter case"
            return Obstacle(reason, "Rename one.")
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


def of_lookalike(table: Table, others: Iterable[Table]) -> Obstacle | None:
    """Return an obstacle if a table seems to have the excluded values of another.

    A migration may fill a copy and then swap the two, and a partition may be detached.
    """
    names = {each.name for each in (*table.columns, *table.hidden)}
    for other in others:
        theirs = {each.name for each in (*other.columns, *other.hidden)}
        is_alike = theirs == names or (
            theirs < names and other.relation.name in table.relation.name
        )
        shown = {each.name for each in other.hidden} & {each.name for each in table.columns}
        if is_alike and shown:
            option = words().passing(Fix("", source={"exclude_columns": sorted(shown)}))
            reason = f"looks like a copy of {other.name}, whose column {min(shown)} is excluded"
            return Obstacle(reason, f"Name it among the tables to read all of it, or add {option}")
    return None
