"""Remembers how wide a window the database can commit, since every plan asks for it."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

from windowed_base.messages.errors import KitError

if TYPE_CHECKING:
    from jdbc_sink.connections import Connections
    from jdbc_sink.databases.base import Database

ASK_AGAIN_S = 60.0


class ServerLimit:
    """The newest answer of `Transactions.widest_window_bytes`."""

    def __init__(self, database: Database, connections: Connections) -> None:
        self._database = database
        self._connections = connections
        self._size_bytes = 0
        self._due_s = 0.0

    def read_bytes(self) -> int:
        """Return the limit, which is 0 until the server has answered."""
        if time.monotonic() >= self._due_s:
            # The next commit reports an outage, and waits for its end.
            with suppress(KitError), self._connections.transaction(reads=True) as connection:
                self._size_bytes = self._database.transactions.widest_window_bytes(connection)
            self._due_s = time.monotonic() + ASK_AGAIN_S
        return self._size_bytes
