"""The ledger of a Delta table.

A transaction of the table stores only a number. So each commit moves two of them: the sink's own
to the window id, and a second one to the number of a small file in `_windowed/` that has the whole
entry. Checkpoints keep both, and neither VACUUM nor the log's clean-up deletes the file.

A sink gets its first entry before its columns are known, and so before the table exists. Until its
first commit, the entry is the newest of its files for version 0.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any, Literal

from deltalake import CommitProperties, DeltaTable, Transaction

from lake_sink.ledger import ATTEMPTS, FIRST_NUMBER, Entry, file_stem, pointer_key
from windowed_base.contracts import Storage
from windowed_base.messages.errors import KitError, RecordExists, RecordNotFound

# A copy in the commit's metadata tells what a restored version holds.
_IN_HISTORY = "windowed"


class DeltaLedger:
    """The entries of one table, and the files of the sink with this key."""

    def __init__(self, storage: Storage, key: str) -> None:
        self._storage = storage
        self._key = key
        self._early_number = 0
        self._written: list[int] | None = None

    def read(self, table: DeltaTable | None) -> Entry | None:
        """Return the entry in this version. Raises RecordNotFound if its file is gone."""
        return self._read(table, self._key)

    def _read(self, table: DeltaTable | None, key: str) -> Entry | None:
        number = None if table is None else table.transaction_version(pointer_key(key))
        if table is None or number is None:
            early = max((n for n in self._numbers(key) if n < ATTEMPTS), default=0)
            self._early_number = early if key == self._key else self._early_number
            return Entry.decode(self._storage.read(_name(key, early))) if early else None
        entry = Entry.decode(self._storage.read(_name(key, number)))
        window_id = table.transaction_version(key)
        if window_id is None or window_id == entry.held.window_id:
            return entry
        # Another program has used the sink's id as its txnAppId. No log has a matching window.
        return replace(entry, held=replace(entry.held, window_id=window_id, digest="unknown"))

    def entries(self, table: DeltaTable | None) -> Iterator[Entry]:
        """Yield the entries of all sinks, except those that move while they are read."""
        names = [name for name in self._storage.list() if name.endswith(".json")]
        for name in {name.partition("-")[0]: name for name in names}.values():
            with suppress(RecordNotFound):
                key = Entry.decode(self._storage.read(name)).key
                if not is_taken_over(table, key) and (entry := self._read(table, key)):
                    yield entry

    def write_early(self, entry: Entry) -> None:
        """Replace the entry that was read last, while there is no table. Raises RecordExists."""
        self._storage.create(_name(self._key, self._early_number + 1), entry.encode().encode())
        self._early_number += 1

    def write(self, entry: Entry, *, is_blind: bool) -> CommitProperties:
        """Write an entry's file, and return the properties of the commit that makes it valid."""
        text = entry.encode()
        if self._written is None:
            self._written = self._numbers(self._key)
        for number in itertools.count(entry.version * ATTEMPTS):
            with suppress(RecordExists):
                self._storage.create(_name(self._key, number), text.encode())
                break
        self._written.append(number)
        now_ms = int(time.time() * 1000)
        moves = {self._key: entry.held.window_id, pointer_key(self._key): number}
        return CommitProperties(
            custom_metadata={_IN_HISTORY: text, "isBlindAppend": is_blind},
            # A retry would commit on top of a version whose ledger nobody has compared.
            max_commit_retries=0,
            app_transactions=[Transaction(name, to, now_ms) for name, to in moves.items()],
        )

    def sweep(self) -> None:
        """Delete the files that came before the last `write`, whose commit has succeeded."""
        assert self._written
        newest = self._written[-1]
        with suppress(KitError):
            for number in [number for number in self._written if number < newest]:
                self._storage.delete(_name(self._key, number), durable=False)
                self._written.remove(number)

    def close(self) -> None:
        """Release the connections."""
        self._written = None
        self._storage.close()

    def _numbers(self, key: str) -> list[int]:
        parts = (name.removesuffix(".json").partition("-") for name in self._storage.list())
        return [
            int(number) for stem, _, number in parts if stem == file_stem(key) and number.isdigit()
        ]


def is_taken_over(table: DeltaTable | None, key: str) -> bool:
    """Tell whether this sink has written the table through Spark."""
    return table is not None and (table.transaction_version(key) or 0) >= FIRST_NUMBER


def after_restores(table: DeltaTable, entry: Entry) -> Entry | Literal["unknown"] | None:
    """Return the newest entry whose rows are still there. RESTORE does not take the ledger back."""
    later = table.version() - entry.version
    if entry.version == 0 or later == 0 or not any(map(_is_restore, table.history(later))):
        return entry
    newest = table.version()
    for commit in table.history():
        if commit["version"] > newest:
            continue
        if (found := entry_in(commit)) and found.key == entry.key:
            return found
        if _is_restore(commit):
            target = str(commit.get("operationParameters", {}).get("version"))
            if not target.isdigit():
                return "unknown"  # it names a time, in a zone that the history does not give
            newest = int(target)
    return entry if newest >= entry.version else None


def entry_in(commit: dict[str, Any]) -> Entry | None:
    """Return the entry in a row of the history, if the kit has written it with deltalake."""
    return Entry.decode(commit[_IN_HISTORY]) if _IN_HISTORY in commit else None


def _is_restore(commit: dict[str, Any]) -> bool:
    return commit.get("operation") == "RESTORE"


def _name(key: str, number: int) -> str:
    return f"{file_stem(key)}-{number}.json"
