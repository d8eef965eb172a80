"""What a Spark session allows, its Python data sources, and JVM calls that are not logged."""

from __future__ import annotations

import logging
import os
import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any
from uuid import uuid4
from weakref import WeakKeyDictionary

from windowed_base.spark.shipping import shipping

_LOGGERS = ("py4j.clientserver", "py4j.java_gateway")


def is_connect(value: object) -> bool:
    """Tell whether a session or DataFrame belongs to Spark Connect."""
    return type(value).__module__.startswith("pyspark.sql.connect")


def uncached_reader(spark: Any) -> Any:
    """Return `spark.read` for files or a table that may have appeared since an earlier read.

    A server of Spark Connect caches each plan with the files that it has listed, or with the table
    that it has not found. Only a counter tells equal plans apart, and that starts at zero in each
    process of a session: in the client, and for each start of a query with `foreachBatch`.
    """
    return spark.read.option("windowed.request", uuid4().hex) if is_connect(spark) else spark.read


@contextmanager
def without_jvm_logs() -> Iterator[None]:
    """Hide this thread's JVM calls from Py4J's DEBUG log, which would show their secrets."""
    thread = threading.get_ident()

    def of_others(record: logging.LogRecord) -> bool:
        """Keep the records of other threads."""
        return record.thread != thread

    loggers = [logging.getLogger(name) for name in _LOGGERS]
    for logger in loggers:
        logger.addFilter(of_others)
    try:
        yield
    finally:
        for logger in loggers:
            logger.removeFilter(of_others)


# Spark's error class for a name that is already registered.
_TAKEN = "DATA_SOURCE_ALREADY_EXISTS"
# Session -> a source's own name -> the name under which it is registered.
_registered: WeakKeyDictionary[Any, dict[str, str]] = WeakKeyDictionary()


def register_data_source(spark: Any, source: Any) -> str:
    """Register a data source with a session, once, and return the name to load it by.

    That is `source.format_name`, with a suffix if necessary: a session from `newSession` refuses
    its parent's names but cannot load them either (Spark 4.2).
    """
    known = _registered.setdefault(spark, {})
    kind, number = source, 1
    while source.format_name not in known:
        try:
            # The source's pickled code contains the tasks' credentials.
            with without_jvm_logs(), shipping():
                spark.dataSource.register(kind)
            known[source.format_name] = kind.format_name
        except Exception as error:
            if _TAKEN not in str(error):
                raise
            number += 1
            members = {"format_name": f"{source.format_name}_{number}"}
            kind = type(source.__name__, (source,), members)
    return known[source.format_name]


@contextmanager
def active(spark: Any) -> Iterator[None]:
    """Make a session this thread's active one, where a writer looks for Python data sources."""
    if is_connect(spark):
        yield
        return
    sessions = spark._jvm.org.apache.spark.sql.SparkSession
    before = sessions.getActiveSession()
    sessions.setActiveSession(spark._jsparkSession)
    try:
        yield
    finally:
        sessions.setActiveSession(before.get() if before.isDefined() else None)


# How a serverless platform refuses a call or a setting.
_REFUSED = re.compile("(?i)(not.|un)supported|CONFIG_NOT_AVAILABLE")
_persists: WeakKeyDictionary[Any, bool] = WeakKeyDictionary()


def can_persist(spark: Any) -> bool:
    """Tell whether a session allows `persist()`, which serverless platforms refuse."""
    if is_connect(spark) and spark not in _persists:
        try:
            spark.range(0).toDF("windowed_probe").persist().unpersist()
            _persists[spark] = True
        except Exception as error:
            if not _REFUSED.search(str(error)):
                raise
            _persists[spark] = False
    return not is_connect(spark) or _persists[spark]


def session_setting(spark: Any, name: str) -> str:
    """Return a setting, or "" if it is not set or the platform does not offer it."""
    try:
        return str(spark.conf.get(name, None) or "")
    except Exception as error:
        if not _REFUSED.search(str(error)):
            raise
        return ""


def hadoop_setting_reader(spark: Any) -> Callable[[str], str]:
    """Return a function that gives a Hadoop setting of the session, or "" if it is not set."""
    try:
        settings = spark._jsparkSession.sessionState().newHadoopConf()
    except Exception:  # noqa: BLE001 (Connect has no JVM, and some platforms restrict calls to it)
        return partial(_ask_for_hadoop_setting, spark)

    def read_setting(name: str) -> str:
        """The value may be a secret."""
        with without_jvm_logs():
            return str(settings.get(name) or "")

    return read_setting


def _ask_for_hadoop_setting(spark: Any, name: str) -> str:
    value = session_setting(spark, name) or session_setting(spark, f"spark.hadoop.{name}")
    if value or not re.fullmatch(r"fs\.defaultFS|(dfs|hadoop|fs\.s3a)\.[\w.-]+", name):
        return value
    # Only SET shows what the server's own files say, such as core-site.xml. It hides secrets.
    try:
        value = str(spark.sql(f"SET `{name}`").collect()[0].value)
    except Exception as error:
        if not _REFUSED.search(str(error)):
            raise
    return "" if value == "<undefined>" or value.endswith("(redacted)") else value


def find_working_folder(spark: Any) -> str:
    """Return the folder in which Spark's relative paths begin. `os.chdir` does not change it."""
    with suppress(Exception):  # Some platforms allow neither way.
        if not is_connect(spark):
            return str(spark._jvm.java.lang.System.getProperty("user.dir"))
        return str(
            spark.sql("SELECT reflect('java.lang.System', 'getProperty', 'user.dir')").first()[0]
        )
    return os.getcwd()


def session_zone(spark: Any) -> str | None:
    """Return the time zone of a session, or None without one."""
    return None if spark is None else str(spark.conf.get("spark.sql.session.timeZone"))
