"""Decides which columns each window of a topic has, and decodes its records with them.

What was not declared is part of the input's position. It therefore becomes durable with the plan,
and a replay has the same columns. Besides the schema ids of `avro_input`, such a state has:

    schema      The value's fields as DDL, if they come from JSON records.
    key_schema  The same for the key.
    new_copy    Present if this version began the log, for a pipeline without a transform.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Sequence
from contextlib import closing, nullcontext
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

import pyarrow

from connectors.decoding.connect import MessageDecoder, Watch
from connectors.decoding.connect_types import kind_of_schema, schema_below
from connectors.decoding.flattening import arrow_columns
from connectors.decoding.inference import FIELDS_MAX
from connectors.decoding.json_values import DELETED, JsonOptions, Note
from connectors.decoding.message_types import (
    MessageTypes,
    extended,
    kind_from_ddl,
    kind_to_ddl,
    with_json_marks,
)
from connectors.decoding.messages import AVRO, JSON, Parse, ValueWarnings
from connectors.decoding.reason_arrays import has_role
from connectors.decoding.reasons import Flaw, Reason
from connectors.decoding.shaping import Shape
from connectors.decoding.survey import OTHER, SEEN, fields_in
from connectors.kafka.cluster.client import Client, Connection
from connectors.kafka.cluster.offsets import OffsetRange, Snapshot
from connectors.kafka.cluster.ranges import BATCHES_HELD, Chunks
from connectors.kafka.cluster.settings import Decoding
from connectors.kafka.errors import (
    BadRecord,
    HeaderUnreadable,
    RecordsDamaged,
    TableUnknown,
)
from connectors.kafka.reading.avro_input import AVRO_STATE, AvroInput
from connectors.kafka.reading.decode import BatchDecoder, Parsed
from connectors.kafka.reading.field_reports import FieldReports
from connectors.kafka.reading.readers import Reading
from windowlog.access.threads import ThreadPool
from windowlog.errors import SourceChanged
from windowlog.ownership.guesses import refuse_unrelated_columns
from windowlog.rows.spill import Spill
from windowlog.wiring import TargetColumns
from windowlog.words import Fix

if TYPE_CHECKING:
    from connectors.kafka.reading.avro_values import Columns
    from windowlog.values import Json

_LOGGED = {"value": "schema", "key": "key_schema"}
_NEW_COPY = "new_copy"
# The first guess is made from this many records. The others are looked at only if they do not fit.
_SAMPLE_RECORDS = 1000
# After so many values that are no JSON objects, the rest of the topic is not searched.
_USELESS_MAX = 10_000
UNREADABLE = (BadRecord, HeaderUnreadable, RecordsDamaged, SourceChanged)

State = dict[str, Any]
Records = Callable[[], Chunks]


def state_at(position: Json) -> State:
    """Return what a position says of the columns, if it has them for all topics together."""
    found: Any = position or {}
    return {key: found[key] for key in (*_LOGGED.values(), _NEW_COPY, *AVRO_STATE) if key in found}


class _Kept(NamedTuple):
    """A window that was decoded for its plan."""

    state: State
    pieces: tuple[OffsetRange, ...]
    decoder: BatchDecoder
    batches: Spill


class TopicColumns:
    """One run's columns of a topic, or of all topics if they share a frame.

    Args:
        topic: The topic, if it has a frame of its own.
        target: As in `InputContext`.
        is_copy: As in `InputContext`.
        optional: Declared columns that the records' values need not have.
        reads_deleted: Whether the value always has the field DELETED. Where it is added for this,
            its metadata has "is_added".
    """

    def __init__(
        self,
        connection: Connection,
        decoding: Decoding,
        *,
        topic: str | None = None,
        target: Callable[[], TargetColumns] = TargetColumns,
        is_copy: bool = False,
        optional: Collection[str] = (),
        reads_deleted: bool = False,
    ) -> None:
        self._connection, self._decoding, self._topic = connection, decoding, topic
        self._ask_target, self._is_copy, self._reads_deleted = target, is_copy, reads_deleted
        settings = replace(connection.settings, decoding=decoding)
        settings = replace(settings, topics=(topic,), pattern=None) if topic else settings
        self._place = ", ".join(settings.topics) or str(
            settings.pattern and settings.pattern.pattern
        )
        self.avro = AvroInput(settings, connection.name) if decoding.registry else None
        self.avro_columns: dict[str, Columns] = {}
        self._warnings = ValueWarnings(decoding)
        self._reports = FieldReports(connection.name, topic, decoding, optional)
        # The roles whose types come from JSON records.
        self._learned = [
            role
            for role in decoding.roles(JSON)
            if decoding.kind(role) is None or (role == "value" and decoding.adds_columns)
        ]
        # Whether the values of the last planned window have declared their own types.
        self.has_schemas = False
        self._kept: _Kept | None = None
        # A logged state that lacked columns, and the one with which its window was read.
        self._replayed: tuple[State, State] | None = None
        # How far each partition is known to have no value.
        self._searched: dict[tuple[str, int], int] = {}
        # The last read's decoder until it is reported, and whether its window must have a match.
        self._unreported: BatchDecoder | None = None
        self._is_strict = False

    @cached_property
    def _target(self) -> TargetColumns:
        return self._ask_target()

    @property
    def _target_adds(self) -> bool:
        return self._target.adds or self._target.follows

    # ------------------------------------------------------------------------
    # Planning

    def plan(
        self, before: Json, pieces: Sequence[OffsetRange], snapshot: Snapshot, records: Records
    ) -> State | None:
        """Return the state to log with these ranges, or None if nothing gives the columns yet.

        Raises BadArgument, ColumnsUnknown or TableUnknown rather than return unusable columns.
        """
        self._kept = None
        state = state_at(before)
        if self._replayed is not None and self._replayed[0] == state:
            state = dict(self._replayed[1])
        if before is None and self._is_copy and self._decoding.roles(JSON, AVRO):
            state[_NEW_COPY] = True
        if self.avro is not None:
            if not self.avro.has_subjects(state) and not self._has_values(snapshot):
                self._reports.waiting("the registry has no schema for it, and it has no value")
                return None
            self._follow(state)
            widens = before is None and self._is_copy and self.avro.derives and self._target.follows
            state |= self.avro.pinned(state, widens=widens)
        if self._learned:
            learned = self._learn(state, pieces, snapshot, records, is_planning=True)
            if learned is None:
                self._reports.waiting("no record has a value to take them from")
                return None
            state = learned
        if self._decoding.flat is not None or self._decoding.shape:
            self.decoding_at(state)
        return state

    def knows(self, state: Json) -> bool:
        """Tell whether this state, or a position with it, gives the columns."""
        found = state_at(state)
        if self.avro is not None and not self.avro.is_pinned(found):
            return False
        return all(self._kind(role, found) is not None for role in self._learned)

    def _follow(self, state: State) -> None:
        if self.avro is not None and self.avro.derives and _NEW_COPY in state:
            self.avro.adds = self._decoding.adds_columns or self._target_adds

    def _kind(self, role: str, state: State) -> Any:
        given, ddl = self._decoding.kind(role), state.get(_LOGGED[role])
        if role not in self._learned or ddl is None:
            return given
        return extended(given, kind_from_ddl(ddl))

    def _learn(
        self,
        state: State,
        pieces: Sequence[OffsetRange],
        snapshot: Snapshot,
        records: Records,
        *,
        is_planning: bool = False,
    ) -> State | None:
        types = self._types(state)
        learner = _Learner(types, lambda kinds: self._decoder(state, kinds))
        try:
            if pieces:
                with closing(self._decoded(learner.take, records())) as steps:
                    any(learner.gives_up for _ in steps)
        except UNREADABLE:
            # The read reports such records. By then the window is logged, so they can be skipped.
            if learner.decoder is None:
                raise
            learner.kept = None
        if learner.decoder is None and not learner.gives_up:
            learner.kept = None
            with closing(self._anywhere(snapshot)) as batches:
                any(learner.begin(batch) or learner.gives_up for batch in batches)
        if learner.decoder is None:
            if learner.reason is not None and (learner.gives_up or not self._decoding.sets_aside):
                raise self._unknown(learner.reason)
            return None
        self.has_schemas = "value" in types and types["value"].has_schemas
        if is_planning and "value" in types and not self.has_schemas:
            self._refuse_if_unrelated(state, learner)
        found = state | {_LOGGED[role]: kind_to_ddl(kind) for role, kind in learner.kinds.items()}
        for role, kind in learner.kinds.items():
            self._reports.changed(role, self._kind(role, state), kind)
        if learner.kept is not None and pieces:
            self._kept = _Kept(found, tuple(pieces), learner.decoder, learner.kept)
        return found

    def _refuse_if_unrelated(self, state: State, learner: _Learner) -> None:
        """Compare the window's fields with the target's columns, if all of them are new."""
        decoding = self._decoding
        kind = learner.kinds["value"]
        known = fields_in(self._kind("value", state))
        fields = kind.get("fields", ()) if isinstance(kind, dict) else ()
        new = [field for field in fields if field["name"] not in known]
        if not new or decoding.shape.columns or not learner.seen.isdisjoint(known):
            return
        names = list(fields_in(decoding.shape.kind(kind | {"fields": new})))
        if decoding.flat is None:
            names.append("value")
        source = f"the next window of topic {self._place}"
        refuse_unrelated_columns(
            self._connection.name, source, names, self._ask_target(), str.lower
        )

    def _types(self, state: State) -> dict[str, MessageTypes]:
        decoding, found = self._decoding, {}
        for role in self._learned:
            is_key = role == "key"
            found[role] = MessageTypes(
                self._kind(role, state),
                decoding.kind(role),
                self._options(role),
                adds=decoding.adds_columns or self._target_adds,
                is_key=is_key,
                shape=Shape() if is_key else decoding.shape,
                target=TargetColumns() if is_key else self._target,
            )
        return found

    def _has_values(self, snapshot: Snapshot) -> bool:
        with closing(self._anywhere(snapshot)) as batches:
            return any(one["value"].null_count < len(one) for one in batches)

    def _anywhere(self, snapshot: Snapshot) -> Chunks:
        """Yield all of the topic's records, except the tombstones that earlier calls have met."""
        pieces = [
            OffsetRange(name, snapshot.topics[name].id, number, start, one.stable)
            for name, number, one in snapshot.partitions()
            if self._topic in (None, name)
            if (start := max(one.earliest, self._searched.get((name, number), 0))) < one.stable
        ]
        has_values = False
        with closing(Reading(self._connection, pieces, "1", None, None).batches()) as batches:
            for batch in batches:
                has_values |= batch["value"].null_count < len(batch)
                yield batch
        if not has_values:
            self._searched |= {(one.topic, one.partition): one.end for one in pieces}

    def _unknown(self, reason: str) -> Exception:
        error = TableUnknown(input=self._connection.name, topic=self._place, reason=reason)
        return error.fixed_by(Fix("keep each record whole, as text", {"format": "text"}))

    # ------------------------------------------------------------------------
    # Reading

    def for_replay(self, state: Json, pieces: Sequence[OffsetRange], records: Records) -> State:
        """Return a logged state with the columns that it lacks because the arguments changed."""
        logged = state_at(state)
        if all(_LOGGED[role] in logged for role in self._learned):
            return logged
        if self._replayed is None or self._replayed[0] != logged:
            found = self._learn(logged, pieces, Client(self._connection).look(), records)
            if found is None:
                raise self._unknown("no record has a value")
            self._replayed = logged, found
        return self._replayed[1]

    def decoding_at(self, state: Json) -> Decoding:
        """Fix a window's columns. Raises BadArgument if they do not suit the other arguments."""
        found = state_at(state)
        return self._with_kinds(found, {role: self._kind(role, found) for role in self._learned})

    def schema_at(self, state: Json) -> pyarrow.Schema:
        """Return the columns of the rows."""
        return arrow_columns(self.decoding_at(state).fields)

    def _with_kinds(self, state: State, kinds: dict[str, Any]) -> Decoding:
        kinds = {
            role: with_json_marks(one, self._decoding.kind(role)) for role, one in kinds.items()
        }
        if self.avro is not None:
            self._follow(state)
            self.avro_columns = self.avro.columns(state)
            kinds = kinds | {role: columns.kind for role, columns in self.avro_columns.items()}
        if len(fields_in(kinds.get("value"))) > FIELDS_MAX and "value" in self._learned:
            raise self._unknown(f"its records have over {FIELDS_MAX:,} keys, which seem to be data")
        value = kinds.get("value", self._decoding.schema)
        names = {name.lower() for name in fields_in(value)}
        if self._reads_deleted and names and DELETED not in names and "fields" in value:
            added = {"name": DELETED, "type": "string", "nullable": True}
            value = value | {"fields": [*value["fields"], added | {"metadata": {"is_added": True}}]}
            kinds = kinds | {"value": value}
            if "value" in self.avro_columns:
                self.avro_columns["value"] = replace(self.avro_columns["value"], kind=value)
        return self._decoding.with_kinds(kinds) if kinds else self._decoding

    def _options(self, role: str) -> JsonOptions:
        options = replace(self._decoding.json, keeps_digits=self._decoding.kind(role) is None)
        return replace(options, unwrap=()) if role == "key" else options

    def _must_match(self, state: State) -> bool:
        return _NEW_COPY in state and self._is_copy and not self._decoding.shape.columns

    def _decoder(
        self, state: State, kinds: dict[str, Any], *, in_tasks: bool = False
    ) -> BatchDecoder:
        decoding = self._with_kinds(state, kinds)
        watch = Watch(decoding.shape.sources, decoding.sets_aside and self._must_match(state))
        parsers: dict[str, Parse] = {
            role: MessageDecoder(
                decoding.kind(role),
                pairs=True,
                options=self._options(role),
                is_key=role == "key",
                is_inferred=role in self._learned,
                watch=watch if role == "value" else Watch() if role in self._learned else None,
            )
            for role in decoding.roles(JSON)
        }
        if self.avro is not None:
            for role, columns in self.avro_columns.items():
                parsers[role] = self.avro.decoder(role, columns, in_tasks=in_tasks)
        return BatchDecoder(decoding, parsers)

    def decoder(self, state: Json, *, in_tasks: bool = False) -> BatchDecoder:
        """Begin the read of a window, of which `report` then tells."""
        found = state_at(state)
        kinds = {role: self._kind(role, found) for role in self._learned}
        self._unreported = self._decoder(found, kinds, in_tasks=in_tasks)
        self._is_strict = self._must_match(found)
        return self._unreported

    def kept_bytes(self, state: Json, pieces: Sequence[OffsetRange]) -> int | None:
        """Return the size of the window if `read` needs no fetch for it."""
        kept = self._kept
        is_kept = kept and (kept.state, kept.pieces) == (state_at(state), tuple(pieces))
        return kept.batches.size_bytes if kept and is_kept else None

    def read(
        self, state: Json, pieces: Sequence[OffsetRange], records: Records
    ) -> Generator[Parsed, None, None]:
        """Yield each batch of a window. It is of one partition, and each partition is in order."""
        decoder = self.decoder(state)
        if self._kept is not None and self.kept_bytes(state, pieces) is not None:
            self._unreported = self._kept.decoder
            yield from map(Parsed.unpacked, self._kept.batches.tables())
        else:
            yield from self._decoded(decoder.parse, records())

    def _decoded(
        self, step: Callable[[pyarrow.RecordBatch], Any], batches: Chunks
    ) -> Generator[Any, None, None]:
        # Arrow parses JSON without Python's lock, so the next batches are fetched meanwhile. Avro
        # may wait for the registry, which Ctrl-C can interrupt only in the main thread.
        overlaps = self._decoding.roles(JSON) and self.avro is None
        with closing(batches), ThreadPool(1, "windowed-decode") as pool:
            if overlaps:
                yield from pool.map_ahead(step, batches, BATCHES_HELD)
                return
            for batch in batches:
                with self.avro.explaining() if self.avro else nullcontext():
                    found = step(batch)
                yield found

    def lacking_fields(self) -> set[str]:
        """Return the undeclared fields that a record's own schema lacked. It precedes `report`."""
        if (decoder := self._unreported) is None or self._decoding.schema is not None:
            return set()
        parser, keys = decoder.parsers["value"], self._decoding.json.unwrap
        if self.avro is not None and not isinstance(parser, MessageDecoder):
            return self.avro.lacking(self.avro_columns["value"], parser.notes) - {DELETED}
        assert isinstance(parser, MessageDecoder), "the value is JSON"
        names = {one["name"] for one in decoder.decoding.schema["fields"]} - {DELETED}
        found: set[str] = set()
        for schema in parser.schemas:
            inner = schema_below(schema, keys[1:] if keys[:1] == ("payload",) else keys)
            if (kind := inner and kind_of_schema(inner)) and "fields" in kind:
                found |= names - {one["name"] for one in kind["fields"]}
        return found

    def report(
        self, window_id: str, gathered: Collection[Note] = (), *, is_whole: bool = True
    ) -> None:
        """Tell of what the last read has noted. Raises NoRecordMatches.

        Args:
            window_id: For messages.
            gathered: The notes of tasks, each with its role in front.
            is_whole: False if only samples were decoded so far.
        """
        if (decoder := self._unreported) is None:
            return
        for role, parse in decoder.parsers.items():
            notes = parse.notes | {note[1:] for note in gathered if note[0] == role}
            if self.avro is not None and role in self.avro_columns:
                self.avro.report(role, self.avro_columns[role], notes)
            if role == "value":
                if self._is_strict and is_whole:
                    self._reports.need_match(decoder.decoding, notes, window_id)
                self._warnings.issue(self._connection.name, notes, decoder.decoding)
            if is_whole:
                self._reports.fields(role, decoder.decoding, notes)
        self._unreported = None

    def release(self) -> None:
        """Forget the window that was decoded for its plan."""
        self._kept = None


class _Learner:
    """Decodes a window's batches, and changes its types whenever a batch needs that.

    Attributes:
        kinds: The types so far.
        decoder: None until a record has given the types.
        kept: The decoded batches, or None if the types have changed since the first.
        reason: Why a record gave no types.
        seen: The outermost fields that the window's values have had.
    """

    def __init__(
        self, types: dict[str, MessageTypes], decoder_for: Callable[[dict[str, Any]], BatchDecoder]
    ) -> None:
        self._types, self._decoder_for = types, decoder_for
        self.kinds = {role: one.known for role, one in types.items()}
        self.decoder = decoder_for(self.kinds) if all(self.kinds.values()) else None
        self.kept: Spill | None = Spill()
        self.reason: str | None = None
        self._heeded: set[Note] = set()
        self._useless = 0
        self.seen: set[str] = set()

    @property
    def gives_up(self) -> bool:
        """Whether the topic plainly has another format."""
        return self.decoder is None and bool(self.reason) and self._useless >= _USELESS_MAX

    def begin(self, batch: pyarrow.RecordBatch) -> bool:
        """Guess the unknown types from a batch. Return whether there is a decoder now."""
        for role, types in self._types.items():
            records = batch[role].drop_null()
            for start in range(0, len(records), _SAMPLE_RECORDS):
                if types.kind() is None:
                    types.see(records.slice(start, _SAMPLE_RECORDS))
            if role == "value" and len(records) and types.kind() is None:
                self._useless += len(records)
                self.reason = self.reason or _why_no_columns(records[0].as_py(), types.options)
        if batch["value"].null_count < len(batch) or "value" not in self._types:
            self._rebuild()
        return self.decoder is not None

    def take(self, batch: pyarrow.RecordBatch) -> None:
        """Look at the next batch of the window."""
        if self.decoder is None and not self.begin(batch):
            self.kept = None
            return
        while True:
            assert self.decoder is not None, "the types are known"
            parsed = self.decoder.parse(batch)
            for role, types in self._types.items():
                self._see(types, role, parsed)
            if not self._rebuild():
                break
            if self.kept is not None and self.kept.row_count:
                self.kept = None
        if self.kept is not None:
            self.kept.add(parsed.packed())

    def _see(self, types: MessageTypes, role: str, parsed: Parsed) -> None:
        assert self.decoder is not None, "the types are known"
        parser = self.decoder.parsers[role]
        assert isinstance(parser, MessageDecoder), "the role is JSON"
        types.see_schemas(parser.schemas)
        if role == "value":
            self.seen.update(note[1] for note in parser.notes if note[0] == SEEN)
        others = {(role, *note) for note in parser.notes if note[0] == OTHER} - self._heeded
        if others and (types.adds or types.known is None) and types.kind() == self.kinds[role]:
            self._heeded |= others
            types.see(parsed.records[role])
        if parsed.reasons.null_count < len(parsed.reasons):
            is_bad = has_role(parsed.reasons, role)
            types.see(parsed.records[role].filter(is_bad), are_bad=True)

    def _rebuild(self) -> bool:
        kinds = {role: types.kind() for role, types in self._types.items()}
        if "key" in kinds:
            kinds["key"] = kinds["key"] or "string"
        if not all(kinds.values()) or (kinds == self.kinds and self.decoder is not None):
            return False
        self.kinds, self.decoder = kinds, self._decoder_for(kinds)
        return True


def _why_no_columns(data: bytes, options: JsonOptions) -> str | None:
    """Return None for a record that only lacks values."""
    kind = {"type": "struct", "fields": [{"name": "_", "type": "json", "nullable": True}]}
    _, reason = MessageDecoder(kind, pairs=True, options=options, is_inferred=True)(data)
    if reason is None:
        return None
    text = f"no record is a JSON object, and the first value{reason}"
    if Reason.of(reason).kind == Flaw.REGISTRY_HEADER:
        text += ". For Avro, give the registry's address as schema_registry"
    return text
