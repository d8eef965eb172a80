"""Why a micro-batch is refused: one class for each condition, with its message and choices.

A sink takes batch n only if its ledger is at batch n-1 of the same query, with the digest that the
checkpoint has for n-1, or at the last batch that the stream was given. It skips a batch that it
holds with the same digest. Users import the classes from `windowed.errors`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from windowlog.errors import KitError

if TYPE_CHECKING:
    from windowed.jobs.checkpoint import Batch
    from windowlog.values import Json
    from windowlog.wiring import Held, SinkIdentity

# The key in a ledger's positions. No input of a Pipeline can have this name.
STREAM = "spark-stream"
# Enough hexadecimal digits that two digests or confirmations never agree by chance.
SHOWN_DIGITS = 8


def position(batch_id: int, *, written: bool) -> Json:
    """Return what a ledger stores about a batch. `written` says that the target must exist."""
    return {"batch": batch_id, "written": written}


@dataclass(frozen=True)
class Standing:
    """One sink's ledger entry beside the running batch."""

    batch: Batch
    sink: str
    identity: SinkIdentity
    held: Held | None
    target_exists: bool

    def _stored(self, key: str) -> Json:
        stored = self.held.positions.get(STREAM) if self.held else None
        return stored.get(key) if isinstance(stored, dict) else None

    @property
    def batch_id(self) -> int | None:
        """The ledger's batch: -1 before the first, and None if no stream made the entry."""
        found = self._stored("batch")
        return found if isinstance(found, int) else None

    @property
    def written(self) -> bool:
        """Whether the sink itself wrote the ledger's batch, or the last one that it was given."""
        return bool(self._stored("written"))

    @property
    def holds_as_empty(self) -> bool:
        """Whether the user's function has ended the running batch without writing to the sink."""
        return self.holds and bool(self._stored("empty"))

    @property
    def is_unused(self) -> bool:
        """Whether there is no entry, or only that of a query whose first batch never committed."""
        return self.held is None or (self.batch_id, self.held.window_id) == (-1, 0)

    @property
    def holds(self) -> bool:
        """Whether the sink holds the running batch."""
        return self._is_at(self.batch.id, self.batch.digest)

    @property
    def is_next(self) -> bool:
        """Whether the running batch is the first that the stream was given after the sink's."""
        earlier = [*self.batch.follows.items(), self.batch.attempted]
        return any(self._is_at(*one) for one in earlier if one)

    def _is_at(self, batch_id: int, digest: str) -> bool:
        held, wanted = self.held, (self.batch.query_id, batch_id, digest)
        return held is not None and (held.log_id, self.batch_id, held.digest) == wanted

    def refusal(self) -> type[BatchRefused] | None:
        """Return the first refusal that applies."""
        if self.is_unused and self.batch.id == 0:
            return None
        return next((kind for kind in _ORDER if kind.condition(self)), None)

    def __str__(self) -> str:
        held = self.held
        if held is None:
            return f"{self.sink} ({self.identity.target}) has no ledger entry"
        sink = f"{self.sink} ({held.identity.target}, {held.identity.mode})"
        if self.batch_id is None:
            return f"{sink} is at window {held.window_id} of a Pipeline or a batch job"
        if self.batch_id < 0:
            return f"{sink} is before batch 0 of query {held.log_id}"
        digest = held.digest[:SHOWN_DIGITS]
        return f"{sink} is at batch {self.batch_id} of query {held.log_id}, digest {digest}"


def confirmation(refused: Sequence[Standing]) -> str:
    """Return the `adopt=` that overrides exactly these refusals, and so no later one."""
    batch = refused[0].batch
    facts = [batch.query_id, batch.digest]
    for one in refused:
        run_id = one.held.run_id if one.held else ""
        facts += [str(one), run_id, one.identity.target, one.identity.mode]
    return f"{batch.id}:{hashlib.sha256(repr(facts).encode()).hexdigest()[:SHOWN_DIGITS]}"


def refusal_error(name: str, refused: Sequence[Standing]) -> BatchRefused:
    """Build one error for all refused sinks. A conflict goes before a missing entry."""
    first = min(refused, key=lambda one: one.held is None)
    batch, kind = first.batch, first.refusal()
    assert kind is not None
    digests = f"digest {batch.digest[:SHOWN_DIGITS]}"
    if batch.id:
        digests += f" (batch {batch.id - 1}: {batch.previous[:SHOWN_DIGITS]})"
    running = f"batch {batch.id} of query {batch.query_id}"
    positions = [
        f"The checkpoint {batch.checkpoint} is at {running}, {digests}.",
        *(f"Sink {one}." for one in refused),
    ]
    remedies = kind.remedies(first, f'adopt="{confirmation(refused)}"')
    return kind(
        choices=[(text, "") for text in (remedies if batch.is_lasting else [_SET_CHECKPOINT])],
        name=name,
        sink=first.sink,
        batch_id=batch.id,
        positions=" ".join(positions),
        configured=f"{first.identity.target} ({first.identity.mode})",
    )


class BatchRefused(KitError):
    """Stream {name!r} cannot write batch {batch_id}. {positions} Nothing was written."""

    code = "WD23"

    @staticmethod
    def condition(standing: Standing) -> bool:
        """Tell whether this refusal applies, given that no earlier one does."""
        return False

    @staticmethod
    def remedies(standing: Standing, adopt: str) -> Iterator[str]:
        """Yield the user's choices. `adopt` is the argument that overrides this refusal."""
        return iter(())


class NotAdopted(BatchRefused):
    """Stream {name!r} has run before, but not with exactly_once and sink {sink}. {positions} Spark
    will not deliver the earlier batches again. Nothing was written."""

    code = "WD24"

    @staticmethod
    def condition(standing: Standing) -> bool:
        """The sink has no ledger entry."""
        return standing.held is None

    @staticmethod
    def remedies(standing: Standing, adopt: str) -> Iterator[str]:
        """Take the query over before or after this batch."""
        number, time = standing.batch.id, f"{standing.batch.planned_at:%Y-%m-%d %H:%M:%S} UTC"
        yield (
            f"To write from batch {number} on, pass adopt={number} to exactly_once. Spark planned"
            f" this batch at {time}. If the old code was still running then, it may have written"
            " part of it: delete those rows first, unless the mode is upsert"
        )
        yield f'If the old code wrote all of batch {number}, pass adopt="after {number}"'
        yield "If the stream's name, the sink's name or its location changed by mistake, undo that"


class OtherQuery(BatchRefused):
    """Stream {name!r} cannot write to sink {sink}, because another job has written to it under this
    name. A query whose checkpoint was deleted or replaced counts as another. {positions} Nothing
    was written."""

    code = "WD25"

    @staticmethod
    def condition(standing: Standing) -> bool:
        """The ledger has another query's id."""
        return standing.held is not None and standing.held.log_id != standing.batch.query_id

    @staticmethod
    def remedies(standing: Standing, adopt: str) -> Iterator[str]:
        """Go back to the old query, separate the two, or replace the old one."""
        yield "To continue the old query, restore its checkpoint and set checkpointLocation to it"
        yield (
            "If these are two jobs, give each its own name, and each FileSink its own folder. Names"
            " count for a whole Kafka cluster, unless each KafkaSink has its own ledger_prefix="
        )
        yield f"If this query replaces the old one, pass {adopt} to exactly_once. {_AGAIN}"


class CheckpointBehind(BatchRefused):
    """The checkpoint of stream {name!r} is older than sink {sink}, as after a restore of the
    checkpoint. {positions} Nothing was written."""

    code = "WD26"

    @staticmethod
    def condition(standing: Standing) -> bool:
        """The ledger is at a later batch."""
        return standing.batch_id is not None and standing.batch_id > standing.batch.id

    @staticmethod
    def remedies(standing: Standing, adopt: str) -> Iterator[str]:
        """Bring both to the same batch, or accept duplicates."""
        yield f"Restore the checkpoint as it was after batch {standing.batch_id}"
        yield f"Or restore the sink and its ledger as they were before batch {standing.batch.id}"
        yield f"To continue from this checkpoint, pass {adopt} to exactly_once. {_AGAIN}"


class BatchesMissing(BatchRefused):
    """Sink {sink} of stream {name!r} lacks batches that Spark will not deliver again. It was
    restored from a backup, or the query ran without it. {positions} Nothing was written."""

    code = "WD27"

    @staticmethod
    def condition(standing: Standing) -> bool:
        """The ledger is before the previous batch, and early returns do not explain that."""
        at = standing.batch_id
        return at is not None and at < min(standing.batch.follows) and not standing.is_next

    @staticmethod
    def remedies(standing: Standing, adopt: str) -> Iterator[str]:
        """Bring both to the same batch, or accept the gap."""
        assert standing.batch_id is not None
        first, last = standing.batch_id + 1, standing.batch.id - 1
        gap = f"batch {first}" if first == last else f"batches {first} to {last}"
        yield f"Restore the sink and its ledger as they were after batch {last}"
        yield f"Or restore the checkpoint as it was before batch {first}"
        yield (
            f"To continue without the rows of {gap}, pass {adopt} to exactly_once. If you have your"
            " own function, wrap it in around(), so that the sinks learn of every batch"
        )


class BatchDiffers(BatchRefused):
    """The checkpoint of stream {name!r} and sink {sink} have different batches under one id. Spark
    plans batches anew after a checkpoint was restored or copied. {positions} Nothing was written.
    """

    code = "WD28"

    @staticmethod
    def condition(standing: Standing) -> bool:
        """The ledger's batch id fits, but its digest does not."""
        return not (standing.holds or standing.is_next)

    @staticmethod
    def remedies(standing: Standing, adopt: str) -> Iterator[str]:
        """Find the right checkpoint, or accept the difference."""
        yield f"Restore the checkpoint from which the sink got batch {standing.batch_id}"
        yield (
            f"To continue from this checkpoint, pass {adopt} to exactly_once. {_AGAIN}, and rows"
            f" before batch {standing.batch.id} that it lacks stay missing"
        )


class SinkChanged(BatchRefused):
    """Sink {sink} of stream {name!r} has a new target or mode: {configured}. {positions} Nothing
    was written."""

    code = "WD29"

    @staticmethod
    def condition(standing: Standing) -> bool:
        """The ledger has another target or mode."""
        return standing.held is not None and standing.held.identity != standing.identity

    @staticmethod
    def remedies(standing: Standing, adopt: str) -> Iterator[str]:
        """Undo the change or accept it."""
        yield "Change the target and mode back"
        yield f"To continue with the new ones, pass {adopt} to exactly_once. No rows are moved"


class TargetMissing(BatchRefused):
    """The target of sink {sink} of stream {name!r} no longer exists. {positions} Nothing was
    written."""

    code = "WD30"

    @staticmethod
    def condition(standing: Standing) -> bool:
        """The sink wrote to a target that is gone."""
        return standing.written and not standing.target_exists

    @staticmethod
    def remedies(standing: Standing, adopt: str) -> Iterator[str]:
        """Restore the target or fill a new one."""
        yield f"Restore {standing.identity.target} as it was after batch {standing.batch_id}"
        yield f"To continue without the earlier rows, pass {adopt} to exactly_once"


# A value for `adopt=` names the query's id, which the next start would not have.
_SET_CHECKPOINT = (
    "This query has no lasting checkpoint, so each start counts as another query. Set its option"
    " checkpointLocation and start it again. That start lists the ways to continue"
)
_AGAIN = "Rows that the sink already has are written again if the query reads them again"
_ORDER = (
    NotAdopted,
    OtherQuery,
    CheckpointBehind,
    BatchesMissing,
    BatchDiffers,
    SinkChanged,
    TargetMissing,
)
