"""Where a window may end in each partition."""

from __future__ import annotations

from .client import Client, Connection
from .offsets import Position, Snapshot


class WindowEnds:
    """Lets each partition end by itself. An input with `primary_key` has a subclass instead."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def look(self, client: Client, previous: Snapshot | None = None) -> Snapshot:
        """Return the partitions' present ends. `previous` is the last result."""
        return client.look()

    def stop_at(self, snapshot: Snapshot, time_ms: int) -> Snapshot:
        """Return a copy of the snapshot in which reading stops before this time."""
        return snapshot.until(Client(self._connection).offsets_at(time_ms, snapshot))

    def before_transactions(self, snapshot: Snapshot, position: Position) -> Snapshot:
        """Return what may be read while transactions are open. Each holds back its partition."""
        return snapshot

    def within(self, snapshot: Snapshot, position: Position, limit: int) -> Snapshot:
        """Return the part of the snapshot from which a window takes up to `limit` offsets."""
        return snapshot
