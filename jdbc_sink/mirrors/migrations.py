"""Lets a sink's tables follow a window's migrations once, whoever is killed or runs beside it.

The tables are altered in `prepare`, while the ledger is kept at the window before. They then equal
the source just after its migration. MySQL and DuckDB commit each step. All steps but the renaming
go by what the table is like, and so can be repeated. Before the renaming, the ledger notes the
names that it will give, and keeps that note until the window is committed.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Database
    from jdbc_sink.ledgers.ledger import Ledger
    from jdbc_sink.mirrors.migrating import MigratingTable
    from jdbc_sink.ownership.sharing import SharedTables
    from windowed_base.messages.errors import Fenced
    from windowed_base.model.news import FrameNews
    from windowed_base.model.window import Window
    from windowed_base.model.wiring import SinkIdentity


class Migrations:
    """The migrations of the announced window, by the name of their frame."""

    def __init__(self, window: Window | None, news: Mapping[str, FrameNews]) -> None:
        self._window = window
        self._ledger: Ledger | None = None
        self.due = {key: one for key, one in news.items() if one.migration or one.is_copied_again}

    @contextmanager
    def fenced(
        self,
        connection: Connection,
        database: Database,
        ledger: Ledger,
        identity: SinkIdentity,
        shared: SharedTables,
        refusal: Callable[[str], Fenced],
    ) -> Iterator[None]:
        """Keep a driver that another has overtaken from giving the tables its older columns."""
        window = self._window
        if window is None:
            yield
            return
        with (
            database.transactions.sole_migration(connection, window.log_id)
            if self.due
            else nullcontext()
        ):
            held = ledger.read(connection, locked=True)
            if window.is_in(held, identity) or (self.due and not window.follows(held, identity)):
                raise refusal(f"the ledger {ledger.name} is not at window {window.id - 1}")
            self._ledger = ledger
            with shared.confirming(connection, window):
                yield

    def rename(self, table: MigratingTable) -> None:
        """Take the one step that must not be repeated. Only inside `fenced`."""
        assert self._ledger is not None
        if table.sharing.writers:
            # Other mirrors must not write between the guard's counts and the steps.
            table.target.database.transactions.lock_for_overwrite(
                table.connection, table.target.name
            )
        marks, name = self._ledger.notes.renamed, str(table.target.name)
        before = [column.name for column in table.columns().values()]
        count, mark = marks.get(name, (0, ""))
        if mark != self._mark(before[:count]):
            names = table.choose_names()
            after = len(before), self._mark(names.get(each, each) for each in before)
            self._ledger.note(table.connection, renamed={**marks, name: after})
            table.rename(names)

    def _mark(self, names: Iterable[str]) -> str:
        assert self._window is not None
        parts: Sequence[str] = [self._window.digest, *names]
        return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:16]
