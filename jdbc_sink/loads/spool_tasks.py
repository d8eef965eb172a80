"""The Python data source that writes a spool's Parquet files inside Spark's tasks.

Workers need pyarrow, and either a shared file system or the package `hdfs`.

File names are UUIDs, because Spark's task attempt ids repeat across applications. Files of failed
or duplicate attempts are not listed in the manifest and are ignored.
"""

from __future__ import annotations

import base64
import json
import os
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from itertools import islice
from typing import IO, TYPE_CHECKING, Any
from uuid import uuid4

from windowed_base.clients.hdfs.in_tasks import task_client
from windowed_base.rows.conversion import cast_table
from windowed_base.spark.versions import data_source_classes, with_offsets

if TYPE_CHECKING:
    import pyarrow


# ----------------------------------------------------------------------------
# Stores and the data source


class LocalStore:
    """A folder that the driver created. If it is missing, the attempt was abandoned."""

    def __init__(self, folder: str) -> None:
        self._folder = folder

    def create(self, name: str) -> IO[bytes]:
        """Open a new file."""
        return open(os.path.join(self._folder, name), "xb")

    def finish(self, stream: IO[bytes], name: str) -> None:
        """Close the file."""
        stream.close()

    def publish(self, name: str, data: bytes) -> None:
        """Write a file atomically."""
        unfinished = os.path.join(self._folder, f"{name}.unfinished")
        with open(unfinished, "xb") as stream:
            stream.write(data)
        os.replace(unfinished, os.path.join(self._folder, name))


class HdfsStore:
    """A folder on HDFS. Each file is written locally and uploaded when it is complete."""

    def __init__(self, login: Mapping[str, Any], folder: str) -> None:
        self._login = login
        self._folder = folder

    def create(self, name: str) -> IO[bytes]:
        """Open a local temporary file."""
        return tempfile.TemporaryFile()

    def finish(self, stream: IO[bytes], name: str) -> None:
        """Upload the file. Fail if the name exists."""
        with stream, task_client(self._login) as client:
            stream.seek(0)
            client.write(f"{self._folder}/{name}", data=stream, overwrite=False)

    def publish(self, name: str, data: bytes) -> None:
        """Write a file atomically."""
        with task_client(self._login) as client:
            unfinished = f"{self._folder}/{name}.unfinished"
            client.write(unfinished, data=data, overwrite=False)
            client.rename(unfinished, f"{self._folder}/{name}")


# The driver reads one row group at a time.
_GROUP_ROWS = 122_880
# Wide rows are flushed earlier. A task needs about twice this much memory.
_GROUP_BYTES = 32 * 2**20
# Spark's default size of an Arrow batch.
_ROWS_AT_ONCE = 10_000
# Creates the store for a folder.
Store = Callable[[str], LocalStore | HdfsStore]
# One data source per login. The login is not passed as an option, since Spark displays those.
_on_hdfs: dict[str, type[SpoolSource]] = {}
_spark = data_source_classes()
# Newer versions of Spark 4 pass Arrow batches to a writer; older ones pass rows.
_Base: Any = getattr(_spark, "DataSourceArrowWriter", _spark.DataSourceWriter)


@dataclass
class Written(_spark.WriterCommitMessage):  # type: ignore[misc, name-defined]
    """What one task attempt wrote: for each file its name and number of rows."""

    files: list[dict[str, Any]]


class SpoolSource(_spark.DataSource):  # type: ignore[misc, name-defined]
    """The data source for spools. `source_options` builds its options."""

    format_name = "windowed_spool"
    store: Store = LocalStore

    @classmethod
    def name(cls) -> str:
        """The format's name."""
        return cls.format_name

    def writer(self, schema: Any, overwrite: bool) -> SpoolWriter:
        """Called where the query is planned."""
        return SpoolWriter(self.options, schema, self.store)


class SpoolWriter(_Base):  # type: ignore[misc]
    """Writes the rows of tasks. `given` are SpoolSource's options."""

    def __init__(
        self, given: Mapping[str, str], spark_schema: Any = None, store: Store = LocalStore
    ) -> None:
        self._store = store(given["folder"])
        self._manifest = given["manifest"]
        self._schema = given["schema"]
        self._rows_per_file = int(given["rows_per_file"])
        self._spark_schema = spark_schema

    def write(self, iterator: Iterator[Any]) -> Written:
        """Write the rows of one task attempt. Runs in an executor."""
        import pyarrow

        schema = pyarrow.ipc.read_schema(pyarrow.py_buffer(base64.b64decode(self._schema)))
        files = _Files(self._store, schema, self._rows_per_file)
        try:
            for rows in map(with_offsets, _as_arrow(iterator, self._spark_schema)):
                files.add(rows if rows.schema.equals(schema) else cast_table(rows, schema))
            files.finish()
        finally:
            files.close()
        return Written(files.counted)

    def commit(self, messages: list[Any]) -> None:
        """Publish the manifest of the successful attempts. Runs in a worker beside the driver."""
        listed = [file for message in messages for file in message.files]
        self._store.publish(self._manifest, json.dumps(listed).encode())

    def abort(self, messages: list[Any]) -> None:
        """Do nothing, since the driver deletes the whole folder.

        Spark also calls this after a failed `commit`, whose manifest may already be in use.
        """


class _Files:
    """Writes a sequence of files with at most `rows_max` rows each."""

    def __init__(
        self, store: LocalStore | HdfsStore, schema: pyarrow.Schema, rows_max: int
    ) -> None:
        self.counted: list[dict[str, Any]] = []
        self._store = store
        self._schema = schema
        self._rows_max = rows_max
        self._waiting: list[pyarrow.RecordBatch] = []
        self._waiting_bytes = 0
        self._stream: Any = None
        self._writer: Any = None
        self._start()

    def _start(self) -> None:
        self._name = f"{uuid4()}.parquet"
        self._rows = 0

    def add(self, rows: pyarrow.RecordBatch) -> None:
        """Buffer the rows, and write each row group or file that is full."""
        while rows.num_rows:
            taken = rows.slice(0, self._rows_max - self._rows)
            rows = rows.slice(taken.num_rows)
            self._waiting.append(taken)
            self._waiting_bytes += taken.nbytes
            self._rows += taken.num_rows
            waiting = sum(each.num_rows for each in self._waiting)
            if waiting >= _GROUP_ROWS or self._waiting_bytes >= _GROUP_BYTES:
                self._flush()
            if self._rows == self._rows_max:
                self.finish()

    def _flush(self) -> None:
        import pyarrow
        import pyarrow.parquet

        if self._writer is None:
            self._stream = self._store.create(self._name)
            self._writer = pyarrow.parquet.ParquetWriter(
                self._stream, self._schema, write_statistics=False
            )
        self._writer.write_table(pyarrow.Table.from_batches(self._waiting, self._schema))
        self._waiting, self._waiting_bytes = [], 0

    def finish(self) -> None:
        """Complete and record the current file, if it has rows."""
        if not self._rows:
            return
        self._flush()
        self._writer.close()
        self._store.finish(self._stream, self._name)
        self._writer = self._stream = None
        self.counted.append({"name": self._name, "rows": self._rows})
        self._start()

    def close(self) -> None:
        """Close an unfinished file after an error. It is never listed in the manifest."""
        if self._stream is not None:
            self._stream.close()


def _as_arrow(rows: Iterator[Any], spark_schema: Any) -> Iterator[Any]:
    """Yield Spark's rows or batches as Arrow batches."""
    import pyarrow

    for first in rows:
        if isinstance(first, pyarrow.RecordBatch):
            yield first
            yield from rows
        else:
            yield from _rows_as_arrow(first, rows, spark_schema)


def _rows_as_arrow(first: Any, rows: Iterator[Any], spark_schema: Any) -> Iterator[Any]:
    # PySpark's own converter, whose module depends on the version.
    try:
        conversion = import_module("pyspark.sql.conversion")
    except ImportError:
        conversion = import_module("pyspark.sql.connect.conversion")
    convert: Any = conversion.LocalDataToArrowConversion.convert
    some: Iterable[Any] = [first]
    while some := [*some, *islice(rows, _ROWS_AT_ONCE)]:
        yield from convert(some, spark_schema, use_large_var_types=False).to_batches()
        some = []


def source_on_hdfs(login: Mapping[str, Any]) -> type[SpoolSource]:
    """Return the data source class for this HDFS login."""
    key = repr(sorted(login.items()))
    if key not in _on_hdfs:
        store = staticmethod(partial(HdfsStore, dict(login)))
        members = {"format_name": f"windowed_spool_hdfs_{len(_on_hdfs)}", "store": store}
        _on_hdfs[key] = type("SpoolOnHdfs", (SpoolSource,), members)
    return _on_hdfs[key]


def source_options(
    folder: str, manifest: str, schema: pyarrow.Schema, rows_per_file: int
) -> dict[str, str]:
    """Return the options of SpoolSource. The folder must exist."""
    return {
        "folder": folder,
        "manifest": manifest,
        "schema": base64.b64encode(schema.serialize()).decode("ascii"),
        "rows_per_file": str(rows_per_file),
    }
