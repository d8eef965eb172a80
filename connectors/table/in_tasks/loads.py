"""Decides whether tasks read a full load, and holds the snapshot while they do.

The executors store the rows before the transform runs. So the snapshot and its locks end before any
sink works, the source is read once however often the frame is used, and after any failure the
driver can still read the load itself.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

import pyarrow

from windowed_base.clients.sql.servers import task_login
from windowed_base.contracts import ExecutorNeeds
from windowed_base.messages.errors import warn
from windowed_base.spark.sessions import can_persist
from windowed_base.spark.tasks import count_tasks
from windowed_base.spark.trying_executors import find_problem

from ..databases.postgresql import PostgreSql
from ..errors import LoadedByDriver, TableUnavailable, TableUnreadable
from ..snapshot import Snapshot, schema_with_key
from . import reading, server
from .pieces import (
    StoredRows,
    TasksFailed,
    store_rows,
)

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from windowed_base.clients.sql.login import Login
    from windowed_base.contracts import InputContext

    from ..conversions import ConversionStep
    from ..databases.base import Source

logger = logging.getLogger("connectors.table.in_tasks.loads")

# The driver reads a smaller table in less time than the jobs take to start.
TASKS_FROM_BYTES = 32 * 2**20
# A new snapshot helps after a waiting ALTER TABLE or a lost executor.
_ATTEMPTS = 3


class _Unsuitable(TasksFailed):
    """Another attempt would fail for the same reason."""


class TaskLoads:
    """The loads of one run on a cluster, which are not recorded."""

    def __init__(
        self,
        source: Source,
        snapshot: Snapshot,
        context: InputContext,
        *,
        step: ConversionStep,
        max_connections: int,
    ) -> None:
        self._source = source
        self._link = source.link
        self._snapshot = snapshot
        self._context = context
        self._step = step
        # The driver holds the snapshot on one connection.
        self._readers_max = max_connections - 1
        self._has_warned = False

    def _is_possible(self) -> bool:
        # Another package's subclass may read its values differently.
        return type(self._source) is PostgreSql and self._source.settings.query is None

    def measure(self) -> int | None:
        """Return the tables' size on disk, or None unless one is large enough for tasks."""
        sizes = [table.size_bytes for table in self._find_tables().values()]
        return sum(sizes) if sizes and max(sizes) >= TASKS_FROM_BYTES else None

    def _find_tables(self) -> dict[str, server.StoredTable]:
        tables = {}
        for part, source in self._snapshot.sources.items() if self._is_possible() else ():
            with suppress(TableUnreadable):  # The role may not read all of the catalog.
                if table := source.session.read(partial(server.find_stored_table, source)):
                    tables[part] = table
        return tables

    def executor_needs(self) -> list[ExecutorNeeds]:
        """Return what tasks need once a table is large, or nothing if they would never read it."""
        if not self._readers_max or all(t.obstacle for t in self._find_tables().values()):
            return []
        try:
            login = self._find_login()
        except _Unsuitable:
            return []
        return [self._needs_for(login)]

    def _needs_for(self, login: Login) -> ExecutorNeeds:
        return ExecutorNeeds(
            packages=["pyarrow", login.driver],
            server=f"the database {self._link.name}",
            connect=login.try_out,
            has_fallback=True,
        )

    def read(self) -> dict[str, StoredRows | pyarrow.Table] | None:
        """Return the rows of all tables from one snapshot, or None if the driver must read them."""
        if not (self._readers_max and self._is_possible()):
            return None
        self._snapshot.schemas()
        for _ in range(_ATTEMPTS):
            try:
                return self._read_once()
            except TasksFailed as failure:
                reason = str(failure).rstrip(".")
                if isinstance(failure, _Unsuitable):
                    break
                logger.info("Input %s gives up its snapshot: %s.", self._context.name, reason)
        self._warn_once(reason)
        return None

    def _read_once(self) -> dict[str, StoredRows | pyarrow.Table]:
        large = self._choose_tables()
        login = self._find_login()
        # This also waits for an executor, before any table is locked.
        self._try_login(login)
        try:
            with self._link.once("share a snapshot") as connection:
                return self._read_snapshot(connection, login, large)
        except (TableUnavailable, TableUnreadable) as error:
            raise TasksFailed(f"the snapshot failed: {error.values['reason']}") from error

    def _choose_tables(self) -> list[str]:
        """Return the parts for tasks. The driver reads the others in the same snapshot."""
        tables = self._find_tables()
        large = [part for part, table in tables.items() if table.size_bytes >= TASKS_FROM_BYTES]
        chosen = [part for part in large if not tables[part].obstacle]
        if large and not chosen:
            raise _Unsuitable(tables[large[0]].obstacle)
        return chosen

    def _find_login(self) -> Login:
        if not can_persist(self._context.spark):
            raise _Unsuitable("this platform stores no rows on its executors")
        if self._link.run("look for a pooler", server.is_pooled):
            raise _Unsuitable("a pooler could make tasks wait for the driver's own connection")
        try:
            with self._link.once("open a second connection"):
                login = task_login(self._link.engine)
        except (TableUnavailable, TableUnreadable) as error:
            raise _Unsuitable(f"a second connection failed: {error.values['reason']}") from error
        if login is None:
            raise _Unsuitable("this engine's login cannot be sent to a task, unlike a URL")
        return login

    def _try_login(self, login: Login) -> None:
        if problem := find_problem(self._context.spark, self._needs_for(login)):
            raise _Unsuitable(f"the executors {problem}")

    def _read_snapshot(
        self, connection: Connection, login: Login, large: Collection[str]
    ) -> dict[str, StoredRows | pyarrow.Table]:
        layouts = self._snapshot.begin(connection, is_shared=True)
        if layouts is None:
            raise TasksFailed("a table was replaced as the snapshot began")
        found: dict[str, StoredRows | pyarrow.Table] = {}
        small = {part: layout for part, layout in layouts.items() if part not in large}
        found.update(self._snapshot.fetch(connection, small))
        for part in large:
            found[part] = self._store(connection, login, part, schema_with_key(*layouts[part]))
        # If the locks have not lasted until now, a task may have read a rewritten table as empty.
        connection.exec_driver_sql("SELECT 1")
        return {part: found[part] for part in layouts}

    def _store(
        self, connection: Connection, login: Login, part: str, schema: pyarrow.Schema
    ) -> StoredRows:
        spark = self._context.spark
        assert spark is not None, "only a cluster has tasks"
        table = server.find_stored_table(self._snapshot.sources[part], connection)
        if table is None or not table.is_locked:
            raise TasksFailed("a table's partitions changed as the snapshot began")
        # One address may lead to several servers, so this very connection is asked again.
        if table.obstacle:
            raise _Unsuitable(table.obstacle)
        snapshot = server.export_snapshot(connection, table.size_bytes)
        reader_count = min(self._readers_max, count_tasks(spark, table.size_bytes))
        selects = server.select_ranges(table, schema.names, reader_count)
        if not server.scans_by_pages(connection, selects[0]):
            raise _Unsuitable(f"the server cannot read {table.name} by ranges of pages")
        job = reading.Job(
            login=login,
            snapshot=snapshot,
            settings=server.read_task_settings(connection),
            table_name=table.name,
            table_oid=table.oid,
            selects=selects,
            schema=schema,
            lacks=self._context.lacks,
            sample_finders=self._step.sample_finders(schema),
        )
        return store_rows(spark, job, table.size_bytes)

    def _warn_once(self, reason: str) -> None:
        if not self._has_warned:
            text = (
                f"Input {self._context.name}: the driver reads the full load from"
                f" {self._link.name} alone, because {reason}. The rows are the same, but the load"
                " is slower. To accept this without a warning, pass max_connections=1."
            )
            warn(LoadedByDriver(text))
            self._has_warned = True
