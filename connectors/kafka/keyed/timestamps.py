"""Ask the brokers for the timestamps by which a keyed input's windows are cut."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping, Sequence

from connectors.kafka.cluster.client import A_READ, Client, Connection
from connectors.kafka.cluster.columns import Columns
from connectors.kafka.cluster.fetch import Range, Stalled, Undecodable, fetch_ranges
from connectors.kafka.cluster.offsets import Snapshot
from connectors.kafka.keyed.cut import Place, Stamp, TimeCut
from windowed_base.messages.errors import tell

logger = logging.getLogger("connectors.kafka.cluster.timestamps")

# A fetch may bring thousands of records. So many of them save a bisection a few steps.
_STAMPS_MAX = 256
# Kafka's timestamps are signed 64-bit numbers.
_TIME_MS_MAX = 2**63 - 1


class _Unreadable(Exception):
    """Records are damaged or gone."""


def look_at_one_time(
    connection: Connection, client: Client, previous: Snapshot | None = None
) -> Snapshot:
    """Return `client.look()`, which for a keyed input ends at one time in all partitions."""
    first, settings = client.look(), connection.settings
    counts = [len(topic.partitions) for topic in first.topics.values()]
    together = max(counts, default=0) if settings.by_topic else sum(counts)
    # Ends that have not moved since the previous result were all there at one time.
    if not settings.cuts_by_time or together < 2 or first == previous:
        return first
    second = client.look_at(first.topics)
    return cut_by_time(connection, second, TimeCut.at_one_time, first)


def stopping_at(connection: Connection, snapshot: Snapshot, time_ms: int) -> Snapshot:
    """Return a copy of the snapshot in which reading stops before this time."""
    capped = snapshot.until(Client(connection).offsets_at(time_ms, snapshot))
    return cut_by_time(connection, capped, TimeCut.until, time_ms)


def cut_by_time(
    connection: Connection, snapshot: Snapshot, step: Callable[..., Snapshot], *arguments: object
) -> Snapshot:
    """Apply a method of TimeCut to the snapshot, if the input is keyed.

    Unreadable records leave it unchanged. The read reports them, and by then the window is
    logged, so they can be skipped.
    """
    settings = connection.settings
    if not settings.cuts_by_time:
        return snapshot
    cut = TimeCut(_Brokers(connection), settings.by_topic, int(time.time() * 1000))
    try:
        return step(cut, snapshot, *arguments)
    except _Unreadable as error:
        line = (
            f"input {connection.name}: some records cannot be read ({error}), so this window does"
            " not end at a common time. A key that is in two partitions may keep its older record."
        )
        tell(line, logger, logging.WARNING)
        return snapshot


class _Brokers:
    """The `Timestamps` of a cluster."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def first_at(self, times_ms: Mapping[Place, int]) -> Mapping[Place, int]:
        wanted = {place: min(time_ms, _TIME_MS_MAX) for place, time_ms in times_ms.items()}
        found = Client(self._connection).first_offsets(wanted)
        return {(topic, n): offset for topic, own in found.items() for n, offset in own.items()}

    def read(self, ranges: Sequence[Range], count: int) -> list[list[Stamp]]:
        from kafka import errors

        gone = errors.OffsetOutOfRangeError, errors.LogTruncationError

        def request() -> list[list[Stamp]]:
            try:
                return self._fetch(ranges, count)
            except Stalled:
                raise TimeoutError("no records arrived") from None
            except (Undecodable, errors.UnsupportedCodecError, *gone) as error:
                raise _Unreadable(error) from None

        return self._connection.call(A_READ, request)

    def _fetch(self, ranges: Sequence[Range], count: int) -> list[list[Stamp]]:
        found: list[list[Stamp]] = [[] for _ in ranges]
        consumer = self._connection.uncommitted_consumer
        timeout_s = self._connection.settings.stall_timeout_s
        for at, records in fetch_ranges(consumer, ranges, timeout_s, enough=count):
            for one in records:
                room = _STAMPS_MAX - len(found[at])
                if isinstance(one, Columns):
                    offsets, times = one.offsets[:room].to_pylist(), one.times[:room].to_pylist()
                    found[at] += zip(offsets, times, strict=True)
                elif room:
                    found[at].append((one.offset, one.timestamp or -1))
        return found
