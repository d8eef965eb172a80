"""Watches deltalake's requests to a bucket, because deltalake ignores `read_timeout`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

import pyarrow
from deltalake import DeltaTable

from windowed_base.clients.buckets.in_tasks import watch_bucket
from windowed_base.clients.buckets.object_store import ObjectPlace
from windowed_base.retries.transfers import Transfers


def watch_deltalake(bucket: ObjectPlace) -> Transfers:
    """Return the watcher for deltalake's calls. A merge computes between its requests."""
    return replace(watch_bucket(bucket.login()), computes=True)


def _watched(name: str) -> Callable[..., Any]:
    def method(table: TableInBucket, *positional: Any, **named: Any) -> Any:
        return table.transfers.call(getattr(DeltaTable, name), table, *positional, **named)

    return method


class TableInBucket(DeltaTable):
    """A DeltaTable whose requests can be given up.

    After a failed `load_as_version`, load a new one: the abandoned call still holds its lock.
    """

    def __init__(
        self, transfers: Transfers, uri: str, version: int | None, options: dict[str, str] | None
    ) -> None:
        self.transfers = transfers
        transfers.call(super().__init__, uri, version, options)

    create_checkpoint = _watched("create_checkpoint")
    create_write_transaction = _watched("create_write_transaction")
    load_as_version = _watched("load_as_version")
    transaction_version = _watched("transaction_version")

    def history(self, limit: int | None = None) -> Iterator[dict[str, Any]]:
        """Yield the commits, newest first."""
        return self.transfers.iterate(self.transfers.call(super().history, limit))

    def scan(self, *positional: Any, **named: Any) -> Any:
        """Yield batches of rows. deltalake's own reader would block all threads while it waits."""
        batches = self.transfers.call(super().scan, *positional, **named)
        return self.transfers.iterate(pyarrow.RecordBatchReader.from_stream(batches))
