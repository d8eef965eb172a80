"""Notice new records at once, by keeping a fetch waiting at each broker.

The answer only wakes the run, which then plans and reads as after any other pause. The fetches use
kafka-python's internal event loop, because its consumer would need a thread of ours, and would
download and unpack every record. If they fail for any reason, the run polls.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from typing import Any

from ..cluster.client import READ_COMMITTED, Connection
from ..cluster.offsets import Offsets, Snapshot
from ..cluster.security import is_login_refused

logger = logging.getLogger("connectors.kafka.reading.watching")

# A fetch is renewed after this long, and only then includes new partitions.
WAIT_MS = 5_000
# The run polls for this long after a failure, so that a lasting one does not load the brokers.
POLL_AFTER_FAILURE_S = 5.0
# Later versions of the request have topic ids instead of names.
_FETCH_VERSION_MAX = 12


class Watcher:
    """Reports records beyond a snapshot.

    It needs a connection of its own, because a broker answers a connection's requests in order.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._ends: dict[int, dict[str, dict[int, int]]] = {}
        self._waiting_at: set[int] = set()
        self._failed_s: float | None = None
        self._is_refused = False

    def watch(self, snapshot: Snapshot, wake: Callable[[], None]) -> bool:
        """Have `wake` called once a partition grows. Return False if the run must poll instead."""
        if self._failed_s is not None:
            if self._is_refused or time.monotonic() - self._failed_s < POLL_AFTER_FAILURE_S:
                return False
            self.close()
        self._ends = _ends_by_leader(snapshot)
        try:
            # A fetch that still waits is still right: its partitions have not grown.
            for leader in self._ends.keys() - self._waiting_at.copy():
                admin = self._connection.admin
                admin._manager.run(_connect, admin, leader)
                self._waiting_at.add(leader)
                admin._manager.call_soon(self._wait, admin, leader, wake)
        except Exception as error:  # noqa: BLE001 (the next poll reports an outage)
            self._failed(error)
        return bool(snapshot.topics) and self._failed_s is None

    async def _wait(self, admin: Any, leader: int, wake: Callable[[], None]) -> None:
        """Fetch until the broker has something. Runs in the client's I/O thread."""
        try:
            wait_ms = int(min(WAIT_MS, admin.config["request_timeout_ms"] / 2))
            while ends := self._ends.get(leader):
                if _has_records(await admin._manager.send(_request(ends, wait_ms), leader)):
                    break
        except Exception as error:  # noqa: BLE001 (the next poll reports an outage or a loss)
            self._failed(error)
        self._waiting_at.discard(leader)
        wake()

    def _failed(self, error: Exception) -> None:
        self._failed_s = time.monotonic()
        # Polls may go on for days, over a connection that is older than a change of the password.
        self._is_refused = is_login_refused(error)
        logger.debug("input %s: the wait for records ended: %r", self._connection.name, error)

    def close(self) -> None:
        """Abandon the fetches. The next `watch` connects again."""
        self._ends = {}
        self._connection.drop()
        self._waiting_at.clear()
        self._failed_s = None


async def _connect(admin: Any, leader: int) -> None:
    """Wait for the connection, because a client that is closed while connecting leaks a socket."""
    await admin._manager.get_connection(leader)


def _ends_by_leader(snapshot: Snapshot) -> dict[int, dict[str, dict[int, int]]]:
    """Return the ends of the partitions that have not reached `stop_at`."""
    found: dict[int, dict[str, dict[int, int]]] = {}
    for topic, number, partition in snapshot.partitions():
        if partition.cap is None or partition.stable < partition.cap:
            found.setdefault(partition.leader, {}).setdefault(topic, {})[number] = partition.stable
    return found


def _request(ends: Offsets, wait_ms: int) -> Any:
    """Ask for one byte, to which a broker answers with a single batch."""
    from kafka.protocol.consumer import FetchRequest

    topic, partition = FetchRequest.FetchTopic, FetchRequest.FetchTopic.FetchPartition
    topics = [
        topic(
            topic=name,
            partitions=[
                partition(partition=number, fetch_offset=end, partition_max_bytes=1)
                for number, end in offsets.items()
            ],
        )
        for name, offsets in ends.items()
    ]
    return FetchRequest(
        topics=topics,
        max_wait_ms=wait_ms,
        min_bytes=1,
        max_bytes=1,
        isolation_level=READ_COMMITTED,
        max_version=_FETCH_VERSION_MAX,
    )


def _has_records(response: Any) -> bool:
    """Raise the response's error, or tell whether it has a record or a transaction marker."""
    from kafka.errors import for_code

    partitions = [one for topic in response.responses for one in topic.partitions]
    for one in (response, *partitions):
        if one.error_code:
            raise for_code(one.error_code)
    return any(one.records for one in partitions)
