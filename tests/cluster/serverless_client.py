"""Jobs of a Spark Connect client under the rules of a serverless platform.

The rules are those of Databricks' manual, "Serverless compute limitations": no caches, few settings
and few formats. Spark Connect has no RDDs and no `_jvm` anyway. Jobs also get no writable disk.
"""

import errno
import os
import sys
import traceback
import warnings
from contextlib import ExitStack, contextmanager
from unittest import mock

from pyspark import cloudpickle
from pyspark.errors import AnalysisException
from pyspark.sql import SparkSession

import windowed
from connectors import FileInput
from file_sink import FileState
from jdbc_sink import JdbcSink
from windowed.spark import serverless

SETTINGS = ("spark.sql.session.timeZone", "spark.sql.shuffle.partitions", "spark.sql.ansi.enabled")


def _refusing(owner, method, is_refused):
    original = getattr(owner, method)

    def call(self, *arguments, **options):
        # What PySpark calls itself is the concern of the platform, whose client it is.
        is_own = sys._getframe(1).f_globals["__name__"].startswith("pyspark")
        if not (is_own and method == "get") and is_refused(self, *arguments, *options.values()):
            raise AnalysisException(f"[NOT_SUPPORTED_WITH_SERVERLESS] {method} {arguments}")
        return original(self, *arguments, **options)

    return mock.patch.object(owner, method, call)


@contextmanager
def rules(*, has_disk=False):
    from pyspark.sql.connect import client, conf, readwriter

    closed = [not has_disk]

    def read_only(event, values):
        writes = event == "open" and values[2] & (os.O_WRONLY | os.O_RDWR)
        if closed[0] and (writes or event == "os.mkdir") and "__pycache__" not in str(values[0]):
            raise OSError(errno.EROFS, "Read-only file system", values[0])

    sys.addaudithook(read_only)
    caching = ("persist", "unpersist", "get_storage_level")
    with ExitStack() as stack:
        stack.callback(closed.insert, 0, False)
        for rule in (
            (client.SparkConnectClient, "_analyze", lambda _, method, *__: method in caching),
            (conf.RuntimeConf, "get", lambda _, key, *__: key not in SETTINGS),
            (conf.RuntimeConf, "set", lambda _, key, *__: key not in SETTINGS),
            (readwriter.DataFrameWriter, "format", lambda _, name: name == "noop"),
        ):
            stack.enter_context(_refusing(*rule))
        yield


def call(name, remote, *arguments, **options):
    """Run a job in a new session. Return the classes of its warnings, or its error as text."""
    spark = SparkSession.builder.remote(remote).create()
    with warnings.catch_warnings(record=True) as warned:
        try:
            globals()[name](spark, *arguments, **options)
        except Exception:  # noqa: BLE001
            return traceback.format_exc()
    return [one.category.__name__ for one in warned if "windowed" in one.category.__module__]


def _random(frame):
    """Unlike uuid(), this differs each time that one frame is computed."""
    return frame.selectExpr("concat(value, ' ', reflect('java.util.UUID', 'randomUUID')) AS value")


def _sinks(url):
    return {name: JdbcSink(url, table=name) for name in ("one", "two")}


def _in_two_frames(frame):
    return {"one": frame.select("value"), "two": frame.select("value")}


def batch(spark, home, url, *, splits=False, rows_max=100, recorded=False, on_retry=None):
    frame = _random(spark.range(9).selectExpr("id AS value"))
    options = {"deterministic": False, "record_in": url} if recorded else {}
    options |= {"transform": _in_two_frames} if splits else {}
    with rules(), mock.patch.object(serverless, "ROWS_MAX", rows_max):
        windowed.write_once(frame, "copy", run=1, sinks=_sinks(url), on_retry=on_retry, **options)


def stream(spark, home, url):
    write = windowed.exactly_once("copy", sinks=_sinks(url), checkpoint=f"{home}/checkpoint")

    def in_server(frame, batch_id):
        with rules():
            write(frame, batch_id)

    cloudpickle.register_pickle_by_value(sys.modules[__name__])
    lines = _random(spark.readStream.text(f"{home}/in").dropDuplicates())
    writer = lines.writeStream.foreachBatch(in_server).trigger(availableNow=True)
    from tests.cluster.connect_client import _start, wait_for

    wait_for(lambda: _start(writer, f"{home}/checkpoint")).awaitTermination()


def pipeline(spark, home, url):
    options = {"format": "csv", "schema": "value int", "on_bad_record": "set_aside"}
    source = FileInput(home / "in", reader="executors", **options)
    sinks = _sinks(url) | {"rejects": JdbcSink(url, table="rejects")}

    def transform(rows, rows_rejects, state):
        put = _random(rows)
        return {"one": put, "two": put, "rejects": rows_rejects}, state.change(put=put)

    with rules(has_disk=True):
        parts = {"inputs": {"rows": source}, "transform": transform, "sinks": sinks, "log": url}
        state = FileState(home / "state", schema="value string", key=["value"])
        windowed.Pipeline("copy", state=state, **parts).run(spark, progress=False)
