"""Says why the changes of a table cannot be followed, and what would mend that."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from windowed_base.messages.caller import words
from windowed_base.messages.words import Fix
from windowed_base.rows.change_columns import RESERVED, ROW_KEY

from .reader import Table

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


def find_obstacle(table: Table, publication: str, version: int) -> Obstacle | None:
    """Return the first thing that keeps a table from being followed on this PostgreSQL version."""
    return (
        _kind_obstacle(table)
        or _identity_obstacle(table, version)
        or _column_obstacle(table)
        or _obstacle_among_partitions(table, publication, version)
        or _publication_obstacle(table, publication)
    )


def _obstacle_among_partitions(table: Table, publication: str, version: int) -> Obstacle | None:
    """Report a table's first unsuitable partition, with the statements that mend all of them."""
    if table.partitions is None:
        return None
    if table.is_via_root and not all(member.is_published for member in table.members):
        reason = (
            f"is partitioned, and with publish_via_partition_root, publication {publication} would"
            " not say when a partition is truncated"
        )
        statement = f"ALTER PUBLICATION {publication} SET (publish_via_partition_root = false)"
        return Obstacle(reason, f"Pass another one or, if nothing else reads it, run: {statement}")
    obstacles = {}
    for partition in table.partitions:
        if obstacle := find_partition_obstacle(partition, table, publication, version):
            obstacles[partition.sql_name] = obstacle
    if not obstacles:
        return None
    name, first_obstacle = next(iter(obstacles.items()))
    remedy = first_obstacle.remedy
    if remedy.startswith(_RUN):
        statements = [
            obstacle.remedy.removeprefix(_RUN)
            for obstacle in obstacles.values()
            if obstacle.remedy.startswith(_RUN)
        ]
        remedy = _RUN + "; ".join(statements)
    return Obstacle(f"has the partition {name}, which {first_obstacle.reason}", remedy)


def find_partition_obstacle(
    partition: Table, table: Table, publication: str, version: int
) -> Obstacle | None:
    """Return what keeps a partition's changes from being read as changes of its table."""
    if partition.relation.kind == "f":
        return Obstacle("is a foreign table", "Pass the other partitions, or use TableInput.")
    logs_nothing = partition.identity == "n"
    logs_whole_rows = partition.identity == "f"
    has_key_of_table = bool(table.key) and set(partition.key) == set(table.key)
    if logs_nothing or not (has_key_of_table or logs_whole_rows):
        reason = "lacks its table's key in its replica identity" if table.key else "has no key"
        identity = "DEFAULT" if table.key and table.identity != "i" else "FULL"
        remedy = f"{_RUN}ALTER TABLE {partition.sql_name} REPLICA IDENTITY {identity}"
        return Obstacle(reason, remedy, blocks_writes=logs_nothing or not partition.key)
    return (
        _kind_obstacle(partition)
        or _generated_column_obstacle(partition, version)
        or _publication_obstacle(partition, publication)
    )


def _kind_obstacle(table: Table) -> Obstacle | None:
    """Report a view, a foreign or unlogged table, or a name with a dot."""
    relation = table.relation
    if relation.kind not in ("r", "p"):
        remedy = "Pass the tables behind it, or use TableInput."
        return Obstacle("is a view or a foreign table", remedy)
    if "." in relation.schema or "." in relation.name:
        return Obstacle("has a dot in its name or that of its schema", "Rename it.")
    if not table.is_logged:
        return Obstacle("is UNLOGGED", f"Run: ALTER TABLE {table.sql_name} SET LOGGED")
    return None


def _identity_obstacle(table: Table, version: int) -> Obstacle | None:
    """Report a key or replica identity by which a change cannot identify its row."""
    alter = f"ALTER TABLE {table.sql_name} REPLICA IDENTITY"
    key_columns = [column for column in table.all_columns if column.name in table.key]
    for column in key_columns:
        if column.generated or column.is_array:
            reason = f"has {column.name} in its key, which is generated or an array"
            return Obstacle(reason, f"Give it another primary key, or run: {alter} FULL")
    if table.partitions is not None:
        return None  # Each partition has an identity of its own.
    if key_columns and table.identity == "n":
        reason = "has no replica identity, so publishing it would make its updates fail"
        return Obstacle(reason, f"Run: {alter} DEFAULT", blocks_writes=True)
    if not key_columns and table.identity != "f":
        reason = "has no primary key, or one that is deferrable"
        return Obstacle(reason, f"Add one, or run: {alter} FULL", blocks_writes=True)
    return _generated_column_obstacle(table, version)


def _generated_column_obstacle(table: Table, version: int) -> Obstacle | None:
    """Report an unpublished generated column under REPLICA IDENTITY FULL, from version 18 on."""
    if version < GENERATED_FROM or table.identity != "f":
        return None
    # A publication that the input has yet to create will have the stored generated columns.
    published_kind = table.published_generated or "s"
    if all(column.generated == published_kind for column in table.all_columns if column.generated):
        return None
    reason = (
        "has REPLICA IDENTITY FULL and a generated column that would not be published, with"
        " which a publication makes its updates fail"
    )
    instruction = _RUN if table.key else "Add a primary key, and run: "
    remedy = f"{instruction}ALTER TABLE {table.sql_name} REPLICA IDENTITY DEFAULT"
    return Obstacle(reason, remedy, blocks_writes=True)


def _column_obstacle(table: Table) -> Obstacle | None:
    """Report an excluded key, a table without columns, or column names that would clash."""
    for column in table.excluded_columns:
        if column.name in table.key:
            remedy = "Exclude the whole table, or give it another primary key."
            return Obstacle(f"has the excluded column {column.name} in its key", remedy)
    if not table.columns:
        return Obstacle("has no column that can be read", "Exclude it.")
    names = [column.name for column in table.columns]
    reserved_names = RESERVED if table.key else (*RESERVED, *ROW_KEY)
    for name in names:
        if name.lower() in reserved_names:
            option = words().passing(Fix("", source={"exclude_columns": [f"{table.name}.{name}"]}))
            return Obstacle(
                f"has a column {name}, as each change has", f"Rename it, or pass {option}"
            )
    # A named table may go to a sink that tells the letter case apart.
    return None if table.is_named else _letter_case_obstacle(names)


def _letter_case_obstacle(names: Iterable[str]) -> Obstacle | None:
    """Report two columns that differ only in the case of ASCII letters, as SQL sinks refuse."""
    names_by_lower_case: dict[bytes, str] = {}
    for name in names:
        first_name = names_by_lower_case.setdefault(name.encode().lower(), name)
        if first_name != name:
            reason = f"has the columns {first_name} and {name}, which differ only in letter case"
            return Obstacle(reason, "Rename one.")
    return None


def _publication_obstacle(table: Table, publication: str) -> Obstacle | None:
    """Report a publication that leaves out some of a table's operations, columns or rows."""
    if table.details is None:
        return None
    names = {column.name for column in table.all_columns if not column.generated}
    has_all_columns = names <= set(table.details.get("attnames", names))
    if table.has_all_operations and has_all_columns and not table.details.get("rowfilter"):
        return None
    remedy = "Pass a publication without publish=, WHERE or a list of columns."
    return Obstacle(f"has only some of its changes in publication {publication}", remedy)


def missing_grants(table: Table, role: str) -> list[str]:
    """Return the statements without which this role cannot copy a table."""
    statements = []
    if not table.may_enter:
        statements.append(f"GRANT USAGE ON SCHEMA {table.sql_schema} TO {role}")
    if not all(column.may_read for column in table.columns):
        statements.append(f"GRANT SELECT ON {table.sql_name} TO {role}")
    if table.is_secured:
        statements.append(f"ALTER ROLE {role} BYPASSRLS")
    return statements


def rights_obstacle(statements: list[str]) -> Obstacle | None:
    """Return an obstacle that asks an administrator to run these statements, if there are any."""
    if not statements:
        return None
    remedy = f"Have an administrator run: {'; '.join(statements)}"
    return Obstacle("cannot be read or published by this input", remedy)


def find_lookalike_obstacle(table: Table, others: Iterable[Table]) -> Obstacle | None:
    """Report a table that looks like a copy of another, and would leak its excluded columns.

    A migration may fill a copy and then swap the two, and a partition may be detached.
    """
    names = {column.name for column in table.all_columns}
    read_names = {column.name for column in table.columns}
    for other in others:
        leaked_names = sorted(
            column.name for column in other.excluded_columns if column.name in read_names
        )
        if not leaked_names:
            continue
        other_names = {column.name for column in other.all_columns}
        is_extended_copy = other_names < names and other.relation.name in table.relation.name
        if other_names == names or is_extended_copy:
            option = words().passing(Fix("", source={"exclude_columns": leaked_names}))
            reason = (
                f"looks like a copy of {other.name}, whose column {leaked_names[0]} is excluded"
            )
            return Obstacle(reason, f"Name it among the tables to read all of it, or add {option}")
    return None
