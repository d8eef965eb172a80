"""The JdbcSink of `once`, which has the defaults of Spark's writer and notices removed rows."""

from __future__ import annotations

import hashlib
import re
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from jdbc_sink.errors import DatabaseUnusable
from jdbc_sink.ledger import Ledger
from jdbc_sink.owners import may_hide_rows
from jdbc_sink.rows import ONLY
from jdbc_sink.sink import JdbcSink
from jdbc_sink.takeover import find_jvm_zone
from jdbc_sink.writing.table import NewTable
from windowlog.access.sql.databases.names import fold
from windowlog.access.sql.databases.postgresql.catalog import ask_about_table, table_query
from windowlog.contracts import Presence, TracesRows
from windowlog.declarations.writes import NotHonoured

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from windowlog.contracts import Schema, SinkContext

_HAS_HEIRS = table_query(
    "relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid)"
)


class OnceSink(JdbcSink, TracesRows):
    """A sink for one table, whose name is exact.

    Attributes:
        new_table: How it creates the table.
    """

    new_table = NewTable()
    _has_exact_names = True
    _receipt = ""

    def open(self, context: SinkContext) -> None:
        """Begin a run. A server's JDBC driver would write local times in the JVM's zone."""
        is_jdbc = str(self._arguments["database"]).startswith("jdbc:")
        if is_jdbc and not self._database.in_file and context.spark is not None:
            context = replace(context, time_zone=find_jvm_zone(context.spark) or context.time_zone)
        self._tables.new_table = self.new_table
        self._receipt = ""
        super().open(context)

    def _takes_turns(self, context: SinkContext) -> bool:
        """All batch writes to a table share one ledger row, and wait for each other's commits."""
        return True

    def has_table(self) -> bool:
        """Tell whether the table exists. The sink need not be open."""
        if self._connections.missing:
            return False
        return self._connections.run(self._tables.target_of(None).exists, reads=True)

    def find_name(self) -> str:
        """Return the sink's name, which all spellings of the table share. It need not be open."""
        if not self._database.in_file:
            return self._connections.run(self._find_name_on_server, reads=True)
        table = self._tables.target_of(None).name
        return _name_prefix(fold(table.name)) + _digest(fold(table.schema or "main"))

    def _find_name_on_server(self, connection: Connection) -> str:
        """Keep the stored name if the schema was renamed, or restored under another name."""
        catalog = self._database.catalog
        table = catalog.full_name(connection, self._tables.target_of(None).name)
        prefix = _name_prefix(table.name)
        beside = Ledger(replace(self._ledger_name, schema=table.schema), self._database, "", "")
        is_readable = table.schema in catalog.schemas_with(connection, beside.name.name)
        if is_readable and beside.has_same_columns(connection, beside.name):
            for row in beside.sink_rows(connection, beside.name):
                if row.sink.startswith(prefix) and not row.notes.schemas:
                    return row.sink
        return prefix + _digest(str(table.schema))

    def has_rows(self) -> bool | None:
        """Return None if the rows may be elsewhere, or hidden from this user."""
        table = self._tables.target_of(None)

        def read(connection: Connection) -> bool | None:
            if not table.mode.makes_table:
                return None
            if not table.exists(connection):
                return False
            if table.has_rows(connection):
                return True
            is_view = self._database.catalog.is_view(connection, table.name)
            may_route = self._database.checks.may_route_rows(connection, table.name)
            return None if is_view or may_route or may_hide_rows(connection, table) else False

        if self._connections.missing:
            return False
        with suppress(DatabaseUnusable):  # An append needs no right to read.
            return self._connections.run(read, reads=True)
        return None

    def prepare(self, schema: Schema) -> None:
        """Also read the receipt, because `stage` may leave the connection in a transaction."""
        if self.new_table.replaces_any_table and self._database.dialect == "postgresql":
            self._connections.run(self._refuse_heirs, reads=True)
        super().prepare(schema)
        if not self._receipt:
            self._receipt = self._connections.run(self._read_receipt, reads=True)

    def _refuse_heirs(self, connection: Connection) -> None:
        """A DELETE reaches the tables that inherit from this one, and Spark's TRUNCATE does not."""
        table = self._tables.target_of(None).name
        if ask_about_table(connection, _HAS_HEIRS, table).scalar():
            raise NotHonoured(
                setting='mode("overwrite")',
                reason=f"it would also empty the tables that inherit from table {table}",
                remedy="If they should be emptied, pass mode(jdbc_sink.overwrite()).",
            )

    def make_receipt(self) -> str:
        """Return a digest that changes when another program replaces the table or its rows."""
        return self._receipt

    def check_receipt(self, window_id: int, receipt: str) -> Presence:
        """Compare the receipt with the one that a write would get now."""
        is_same = self._connections.run(self._read_receipt, reads=True) == receipt
        return Presence.PRESENT if is_same else Presence.UNKNOWN

    def _read_receipt(self, connection: Connection) -> str:
        target = self._opened().owners.survey_in(connection, [ONLY])[ONLY]
        facts = sorted(f"{job.key} {job.progress}" for job in target.others if job.claim.replaces)
        table = self._tables.target_of(None).name
        facts.append(self._database.catalog.creation_mark(connection, table))
        return _digest("\n".join(facts))


def _name_prefix(table: str) -> str:
    """Begin a sink's name with its table's. Ledgers store these names, so never change them."""
    return f"table_{re.sub('[^A-Za-z0-9]', '_', table)}_{_digest(table)}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:8]
