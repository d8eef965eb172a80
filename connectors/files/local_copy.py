"""Hands a large window to a local Spark session as temporary Parquet files.

Spark reads these without Python workers, which take time and memory, and skips the columns that
the transform does not use. Its text reader cannot be given the input's own files instead: it has no
offsets, and it reads past the planned end of a file that grows during the job.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
import weakref
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import reduce
from typing import TYPE_CHECKING

import pyarrow

from connectors.files.formats.lines import SCHEMA
from windowlog.access.spark import is_connect

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

# Larger windows are not copied, because Spark's scratch folder may be small or in memory.
COPY_BYTES_MAX = 512 * 2**20
# Unless one of these is set, Spark splits no file up to this size if each core has an equal one.
_UNSPLIT_BYTES_MAX = 128 * 2**20
_SPLIT_SETTINGS = (
    "spark.default.parallelism",
    "spark.sql.files.maxPartitionBytes",
    "spark.sql.files.minPartitionNum",
    "spark.sql.leafNodeDefaultParallelism",
)
# The JVM treats buffers from 512 KiB on as huge objects, and a batch of lines has about 1 MiB.
_ROW_GROUPS_PER_BATCH = 3


def local_cores(spark: SparkSession) -> int:
    """Return how many tasks a local session runs at once, or 0 for any other session."""
    master = "" if is_connect(spark) else str(spark.conf.get("spark.master", ""))
    found = re.fullmatch(r"local(?:\[(\d+|\*).*\])?", master)
    if found is None:
        return 0
    return (os.cpu_count() or 1) if found[1] == "*" else int(found[1] or 1)


def copy_lines(
    spark: SparkSession, tasks: Sequence[Iterable[pyarrow.RecordBatch]]
) -> tuple[DataFrame, int]:
    """Write one file for each task in parallel. Return a frame of all rows, and their number.

    The files are deleted with the frame object. If Python is killed, the JVM deletes them.
    """
    from pyspark import SparkFiles

    folder = tempfile.mkdtemp(prefix="windowed-lines-", dir=SparkFiles.getRootDirectory())
    paths = [os.path.join(folder, f"{number}.parquet") for number in range(len(tasks))]
    try:
        with ThreadPoolExecutor(len(tasks)) as pool:
            rows = sum(pool.map(_write, paths, tasks))
        frame = _read_in_order(spark, paths)
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    weakref.finalize(frame, shutil.rmtree, folder, ignore_errors=True)
    return frame, rows


def _write(path: str, batches: Iterable[pyarrow.RecordBatch]) -> int:
    from pyarrow.parquet import ParquetWriter

    rows = 0
    options = {"compression": "none", "use_dictionary": ["path"], "write_statistics": False}
    with ParquetWriter(path, SCHEMA, **options) as writer:
        for batch in batches:
            parts = _ROW_GROUPS_PER_BATCH if batch.nbytes > 2**19 else 1
            writer.write_batch(batch, row_group_size=len(batch) // parts + 1)
            rows += len(batch)
    return rows


def _read_in_order(spark: SparkSession, paths: Sequence[str]) -> DataFrame:
    """Spark sorts the pieces of one scan by size, so only equal, unsplit files keep their order."""
    reader = spark.read.schema("value string, path string, offset bigint")
    # Whatever the session says, a lost copy must fail the job instead of giving fewer rows.
    reader = reader.options(ignoreMissingFiles=False, ignoreCorruptFiles=False)
    urls = ["file://" + re.sub(r"[][{}*?\\]", r"\\\g<0>", path) for path in paths]
    size = max(map(os.path.getsize, paths))
    tuned = any(spark.conf.get(name, None) for name in _SPLIT_SETTINGS)
    if tuned or size > _UNSPLIT_BYTES_MAX or len(paths) < local_cores(spark):
        return reduce(lambda first, second: first.union(second), map(reader.parquet, urls))
    for path in paths:
        _pad(path, size)
    return reader.parquet(*urls)


def _pad(path: str, size: int) -> None:
    """Extend a Parquet file by moving its footer, which ends with its length and a 4-byte mark."""
    with open(path, "r+b") as file:
        file.seek(-8, os.SEEK_END)
        file.seek(-8 - int.from_bytes(file.read(4), "little"), os.SEEK_END)
        footer = file.read()
        file.seek(size - len(footer))
        file.write(footer)
