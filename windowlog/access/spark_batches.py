"""Computes a frame once, and brings its rows to the driver one Arrow batch at a time.

`toArrow` makes each partition one task result. The JVM holds that several times over, and all
results count against `spark.driver.maxResultSize`. `toLocalIterator` also holds a partition, and
computes only one at a time. So here the tasks store their batches as blocks on their own disks, and
the driver reads the blocks in order.

That needs internals of a classic session. Any other, such as Spark Connect, falls back to
`toArrow`.
"""

from __future__ import annotations

import logging
import os
import struct
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, suppress
from functools import cache
from importlib import import_module
from typing import Any, TypeAlias, TypeVar

import pyarrow

from windowlog.access.spark import is_connect
from windowlog.access.spark_casts import convertible
from windowlog.access.spark_versions import is_classic, schema_of_batches, to_arrow, with_offsets
from windowlog.access.spill import Spill

logger = logging.getLogger(__name__)

_Batches: TypeAlias = Iterator[pyarrow.RecordBatch]
_Result = TypeVar("_Result")

# This is one batch by Spark's default, and `toArrow` brings it some milliseconds sooner.
FEW_ROWS = 10_000
# Spark copies rows for its tasks, and a window may have several frames.
HEAP_SHARE = 1 / 8
# After these, `toArrow` is used, which does not need an executor once its tasks have ended.
_ATTEMPTS = 2
_LENGTH = struct.Struct("!i")


def fits_heap(spark: Any, size_bytes: int) -> bool:
    """Tell whether the JVM has room for so many bytes of rows. True if it cannot be asked."""
    if is_connect(spark):
        return True
    try:
        heap_bytes = int(spark._jvm.java.lang.Runtime.getRuntime().maxMemory())
    except import_module("py4j.protocol").Py4JError:  # A managed service may forbid the call.
        return True
    return size_bytes <= heap_bytes * HEAP_SHARE


def collected(frame: Any, schema: pyarrow.Schema | None = None) -> pyarrow.Table:
    """Return the rows of a DataFrame or table. Beyond the budget, they are mapped from a file."""
    if isinstance(frame, pyarrow.Table):
        return frame
    frame = convertible(frame)
    schema = to_arrow(frame.limit(0)).schema if schema is None else schema
    return consume_batches(frame, schema, lambda some: Spill(map(pyarrow.table, some))).table(
        schema
    )


def consume_batches(
    frame: Any, schema: pyarrow.Schema, consume: Callable[[_Batches], _Result]
) -> _Result:
    """Pass `consume` the rows of a DataFrame or table, as `toArrow` gives them and in that order.

    `schema` is that of `toArrow`. If an executor is lost with its rows, the iterator raises, and
    `consume` is called again with a new computation. So it must start afresh each time.
    """
    if isinstance(frame, pyarrow.Table):
        return consume(iter(frame.to_batches()))
    for _ in range(_ATTEMPTS if schema.names and _needs_blocks(frame) else 0):
        try:
            with closing(_from_blocks(frame)) as batches:
                return consume(_labelled(batches, schema))
        except _BlockLost as lost:
            # A nondeterministic shuffle could give that one partition rows of the others.
            logger.warning("Spark has lost partition %s, so all are computed again.", lost)
    return consume(iter(to_arrow(frame).to_batches()))


def _labelled(batches: _Batches, schema: pyarrow.Schema) -> _Batches:
    """Spark's own batches differ from the result of `toArrow` in time zones and metadata."""
    for batch in map(with_offsets, batches):
        yield batch if batch.schema.equals(schema, check_metadata=True) else batch.cast(schema)


def _needs_blocks(frame: Any) -> bool:
    """Tell whether the frame may be large, and its session allows `_from_blocks`."""
    # Without pinned threads, the calls of `_Action` would run in other threads of the JVM.
    if not is_classic(frame) or os.environ.get("PYSPARK_PIN_THREAD", "true").lower() != "true":
        return False
    try:
        # Unlike its estimates, this is a limit that the optimizer has proved.
        most = frame._jdf.queryExecution().optimizedPlan().maxRows()
        if most.isDefined() and most.get() <= FEW_ROWS:
            return False
        _block_manager(frame.sparkSession)
    except import_module("py4j.protocol").Py4JError:  # A managed service may forbid these calls.
        return False
    return True


def _block_manager(spark: Any) -> Any:
    return _block_manager_getter(spark._jvm).invokeWithArguments([spark._jsc.sc().env()])


@cache
def _block_manager_getter(jvm: Any) -> Any:
    """Py4J lists all methods of a class, and one of Spark 4.3's SparkEnv names a missing class."""
    find, invoke = jvm.java.lang.Class.forName, jvm.java.lang.invoke
    result = invoke.MethodType.methodType(find("org.apache.spark.storage.BlockManager"))
    lookup = invoke.MethodHandles.publicLookup()
    return lookup.findVirtual(find("org.apache.spark.SparkEnv"), "blockManager", result)


class _BlockLost(Exception):
    """The rows of this partition are no longer stored."""


def _from_blocks(frame: Any) -> Generator[pyarrow.RecordBatch, None, None]:
    spark = frame.sparkSession
    manager = _block_manager(spark)
    schema = schema_of_batches(frame)
    stored: list[Any] = []

    def store() -> None:
        stored.append(frame._jdf.toArrowBatchRdd())
        stored.append(stored[0].persist(_class(spark, "storage.StorageLevel").DISK_ONLY()).count())

    try:
        _Action(store).run(frame)
        rdd, missing = stored
        block, number, kind = _class(spark, "storage.RDDBlockId"), rdd.id(), rdd.elementClassTag()
        serve = _class(spark, "api.python.PythonRDD").serveIterator
        for partition in range(rdd.getNumPartitions()):
            if (found := manager.get(block(number, partition), kind)).isEmpty():
                raise _BlockLost(partition)
            with closing(_messages(serve, found.get().data())) as messages:
                for data in messages:
                    missing -= 1
                    yield pyarrow.ipc.read_record_batch(pyarrow.py_buffer(data), schema)
        if missing:
            raise ConnectionError(f"{missing:,} of the batches that Spark computed did not arrive.")
    finally:
        with suppress(Exception):  # The JVM may be gone, and the first error says more.
            stored[0].unpersist(False)


def _class(spark: Any, name: str) -> Any:
    """Look up a class of Spark in one call, instead of one for each part of its name."""
    return getattr(spark._jvm, f"org.apache.spark.{name}")


def _messages(serve: Any, arrays: Any) -> Generator[bytes, None, None]:
    """Yield the byte arrays of an iterator in the JVM, and raise its error if it stops early."""
    if not arrays.hasNext():
        return
    gateway = import_module("pyspark.java_gateway")
    address, secret, server = serve(arrays, "windowed-rows")
    try:
        stream, line = gateway.local_connect_and_auth(address, secret)
        with line, stream:
            line.settimeout(None)
            while len(head := stream.read(_LENGTH.size)) == _LENGTH.size:
                (length,) = _LENGTH.unpack(head)
                if len(data := stream.read(length)) < length:
                    break
                yield data
    except BaseException:
        # A block stays locked, and cannot be deleted, until it has been read to its end.
        with suppress(Exception):
            server.getResult()
        with suppress(Exception):
            arrays.size()
        raise
    server.getResult()


class _Action:
    """Runs calls to the JVM as an action of a frame, as a `scala.Function0`.

    Only an action hands the session's settings to its tasks, and reports to an `Observation`.
    """

    class Java:
        """Tells Py4J the interface."""

        implements = ("scala.Function0",)

    def __init__(self, calls: Callable[[], None]) -> None:
        self._calls = [calls]
        self._errors: list[BaseException] = []

    def run(self, frame: Any) -> None:
        """Make the calls, and raise their own error if they fail."""
        spark = frame.sparkSession
        import_module("pyspark.java_gateway").ensure_callback_server_started(spark._sc._gateway)
        execution = _class(spark, "sql.execution.SQLExecution")
        name = getattr(spark._jvm, "scala.Some")("toArrow")
        try:
            execution.withNewExecutionId(frame._jdf.queryExecution(), name, self)
        except Exception:
            if not self._errors:
                raise
        if self._errors:
            raise self._errors.pop()

    def apply(self) -> None:
        """Called by the JVM. Py4J keeps this object for long, so it lets go of the frame."""
        try:
            self._calls.pop()()
        except BaseException as error:
            self._errors.append(error)
            raise
