"""Puts the orders into files, a bucket, a topic or a table, once for each place."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import pyarrow.parquet
from obstore.store import S3Store

from benchmarks.cluster.orders import Orders, create_table, query
from benchmarks.cluster.programs import DDL, Connector
from benchmarks.cluster.servers import Servers
from benchmarks.loading.batches import fill
from benchmarks.loading.job import TABLE
from benchmarks.queues.kafka_topic import empty

FORMATS = ("csv", "csv.gz", "json", "parquet")
_ROW_GROUP_BYTES = 10**7
# With the other columns, a batch stays below the megabyte that a broker accepts.
_BATCH_NOTE_BYTES = 300_000


@dataclass(frozen=True, slots=True)
class Source:
    """A filled source. `bucket_bytes` is 0 unless it is in a bucket."""

    orders: Orders
    connector: Connector
    bucket_bytes: int = 0
    is_full_load: bool = False


class Sources:
    """The sources of one run. `file_rows` has the rows in a file of each format."""

    def __init__(self, servers: Servers, file_rows: Mapping[str, int]) -> None:
        self._servers = servers
        self._file_rows = file_rows
        self._folder = cache(self._fill_folder)
        self._bucket = cache(self._fill_bucket)
        self._topic = cache(self._fill_topic)
        self._database = cache(self._fill_database)

    def filled(self, name: str, orders: Orders) -> Source:
        """Return the source of a name such as "csv", "json-s3-inferred", "topic" or "table"."""
        kind, *variants = name.split("-")
        if kind == "table":
            cursor = {"cursor": "id", "lag_s": 0} if "cursor" in variants else {}
            table = Connector(kind, self._database(orders), {"table": TABLE, **cursor})
            return Source(orders, table, is_full_load=not cursor)
        options: dict[str, Any] = {} if "inferred" in variants else {"schema": DDL}
        if kind == "topic":
            options |= {"topics": self._topic(orders), "value": "json", "flatten": True}
            return Source(orders, Connector(kind, self._servers.broker, options))
        options["format"] = kind.removesuffix(".gz")
        folder = self._folder(kind, orders)
        if "s3" not in variants:
            return Source(orders, Connector("files", str(folder), options))
        relay = {"endpoint": self._servers.relay.endpoint}
        options["storage_options"] = self._servers.s3.storage_options | relay
        size_bytes = sum(path.stat().st_size for path in folder.iterdir())
        return Source(orders, Connector("files", self._bucket(folder), options), size_bytes)

    def _fill_folder(self, suffix: str, orders: Orders) -> Path:
        folder = self._servers.folder / f"{suffix}-{orders.rows}"
        folder.mkdir()
        # No reader should wait to see whether a file still grows.
        yesterday = time.time() - 86_400
        for first in range(0, orders.rows, self._file_rows[suffix]):
            path = folder / f"{first:09}.{suffix}"
            rows = orders.table.slice(first, self._file_rows[suffix])
            if suffix == "parquet":
                pyarrow.parquet.write_table(rows, path, _ROW_GROUP_BYTES // orders.note_bytes)
            else:
                query(f"COPY given TO '{path}'", rows)
            os.utime(path, (yesterday, yesterday))
        return folder

    def _fill_bucket(self, folder: Path) -> str:
        s3 = self._servers.s3
        login: Any = s3.storage_options
        store = S3Store(s3.bucket, config=login, client_options={"allow_http": True})
        for path in sorted(folder.iterdir()):
            store.put(f"{folder.name}/{path.name}", path)
        return f"s3://{s3.bucket}/{folder.name}"

    def _fill_topic(self, orders: Orders) -> str:
        topic = empty(self._servers.broker)
        values = query("SELECT encode(to_json(given)::text) FROM given", orders.table)
        batches = values.to_batches(_BATCH_NOTE_BYTES // orders.note_bytes)
        fill(topic.bootstrap, topic.name, (batch.column(0) for batch in batches))
        return topic.name

    def _fill_database(self, orders: Orders) -> str:
        url = self._servers.postgresql.create_database()
        create_table(url, TABLE, orders.table)
        return url
