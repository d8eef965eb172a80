"""RabbitInput, which records a queue's messages before it acknowledges them."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from connectors.decoding.messages import (
    BYTES,
    JSON,
    MAX_BYTES_PER_WINDOW,
    MAX_REJECTS,
    UTF8,
    checked_json_options,
    checked_value_decoding,
)
from connectors.rabbit.consumer import Consumer, checked_queue
from connectors.rabbit.decode import PART, Decoder, message_number
from connectors.rabbit.errors import IdMissing
from connectors.rabbit.memory import RESET, IdMemory
from connectors.rabbit.messages import RECORDED, IdRule, Message, NoId, as_table
from connectors.rabbit.seen import SeenIds, id_hash
from windowlog.arguments import (
    check_choice,
    check_count,
    check_number,
    check_window_records,
    known_arguments,
)
from windowlog.contracts import Input
from windowlog.errors import BadArgument
from windowlog.retry import Backoff
from windowlog.values import Bounds, Json, Lag, Part, Plan, Seek, Skip
from windowlog.wiring import InputIdentity

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql.types import StructType

    from windowlog.contracts import Frame, InputContext

logger = logging.getLogger(__name__)

# AMQP has 16 bits for the prefetch count.
PREFETCH_MAX = 65_535
_WINDOW_RECORDS = 10_000
_KEEP_IDS_MAX = 50_000_000
# Arrow has 31 bits for the offsets of a column's values.
_BYTES_MAX = 2**30


@dataclass
class _Backlog:
    """The bounds: the messages of one connection up to number `last`."""

    consumer: Consumer
    last: int


@dataclass
class _Offer:
    """The new messages among a connection's unsettled ones up to number `last`."""

    consumer: Consumer
    last: int
    messages: list[Message] = field(default_factory=list)
    ids: list[str | NoId] = field(default_factory=list)
    hashes: list[bytes] = field(default_factory=list)
    bytes: int = 0
    part: Part | None = None


@known_arguments
class RabbitInput(Input):
    """Reads a classic or quorum queue of RabbitMQ, so that each message takes effect once.

    Messages are recorded in the window log, and acknowledged when every sink holds their window. A
    replay reads the recording. A message whose id was seen before is acknowledged and dropped.
    docs/rabbitmq.md describes the columns, and how long ids are kept.

    Args:
        url: amqp://USER:PASSWORD@HOST:PORT/VHOST or amqps://…, with any of pika's URL options.
        queue: The name of an existing queue.
        id: What identifies a message: "message_id" (the default), "correlation_id",
            "headers.NAME", "value.FIELD" of a JSON body, "value" for the whole body, or a function
            that takes a `connectors.rabbit.Message`.
        keep_ids: How many of the newest ids are kept. Default: 1,000,000.
        max_records_per_window: The most messages in a window, up to 65,535. The driver holds up to
            twice as many. Default: 10,000.
        max_bytes_per_window: The bytes of bodies at which a window ends. Default: 256 MiB.
        stall_timeout_s: Seconds without an answer before a request fails. Default: 60.
        value: How bodies are decoded: "bytes" (the default), "utf8" or "json".
        schema: For "json", DDL, a StructType or a pyarrow.Schema.
        on_bad_record: "fail" (the default), or "set_aside" to pass messages that have no id or
            cannot be decoded to the transform as NAME_rejects.
        max_rejects: The most messages that one window may set aside. Default: 100.
        unwrap: The key or dotted path of the JSON object that `schema` describes.
        epoch_unit: The unit of JSON timestamps sent as numbers: "s", "ms", "us" or "ns".
        time_zone: The zone of JSON timestamps sent without one.
        truncate_nanos: Drop a JSON timestamp's digits below microseconds. Default: False.
        options: "epochUnit", "timeZone" and "truncateNanos", as FileInput spells these arguments.
        max_rows_per_window: Another name for `max_records_per_window`.

    Raises:
        BadArgument: An argument is invalid. The broker is not contacted.

    Example:
        >>> RabbitInput("amqps://rabbit.example.com/shop", queue="orders").identity().place
        'queue orders of virtual host shop'
    """

    remembers = True
    is_recorded = True
    is_consumed = True

    def __init__(
        self,
        url: str,
        queue: str,
        *,
        id: str | Callable[[Message], object] = "message_id",  # noqa: A002 (the column's name)
        keep_ids: int = 1_000_000,
        max_records_per_window: int | None = None,
        max_bytes_per_window: int = MAX_BYTES_PER_WINDOW,
        stall_timeout_s: float = 60,
        value: str = BYTES,
        schema: StructType | pyarrow.Schema | str | None = None,
        on_bad_record: str = "fail",
        max_rejects: int = MAX_REJECTS,
        unwrap: str | None = None,
        epoch_unit: str | None = None,
        time_zone: str | None = None,
        truncate_nanos: bool | None = None,
        options: Mapping[str, Any] | None = None,
        max_rows_per_window: int | None = None,
    ) -> None:
        self._queue = checked_queue(url, queue)
        self._keep_ids = check_count("keep_ids", keep_ids, _KEEP_IDS_MAX)
        limits = max_records_per_window, max_rows_per_window
        self._max_records = check_window_records(*limits, _WINDOW_RECORDS, PREFETCH_MAX)
        self._max_bytes = check_count("max_bytes_per_window", max_bytes_per_window, _BYTES_MAX)
        # The next window's messages arrive while this one is written.
        self._prefetch = min(2 * self._max_records, PREFETCH_MAX)
        self._timeout_s = check_number("stall_timeout_s", stall_timeout_s, 1.0, 3600.0)
        check_choice("value", value, (BYTES, UTF8, JSON))
        times = {"epoch_unit": epoch_unit, "time_zone": time_zone, "truncate_nanos": truncate_nanos}
        json = checked_json_options(value, (JSON,), unwrap, options, **times)
        self._decoding = checked_value_decoding(value, schema, on_bad_record, max_rejects, json)
        self.sets_aside = self._decoding.sets_aside
        self._id_of = IdRule(id, json.unwrap)
        self._consumer: Consumer | None = None
        self._memory: IdMemory | None = None
        self._offer: _Offer | None = None

    def identity(self) -> InputIdentity:
        """Identify the input by its queue and virtual host. The broker's address may change."""
        return InputIdentity("rabbitmq", self._queue.place)

    def clashes(self, other: object) -> str | None:
        """Refuse another input on the same queue, because each would get only some messages."""
        if isinstance(other, RabbitInput):
            ours, theirs = self._queue, other._queue
            if (ours.address, ours.place) == (theirs.address, theirs.place):
                return f"Both read {ours.place}. Use one input, or bind a queue for each"
        return None

    def standing(self, position: Json) -> str:
        """Describe a position briefly, for `show`."""
        count = _count(position)
        return f"{count:,} message{'' if count == 1 else 's'} read"

    def open(self, context: InputContext) -> None:
        """Begin a run. It connects and loads its ids on first use, so a replay needs neither."""
        self._context = context
        self._decoder = Decoder(self._decoding, context.name)
        self._last_committed = 0
        self._memory = self._offer = None

    def bounds(self) -> Bounds:
        """Count the messages in the queue, without consuming any."""
        if self._consumer is not None and self._consumer.failure is not None:
            logger.warning("reconnecting after this error: %s", self._consumer.failure)
            self._disconnect()
        if self._consumer is None:
            timeout_s = Backoff(self._timeout_s).timeout_s or self._timeout_s
            self._consumer = Consumer(self._queue, self._context.name, self._prefetch, timeout_s)
        return Bounds(_Backlog(self._consumer, self._consumer.last_number()))

    def waiting(self, bounds: Bounds) -> list[str]:
        """Return nothing, because every message in a queue is ready."""
        return []

    def watch(self, wake: Callable[[], None]) -> bool:
        """Report the next message that arrives, and a lost connection."""
        if self._consumer is not None:
            self._consumer.watch(wake)
        return self._consumer is not None

    def lag_behind(self, after: Json, bounds: Bounds) -> Lag:
        """Return how many messages are left, including duplicates."""
        backlog = _backlog(bounds)
        return Lag(records=max(0, backlog.last - backlog.consumer.settled))

    def plan(self, after: Json, bounds: Bounds) -> Plan:
        """Receive and record the next new messages. They stay unacknowledged.

        Raises IdMissing if the next message has no id and is not to be set aside.
        """
        self._memory = self._memory or IdMemory(self._context, self._keep_ids)
        backlog = _backlog(bounds)
        if backlog.consumer is not self._consumer or backlog.consumer.failure is not None:
            # A new connection numbers the messages afresh, including those that come again.
            fresh = _backlog(self.bounds())
            backlog.consumer, backlog.last = fresh.consumer, fresh.last
        self._offer = offer = self._next_offer(backlog, self._memory.seen)
        if offer is None:
            return Plan((), after if after is not None else {"messages": 0}, records=0)
        rows = self._context.recorder.record(as_table(offer.messages, offer.ids))
        detail = {"rows": rows, "connection": offer.consumer.token, "prefetch": self._prefetch}
        offer.part, count = Part(PART, detail), len(offer.messages)
        return Plan((offer.part,), {"messages": _count(after) + count}, offer.bytes, count)

    def _next_offer(self, backlog: _Backlog, seen: SeenIds) -> _Offer | None:
        consumer, in_run = backlog.consumer, self._context.in_run
        if not in_run:  # Without acknowledgements, the broker sends no more than this.
            backlog.last = min(backlog.last, self._prefetch)
        while consumer.settled < backlog.last:
            last = min(backlog.last, consumer.settled + self._max_records)
            messages = consumer.receive(last)
            if not messages:
                backlog.last = consumer.settled
                break
            offer = self._without_duplicates(consumer, messages, seen)
            if dropped := offer.last - consumer.settled - len(offer.messages):
                logger.info("input %s dropped duplicates: %d", self._context.name, dropped)
            if offer.messages:
                self._limit_missing_ids(offer)
                return offer
            # All their originals are in logged windows, so no window is needed for these.
            consumer.settle(offer.last, acknowledge=in_run)
        return None

    def _without_duplicates(
        self, consumer: Consumer, messages: Sequence[Message], seen: SeenIds
    ) -> _Offer:
        offer, taken = _Offer(consumer, consumer.settled), set()
        for message in messages:
            found: str | NoId
            try:
                found = self._id_of(message)
                hashed = id_hash(found, b"")
                is_new = hashed not in seen and hashed not in taken
            except NoId as why:
                if not self.sets_aside:
                    if offer.last > consumer.settled:
                        break  # The messages before it are committed first.
                    raise self._id_missing(message, why) from why.__cause__
                found, hashed = why, id_hash(None, message.body)
                is_new = not (message.redelivered and hashed in seen)
            offer.last += 1
            if is_new:
                taken.add(hashed)
                offer.messages.append(message)
                offer.ids.append(found)
                offer.hashes.append(hashed)
                offer.bytes += len(message.body)
                if offer.bytes >= self._max_bytes:
                    break
        return offer

    def _limit_missing_ids(self, offer: _Offer) -> None:
        """Refuse before the window is logged, after which a corrected `id=` would come too late."""
        pairs = zip(offer.messages, offer.ids, strict=True)
        missing = [(message, why) for message, why in pairs if isinstance(why, NoId)]
        if len(missing) > self._decoding.max_rejects:
            raise self._id_missing(*missing[0], count=len(missing))

    def _id_missing(self, message: Message, why: NoId, count: int = 1) -> IdMissing:
        name = self._context.name
        other_id = (
            "Pass id= to say what identifies a message, such as id='value.order_id' for a field of"
            " a JSON body, id='headers.event_id', or id='value' if equal bodies are duplicates"
        )
        aside = f"Set on_bad_record='set_aside' to receive such messages in {name}_rejects"
        if self.sets_aside:
            aside = f"If {count:,} such messages in a window are expected, raise max_rejects="
        return IdMissing(
            input=name,
            place=self._queue.place,
            routing_key=message.routing_key,
            size=len(message.body),
            reason=str(why),
            choices=[(other_id, ""), (aside, "")],
        )

    def read(self, plan: Plan, skips: Sequence[Skip]) -> Frame:
        """Decode the recorded messages. Raises BadMessage if one is bad and not set aside."""
        return self._decoder.frame(self._context.spark, self._tables(plan, skips)[0])

    def read_aside(self, plan: Plan, skips: Sequence[Skip]) -> tuple[Frame, Frame]:
        """Return the decoded messages, and the bad ones unchanged with a reason."""
        rows, rejects = self._tables(plan, skips)
        spark = self._context.spark
        return self._decoder.frame(spark, rows), self._decoder.frame(spark, rejects)

    def _tables(self, plan: Plan, skips: Sequence[Skip]) -> tuple[pyarrow.Table, pyarrow.Table]:
        skipped = [skip.part for skip in skips if skip.input == self._context.name]
        if plan.empty or PART in skipped:
            recorded = RECORDED.empty_table()
        else:
            recorded = self._context.recorder.rows(plan.parts[0].detail["rows"])
        return self._decoder.tables(recorded, skipped, self._last_committed + 1)

    def verify(self, plan: Plan, skips: Sequence[Skip]) -> None:
        """Do nothing, because a recording cannot change."""

    def record_count(self) -> int:
        """Return how many messages the last window had, without duplicates and skipped ones."""
        return self._decoder.counts[0]

    def set_aside_count(self) -> int:
        """Return how many messages the last window set aside."""
        return self._decoder.counts[1]

    def piece(self, plan: Plan, name: str) -> str | None:
        """Describe a skip of messages@N, the window's Nth message, or of the whole part."""
        number, count = message_number(name), plan.records or 0
        if name == PART and count > 1:
            return f"{count:,} messages"
        return "1 message" if (1 if name == PART else number or count + 1) <= count else None

    def committed(self, windows: Sequence[tuple[int, Plan]]) -> None:
        """Remember the windows' ids, and acknowledge the messages that this run received.

        The broker delivers those of a replayed window again, and they are dropped as duplicates.
        """
        for window_id, plan in windows:
            self._last_committed = max(window_id, self._last_committed)
            offer, hashes = self._offer, None
            if offer is not None and offer.part in plan.parts:
                offer.consumer.settle(offer.last, acknowledge=True)
                self._offer, hashes = None, offer.hashes
            if self._memory is not None:
                self._memory.add(window_id, plan, hashes)
                self._memory.save_if_due()

    def folded(self) -> int | None:
        """Return the newest window whose ids are saved."""
        return self._memory.saved if self._memory is not None else None

    def seek(self, to: str, after: Json) -> Seek:
        """Accept only "beginning", which continues with the messages that the queue has now."""
        if to != "beginning":
            allowed = (
                "A queue has no positions. Pass 'beginning' to continue with the messages that it"
                " has now. To pass over them, purge the queue"
            )
            raise BadArgument(argument="to", value=to, allowed=allowed)
        note = "Acknowledged messages cannot be read again. The ids that are still known are kept."
        return Seek({"messages": _count(after), RESET: True}, None, 0, (note,))

    def close(self) -> None:
        """Disconnect and save the ids. The broker requeues all unacknowledged messages."""
        memory, self._memory, self._offer = self._memory, None, None
        self._disconnect()
        if memory is not None:
            memory.save()

    def _disconnect(self) -> None:
        consumer, self._consumer = self._consumer, None
        if consumer is not None:
            consumer.close()


def _backlog(bounds: Bounds) -> _Backlog:
    assert isinstance(bounds.detail, _Backlog), "bounds come from bounds()"
    return bounds.detail


def _count(position: Any) -> int:
    return 0 if position is None else int(position["messages"])
