"""KafkaInput: topics, each record read once, by exact ranges of offsets."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any

from connectors.kafka import decode
from connectors.kafka.client import Client, Connection
from connectors.kafka.decode import Decoded
from connectors.kafka.errors import NothingMatches, TransactionOpen
from connectors.kafka.offsets import (
    Look,
    Offsets,
    OpenTransaction,
    Position,
    count_named,
    lost_before_planning,
    lost_before_starting,
    plan_ranges,
    position_from_json,
    position_text,
    position_to_json,
    ranges_of,
    records_text,
    seek_position,
    to_part,
    with_new_partitions,
    without_named,
)
from connectors.kafka.read import Reading, check_options
from connectors.kafka.settings import (
    BYTES,
    MAX_REJECTS,
    Settings,
    checked_decoding,
    checked_settings,
    first_position,
    milliseconds,
)
from windowlog.contracts import Input
from windowlog.errors import BadArgument, warn
from windowlog.values import Bounds, Json, Plan, Seek, Skip
from windowlog.wiring import InputIdentity

if TYPE_CHECKING:
    from pyspark.sql.types import StructType

    from connectors.kafka.offsets import OffsetRange
    from windowlog.contracts import Frame, InputContext

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# What a run is warned of, and goes on.


class Remarks:
    """Of one open input, `name`: each is made once."""

    def __init__(self, settings: Settings, name: str) -> None:
        self._settings = settings
        self._name = name
        self._reported: set[tuple[str, int, int]] = set()
        self._nothing_told = False

    def transactions(self, open_ones: Iterable[OpenTransaction]) -> None:
        """Those that have been open for long."""
        for one in open_ones:
            key = one.topic, one.partition, one.first
            age_s = time.time() - one.last_ms / 1000
            if age_s >= self._settings.stall_timeout_s and key not in self._reported:
                self._reported.add(key)
                text = one.told(self._name)
                logger.warning(text)
                warn(TransactionOpen(text))

    def nothing_matches(self, position: Position, look: Look) -> None:
        """A pattern that was mistyped looks like topics in which nothing is new."""
        pattern = self._settings.pattern
        if pattern is None or position.topics or look.topics or self._nothing_told:
            return
        self._nothing_told = True
        text = (
            f"Input {self._name}: no topic at {self._settings.where} matches"
            f" pattern={pattern.pattern!r} yet. If one should, correct the pattern:"
            " it must match the whole topic name."
        )
        logger.warning(text)
        warn(NothingMatches(text))


# ----------------------------------------------------------------------------
# KafkaInput: topics, each record read once, by exact ranges of offsets.

# A loss counts once a second look says the same: a broker may answer from old knowledge.
SECOND_LOOK_S = 0.2


class KafkaInput(Input):
    """Read Kafka topics, each record exactly once.

    A window is a set of offset ranges that are logged before they are read. A replay reads the same
    offsets of the same topics, and only committed records. If records are deleted before they are
    read, the run stops with an error that says how many. Only a compacted topic may return fewer
    rows in a replay. The columns are those of Spark's Kafka source, including `headers`.
    See docs/kafka.md.

    Args:
        bootstrap_servers: "HOST:PORT", several separated by commas, or a list.
        topics: A topic name or a list of names. Pass either this or `pattern`.
        pattern: A regular expression that matches whole topic names. Topics that appear later are
            read from their earliest offset.
        start: Where the first window starts: "earliest" (default), "latest", a datetime with a time
            zone, {topic: {partition: offset}}, or "group" for the offsets of `group_id`.
        fallback: Where a partition starts if `start` has no offset for it: "earliest" (default) or
            "latest".
        stop_at: A datetime or {topic: {partition: offset}} before which reading stops.
            Default: no end.
        max_records_per_window: The most offsets in a window, shared among the partitions in
            proportion to their lag. Default: 1,000,000.
        group_id: A consumer group to which the position is committed, for lag monitoring. Recovery
            never reads it. Default: no group.
        reader: "driver" or "executors" (where kafka-python runs), "spark" (Spark's Kafka source,
            which must be on the class path), or "auto" (default) to choose by window size.
        stall_timeout_s: Seconds without an answer or progress before a call fails. Default: 60.
        client: Options for kafka-python, such as security_protocol, sasl_* and ssl_*.
        key: "bytes" (default) or "utf8".
        value: "bytes" (default), "utf8", or "json" for a struct of `schema`. JSON is decoded
            strictly: a value that does not fit is never coerced or replaced by null.
        schema: A StructType or DDL string. Required with value="json".
        on_bad_record: What happens to a record that cannot be decoded. "fail" (default) stops the
            window; "set_aside" passes it to the transform in a second frame, NAME_rejects.
        max_rejects: The most records that one window may set aside. Default: 100.

    Raises:
        BadArgument: An argument is invalid. The constructor does not contact the brokers.

    Example:
        >>> orders = KafkaInput(
        ...     "broker:9092", ["orders"], value="json", schema="id bigint, price decimal(10,2)"
        ... )
        >>> orders.identity().place
        'topic orders'
    """

    def __init__(
        self,
        bootstrap_servers: str | Sequence[str],
        topics: str | Sequence[str] | None = None,
        *,
        pattern: str | None = None,
        start: str | datetime | Offsets = "earliest",
        fallback: str = "earliest",
        stop_at: datetime | Offsets | None = None,
        max_records_per_window: int = 1_000_000,
        group_id: str | None = None,
        reader: str = "auto",
        stall_timeout_s: float = 60,
        client: Mapping[str, Any] | None = None,
        key: str = BYTES,
        value: str = BYTES,
        schema: StructType | str | None = None,
        on_bad_record: str = "fail",
        max_rejects: int = MAX_REJECTS,
    ) -> None:
        self._settings = checked_settings(
            bootstrap_servers=bootstrap_servers,
            topics=topics,
            pattern=pattern,
            start=start,
            fallback=fallback,
            stop_at=stop_at,
            max_records_per_window=max_records_per_window,
            group_id=group_id,
            reader=reader,
            stall_timeout_s=stall_timeout_s,
            client=client,
            decoding=checked_decoding(key, value, schema, on_bad_record, max_rejects),
        )
        check_options(self._settings)
        self.sets_aside = self._settings.decoding.sets_aside
        self._context: InputContext | None = None
        self._forget()

    def _forget(self) -> None:
        self._told: int | None = None
        self._aside = 0
        self._ranges: list[OffsetRange] = []
        self._position: Position | None = None
        self._remarks = Remarks(self._settings, self._name)
        self._decoded = Decoded(self._settings.decoding)
        self._connection = Connection(self._settings, self._name)
        self._client = Client(self._connection)

    @property
    def _name(self) -> str:
        return self._context.name if self._context is not None else "(not open)"

    def identity(self) -> InputIdentity:
        """The topics. The brokers' addresses may change: a cluster is known by its id, which is in
        the position, like the topics' ids."""
        return InputIdentity("kafka", self._settings.place)

    def clashes(self, other: object) -> str | None:
        """What must be different if both are to be inputs of one pipeline, in words."""
        return self._settings.clash(other._settings) if isinstance(other, KafkaInput) else None

    def standing(self, position: Json) -> str:
        """A position in few words, for `show`."""
        return position_text(position_from_json(position))

    def open(self, context: InputContext) -> None:
        """Connects to nothing yet."""
        if self._settings.reader in ("executors", "spark") and context.spark is None:
            allowed = "This pipeline runs without Spark. Pass reader='driver' or reader='auto'"
            raise BadArgument(argument="reader", value=self._settings.reader, allowed=allowed)
        self._context = context
        self._forget()

    def bounds(self) -> Bounds:
        """All partitions with their offsets. Warns of transactions that have been open for long."""
        look = self._client.look()
        self._remarks.transactions(self._client.open_transactions(look))
        stop = self._settings.stop_at
        if isinstance(stop, datetime):
            stop = self._client.offsets_at(milliseconds(stop), look)
        return Bounds(look.until(stop) if stop is not None else look)

    def waiting(self, bounds: Bounds) -> list[str]:
        """Nothing: a record that is not committed is not there yet."""
        return []

    def plan(self, after: Json, bounds: Bounds) -> Plan:
        """The next ranges. Raises TopicMissing, TopicRecreated, OffsetsLost, OffsetsTruncated,
        ClusterChanged."""
        look = bounds.detail
        assert isinstance(look, Look), "bounds come from bounds()"
        position = self._checked(after, look)
        self._position = position
        self._remarks.nothing_matches(position, look)
        pieces, end = plan_ranges(position, look, self._settings.max_records_per_window)
        size = sum(piece.length for piece in pieces)
        if not pieces:
            return Plan((), after if after is not None else position_to_json(position), records=0)
        return Plan(tuple(map(to_part, pieces)), position_to_json(end), records=size)

    def _first(self, look: Look) -> Position:
        start = self._settings.start
        asked: Offsets = {}
        if isinstance(start, datetime):
            asked = self._client.offsets_at(milliseconds(start), look)
        elif start == "group":
            assert self._settings.group_id is not None, "checked on construction"
            asked = self._client.group_offsets(self._settings.group_id, look)
        return first_position(self._settings, look, asked)

    def _checked(self, after: Json, look: Look) -> Position:
        """Where the next window starts, if nothing of it is lost."""
        first = after is None
        check = lost_before_starting if first else lost_before_planning
        for last in (False, True):
            # A first position of a look that was wrong would lack a topic, and so start it at its
            # beginning later, whatever `start` says.
            position = self._first(look) if first else position_from_json(after)
            rest = self._topics(position), self._name, self._settings.where
            error = check(position, look, *rest)
            if error is None:
                break
            if last:
                raise error
            logger.debug("input %s: checking again before raising %s", self._name, error.code)
            time.sleep(SECOND_LOOK_S)
            look = self._client.look()
        return position

    def _topics(self, position: Position) -> list[str]:
        """The topics that must be there: those named, or those read before by pattern."""
        pattern = self._settings.pattern
        if pattern is None:
            return list(self._settings.topics)
        return [name for name in position.topics if pattern.fullmatch(name)]

    def read(self, plan: Plan, skips: Sequence[Skip]) -> Frame:
        """The records. SourceChanged if some are gone, ReadStalled if they do not come, BadRecord
        if one cannot be decoded and is not set aside; of what tasks read, once it is used."""
        return self.read_aside(plan, skips)[0]

    def read_aside(self, plan: Plan, skips: Sequence[Skip]) -> tuple[Frame, Frame]:
        """The records, and those that cannot be decoded: as they are in the topic, with a reason.
        Of one reading: what tasks have read is kept by Spark until the next one, `committed` or
        `close`."""
        spark = self._context.spark if self._context is not None else None
        rows = self._reading(plan, skips).rows(spark)
        return self._decoded.frames(rows, spark, self._name, self._window_in_flight())

    def explain(self, error: Exception) -> Exception | None:
        """BadRecord, HeaderUnreadable, RecordsDamaged, CodecMissing, if a task failed for it."""
        place = self._name, self._window_in_flight()
        return decode.explain_read_error(error, *place, self._settings.reads, self._ranges)

    def verify(self, plan: Plan, skips: Sequence[Skip]) -> None:
        """Are the topics those that were planned? SourceChanged names the part and the command that
        skips it. A read by itself fails for what is gone, so that is not looked for again.
        TooManySetAside, where tasks have read: what they set aside is counted here."""
        self._reading(plan, skips).verify()
        self._aside = self._decoded.counted(self._name, self._window_in_flight())
        if self._aside:
            message = "input %s: records set aside in window %s: %d"
            logger.warning(message, self._name, self._window_in_flight(), self._aside)

    def set_aside_count(self) -> int:
        """How many records of the window that was verified last are set aside."""
        return self._aside

    def _reading(self, plan: Plan, skips: Sequence[Skip]) -> Reading:
        self._ranges = self._pieces(plan, skips)
        return Reading(self._connection, self._ranges, self._window_in_flight())

    def _pieces(self, plan: Plan, skips: Sequence[Skip]) -> list[OffsetRange]:
        skipped = [skip.part for skip in skips if skip.input == self._name]
        return without_named(ranges_of(plan.parts), skipped)

    def _window_in_flight(self) -> str:
        """The one after the newest that was told. Only for messages."""
        return str(self._told + 1) if self._told is not None else "1"

    def committed(self, windows: Sequence[tuple[int, Plan]]) -> None:
        """Take the position, and commit it for the group. BrokerUnavailable, AccessDenied,
        GroupTaken: the window is held all the same."""
        self._decoded.let_go()
        for window_id, plan in windows:
            self._told = max(window_id, self._told or 0)
            if window_id == self._told and plan.end is not None:
                self._position = position_from_json(plan.end)
        if self._settings.group_id is not None and self._position is not None:
            offsets = {
                name: dict(enumerate(topic.offsets))
                for name, topic in self._position.topics.items()
                if name in self._topics(self._position)
            }
            self._client.commit(self._settings.group_id, offsets)

    def folded(self) -> int | None:
        """The newest window that was told: an offset is all there is to know."""
        return self._told

    def lag(self) -> dict[str, int]:
        """How many records each partition, "TOPIC:NUMBER", is behind what could be read now: at
        most, as offsets count them. Asks the brokers; for listeners, and between windows."""
        look = self._client.look()
        here = with_new_partitions(
            self._position if self._position is not None else self._first(look), look
        )
        return {
            f"{name}:{number}": max(0, partition.stable - here.topics[name].offsets[number])
            for name, number, partition in look.partitions()
        }

    def piece(self, plan: Plan, name: str) -> str | None:
        """How much of a plan a skip of `name` gives up, in words; None if that is no part or piece
        of one. A piece is TOPIC:PARTITION@START-END, or TOPIC for all of its parts."""
        count = count_named(ranges_of(plan.parts), name)
        return records_text(count) if count else None

    def seek(self, to: str, after: Json) -> Seek:
        """ "beginning", "end", TOPIC@beginning, TOPIC@end, TOPIC@gone (of one that was deleted), or
        TOPIC:PARTITION@OFFSET (@beginning, @end); several that name a topic, with commas."""
        look = self._client.look()
        position = position_from_json(after) if after is not None else self._first(look)
        return seek_position(to, position, look)

    def close(self) -> None:
        """Let go of the connections. The instance may be opened again."""
        self._decoded.let_go()
        self._connection.drop()
        self._context = None
