"""Reads a table itself: its rows, by the key or all at once, and single large values."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow
import sqlalchemy as sql

from connectors.table.changes.catalog.reader import oid_array
from connectors.table.changes.position.coverage import Snapshot
from connectors.table.changes.position.state import TableState
from connectors.table.changes.slot.server import Server
from connectors.table.databases.base import Column, Expression, schema_of
from connectors.table.databases.postgresql import PostgreSql, sent_encoding
from connectors.table.settings import Limit, Settings, Value
from windowlog.rows.declared import declared_type, without_declarations
from windowlog.rows.spill import Spill
from windowlog.rows.unfit import joined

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


class Copier(PostgreSql):
    """One table of a ChangeInput, on the input's connection."""

    link: Server

    def __init__(self, server: Server, settings: Settings) -> None:
        super().__init__(server.engine, settings)
        self.link = server
        self._awaited: set[str] | None = None
        self._written: set[int] = set()

    def begin(self, connection: sql.Connection) -> None:
        """Use the settings with which the changes are read."""
        self.link.begin(connection)

    def read_schema(self, names: Sequence[str]) -> pyarrow.Schema:
        """Return the types that TableInput would give these columns."""
        schema = schema_of(self._read(lambda connection: self.describe(connection, names)))
        return schema if self.link.declares else without_declarations(schema)

    def use_state(self, table: TableState) -> None:
        """Read with these columns from now on."""
        assert table.definition is not None
        self._followed, coverage = table, table.coverage
        written = set(coverage.new) if table.awaits_partitions else set(coverage.partitions or ())
        if (written := written or {table.definition.oid}) != self._written:
            self._written, self._awaited = written, None
        self._columns = {
            each.name: Column(each.name, each.type, declared=declared_type(each))
            for each in table.schema
        }
        self._order = self._primary_key = list(table.definition.key)
        self._relation = self._whole = self.relation(table.schema.names)
        if coverage.partitions is None:
            # A table that inherits from this one has changes of its own.
            own = sql.select(self._whole).with_hint(self._whole, "ONLY", "postgresql")
            self._relation = self._whole = own.subquery("own")

    def _keep_to_partitions(self) -> None:
        """Have a copy read only its partitions, whatever has been attached since."""
        coverage = self._followed.coverage
        if coverage.partitions is None or self._followed.copying is None:
            return
        oids = oid_array(coverage.copied)
        rows = sql.select(self._whole).where(sql.literal_column(f"tableoid = ANY ('{oids}')"))
        if coverage.part is not None:
            # Unlike the ids, the bounds let the server skip the other partitions.
            bounds = self._read(lambda each: each.scalars(_BOUNDS, {"oids": oids}).all())
            within: list[Expression] = [sql.literal_column(f"({each})") for each in bounds]
            rows = rows.where(sql.or_(sql.false(), *within))
        self._relation = rows.subquery("own")

    def earlier_writer(self) -> str | None:
        """Name a transaction that was already writing at the first call, while there is one.

        What it wrote before the table was published is in no change, so the copy must see it.
        """
        rows = self._read(lambda c: c.execute(_WRITERS, {"oids": oid_array(self._written)}).all())
        pids = {row[0]: row[1] for row in rows}
        self._awaited = set(pids) if self._awaited is None else self._awaited & pids.keys()
        if not self._awaited:
            self._awaited = None
            return None
        pid = pids[min(self._awaited)]
        return f"the transaction of pid {pid}" if pid else "a prepared transaction"

    def next_rows(
        self, after: Sequence[Value] | None
    ) -> tuple[pyarrow.Table | None, list[Value] | None]:
        """Return the rows after this key that fit a window, and their last key if more follow."""
        self._keep_to_partitions()
        rows = self._window([] if after is None else [Limit(">", after)], [])
        last = None if rows is None else self.position_of(rows)
        return rows, last if last is not None and self.count([Limit(">", last)], 1) else None

    def all_rows(self) -> tuple[pyarrow.Table, Snapshot]:
        """Return all rows as one snapshot has them. Without a key, a copy cannot be continued."""
        self._keep_to_partitions()

        def read(connection: sql.Connection) -> tuple[Spill, str, int]:
            connection.rollback()
            connection.exec_driver_sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            self.begin(connection)
            rows = Spill()
            self.fetch_all(connection, list(self._columns.values()), rows.add)
            return rows, connection.scalar(_SNAPSHOT), connection.scalar(_SESSION)

        while True:
            rows, snapshot, session = self.link.run(f"read {self.settings.source}", read)
            end_lsn = self.link.flush()
            # A crash before that takes commits back, and gives their ids to other transactions.
            if self.link.run("name the session", lambda each: each.scalar(_SESSION)) == session:
                return joined(rows.tables()), Snapshot(snapshot, end_lsn)

    def read_values(
        self, connection: sql.Connection, key: Sequence[str | None], names: Sequence[str]
    ) -> Sequence[str | None] | None:
        """Return these values of a row as a change would have them, or None if it is gone."""
        # A cast would drop the padding of char(n), and IS NOT NULL looks into a composite value.
        texts = (
            sql.case((sql.func.num_nonnulls(column) == 1, sql.func.concat(column)))
            for column in (self._whole.c[name] for name in names)
        )
        equal = (
            self._whole.c[name] == self.bound(Column(name, pyarrow.string()), str(text))
            for name, text in zip(self._order, key, strict=True)
        )
        # As bytes, since the server refuses to send a text that is not UTF-8.
        encoding = sent_encoding(connection.connection.driver_connection)
        encoded = (sql.func.convert_to(text, sql.literal_column(f"'{encoding}'")) for text in texts)
        found = connection.execute(sql.select(*encoded).where(*equal)).one_or_none()
        return found and [v if v is None else str(v, errors="surrogateescape") for v in found]

    def unsupported(self, column: Column, reason: object) -> Exception:
        """Build the error for a value that its column's type in a frame cannot hold."""
        finding = f"column {column.name} of {self.settings.source} has a value that cannot be read"
        finding += f" as {column.type} ({str(reason)[:200].rstrip('.')})"
        return self.link.loss_error(finding, self.settings.table, first="correct the value, and ")

    def close(self) -> None:
        """Forget the columns and the awaited transactions."""
        super().close()
        self._awaited = None
