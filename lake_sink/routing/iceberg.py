"""What the Iceberg tables of a template share: one connection, and the table of their ledger."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import pyarrow

from lake_sink.errors import TableUnsuitable
from lake_sink.runs.run import Run
from lake_sink.runs.upkeep import Upkeep, UpkeepOptions
from lake_sink.table import Change
from windowed_addons.routing.ledger import LEDGER_NAME, LedgerStore
from windowed_base.messages.errors import Fenced
from windowed_base.model.wiring import Held, SinkIdentity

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
    """Keeps the common ledger in the entry of an empty table, since a catalog has no folder.

    `earlier` is the table `_windowed`, in which versions up to 0.5.0 began their ledgers. A job
    whose entry is there stays there. All other jobs use the table `current`.
    """

    # A table bucket refuses a name that begins with an underscore.
    CURRENT_NAME = "windowed_ledger"

    def __init__(self, *, current: Run, earlier: Run, catalog: SharedCatalog) -> None:
        self.name = self.CURRENT_NAME
        self._catalog = catalog
        self._unchecked: Run | None = earlier
        self._use(current)

    def _use(self, run: Run) -> None:
        self._run = run
        self._upkeep = Upkeep(run.owners.where, _KEEP_NO_HISTORY, on_change=lambda: None)

    def _choose_table(self, earlier: Run) -> None:
        if _has_entry(earlier):
            self._run.table.close()
            self.name = LEDGER_NAME
            self._use(earlier)
        else:
            earlier.table.close()
        self._unchecked = None

    def read(self) -> tuple[int, bytes]:
        """Load the table. The entry's window id is the record's number."""
        if self._unchecked is not None:
            self._choose_table(self._unchecked)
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
        if self._unchecked is not None:
            self._unchecked.table.close()
        self._run.table.close()
        self._catalog.close()


def _has_entry(run: Run) -> bool:
    try:
        run.load()
    except TableUnsuitable as error:
        # A catalog that refuses the very name cannot have such a table.
        if not str(error.values["reason"]).startswith("BadRequestError"):
            raise
        return False
    return run.table.held is not None
