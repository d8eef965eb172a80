"""Reads a table itself: its rows, by the key or all at once, and single large values."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow
import sqlalchemy as sql

from windowed_base.clients.sql.databases.types import ResultColumn
from windowed_base.rows.declared import declared_type, without_declarations
from windowed_base.rows.spill import Spill
from windowed_base.rows.unfit import joined

from ..databases.parts.columns import schema_of
from ..databases.parts.errors import Errors
from ..databases.parts.statements import Expression
from ..databases.postgresql import PostgreSql, PostgreSqlSession
from ..databases.postgresql_copy import sent_encoding
from ..settings import Limit, Settings, Value
from .catalog.reader import oid_array
from .position.coverage import Snapshot
from .position.state import TableState
from .slot.server import Server

_WRITERS = sql.text(
    "SELECT virtualtransaction, pid FROM pg_locks WHERE mode = 'RowExclusiveLock' AND granted"
    " AND relation = ANY (CAST(:oids AS oid[]))"
    " AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
)
_BOUNDS = sql.text(
    "SELECT coalesce(pg_get_partition_constraintdef(id), 'true')"
    " FROM unnest(CAST(:oids AS oid[])) AS id"
)
_SNAPSHOT = sql.text("SELECT pg_current_snapshot()::text")
_SESSION = sql.text("SELECT pg_backend_pid()")


class _CopierSession(PostgreSqlSession):
    """Leaves the settings of a transaction to the input's connection."""

    link: Server

    def begin(self, connection: sql.Connection) -> None:
        """Use the settings with which the changes are read."""
        self.link.begin(connection)


class _CopierErrors(Errors):
    """Gives the advice for a mirror, which has no query= in which to cast a column."""

    _link: Server

    def unsupported(self, column: ResultColumn, reason: object) -> Exception:
        """Build the error for a value that its column's type in a frame cannot hold."""
        finding = f"column {column.name} of {self._settings.source} has a value that cannot be read"
        finding += f" as {column.type} ({str(reason)[:200].rstrip('.')})"
        return self._link.loss_error(finding, self._settings.table, first="correct the value, and ")


class Copier(PostgreSql):
    """One table of a ChangeInput, on the input's connection."""

    link: Server
    session_class = _CopierSession
    errors_class = _CopierErrors

    def __init__(self, server: Server, settings: Settings) -> None:
        super().__init__(server.engine, settings, server)
        # The table or partitions whose writers a copy waits for, and those writers' transactions.
        self._watched_oids: set[int] = set()
        self._awaited_writers: set[str] | None = None

    def read_schema(self, names: Sequence[str]) -> pyarrow.Schema:
        """Return the types that TableInput would give these columns."""
        schema = schema_of(
            self.session.read(lambda connection: self.columns.describe(connection, names))
        )
        return schema if self.link.declares else without_declarations(schema)

    def use_state(self, table: TableState) -> None:
        """Read with the columns, the key and the partitions of this state from now on."""
        assert table.definition is not None
        self._state = table
        coverage = table.coverage
        partitions = coverage.new if table.awaits_partitions else coverage.partitions
        watched_oids = set(partitions) if partitions else {table.definition.oid}
        if watched_oids != self._watched_oids:
            self._watched_oids = watched_oids
            self._awaited_writers = None
        columns = [
            ResultColumn(field.name, field.type, declared=declared_type(field))
            for field in table.schema
        ]
        self.columns.assume(columns, table.definition.key)
        self._whole_table = self.statements.relation
        if coverage.partitions is None:
            # A table that inherits from this one has changes of its own.
            query = sql.select(self._whole_table).with_hint(self._whole_table, "ONLY", "postgresql")
            self._whole_table = query.subquery("own")
        self.statements.relation = self._whole_table

    def _restrict_to_copied_partitions(self) -> None:
        """Have a copy read only the partitions that it began with, and none attached since."""
        coverage = self._state.coverage
        if coverage.partitions is None or self._state.copying is None:
            return
        oids = oid_array(coverage.copied)
        query = sql.select(self._whole_table).where(
            sql.literal_column(f"tableoid = ANY ('{oids}')")
        )
        if coverage.part is not None:
            # Unlike the oids, the bounds let the server skip the other partitions.
            bounds = self.session.read(
                lambda connection: connection.scalars(_BOUNDS, {"oids": oids}).all()
            )
            conditions: list[Expression] = [sql.literal_column(f"({bound})") for bound in bounds]
            query = query.where(sql.or_(sql.false(), *conditions))
        self.statements.relation = query.subquery("own")

    def earlier_writer(self) -> str | None:
        """Name an open transaction that was already writing to the table at the first call.

        What it wrote before the table was published is in no change, so the copy must see it. Once
        this returns None, the next call counts as the first again.
        """
        parameters = {"oids": oid_array(self._watched_oids)}
        locks = self.session.read(lambda connection: connection.execute(_WRITERS, parameters).all())
        pid_by_writer = {lock.virtualtransaction: lock.pid for lock in locks}
        writers = set(pid_by_writer)
        if self._awaited_writers is not None:
            writers &= self._awaited_writers
        if not writers:
            self._awaited_writers = None
            return None
        self._awaited_writers = writers
        pid = pid_by_writer[min(writers)]
        return f"the transaction of pid {pid}" if pid else "a prepared transaction"

    def next_rows(
        self, after: Sequence[Value] | None
    ) -> tuple[pyarrow.Table | None, list[Value] | None]:
        """Return the rows after this key that fit a window, and their last key if more follow."""
        self._restrict_to_copied_partitions()
        lower_limits = [] if after is None else [Limit(">", after)]
        rows = self.rows.fetch_window(lower_limits, [])
        if rows is None:
            return None, None
        last_key = self.rows.position_of(rows)
        if self.rows.count([Limit(">", last_key)], 1):
            return rows, last_key
        return rows, None

    def all_rows(self) -> tuple[pyarrow.Table, Snapshot]:
        """Return all rows and their snapshot. Without a key, a copy cannot be read in pieces."""
        self._restrict_to_copied_partitions()

        def session_pid(connection: sql.Connection) -> int:
            return int(connection.scalar(_SESSION))

        def read_in_one_snapshot(connection: sql.Connection) -> tuple[Spill, str, int]:
            connection.rollback()
            connection.exec_driver_sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            self.session.begin(connection)
            rows = Spill()
            self.fetcher.fetch_all(connection, list(self.columns.by_name.values()), rows.add)
            return rows, connection.scalar(_SNAPSHOT), session_pid(connection)

        while True:
            rows, snapshot, pid = self.link.run(
                f"read {self.settings.source}", read_in_one_snapshot
            )
            end_lsn = self.link.flush()
            # A new session may mean that the server crashed before the flush. That takes commits
            # back and gives their ids to other transactions, so the rows must be read again.
            if self.link.run("name the session", session_pid) == pid:
                return joined(rows.tables()), Snapshot(snapshot, end_lsn)

    def read_values(
        self, connection: sql.Connection, key: Sequence[str | None], names: Sequence[str]
    ) -> Sequence[str | None] | None:
        """Return these columns of one row as texts, as a change has them, or None if it is gone."""
        encoding = sent_encoding(connection.connection.driver_connection)
        selected = []
        for name in names:
            column = self._whole_table.c[name]
            # A cast would drop the padding of char(n), and IS NOT NULL looks into a composite.
            text = sql.case((sql.func.num_nonnulls(column) == 1, sql.func.concat(column)))
            # The text is fetched as bytes, since the server refuses to send one that is not UTF-8.
            selected.append(sql.func.convert_to(text, sql.literal_column(f"'{encoding}'")))
        conditions = []
        for name, key_text in zip(self.columns.order, key, strict=True):
            parameter = self.statements.parameter(
                ResultColumn(name, pyarrow.string()), str(key_text)
            )
            conditions.append(self._whole_table.c[name] == parameter)
        row = connection.execute(sql.select(*selected).where(*conditions)).one_or_none()
        if row is None:
            return None
        return [None if value is None else str(value, errors="surrogateescape") for value in row]

    def close(self) -> None:
        """Forget the columns and the awaited transactions."""
        super().close()
        self._awaited_writers = None
