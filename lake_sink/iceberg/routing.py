"""What the Iceberg tables of a template share: one connection, and the table of their ledger."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import pyarrow

from lake_sink.run import Run
from lake_sink.table import Change
from lake_sink.upkeep import Upkeep, UpkeepOptions
from windowlog.errors import Fenced
from windowlog.routing.ledger import LedgerStore
from windowlog.wiring import Held, SinkIdentity

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog

# The table never has rows. Some engines cannot list a namespace with a table without columns.
_COLUMNS = pyarrow.schema([("unused", pyarrow.string())])
_IDENTITY = SinkIdentity("common ledger", "append")
_KEEP_NO_HISTORY = UpkeepOptions(upkeep=True, retention_s=0, compact_every=None)


class SharedCatalog:
    """Keeps hundreds of tables from using up the connections of the catalog's database."""

    def __init__(self) -> None:
        self._catalog: Catalog | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        return SharedCatalog, ()

    def share(self, connect: Callable[[], Catalog]) -> Callable[[], Catalog]:
        """Return one table's way to connect. A table that calls it again needs a new login."""
        given: Catalog | None = None

        def connect_if_needed() -> Catalog:
            nonlocal given
            if self._catalog is None or self._catalog is given:
                self.close()
                self._catalog = connect()
            given = self._catalog
            return given

        return connect_if_needed

    def close(self) -> None:
        """Release the idle connections. A table that still has the catalog can go on using it."""
        catalog = self._catalog
        self._catalog = None
        if catalog is not None:
            with suppress(Exception):
                catalog.close()


class TableStore(LedgerStore):
    """Keeps the common ledger in the entry of an empty table, since a catalog has no folder."""

    def __init__(self, run: Run, catalog: SharedCatalog) -> None:
        self._run = run
        self._catalog = catalog
        self._upkeep = Upkeep(run.owners.where, _KEEP_NO_HISTORY, on_change=lambda: None)

    def read(self) -> tuple[int, bytes]:
        """Load the table. The entry's window id is the record's number."""
        self._run.load()
        held = self._run.table.held
        return (
            (0, b"") if held is None else (held.window_id, str(held.positions["record"]).encode())
        )

    def write(self, number: int, record: bytes) -> bool:
        """Commit the next entry, and clean the table up if that is due."""
        table = self._run.table
        previous_entry = table.entry
        before = table.held
        if table.columns is None:
            self._run.prepare(_COLUMNS)
        after = Held("", number, "", table.context.run_id, _IDENTITY, {"record": record.decode()})
        try:
            self._run.commit(lambda found: found == before, after, Change())
        except Fenced:
            return False
        self._upkeep.note_window(previous_entry, table.entry)
        self._upkeep.work_if_due(table)
        return True

    def close(self) -> None:
        """Close the catalog of all tables."""
        self._run.table.close()
        self._catalog.close()
