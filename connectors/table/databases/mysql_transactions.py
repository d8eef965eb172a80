"""Lists the writing transactions of MySQL and MariaDB, which needs the right PROCESS.

The server answers from a cache that all sessions share, and renews that cache only after 0.1 s
without a read. An old list would lack a writer, so each list must prove its age. The statement that
reads the list contains the server's time and runs in a transaction. A list that shows such a
statement, from this input or from another one, was therefore made after that time.
"""

from __future__ import annotations

import random
import re
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any

import sqlalchemy as sql

from windowed_base.retries.waiting import pause

from .parts.clock import Transactions

# A statement already has its NOW() while it searches for rows or waits for a lock. trx_started is
# in the zone of the server's machine. Other statements are not selected, since they may be binary.
_LIST = """SELECT 'windowed asked at {now_us}' AS mark, trx_mysql_thread_id AS connection_id,
    UNIX_TIMESTAMP(CONVERT_TZ(trx_started, 'SYSTEM', '+00:00')) AS started_s,
    trx_rows_modified > 0 OR trx_lock_structs > 0 AND trx_query IS NOT NULL AS is_writing,
    IF(LOCATE('windowed asked at', LEFT(trx_query, 200)), LEFT(trx_query, 200), '') AS statement
    FROM information_schema.innodb_trx"""
_MARK = re.compile(r"SELECT 'windowed asked at (\d+)' AS mark")
# The inputs of one pipeline share a list for this long, or else each would pause for its own.
_AGE_MAX_S = 1.0
# The pauses grow and vary, so that many jobs together leave the server a gap of 0.1 s.
_PAUSES_S = (0.0, 0.105, 0.2, 0.4, 0.8, 1.6)
# A statement takes its NOW() a moment before InnoDB begins its transaction.
_START_MARGIN_S = 1


def list_writers(connection: sql.Connection, seen_s: float) -> Transactions | None:
    """Return a list from after the monotonic time `seen_s`, or None if the cache stays older."""
    age_s = min(time.monotonic() - seen_s, _AGE_MAX_S)
    needed_us = _read_clock_us(connection) - age_s * 1e6
    for pause_s in _PAUSES_S:
        pause(pause_s * random.uniform(1.0, 1.3))
        connection.exec_driver_sql("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        rows = connection.exec_driver_sql(_LIST.format(now_us=_read_clock_us(connection))).all()
        connection.rollback()
        marks = (_MARK.search(row.statement) for row in rows)
        if any(int(mark[1]) >= needed_us for mark in marks if mark):
            return _describe_writers(rows)
    return None


def _read_clock_us(connection: sql.Connection) -> int:
    return int(connection.exec_driver_sql("SELECT UNIX_TIMESTAMP(NOW(6)) * 1000000").scalar_one())


def _describe_writers(rows: Sequence[Any]) -> Transactions:
    found = Transactions()
    for row in rows:
        if not row.is_writing:
            continue
        # trx_id changes at a transaction's first write.
        key = f"{row.connection_id} {row.started_s}"
        if row.connection_id:
            found.running[key] = f"the open transaction of connection {row.connection_id}"
            found.began[key] = datetime.fromtimestamp(int(row.started_s) - _START_MARGIN_S, UTC)
        else:
            # After a restart of the server, its trx_started is the time of that restart.
            found.prepared[key] = "a transaction without a connection (see XA RECOVER)"
    return found
