"""Chooses how a window's rows leave Spark: through the driver, a spool or a staging table."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pyarrow

from jdbc_sink.errors import SpoolFailed, StagingFailed
from jdbc_sink.loads import spools as spool_files
from jdbc_sink.loads.arrivals import UNKNOWN_BYTES, Arrivals, estimated_bytes
from jdbc_sink.loads.spools import (
    HdfsSpools,
    SpoolFolders,
    database_file,
    example_file,
    folder_beside,
)
from jdbc_sink.modes import OwnFunction
from jdbc_sink.rows import Incomplete, Rows
from windowlog.access.hdfs_path import HdfsPlace
from windowlog.access.spark import is_connect
from windowlog.errors import KitError

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from jdbc_sink.loads.early_append import EarlyAppend
    from jdbc_sink.loads.staging_tables import StagingTables
    from jdbc_sink.target.server_rows import ServerRows
    from jdbc_sink.target.writer import Writer
    from windowlog.contracts import Frame
    from windowlog.window import Window

logger = logging.getLogger(__name__)

# The size from which load="auto" spools. Spooling saves memory but is slower (2 million rows: 3.3 s
# instead of 2.1 s). Rows take about as much memory as they took bytes in their files, and 128 MiB
# fit into any driver.
EXECUTORS_FROM_BYTES = 128 * 2**20
# Even a tiny record takes about 100 bytes with its metadata.
_TINY_RECORD_BYTES = 100
EXECUTORS_FROM_RECORDS = EXECUTORS_FROM_BYTES // _TINY_RECORD_BYTES
# The size assumed for a record of unknown size: Kafka's default limit.
_UNKNOWN_RECORD_BYTES = 2**20
# A staging table makes the server write each row twice, so the driver takes as much as Spark's
# default heap of 1 GiB can collect.
STAGING_FROM_BYTES = 256 * 2**20
# A smaller estimate says nothing about larger frames. Spark estimates 1 byte for a micro-batch
# without input, however many rows a watermark releases in it.
_TINY_ESTIMATE_BYTES = 1024


@dataclass(frozen=True, slots=True)
class Request:
    """The rows that one table needs. `max_rejects` is 0 without dead letters."""

    schema: pyarrow.Schema
    writer: Writer
    window: Window
    max_rejects: int
    early: EarlyAppend


class Forecast:
    """Predicts the size of one table's frames without computing them.

    It measures a window by its input's bytes, else by its records, else by Spark's estimate, and
    scales that by what the previous window produced.
    """

    def __init__(self) -> None:
        self._bytes_per: dict[str, float] = {}
        self._unit, self._amount = "", 0

    def expect(self, frame: DataFrame, window: Window) -> float:
        """Return the bytes that the frame is likely to have."""
        plans = window.plans.values()
        size_bytes = sum(plan.bytes or 0 for plan in plans)
        records = sum(plan.records or 0 for plan in plans)
        least = max(size_bytes, records * _TINY_RECORD_BYTES)
        if plans and all(plan.bytes is not None for plan in plans):
            self._unit, self._amount = "byte", size_bytes
        elif plans and all(plan.records is not None for plan in plans):
            self._unit, self._amount = "record", records
        else:
            self._unit, self._amount = _estimate(frame)
        if self._unit == "record" and self._unit not in self._bytes_per:
            return max(least, min(records * _UNKNOWN_RECORD_BYTES, estimated_bytes(frame)))
        return max(least, self._amount * self._bytes_per.get(self._unit, 1))

    def learn(self, size_bytes: int) -> None:
        """Note the real size of the frame that `expect` was last asked about."""
        if self._amount:
            self._bytes_per[self._unit] = size_bytes / self._amount


def _estimate(frame: DataFrame) -> tuple[str, int]:
    """Return a unit and an amount. Only estimates of the same kind predict each other."""
    size_bytes = estimated_bytes(frame)
    if size_bytes < _TINY_ESTIMATE_BYTES:
        return "tiny estimate", 1
    return "no estimate" if size_bytes == UNKNOWN_BYTES else "estimate", size_bytes


class Loads:
    """Fetches the frames of one sink as its `load` option says, and owns their spools.

    `place` is the spool folder, or None for a temporary one. The database is identified by its
    `file`, or else by its `url`. A database in memory has neither. With `tables`, executors fill
    staging tables instead of spools.
    """

    def __init__(
        self,
        load: str,
        place: Path | HdfsPlace | None,
        file: str | None,
        url: str | None,
        tables: StagingTables | None,
    ) -> None:
        self._tables = tables
        self._can_stage = True
        self._is_copy = False
        self._forecasts: dict[str, Forecast] = {}
        self._load = load
        self._hdfs = place if isinstance(place, HdfsPlace) else None
        self._remote = None if self._hdfs is None else HdfsSpools(self._hdfs, ())
        self._place = None if isinstance(place, HdfsPlace) else place
        self._file = database_file(file)
        # Two databases in memory are never the same one.
        self._database = (url or uuid4().hex) if file is None else str(Path(file).absolute())
        self._folders = SpoolFolders(self._place, ())
        self._is_shared = place != folder_beside(file)
        self._sink = ""

    def open(
        self, owner: Sequence[str], sink: str, *, schema: str | None = None, is_copy: bool = False
    ) -> None:
        """Begin a run. `owner` identifies the sink within its database.

        `schema` moves the staging tables. Those in the schema of `tables` are still found.
        """
        self.close()
        names = self._database, *owner
        self._folders = SpoolFolders(self._place, names, is_default=not self._is_shared)
        self._remote = None if self._hdfs is None else HdfsSpools(self._hdfs, names)
        self._sink, self._is_copy = sink, is_copy
        self._can_stage = True
        if self._tables is not None:
            self._tables.open(owner, sink, schema)

    def fetch(self, frame: Frame, request: Request) -> Rows | ServerRows:
        """Return the rows, or raise SpoolFailed or StagingFailed. Spark's errors propagate."""
        if isinstance(frame, pyarrow.Table):
            return frame
        if self._tables is None:
            if self._spools(frame, request):
                spool = self._spooled(frame, request)
                if _is_of_job(request.window):
                    self._forecast(request).learn(_size_in_memory(spool))
                return spool
        # A function gets all rows in memory in any case.
        elif request.writer.kinds and not isinstance(request.writer.target.mode, OwnFunction):
            if self._load == "executors":
                return self._staged(frame, request)
            if self._load == "auto" and self._can_stage:
                return self._by_size(frame, request)
        return self._collected(frame, request)

    def _by_size(self, frame: DataFrame, request: Request) -> Rows | ServerRows:
        """Choose between the driver and a staging table, and try the other if that cannot work."""
        is_large = self._forecast(request).expect(frame, request.window) >= STAGING_FROM_BYTES
        # A copy's small windows arrive as Arrow tables, so tasks have read this one.
        if is_large or (self._is_copy and not _runs_here(frame.sparkSession)):
            try:
                return self._staged(frame, request)
            except StagingFailed as error:
                message = "Sink %s loads through the driver, because the executors cannot: %s. %s"
                logger.warning(message, self._sink, error.values["reason"], error.values["remedy"])
                self._can_stage = False
            return self._collected(frame, request)
        try:
            return self._collected(frame, request)
        except Exception as error:
            if "spark.driver.maxResultSize" not in str(error):
                raise
        message = "Sink %s: window %d is too large for the driver. The executors compute it again."
        logger.warning(message, self._sink, request.window.id)
        request.early.cancel()
        return self._staged(frame, request)

    def _forecast(self, request: Request) -> Forecast:
        return self._forecasts.setdefault(str(request.writer.target.name), Forecast())

    def _staged(self, frame: DataFrame, request: Request) -> ServerRows:
        assert self._tables is not None
        rows = self._tables.fill(
            frame, request.schema, request.writer, request.window, request.max_rejects
        )
        self._forecast(request).learn(rows.size_bytes)
        return rows

    def _collected(self, frame: DataFrame, request: Request) -> Rows:
        window = request.window
        make = partial(self._folders.make, window.log_id, window.id)
        forward = partial(request.early.add, request.writer.target.database)
        arrivals = Arrivals(request.schema, None if self._load == "driver" else make, forward)
        with self._explaining(window, self._folders.place):
            rows = arrivals.collect(frame)
        self._forecast(request).learn(arrivals.size_bytes)
        return rows

    def _spools(self, frame: DataFrame, request: Request) -> bool:
        if self._load != "auto":
            return self._load == "executors"
        large = is_large(request.window)
        if large and request.writer.target.database.in_file:
            return True
        # Neither a mere suspicion nor a server's temporary folder must fail a job on a cluster.
        wanted = large or may_be_large(request.window)
        if _is_of_job(request.window):
            wanted = self._forecast(request).expect(frame, request.window) >= EXECUTORS_FROM_BYTES
        return wanted and (self._is_shared or _runs_here(frame.sparkSession))

    def _spooled(self, frame: DataFrame, request: Request) -> Rows:
        window, schema, size = request.window, request.schema, request.writer.rows_per_statement
        with self._explaining(window, (self._remote or self._folders).place):
            folder = self._folders.make(window.log_id, window.id)
            if self._remote is None:
                return spool_files.save_frame(frame, folder, schema, size)
            there = self._remote.make(window.log_id, window.id)
            try:
                return spool_files.save_frame(frame, folder, schema, size, there)
            finally:
                self._remote.drop()

    @contextmanager
    def _explaining(self, window: Window, place: str) -> Iterator[None]:
        try:
            yield
        except (Incomplete, OSError) as error:
            # A ConnectionError means that Spark's JVM is gone.
            if isinstance(error, KitError | ConnectionError):
                raise
            raise SpoolFailed(
                sink=self._sink, window_id=window.id, place=place, reason=error
            ) from error

    def files(self) -> tuple[str, ...]:
        """Return the database file and a sample spool file, as paths or URLs."""
        spooled: object = None if self._place is None else example_file(self._place)
        spooled = spooled if self._remote is None else self._remote.example
        return tuple(str(path) for path in (self._file, spooled) if path is not None)

    def sweep(self, log_id: str, held: int) -> None:
        """Delete the staged rows that are obsolete now that the ledger is at window `held`."""
        for each in (self._folders, self._remote, self._tables):
            if each is not None:
                each.sweep(log_id, held)

    def drop(self) -> bool:
        """Delete the staged rows. Return whether there were any spools."""
        if self._tables is not None:
            self._tables.drop()
        return self._folders.drop()

    def close(self) -> None:
        """Delete this run's staged rows and close the connections to HDFS."""
        self.drop()
        self._folders.close()
        if self._remote is not None:
            self._remote.close()


def is_large(window: Window) -> bool:
    """Return whether the window is too large for the driver. Unknown sizes count as 0."""
    plans = window.plans.values()
    size_bytes = sum(plan.bytes or 0 for plan in plans)
    records = sum(plan.records or 0 for plan in plans)
    return size_bytes >= EXECUTORS_FROM_BYTES or records >= EXECUTORS_FROM_RECORDS


def may_be_large(window: Window) -> bool:
    """Return whether the window is too large for the driver if records of unknown size are."""
    sizes = (
        (plan.records or 0) * _UNKNOWN_RECORD_BYTES if plan.bytes is None else plan.bytes
        for plan in window.plans.values()
    )
    return sum(sizes) > EXECUTORS_FROM_BYTES


def _is_of_job(window: Window) -> bool:
    """Return whether this is a micro-batch or a batch job's run, whose size no input reports."""
    sizes = [(plan.bytes, plan.records) for plan in window.plans.values()]
    return not window.inputs and sizes == [(None, None)]


def _size_in_memory(rows: Rows) -> int:
    """Estimate the bytes from the first rows, since a spool's files are compressed."""
    first = next((batch for batch in rows.to_batches(1024) if batch.num_rows), None)
    return 0 if first is None else int(first.nbytes * rows.num_rows / first.num_rows)


def _runs_here(spark: Any) -> bool:
    """Return whether Spark's tasks are known to run on this machine."""
    return not is_connect(spark) and str(spark.conf.get("spark.master", "")).startswith("local")
