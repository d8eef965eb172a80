"""Finds the ledger that belongs to a sink's tables, whatever the connection's search path is."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import sqlalchemy as sql

from jdbc_sink.errors import LedgerInDoubt
from jdbc_sink.ledgers.notes import Notes, notes_in
from windowed_base.clients.sql.databases.names import TableName, fold
from windowed_base.messages.words import Fix

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Database

# Each run of a batch job has a row of its own, whose sink is `SINK/run/KEY`.
RUN = "/run/"
_COLUMNS = ("pipeline", "sink", "target", "positions")


@dataclass(frozen=True, slots=True)
class Site:
    """A ledger table, with the `Notes` that say where the sink's tables are."""

    ledger: TableName
    schemas: Mapping[str, str] = field(default_factory=dict)
    names: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Search:
    """The search for one sink's ledger. `target` is that of the sink's identity."""

    connection: Connection
    database: Database
    ledger: TableName
    tables: Sequence[TableName]
    pipeline: str
    sink: str
    target: str

    def site(self) -> Site:
        """Return the ledger that has this sink's row, or else the place for a new one.

        Raises:
            LedgerInDoubt: A ledger has a row that may or may not be about these tables.
        """
        default = self._schema(self.ledger)
        if default is None:
            return Site(self.ledger)
        places = {str(table): self._schema(table) or default for table in self.tables}
        schema = default if self.ledger.schema else self._choose(default, places)
        name = self.ledger if schema == default else TableName(self.ledger.name, schema)
        return Site(name, {table: place for table, place in places.items() if place != schema})

    def _choose(self, default: str, places: Mapping[str, str]) -> str:
        """`default` is where the connection finds or creates a ledger named without a schema."""
        connection, database, name = self.connection, self.database, self.ledger.name
        homes = set(places.values())
        beside = homes.pop() if len(homes) == 1 else default
        if not (database.catalog.has_search_path or any(table.schema for table in self.tables)):
            return default
        existing: list[str] = database.catalog.schemas_with(connection, name)
        doubts = []
        for schema in dict.fromkeys([default, beside, *existing]):
            rows = (
                self._rows(schema, is_near=schema in (default, beside))
                if schema in existing
                else []
            )
            for target, notes in rows:
                is_default = schema == default
                verdict = schema == beside or self._is_ours(
                    target, notes, schema, is_default, places
                )
                if verdict:
                    return schema
                doubts += [schema] if verdict is None else []
        if doubts:
            found, new = (TableName(name, schema) for schema in (doubts[0], beside))
            tables = ", ".join(f"{place}.{_bare(table)}" for table, place in places.items())
            error = LedgerInDoubt(sink=self.sink, found=str(found), tables=tables, new=str(new))
            raise error.fixed_by(
                Fix("continue from that row", target={"ledger_table": str(found)}),
                Fix("keep a ledger of its own", target={"ledger_table": str(new)}),
            )
        new = TableName(name, beside)
        if beside == default or database.checks.may_create(connection, new):
            return beside
        # A missing schema is created with the ledger, or else refused before anything is stored.
        return default if database.catalog.has_schema(connection, new) else beside

    def _rows(self, schema: str, *, is_near: bool) -> list[tuple[str, Notes | None]]:
        """Return the sink's row, or else those that it may have had under another name."""
        try:
            return self._read(schema)
        except sql.exc.DBAPIError as error:
            # MySQL lists other people's ledgers even if they cannot be read, or were just dropped.
            if (
                is_near
                or self.database.catalog.has_search_path
                or self.database.errors.is_transient(error)
            ):
                raise
            return []

    def _read(self, schema: str) -> list[tuple[str, Notes | None]]:
        name = TableName(self.ledger.name, schema)
        if not set(_COLUMNS) <= self.database.catalog.columns(self.connection, name).keys():
            return []
        quoted = sql.text(name.quoted(self.connection).replace(":", r"\:"))
        pipeline, sink, target, positions = (sql.column(each, sql.Text) for each in _COLUMNS)
        mine = (sink == self.sink) | (sink.not_like(f"%{RUN}%") & (target == self.target))
        query = sql.select(sink, target, positions).select_from(quoted)
        rows = self.connection.execute(query.where(pipeline == self.pipeline, mine)).all()
        own = [row for row in rows if row.sink == self.sink]
        return [(row.target, notes_in(row.positions)) for row in own or rows]

    def _is_ours(
        self,
        target: str,
        notes: Notes | None,
        schema: str,
        is_default: bool,
        places: Mapping[str, str],
    ) -> bool | None:
        """Judge a row of a ledger that is not beside the tables. Return None if in doubt."""
        if is_default and target != self.target:
            return True  # The sink has changed, which the caller refuses.
        ours = {(fold(place), _bare(table)) for table, place in places.items()}
        verdicts: list[bool | None] = []
        for table in (notes or Notes()).tables_of(target):
            named = table.rpartition(".")[0]
            place = notes.schemas.get(table, schema) if notes else named or schema
            if (fold(place), _bare(table)) in ours:
                return True
            exists = self._exists(_bare(table), place)
            if not self.database.catalog.has_search_path and not named:
                verdicts.append(False)  # It was beside its ledger, in a database of its own.
            elif notes or named or table not in places:
                # A table that is gone may have been moved or renamed to one of ours.
                moved = not exists and any(self._exists(_bare(n), p) for n, p in places.items())
                verdicts.append(None if moved else False)
            else:
                # Older versions did not note where the search path had led them.
                verdicts.append(is_default if is_default != exists else None)
        return True if any(verdicts) else None if None in verdicts else False

    def _schema(self, table: TableName) -> str | None:
        return self.database.catalog.schema_of(self.connection, table)

    def _exists(self, name: str, schema: str) -> bool:
        return fold(schema) in map(fold, self.database.catalog.schemas_with(self.connection, name))


def _bare(table: str) -> str:
    return table.rpartition(".")[2]
