"""What the driver asks PostgreSQL, so that tasks can read ranges of pages in its snapshot."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

import sqlalchemy as sql

from ..databases.base import Source
from ..databases.postgresql_catalog import find_origin

# An earlier server scans the whole table for each range of pages.
_VERSION_MIN = (14,)
# A table with its partitions or children. Only those of the kinds r and m have pages.
_TABLE = sql.text("""
    WITH RECURSIVE tree AS (
        SELECT CAST(:table AS oid) AS oid
      UNION
        SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = oid WHERE NOT inhdetachpending)
    SELECT (pg_identify_object('pg_class'::regclass, CAST(:table AS oid), 0)).identity AS name,
        array_agg(oid::bigint) AS members,
        array_agg(coalesce(pg_relation_size(oid), 0) / current_setting('block_size')::int) AS pages,
        coalesce(sum(pg_table_size(oid)), 0)::bigint AS size_bytes,
        bool_and(relkind IN ('r', 'm', 'p') AND relpersistence <> 't') AS is_stored,
        bool_and(oid IN (SELECT relation FROM pg_locks
          WHERE pid = pg_backend_pid() AND locktype = 'relation')) AS is_locked,
        row_security_active(CAST(:table AS oid)) AS is_secured,
        pg_is_in_recovery() AS is_standby,
        has_column_privilege(CAST(:table AS oid), 'ctid', 'SELECT')
          AND has_column_privilege(CAST(:table AS oid), 'tableoid', 'SELECT') AS shows_pages
    FROM tree JOIN pg_class USING (oid)
""")
# The driver's transaction is idle while tasks read. If the driver vanishes, the probes end it.
_EXPORT = sql.text(
    "SELECT pg_export_snapshot(),"
    " set_config('idle_in_transaction_session_timeout', :idle, true),"
    " set_config('tcp_keepalives_idle', '60', true)"
)
# If Spark has no slot for the tasks, the lock must not hold up the source's migrations for ever.
_IDLE_S_MIN = 600
_IDLE_S_MAX = 24 * 3600
_SLOWEST_BYTES_PER_S = 2**20
# What the kit or the user's engine has set, and whatever else decides how a value is printed.
_SETTINGS = sql.text("""
    SELECT name, current_setting(name) FROM pg_settings
    WHERE source = 'session' AND context = 'user' AND name !~ '^transaction_'
      OR name IN ('IntervalStyle', 'lc_monetary', 'search_path')
    UNION ALL SELECT 'role', current_user::text
""")
_SET = sql.text("SELECT set_config(:name, :value, true)")
_SCAN_SETTINGS = {
    "enable_seqscan": "off",
    "enable_tidscan": "on",
    "max_parallel_workers_per_gather": "0",
    # A policy then causes an error, and never hides a row.
    "row_security": "off",
    # The driver has the lock, so a task can wait only behind a statement that waits for the driver.
    "lock_timeout": "1s",
}
_PLAIN_NODES = {"Tid Range Scan", "Append", "Result"}


@dataclass(frozen=True, slots=True)
class StoredTable:
    """A table whose rows are all in pages of this server.

    Attributes:
        name: Its quoted name, with the schema.
        pages: The number of pages by oid, for the table and each of its partitions or children.
        size_bytes: Their size on disk, without indexes.
        is_locked: False if a partition was detached between the snapshot and the lock.
        obstacle: Why tasks cannot read it with this role, or "".
    """

    oid: int
    name: str
    pages: Mapping[int, int]
    size_bytes: int
    is_locked: bool
    obstacle: str


def find_stored_table(source: Source, connection: sql.Connection) -> StoredTable | None:
    """Lock and measure the table. Return None for a view, a foreign table or an old server."""
    if (connection.dialect.server_version_info or ()) < _VERSION_MIN:
        return None
    names = source.columns.chosen_names(connection)
    oid, _ = find_origin(connection, source.statements.select(names))
    found = connection.execute(_TABLE, {"table": oid}).one()
    if not found.is_stored:
        return None
    obstacle = ""
    if found.is_standby:
        # After more than 64 savepoints, a standby exports a snapshot without its open transactions.
        # A task would then mark their rows as aborted, which hides them from all sessions there.
        obstacle = "the server is a standby, whose snapshots cannot be shared safely"
    elif found.is_secured:
        # A policy may use the time, or settings that no session can list.
        obstacle = f"row-level security on {found.name} may show other rows to another session"
    elif not found.shows_pages:
        obstacle = f"the role lacks the right SELECT (ctid, tableoid) ON {found.name}"
    return StoredTable(
        oid=oid,
        name=found.name,
        pages=dict(zip(found.members, found.pages, strict=True)),
        size_bytes=found.size_bytes,
        is_locked=found.is_locked,
        obstacle=obstacle,
    )


def is_pooled(connection: sql.Connection) -> bool:
    """Tell whether a pooler is in between, which greets its clients with a pid of its own."""
    driver: Any = connection.connection.driver_connection
    return bool(connection.scalar(sql.text("SELECT pg_backend_pid()")) != driver.info.backend_pid)


def export_snapshot(connection: sql.Connection, size_bytes: int) -> str:
    """Return the name by which others can use this transaction's snapshot while it lasts."""
    idle_s = min(_IDLE_S_MIN + size_bytes // _SLOWEST_BYTES_PER_S, _IDLE_S_MAX)
    return str(connection.scalar(_EXPORT, {"idle": f"{idle_s}s"}))


def read_task_settings(connection: sql.Connection) -> dict[str, str]:
    """Return the settings with which a task gets the same values as this transaction."""
    return {row[0]: row[1] for row in connection.execute(_SETTINGS)} | _SCAN_SETTINGS


def select_ranges(table: StoredTable, names: Sequence[str], count: int) -> list[str]:
    """Return at most `count` statements that together select each row once.

    A range covers those pages in every partition, since a role may have rights only to the parent.
    """
    columns = ", ".join('"{}"'.format(name.replace('"', '""')) for name in names)
    # The driver's lock does not keep a table with old rows from being attached as a partition.
    members = ",".join(map(str, table.pages))
    select = f"SELECT {columns} FROM {table.name} WHERE tableoid = ANY ('{{{members}}}')"
    starts = find_range_starts(list(table.pages.values()), count)
    ranges = [f"ctid >= '({start},0)' AND ctid < '({end},0)'" for start, end in pairwise(starts)]
    ranges.append(f"ctid >= '({starts[-1]},0)'")
    return [f"{select} AND {condition}" for condition in ranges]


def find_range_starts(page_counts: Sequence[int], count: int) -> list[int]:
    """Return the first pages of ranges that have about equal shares of all partitions' pages.

    Example:
        >>> find_range_starts([100, 10, 10], 4)
        [0, 10, 40, 70]
    """

    def count_pages_before(page: int) -> int:
        """Count the pages with a lower number in all partitions."""
        return sum(min(page, page_count) for page_count in page_counts)

    shares = (sum(page_counts) * number // count for number in range(count))
    pages = range(max(page_counts))
    return sorted({bisect_left(pages, share, key=count_pages_before) for share in shares})


def scans_by_pages(connection: sql.Connection, select: str) -> bool:
    """Tell whether the server itself would read just the range, without an extension's scan."""
    # A savepoint outlasts its rollback, and the next table's snapshot cannot be exported inside
    # one. Releasing the outer savepoint ends both.
    with connection.begin_nested(), connection.begin_nested() as savepoint:
        for name, value in _SCAN_SETTINGS.items():
            connection.execute(_SET, {"name": name, "value": value})
        explained = connection.exec_driver_sql(
            f"EXPLAIN (FORMAT json) {select}", execution_options={"no_parameters": True}
        ).scalar_one()
        savepoint.rollback()
    return set(_node_types(explained[0]["Plan"])) <= _PLAIN_NODES


def _node_types(node: Mapping[str, Any]) -> Iterator[str]:
    yield node["Node Type"]
    for child in node.get("Plans", ()):
        yield from _node_types(child)
