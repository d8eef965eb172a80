"""One large window: `python -m benchmarks.jobs.large_window_job SINK MODE PLACE MB BYTES`.

Each size gets a table that already has a tenth of the keys. The frame has two rows for each key.
The larger size runs second, so its memory includes whatever the first has not freed.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any
from unittest.mock import patch

import duckdb
import sqlalchemy

import jdbc_sink
from benchmarks.harness.memory import watched
from jdbc_sink.databases.duckdb import memory
from windowed import local_session, write_once
from windowed_base.clients.sql.servers import server_engine

# Totals have no text, so their rows are 800 bytes of numbers, whatever size is asked for.
_TERMS = [f"n{number}" for number in range(98)]
_MODES = {
    "append": jdbc_sink.append(),
    "overwrite": jdbc_sink.overwrite(),
    "upsert": jdbc_sink.upsert(["id"], order_by="seq"),
    "accumulate": jdbc_sink.accumulate(["id"], add=["seq", *_TERMS]),
    "apply_changes": jdbc_sink.apply_changes(["id"]),
    "history": jdbc_sink.history("id", order_by="seq"),
}
_CHANGE = ("'update' _op", "seq _position", "cast(NULL AS array<string>) _unchanged")


def _sink(kind: str, mode: str, place: str, name: str) -> Any:
    if kind == "kafka":
        from kafka.admin import KafkaAdminClient, NewTopic

        from connectors import KafkaSink

        KafkaAdminClient(bootstrap_servers=place).create_topics([NewTopic(name, 1, 1)])
        return KafkaSink(place, topic=name, value="json")
    if kind == "files":
        from file_sink import FileSink

        return FileSink(f"{place}/{name}", format="parquet")
    if kind == "delta":
        from lake_sink import DeltaSink

        return DeltaSink(f"{place}/{name}", mode=_MODES[mode])
    if kind == "iceberg":
        from lake_sink import IcebergSink

        return IcebergSink(_catalog(place), table=f"lake.{name}", mode=_MODES[mode])
    return jdbc_sink.JdbcSink(place, table=name, mode=_MODES[mode])


def _catalog(place: str) -> dict[str, str]:
    return {"type": "sql", "uri": f"sqlite:///{place}/catalog.db", "warehouse": f"file://{place}"}


def _count(kind: str, place: str, name: str) -> Any:
    """Count the stored rows without the sink."""
    if kind == "kafka":
        from kafka import KafkaConsumer, TopicPartition

        ends = KafkaConsumer(bootstrap_servers=place).end_offsets([TopicPartition(name, 0)])
        return sum(ends.values()) - 2  # Each transaction ends with a marker.
    if kind == "files":
        from pyarrow.dataset import dataset

        return dataset(f"{place}/{name}").count_rows()
    if kind == "delta":
        from deltalake import DeltaTable

        return DeltaTable(f"{place}/{name}").count()
    if kind == "iceberg":
        from pyiceberg.catalog import load_catalog

        return load_catalog("default", **_catalog(place)).load_table(f"lake.{name}").scan().count()
    is_file = kind in ("duckdb", "sqlite")
    engine = sqlalchemy.create_engine(place) if is_file else server_engine(place)
    with engine.connect() as connection:
        count = connection.exec_driver_sql(f"SELECT count(*) FROM {name}").scalar()
    engine.dispose()
    return count


def _frame(numbers: Any, mode: str, keys: int, row_bytes: int) -> Any:
    rows = numbers.selectExpr(f"pmod(id, {keys}) id", "id seq")
    if mode == "accumulate":
        return rows.selectExpr("*", *(f"seq % 1000 {name}" for name in _TERMS))
    body = f"rpad('', {row_bytes - 20}, md5(string(seq))) body"
    return rows.selectExpr("*", body, *(_CHANGE if mode == "apply_changes" else ()))


@contextmanager
def _duckdb_caches() -> Iterator[list[int]]:
    """Sample DuckDB's cache on a second connection, which the sink must not take for a user's."""
    samples = [0]
    over = threading.Event()
    threads: list[threading.Thread] = []

    def watch(connection: Any) -> None:
        query = "SELECT sum(memory_usage_bytes) FROM duckdb_memory()"
        with suppress(duckdb.ConnectionException), connection:  # It closes with the sink's.
            while not over.wait(0.1):
                samples.append(memory.ask(connection, query))

    def is_alone(driver: Any) -> bool:
        if not any(thread.is_alive() for thread in threads):
            threads.append(threading.Thread(target=watch, args=[driver.duplicate()], daemon=True))
            threads[-1].start()
        return bool(memory.ask(driver, "FROM duckdb_connection_count()") == 2)

    with patch.object(memory, "is_alone", is_alone):
        yield samples
    over.set()
    for thread in threads:
        thread.join()


def main(kind: str, mode: str, place: str, megabytes: int, row_bytes: int) -> None:
    """Print a line of JSON for each of the two sizes."""
    spark = local_session()
    row_bytes = 8 * (2 + len(_TERMS)) if mode == "accumulate" else row_bytes
    for size_mb in (megabytes, 10 * megabytes):
        keys, name = size_mb * 10**6 // row_bytes // 2, f"rows_{size_mb}"
        stored, numbers = spark.range(-keys, 0, 10), spark.range(2 * keys)
        sinks = {"out": _sink(kind, mode, place, name)}
        write_once(_frame(stored, mode, keys, row_bytes), name, run=1, sinks=sinks)
        start_s = time.perf_counter()
        with watched() as peaks, _duckdb_caches() as caches:
            write_once(_frame(numbers, mode, keys, row_bytes), name, run=2, sinks=sinks)
        used = {"mb": size_mb, "s": time.perf_counter() - start_s, "python_mb": peaks.own_mb}
        used |= {"cache_mb": max(caches) / 1e6, "mapped_mb": peaks.mapped_mb}
        every = len(range(0, keys, 10)) + 2 * keys
        expected = {"append": every, "history": every, "overwrite": 2 * keys}.get(mode, keys)
        if (found := _count(kind, place, name)) != expected:
            sys.exit(f"{name} has {found:,} rows instead of {expected:,}.")
        print(json.dumps({what: round(value, 2) for what, value in used.items()}))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4]), int(sys.argv[5]))
