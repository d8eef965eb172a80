"""Keeps a sink's ledger entry until Spark has created the table, which needs the columns."""

from __future__ import annotations

from lake_sink.ledger import Entry, file_stem
from windowed_base.contracts import SinkContext


class EarlyEntry:
    """The entry of a sink whose table has none yet.

    A pipeline logs its first window before the columns are known, and its next start expects the
    entry. So that entry is stored beside the log. Streams and batch jobs keep theirs in memory.
    """

    def __init__(self, context: SinkContext, key: str) -> None:
        log = context.log_storage
        self._storage = None if log is None else log.within(f"early-{file_stem(key)}")
        self._entry: Entry | None = None
        self._number = 0
        self._is_discarded = False

    def read(self) -> Entry | None:
        """Return the newest entry."""
        if self._storage is not None:
            self._number = max(map(int, self._storage.list()), default=0)
            return Entry.decode(self._storage.read(str(self._number))) if self._number else None
        return self._entry

    def write(self, entry: Entry) -> None:
        """Replace the entry that was read last. Raises RecordExists if another driver has."""
        if self._storage is not None:
            self._storage.create(str(self._number + 1), entry.encode().encode())
        self._entry = entry
        self._is_discarded = False

    def discard(self) -> None:
        """Forget the entry, so that it does not count for a later table of the same name."""
        if self._storage is not None and not self._is_discarded:
            for name in sorted(self._storage.list(), key=int):
                self._storage.delete(name)
        self._entry = None
        self._is_discarded = True
