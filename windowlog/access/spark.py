"""Python data sources for a Spark session, and calls to its JVM that are not logged."""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from weakref import WeakKeyDictionary

# ----------------------------------------------------------------------------
# Calls to Spark's JVM that Py4J does not log: at DEBUG it shows each of them whole, with options
# and with code that is sent to tasks.

_LOGGERS = ("py4j.clientserver", "py4j.java_gateway")


@contextmanager
def without_jvm_logs() -> Iterator[None]:
    """While it lasts, what this thread says to the JVM, and hears, is in no log."""
    thread = threading.get_ident()

    def of_others(record: logging.LogRecord) -> bool:
        """What another thread says stays."""
        return record.thread != thread

    loggers = [logging.getLogger(name) for name in _LOGGERS]
    for logger in loggers:
        logger.addFilter(of_others)
    try:
        yield
    finally:
        for logger in loggers:
            logger.removeFilter(of_others)


# ----------------------------------------------------------------------------
# Python data sources of ours, made known to a Spark session.

# What Spark says of a name that is taken.
_TAKEN = "DATA_SOURCE_ALREADY_EXISTS"
# Session -> names of sources -> the names that it knows them by.
_registered: WeakKeyDictionary[Any, dict[str, str]] = WeakKeyDictionary()


def register_data_source(spark: Any, source: Any) -> str:
    """Let a session know a data source, once. The name to load it by: `source.format_name`, which
    its `name()` gives, or another one.

    A session that came from another one's `newSession` refuses the names that the other one knows,
    and finds nothing under them (Spark 4.2)."""
    known = _registered.setdefault(spark, {})
    kind, number = source, 1
    while source.format_name not in known:
        try:
            # How its tasks log in goes with its code.
            with without_jvm_logs():
                spark.dataSource.register(kind)
            known[source.format_name] = kind.format_name
        except Exception as error:
            if _TAKEN not in str(error):
                raise
            number += 1
            members = {"format_name": f"{source.format_name}_{number}"}
            kind = type(source.__name__, (source,), members)
    return known[source.format_name]
