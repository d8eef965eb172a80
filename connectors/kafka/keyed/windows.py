"""Plans and reads the windows of a KafkaInput with `primary_key` or `by_topic`.

A position has the state of each topic's frame. Only the topics with records in a window are looked
at, unless the pipeline needs every frame.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.compute as arrow

from connectors.decoding.messages import SHOWN
from connectors.decoding.reasons import Flaw
from connectors.kafka.cluster.client import Connection
from connectors.kafka.cluster.offsets import OffsetRange, Position, Snapshot
from connectors.kafka.cluster.ranges import Chunks
from connectors.kafka.cluster.settings import REJECTS
from connectors.kafka.errors import DeleteFound
from connectors.kafka.keyed.frame import KeyedFrame, TopicFrame, frame_state_at
from connectors.kafka.keyed.settings import APPLY, IGNORE, Keyed
from connectors.kafka.reading.columns import State
from connectors.kafka.reading.decode import REJECTS_WITH_FLAW
from connectors.kafka.reading.decoded import InOrder
from connectors.kafka.reading.failures import first_bad_record, too_many_rejects
from connectors.kafka.reading.readers import Reading
from connectors.tasks import Handover, as_dataframe
from windowlog.caller import words
from windowlog.errors import KitError
from windowlog.spark.versions import spark_schema
from windowlog.words import Fix

if TYPE_CHECKING:
    from windowlog.contracts import Frame, InputContext

# The key of a position that has the state of each topic's frame.
_FRAMES = "frames"
_APPLYING = Fix("delete such rows", {"deletes": APPLY})
_IGNORING = Fix("keep such rows", {"deletes": IGNORE})


def frames_at(position: Any) -> State:
    """Return all that a position says of the frames, which a reset keeps."""
    own = {_FRAMES: position[_FRAMES]} if _FRAMES in (position or {}) else {}
    return frame_state_at(position) | own


class TopicWindows:
    """One run's windows. A frame is known by its topic, or by None if all topics share it.

    Attributes:
        reject_count: How many records the last read has set aside.
        ignored_count: How many deletes it has ignored.
    """

    def __init__(self, connection: Connection, context: InputContext, keyed: Keyed | None) -> None:
        self._connection = connection
        self._settings = settings = connection.settings
        self._context = context
        self._keyed = keyed
        self._needed: Sequence[str | None] = [None]
        if settings.by_topic:
            self._needed = settings.topics if context.needs_idle_frames else ()
        self._frames: dict[str | None, TopicFrame] = {}
        self._active: list[TopicFrame] = []
        self._handovers: dict[int, Handover] = {}
        # The ranges that planning has fetched whole, and their records.
        self._fetched: tuple[set[OffsetRange], pyarrow.Table] | None = None
        self.reject_count = self.ignored_count = 0

    @property
    def has_schemas(self) -> bool:
        """Whether the values of all frames of the last read have declared their own types."""
        return all(frame.columns.has_schemas for frame in self._active)

    def _frame(self, topic: str | None) -> TopicFrame:
        if topic not in self._frames:
            given = self._connection, self._context, topic
            self._frames[topic] = (
                KeyedFrame(*given, self._keyed) if self._keyed else TopicFrame(*given)
            )
        return self._frames[topic]

    def _state(self, position: Any, topic: str | None) -> State | None:
        if position is None:
            return None
        return frame_state_at(position) if topic is None else position.get(_FRAMES, {}).get(topic)

    def _by_frame(self, pieces: Sequence[OffsetRange]) -> dict[str | None, list[OffsetRange]]:
        found: dict[str | None, list[OffsetRange]] = {topic: [] for topic in self._needed}
        for piece in pieces:
            found.setdefault(piece.topic if self._settings.by_topic else None, []).append(piece)
        return found

    def _records(self, pieces: Sequence[OffsetRange], window_id: str) -> Chunks:
        fetched = None
        if self._fetched is not None and pieces and self._fetched[0].issuperset(pieces):
            fetched = self._fetched[1]
            if self._settings.by_topic:
                fetched = fetched.filter(arrow.equal(fetched["topic"], pieces[0].topic))
        return Reading(self._connection, pieces, window_id, None, fetched).batches()

    # ------------------------------------------------------------------------
    # Planning

    def plan(
        self,
        after: Any,
        pieces: Sequence[OffsetRange],
        snapshot: Snapshot,
        fetched: pyarrow.Table | None,
    ) -> tuple[list[OffsetRange], State]:
        """Return the ranges of the frames whose columns are known, and the frames' states."""
        self.release()
        self._fetched = None if fetched is None else (set(pieces), fetched)
        ready: list[OffsetRange] = []
        states: dict[Any, State] = {}
        logged = frames_at(after)
        # An empty topic that the others must wait for is found before their records are fetched.
        for topic, own in sorted(self._by_frame(pieces).items(), key=lambda pair: bool(pair[1])):
            frame, before = self._frame(topic), self._state(after, topic)
            if own or before is None or not frame.knows(before):
                self._active.append(frame)
                state = frame.plan(before, own, snapshot, partial(self._records, own, "1"))
                if state is not None:
                    states[topic] = state
                    ready += own
                elif topic in self._needed:
                    return [], logged
        if not self._settings.by_topic:
            return ready, logged | states.get(None, {})
        return ready, logged | {_FRAMES: logged.get(_FRAMES, {}) | states}

    def knows_columns(self, end: Any) -> bool:
        """Tell whether a position has the columns of the frames that every window must have."""
        return all(self._frame(topic).knows(self._state(end, topic)) for topic in self._needed)

    # ------------------------------------------------------------------------
    # Reading

    def frames(
        self, end: Any, pieces: Sequence[OffsetRange], window_id: str
    ) -> tuple[dict[Any, Frame], Frame]:
        """Return the frames and the rejects. Raises BadRecord, DeleteFound or TooManySetAside."""
        rejects, tables = InOrder(pieces, REJECTS_WITH_FLAW), {}
        self._handovers.clear()
        self.ignored_count = 0
        for topic, own in self._by_frame(pieces).items():
            frame, records = self._frame(topic), partial(self._records, own, window_id)
            self._active.append(frame)
            tables[topic] = frame.read(self._state(end, topic) or {}, own, records, rejects)
            frame.columns.report(window_id)
            self.ignored_count += frame.ignored_count
        bad, decoding = rejects.table(), self._settings.decoding
        self.reject_count = len(bad)
        if len(bad) > (decoding.max_rejects if decoding.sets_aside else 0):
            raise self._refusal(bad, window_id)
        bad = bad.select(REJECTS.names)
        frames = {topic: self._for_spark(rows) for topic, rows in tables.items()}
        return frames, self._for_spark(bad) if decoding.sets_aside else bad

    def _for_spark(self, rows: pyarrow.Table) -> Frame:
        if (spark := self._context.spark) is None:
            return rows
        frame = as_dataframe(spark, rows, spark_schema(rows.schema))
        return self._handovers.setdefault(id(frame), Handover()).keep(frame, rows)

    def _refusal(self, bad: pyarrow.Table, window_id: str) -> KitError:
        name, decoding = self._connection.name, self._settings.decoding
        first, *_ = shown = bad[:SHOWN].to_pylist()
        is_unasked = self._keyed is not None and first["flaw"] in (
            Flaw.NULL_VALUE,
            Flaw.DELETED_FLAG,
        )
        if is_unasked:
            is_flagged, ways = first["flaw"] == Flaw.DELETED_FLAG, (_APPLYING, _IGNORING)
            return DeleteFound(
                input=name,
                **{part: first[part] for part in ("topic", "partition", "offset")},
                finding="has true in __deleted" if is_flagged else "is a tombstone",
                window_id=window_id,
                choices=[(f"Pass {words().passing(fix)} to {fix.why}", "") for fix in ways],
            ).fixed_by(*ways)
        if decoding.sets_aside:
            return too_many_rejects(len(bad), shown, decoding.max_rejects, name, window_id)
        error = first_bad_record(bad, name, window_id)
        is_tombstone = self._keyed is not None and first["value"] is None
        return error.fixed_by(*error.fixes, *[_IGNORING] * is_tombstone)

    def take_rows(self, frame: Frame) -> pyarrow.Table | None:
        """Hand over and forget the rows that this DataFrame was made from."""
        return self._handovers.pop(id(frame), Handover()).take(frame)

    def release(self) -> None:
        """Forget the last window's rows."""
        self._fetched = None
        self._handovers.clear()
        while self._active:
            self._active.pop().columns.release()


def without_waiting(
    end: Position, planned: Sequence[OffsetRange], ready: Sequence[OffsetRange]
) -> Position:
    """Move a position back to the start of those planned ranges that are not ready."""
    topics = dict(end.topics)
    for piece in set(planned) - set(ready):
        offsets = list(topics[piece.topic].offsets)
        offsets[piece.partition] = min(offsets[piece.partition], piece.start)
        topics[piece.topic] = replace(topics[piece.topic], offsets=tuple(offsets))
    return replace(end, topics=topics)
