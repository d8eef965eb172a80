"""Commits a window's records, group offsets and ledger entry in one Kafka transaction.

Kafka cannot compare and set. But only the newest producer of a transactional id can commit, so the
entry that is read after `fence` stays the newest for as long as that producer works.

A new driver fences at once, because the open transaction may be that of a killed one. A driver that
was fenced waits for the other's transaction, or the two would abort each other for ever.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from windowed_base.contracts import SinkContext
from windowed_base.messages.caller import sink_phrase, words
from windowed_base.messages.errors import CommitUnknown, Fenced, KitError, tell
from windowed_base.model.wiring import Held
from windowed_base.retries.waiting import pause, waiting_for

from ..cluster.offsets import Offsets
from .ledger import KEY, Entry, Ledger, OpenTransaction
from .producers import Producer, ProducerError, Record, Tuning

logger = logging.getLogger("connectors.kafka.writing.transaction")

# Between its fence and its first record, the other driver only reads the ledger.
_BEGIN_S = 5.0
_POLL_S = 0.25


@dataclass(frozen=True, slots=True)
class Move:
    """One transaction. It applies only to a ledger entry that satisfies `follows`."""

    follows: Callable[[Held | None], bool]
    entry: Entry
    tuning: Tuning
    pieces: Iterable[Iterable[Record]] = ()
    groups: Mapping[str, Offsets] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Defeat:
    """When another driver fenced this one, by `time.monotonic`, and what the ledger held."""

    at_s: float
    held: Held | None


@dataclass(slots=True)
class Memory:
    """What a sink remembers from one attempt to the next, even if it is closed in between.

    Attributes:
        is_slow: Whether the short timeout was too short.
        defeat: Set while the fenced sink has no new producer, so no open transaction is its own.
    """

    is_slow: bool = False
    defeat: Defeat | None = None


class Transactions:
    """The transactions of one open sink.

    Attributes:
        failure: Why the outcome of a commit is unknown, if it is.
    """

    def __init__(
        self,
        context: SinkContext,
        ledger: Ledger,
        create: Callable[[Tuning], Producer],
        memory: Memory,
    ) -> None:
        self.failure: str | None = None
        self._context = context
        self._ledger = ledger
        self._create = create
        self._memory = memory
        self._producer: Producer | None = None
        # Valid while there is a producer.
        self._held: Held | None = None

    def commit(self, move: Move) -> None:
        """Commit, or raise Fenced, CommitUnknown, or the error that certainly prevented it."""
        sent = False
        try:
            producer = self._producer_for(move)
            producer.begin()
            producer.send([(self._ledger.name, move.entry.encode(), KEY, 0, None, None)])
            for piece in move.pieces:
                producer.send(piece)
            for group, offsets in move.groups.items():
                producer.send_offsets(group, offsets)
            sent = True
            producer.commit()
        except ProducerError as error:
            self.close()
            if error.kind == "fenced":
                self._memory.defeat = Defeat(time.monotonic(), self._held)
            found = self._outcome(move) if sent else self._read()
            if not (sent and found == move.entry.held):
                self._require(move, found)
                if error.kind == "fenced":
                    evidence = f"it has taken over the transactional id {self._ledger.name}"
                    raise Fenced(pipeline=self._context.pipeline, evidence=evidence) from None
                raise
        except BaseException:
            self.close()
            raise
        self._held = move.entry.held

    def _producer_for(self, move: Move) -> Producer:
        producer = self._producer
        if producer and producer.tuning == move.tuning and move.follows(self._held):
            return producer
        self.close()
        if self._memory.defeat is not None:
            self._wait_for_other_driver(move, self._memory.defeat)
        # A driver that is behind must not fence the one that is ahead.
        self._require(move, self._read())
        producer = self._fence(move.tuning)
        self._require(move, self._held)
        return producer

    def _wait_for_other_driver(self, move: Move, defeat: Defeat) -> None:
        """Wait until its transaction has ended or timed out. Raise Fenced if it has committed."""
        what = f"another driver's transaction {self._ledger.name}"
        # Counted from the first sight, because the brokers' clock may differ from ours.
        deadlines_s: dict[OpenTransaction, float] = {}
        with waiting_for(what, "it is still open") as wait:
            while True:
                found = self._read()
                self._require(move, found)
                transaction = self._ledger.open_transaction()
                if transaction is not None:
                    if not deadlines_s:
                        line = (
                            f"{sink_phrase(self._context.sink)}: waiting up to"
                            f" {transaction.timeout_s:g} s for {what}"
                        )
                        tell(line, logger, logging.WARNING)
                    deadline_s = time.monotonic() + transaction.timeout_s
                    deadline_s = deadlines_s.setdefault(transaction, deadline_s)
                elif deadlines_s or found != defeat.held:
                    return
                else:
                    deadline_s = defeat.at_s + _BEGIN_S
                if time.monotonic() >= deadline_s:
                    return
                wait.note_life()
                pause(_POLL_S)

    def _fence(self, tuning: Tuning) -> Producer:
        self._memory.defeat = None
        self._producer = self._create(tuning)
        self._producer.fence()
        self._held = self._read()
        return self._producer

    def _outcome(self, move: Move) -> Held | None:
        """Return the ledger after a commit that failed, once that commit can no longer arrive."""
        try:
            found = self._read()
            # After another driver's fence, the commit cannot arrive either.
            if move.follows(found) and self._memory.defeat is None:
                self._fence(move.tuning)
                return self._held
        except (KitError, ProducerError) as error:
            self.close()
            self.failure = str(error)
            window_id = move.entry.held.window_id
            raise CommitUnknown(
                sink=self._context.sink, window_id=window_id, reason=error
            ) from None
        return found

    def _read(self) -> Held | None:
        entry = self._ledger.read()
        return entry.held if entry else None

    def _require(self, move: Move, found: Held | None) -> None:
        if not move.follows(found):
            self.close()
            at = "has no entry"
            if found is not None:
                at = f"has moved to {words().numbered(found.window_id, self._context.sink)}"
            evidence = (
                f"the ledger of {sink_phrase(self._context.sink)} in topic {self._ledger.name} {at}"
            )
            raise Fenced(pipeline=self._context.pipeline, evidence=evidence) from None

    def close(self) -> None:
        """Discard the producer."""
        producer, self._producer = self._producer, None
        if producer is not None:
            producer.close()
