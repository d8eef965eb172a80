"""Staging tables on a server, which Spark's tasks fill and the window's transaction reads.

Each task attempt marks its rows with a UUID and returns it with their number. Spark hands the
driver one receipt for each partition, and only rows with those UUIDs count.

`windowed_stage_SINK_LOG_WINDOW_TOKEN` belongs to one attempt at one window. Another driver's table
is dropped only after its window is committed, because until then that driver may commit it.
The table of a batch run is also dropped by the job's other runs, once its own run has ended. Its
TOKEN begins with `c` if a claim shows that, and otherwise with `t` and the time of its creation.
"""

from __future__ import annotations

import json
import logging
import re
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import sqlalchemy as sql

from jdbc_sink.connections import Connections, one_line
from jdbc_sink.errors import DatabaseFailed, DatabaseUnavailable, DatabaseUnusable, StagingFailed
from jdbc_sink.loads.claims import Claim, is_released
from jdbc_sink.loads.spools import folder_name
from jdbc_sink.loads.staging_table_tasks import FAILED, RECEIPT, Job, staging_schema, task_function
from jdbc_sink.writing.conversions import converted_schema
from jdbc_sink.writing.server_rows import ServerRows, unpacked
from windowlog.access.sql.databases.names import TableName, execute
from windowlog.access.sql.servers import task_login
from windowlog.access.urls import redacted
from windowlog.errors import KitError, NotHeld
from windowlog.spark.sessions import without_jvm_logs
from windowlog.spark.versions import for_python_tasks

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import DataFrame
    from sqlalchemy import Connection, Engine

    from jdbc_sink.databases.base import Database
    from jdbc_sink.writing.writer import Writer
    from windowlog.access.sql.login import Login
    from windowlog.window import Window

logger = logging.getLogger(__name__)

_OTHERWISE = 'Or pass load="driver", or a folder that the driver and the executors share as spool=.'
_PACKAGES = {"psycopg": '"psycopg[binary]" pgpq', "psycopg2": "psycopg2-binary pgpq"}
_PACKAGES |= {"pymysql": '"PyMySQL[rsa]"', "MySQLdb": "mysqlclient"}
_TASK_ERROR = re.compile(rf"{FAILED} (import|connect|load): (.*)")
# Spark needs these itself, before any code of ours runs.
_NO_ARROW = re.compile(r"No module named '(pyarrow|pandas)'|(PyArrow|Pandas) >= \S+ must be \w+")
_NAME = re.compile(
    r"windowed_stage_[0-9a-f]{12}_(?P<log>[0-9a-f]{8})_(?P<window>\d+)_(?P<token>[ct]?[0-9a-f]+)"
)
# The key of a batch run in a window's plans.
_BATCH_RUN = "write_once"
# A backup locks every table for hours, and no window should wait for that.
_DROP_WAIT_S = 1.0
DROP_AGAIN_S = 60.0
# Without a claim, only its age shows that a table's run has ended.
LONGEST_RUN_S = 7 * 24 * 3600


class StagingTables:
    """The staging tables of one sink, in `schema`. Call `open` first."""

    def __init__(
        self, engine: Engine, database: Database, connections: Connections, schema: str | None
    ) -> None:
        self._engine = engine
        self._database = database
        self._connections = connections
        self._schema = self._first_schema = schema
        self._own: list[TableName] = []
        self._claims: list[Claim] = []
        # The tables that could not be dropped, and when to try again.
        self._stuck: dict[TableName, float] = {}
        self._prefix = self._sink = ""

    def open(self, owner: Sequence[str], sink: str, schema: str | None = None) -> None:
        """Begin a run. `owner` identifies the sink within its database.

        With `schema`, new tables go there, and old ones are looked for in both schemas.
        """
        self._prefix = f"windowed_stage_{folder_name(owner)[:12]}_"
        self._sink = sink
        self._schema = schema or self._first_schema

    def fill(
        self,
        frame: DataFrame,
        schema: pyarrow.Schema,
        writer: Writer,
        window: Window,
        max_rejects: int,
    ) -> ServerRows:
        """Compute the frame into a new staging table. Errors of the frame itself propagate.

        Raises:
            StagingFailed: A package, a right or a route to the server is missing.
            NotHeld: The load broke off and can be repeated.
        """
        stored = converted_schema(schema, writer.conversions)
        try:
            login, loader = self._login(window), self._database.loader.task_loader()
            table = self._create(stored, window, login)
            assert loader is not None
            job = Job(login, loader.load_rows, table, schema, writer.rules(), max_rejects)
            receipts = self._run(frame, job, window)
        except DatabaseUnavailable as error:
            reason = f"{self._connections.name} is unavailable: {error.values['reason']}"
            raise NotHeld(sink=self._sink, window_id=window.id, reason=reason) from error
        refused = unpacked((each.refused for each in receipts if each.refused), schema)
        # These rows are not in the table. They would be lost if the driver found no fault in them.
        for number in range(min(len(refused), max_rejects + 1)):
            if writer.refusal(refused.slice(number, 1)) is None:
                reason = "a task refused a value that the driver accepts"
                raise self._failed(window, reason, "Install the same pyarrow on all machines.")
        return ServerRows(
            connections=self._connections,
            sink=self._sink,
            window_id=window.id,
            table=table,
            schema=stored,
            attempts=[each.attempt for each in receipts if each.stored],
            num_rows=sum(each.stored for each in receipts),
            size_bytes=sum(each.size_bytes for each in receipts),
            refused=refused,
            rounded=dict(pair for each in receipts for pair in json.loads(each.rounded).items()),
        )

    def _login(self, window: Window) -> Login:
        try:
            login = task_login(self._engine)
        except sql.exc.DBAPIError as error:
            raise self._no_connection(window, one_line(redacted(error.orig))) from None
        except Exception as error:
            self._connections.raise_if_known(error)  # such as a failed password function
            raise
        if login is None:
            reason = "the way this engine connects cannot be sent to a task"
            raise self._failed(window, reason, "Pass a URL instead of the engine.")
        return login

    def _create(self, schema: pyarrow.Schema, window: Window, login: Login) -> str:
        """Create a table and return its quoted name."""
        kinds, _ = self._database.types.column_types(staging_schema(schema))
        columns = ", ".join(f"{name} {kind}" for name, kind in kinds.items())

        def create(connection: Connection) -> str:
            name = TableName(self._new_name(window, login), self._schema)
            table = self._quoted(connection, name)
            execute(connection, self._database.loader.staging_table_sql(table, columns))
            self._own.append(name)
            return table

        try:
            return self._connections.run(create)
        except (DatabaseUnusable, DatabaseFailed) as error:
            reason = f"a staging table cannot be created: {error.values['reason']}"
            remedy = "Allow this user to CREATE and DROP tables in the schema of the ledger table."
            raise self._failed(window, reason, remedy) from None

    def _new_name(self, window: Window, login: Login) -> str:
        """Return a name for a table. A batch run claims it before other runs can see it."""
        start, token = f"{self._prefix}{_log_mark(window.log_id)}_{window.id}_", uuid4().hex[:8]
        if _BATCH_RUN not in window.plans:
            return start + token
        name = f"{start}c{token}"
        self._claims.append(claim := Claim(login, name))
        return name if claim.is_held else f"{start}t{int(time.time()):08x}{token[:6]}"

    def _quoted(self, connection: Connection, table: TableName) -> str:
        # A task's connection may have another search path.
        schema = table.schema or self._database.catalog.default_schema(connection)
        return TableName(table.name, schema).quoted(connection)

    def _run(self, frame: DataFrame, job: Job, window: Window) -> list[Any]:
        function = task_function(job)
        # mapInArrow takes a dot in a column's name for a path.
        numbered = for_python_tasks(frame).toDF(
            *(f"c{number}" for number in range(len(job.schema)))
        )
        try:
            with without_jvm_logs():
                receipts = numbered.mapInArrow(function, RECEIPT)
            return list(receipts.collect())
        except Exception as error:
            if found := _TASK_ERROR.search(str(error)):
                raise self._task_failure(found[1], redacted(found[2]), job, window) from None
            if found := _NO_ARROW.search(str(error)):
                package = (found[1] or found[2]).lower()
                remedy = (
                    f"Run this for the driver and every executor: pip install {package}. If it is"
                    " installed, set PYSPARK_PYTHON to the Python that has it."
                )
                raise self._failed(window, found[0], remedy) from error
            raise

    def _task_failure(self, step: str, reason: str, job: Job, window: Window) -> KitError:
        if step == "load":
            reason = f"a task could not fill the staging table: {reason}"
            return NotHeld(sink=self._sink, window_id=window.id, reason=reason)
        if step == "import":
            packages = _PACKAGES.get(job.login.driver, job.login.driver)
            return self._failed(window, reason, f"On every executor, run: pip install {packages}.")
        return self._no_connection(window, reason)

    def _no_connection(self, window: Window, reason: str) -> StagingFailed:
        # If the driver has lost its connection too, this reports an outage instead.
        with self._connections.transaction(reads=True) as connection:
            execute(connection, "SELECT 1")
        remedy = (
            "Check that every executor can reach the server under this URL and has the files that"
            " it names, and that the server allows one connection for each running task."
        )
        return self._failed(window, f"tasks cannot connect: {reason}", remedy)

    def _failed(self, window: Window, reason: str, remedy: str) -> StagingFailed:
        return StagingFailed(
            sink=self._sink,
            window_id=window.id,
            database=self._connections.name,
            reason=reason,
            remedy=f"{remedy} {_OTHERWISE}",
        )

    def drop(self) -> None:
        """Drop the tables of this run. Later calls try again for those that are left."""
        own, self._own = self._own, []
        due = [table for table, due_s in self._stuck.items() if due_s <= time.monotonic()]
        try:
            for table in (*own, *due):
                self._drop(table)
        finally:
            while self._claims:
                self._claims.pop().release()

    def sweep(self, log_id: str, held: int) -> None:
        """Drop the tables of windows up to `held`, of other logs, and of batch runs that ended."""
        for schema in dict.fromkeys((self._schema, self._first_schema)):
            try:
                with self._connections.transaction(reads=True) as connection:
                    names = sql.inspect(connection).get_table_names(schema)
                    found = filter(None, map(_NAME.fullmatch, names))
                    old = [one[0] for one in found if self._is_old(connection, one, log_id, held)]
            except KitError as error:
                # The user may have no rights in a schema that is no longer used.
                level = logging.WARNING if schema == self._schema else logging.DEBUG
                message = "Sink %s could not look for old staging tables: %s"
                logger.log(level, message, self._sink, error)
                continue
            for name in old:
                if TableName(name, schema) not in self._stuck:
                    self._drop(TableName(name, schema))

    def _is_old(self, connection: Connection, name: re.Match[str], log_id: str, held: int) -> bool:
        of_this_log, token = name["log"] == _log_mark(log_id), name["token"]
        if name[0].startswith(self._prefix) and (not of_this_log or int(name["window"]) <= held):
            return True
        # Any other token has 8 digits, of which the first may be a c.
        if not of_this_log or len(token) <= 8:
            return False
        if token[0] == "c":
            return is_released(connection, name[0])
        return time.time() - int(token[1:9], 16) > LONGEST_RUN_S

    def _drop(self, table: TableName) -> None:
        was_stuck = self._stuck.pop(table, None) is not None
        try:
            with self._connections.transaction() as connection:
                self._database.transactions.begin(connection, _DROP_WAIT_S)
                execute(connection, f"DROP TABLE IF EXISTS {self._quoted(connection, table)}")
        except DatabaseUnavailable:
            self._stuck[table] = 0
        except KitError as error:
            self._stuck[table] = time.monotonic() + DROP_AGAIN_S
            level = logging.DEBUG if was_stuck else logging.WARNING
            message = "Sink %s could not drop the staging table %s, and tries again later: %s"
            reason = error.values.get("reason", "it is in use")
            logger.log(level, message, self._sink, table, reason)


def _log_mark(log_id: str) -> str:
    return folder_name([log_id])[:8]
