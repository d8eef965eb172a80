"""Notices that compaction may have removed tombstones before they were read.

A tombstone stays for `delete.retention.ms` after it has removed its key's earlier records. So one
can be missed only if that time has passed since the previous window, and it then leaves a gap.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import cache

import pyarrow
import pyarrow.compute as arrow

from connectors.kafka.cluster.client import Client, Connection
from connectors.kafka.cluster.offsets import OffsetRange
from connectors.kafka.errors import DeletesExpired
from windowlog.errors import warn

# Kafka's default, for a user who may not see a topic's settings.
_RETENTION_MS = 86_400_000


def now_ms() -> int:
    """Return the driver's time."""
    return int(time.time() * 1000)


class Expiry:
    """Warns once for each topic."""

    def __init__(self, connection: Connection) -> None:
        self._name = connection.name
        self._config = cache(Client(connection).config)
        self._warned: set[str] = set()

    def check(self, pieces: Sequence[OffsetRange], places: pyarrow.Table, since_ms: int) -> None:
        """Look at a window's records. The previous window was planned at `since_ms`."""
        if len(places) == sum(piece.length for piece in pieces):
            return
        for topic in sorted({piece.topic for piece in pieces} - self._warned):
            config = self._config(topic)
            kept_ms = int(config.get("delete.retention.ms", _RETENTION_MS))
            limit_ms = now_ms() - kept_ms
            if "compact" not in config.get("cleanup.policy", "compact") or since_ms > limit_ms:
                continue
            if any(_has_old_gap(one, places, limit_ms) for one in pieces if one.topic == topic):
                text = (
                    f"Input {self._name}: compaction may have removed deletes of topic {topic}"
                    f" before they were read, since it keeps them for only {kept_ms / 3.6e6:g}"
                    " hours and the last read is longer ago. Their rows would stay in the target."
                    " To be sure, read the topic from its beginning into a new table. From now on,"
                    " run more often or raise the topic's delete.retention.ms."
                )
                warn(DeletesExpired(text))
                self._warned.add(topic)


def _has_old_gap(piece: OffsetRange, places: pyarrow.Table, limit_ms: int) -> bool:
    """Tell whether an offset lacks its record before the first one that is newer than the limit."""
    if not len(places):
        return True
    offset = arrow.field("offset")
    is_own = (arrow.field("topic") == piece.topic) & (arrow.field("partition") == piece.partition)
    own = places.filter(is_own & (offset >= piece.start) & (offset < piece.end))
    limit = pyarrow.scalar(limit_ms, pyarrow.timestamp("ms", "UTC"))
    first_new = arrow.min(own.filter(arrow.field("timestamp") > limit)["offset"]).as_py()
    end = piece.end if first_new is None else first_new
    return bool(len(own.filter(offset < end)) < end - piece.start)
