"""Commits a window's records, group offsets and ledger entry in one Kafka transaction.

Kafka cannot compare and set. But only the newest producer of a transactional id can commit, so the
entry that is read after `fence` stays the newest for as long as that producer works.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from connectors.kafka.cluster.offsets import Offsets
from connectors.kafka.writing.ledger import KEY, Entry, Ledger
from connectors.kafka.writing.producers import Producer, ProducerError, Record, Tuning
from windowed_base.contracts import SinkContext
from windowed_base.messages.caller import sink_phrase, words
from windowed_base.messages.errors import CommitUnknown, Fenced, KitError
from windowed_base.model.wiring import Held


@dataclass(frozen=True, slots=True)
class Move:
    """One transaction. It applies only to a ledger entry that satisfies `follows`."""

    follows: Callable[[Held | None], bool]
    entry: Entry
    tuning: Tuning
    pieces: Iterable[Iterable[Record]] = ()
    groups: Mapping[str, Offsets] = field(default_factory=dict)


class Transactions:
    """The transactions of one open sink.

    Attributes:
        failure: Why the outcome of a commit is unknown, if it is.
    """

    def __init__(
        self, context: SinkContext, ledger: Ledger, create: Callable[[Tuning], Producer]
    ) -> None:
        self.failure: str | None = None
        self._context = context
        self._ledger = ledger
        self._create = create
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
        except ProducerError:
            self.close()
            found = self._outcome(move) if sent else self._read()
            if not (sent and found == move.entry.held):
                self._require(move, found)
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
        # A driver that is behind must not fence the one that is ahead.
        self._require(move, self._read())
        producer = self._fence(move.tuning)
        self._require(move, self._held)
        return producer

    def _fence(self, tuning: Tuning) -> Producer:
        self._producer = self._create(tuning)
        self._producer.fence()
        self._held = self._read()
        return self._producer

    def _outcome(self, move: Move) -> Held | None:
        """Return the ledger after a commit that failed, once that commit can no longer arrive."""
        try:
            if move.follows(found := self._read()):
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
