"""Reads a table itself: its rows in the order of the key, and single large values."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow
import sqlalchemy as sql

from connectors.table.changes.position import Followed
from connectors.table.changes.server import Server
from connectors.table.databases.base import Column, schema_of
from connectors.table.databases.postgresql import PostgreSql, sent_encoding
from connectors.table.settings import Limit, Settings, Value
from windowlog.rows.declared import declared_type, without_declarations

_WRITERS = sql.text(
    "SELECT virtualtransaction, pid FROM pg_locks WHERE mode = 'RowExclusiveLock' AND granted"
    " AND relation = CAST(:table AS oid)"
    " AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
)


class Copier(PostgreSql):
    """One table of a ChangeInput, on the input's connection."""

    link: Server

    def __init__(self, server: Server, settings: Settings) -> None:
        super().__init__(server.engine, settings)
        self.link = server
        self._awaited: set[str] | None = None

    def begin(self, connection: sql.Connection) -> None:
        """Use the settings with which the changes are read."""
        self.link.begin(connection)

    def schema_now(self, names: Sequence[str]) -> pyarrow.Schema:
        """Return the types that TableInput would give these columns."""
        schema = schema_of(self._read(lambda connection: self.describe(connection, names)))
        return schema if self.link.declares else without_declarations(schema)

    def use(self, table: Followed) -> None:
        """Read with these columns from now on."""
        assert table.definition is not None
        self._oid = table.definition.oid
        self._columns = {
            each.name: Column(each.name, each.type, declared=declared_type(each))
            for each in table.schema
        }
        self._order = self._primary_key = list(table.definition.key)
        own = self.relation(table.schema.names)
        # A table that inherits from this one has changes of its own.
        self._relation = sql.select(own).with_hint(own, "ONLY", "postgresql").subquery("own")

    def earlier_writer(self) -> str | None:
        """Name a transaction that was already writing at the first call, while there is one.

        What it wrote before the table was published is in no change, so the copy must see it.
        """
        rows = self._read(lambda each: each.execute(_WRITERS, {"table": self._oid}).all())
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
        rows = self._window([] if after is None else [Limit(">", after)], [])
        last = None if rows is None else self.position_of(rows)
        return rows, last if last is not None and self.count([Limit(">", last)], 1) else None

    def texts(
        self, connection: sql.Connection, key: Sequence[str | None], names: Sequence[str]
    ) -> Sequence[str | None] | None:
        """Return these values of a row as a change would have them, or None if it is gone."""
        # A cast would drop the padding of char(n), and IS NOT NULL looks into a composite value.
        texts = (
            sql.case((sql.func.num_nonnulls(column) == 1, sql.func.concat(column)))
            for column in map(self.column, names)
        )
        equal = (
            self.column(name) == self.bound(Column(name, pyarrow.string()), str(text))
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
        return self.link.lost(finding, self.settings.table, first="correct the value, and ")

    def close(self) -> None:
        """Forget the columns and the awaited transactions."""
        super().close()
        self._awaited = None
