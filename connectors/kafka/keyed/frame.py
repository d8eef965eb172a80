"""One frame of a KafkaInput with `primary_key` or `by_topic`: its columns, and a window's rows.

Besides what `reading/columns.py` logs, the frame's state has:

    key_fields     The field and the type of each column that only the records' keys have.
    drops_deleted  Present if a `__deleted` in the records is not a column of the changes.
    planned_at     When the previous window with records was planned, and when this one, in ms.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext, suppress
from dataclasses import replace
from difflib import get_close_matches
from functools import cache, partial
from itertools import islice
from typing import TYPE_CHECKING, Any

import pyarrow

from connectors.decoding.connect import MessageDecoder
from connectors.decoding.connect_types import struct_of
from connectors.decoding.flattening import arrow_columns
from connectors.decoding.json_values import DELETED
from connectors.decoding.messages import JSON
from connectors.kafka.cluster.client import Client, Connection
from connectors.kafka.cluster.offsets import OffsetRange, Snapshot
from connectors.kafka.cluster.ranges import place_of
from connectors.kafka.cluster.settings import Decoding
from connectors.kafka.errors import KeyMoved, KeyUnknown
from connectors.kafka.keyed import changes
from connectors.kafka.keyed.changes import Layout, RecordChanges
from connectors.kafka.keyed.expiry import Expiry, now_ms
from connectors.kafka.keyed.keys import RecordKeys, Unclear
from connectors.kafka.keyed.settings import IGNORE, INT, Keyed
from connectors.kafka.reading.columns import UNREADABLE, Records, State, TopicColumns, state_at
from connectors.kafka.reading.decode import BatchDecoder, Parsed, select_rejects
from connectors.kafka.reading.decoded import InOrder
from connectors.kafka.reading.readers import Reading
from connectors.kafka.registry.connection import connect, explaining
from windowlog.caller import words
from windowlog.errors import BadArgument, tell, warn
from windowlog.rows.changes import RESERVED
from windowlog.rows.spill import Spill
from windowlog.words import Fix

if TYPE_CHECKING:
    from windowlog.contracts import InputContext

logger = logging.getLogger("connectors.kafka.input")

_KEY_FIELDS, _DROPS, _PLANNED = _OWN = "key_fields", "drops_deleted", "planned_at"
# How much is read to learn the form of keys, if a window does not show it.
_EARLIER_RECORDS, _EARLIER_PARTITIONS = 1000, 3
# After so many batches without a key, a topic counts as having none.
_SEARCHED_BATCHES = 50
# A column this similar to another is taken for a typing error. "id" and "paid" are less so.
_SIMILAR = 0.8
_NOTHING = pyarrow.table({})


def frame_state_at(position: Any) -> State:
    """Return the state of the only frame, which is part of the position itself."""
    own = {key: position[key] for key in _OWN if key in (position or {})}
    return state_at(position) | own


class TopicFrame:
    """One run's frame of a topic, or of all topics if `topic` is None.

    Attributes:
        ignored_count: How many deletes the last read has ignored.
    """

    def __init__(self, connection: Connection, context: InputContext, topic: str | None) -> None:
        self._connection = connection
        self._topic = topic
        self._ask_target = partial(context.target_of, topic) if topic else context.target
        self._target = cache(self._ask_target)
        self._is_copy = context.is_copy
        self.ignored_count = 0
        self.columns = self._columns()

    def _columns(self, **options: Any) -> TopicColumns:
        connection, decoding = self._connection, self._connection.settings.decoding
        given: dict[str, Any] = {"topic": self._topic, "is_copy": self._is_copy, **options}
        return TopicColumns(connection, decoding, target=self._ask_target, **given)

    def plan(
        self,
        before: State | None,
        pieces: Sequence[OffsetRange],
        snapshot: Snapshot,
        records: Records,
    ) -> State | None:
        """Return the state to log with these ranges, or None if the columns are not known yet."""
        return self.columns.plan(before, pieces, snapshot, records)

    def knows(self, state: State | None) -> bool:
        """Tell whether this state gives the columns."""
        return self.columns.knows(state)

    def read(
        self, state: State, pieces: Sequence[OffsetRange], records: Records, rejects: InOrder
    ) -> pyarrow.Table:
        """Return the rows of these ranges, and add the bad records to `rejects`."""
        state = self.columns.for_replay(state, pieces, records)
        decoder = self.columns.decoder(state)
        rows = InOrder(pieces, decoder.schema)
        with closing(self.columns.read(state, pieces, records)) as batches:
            for parsed in batches:
                place, (good, bad) = place_of(parsed.records, 0)[:2], decoder.split(parsed)
                rows.add(place, good)
                if bad is not None:
                    rejects.add(place, bad)
        return rows.table()


class KeyedFrame(TopicFrame):
    """A frame of changes."""

    def __init__(
        self, connection: Connection, context: InputContext, topic: str | None, keyed: Keyed
    ) -> None:
        self._keyed = keyed
        super().__init__(connection, context, topic)
        settings = connection.settings
        registry = connect(keyed.registry, settings.stall_timeout_s) if keyed.registry else None
        self._keys_of = cache(lambda _: RecordKeys(keyed, settings.decoding.json, registry))
        self._owner = f"Input {connection.name}"
        self._expiry = Expiry(connection)
        self._has_moved = False
        self._told_lacking: set[str] = set()

    def _columns(self, **_: Any) -> TopicColumns:
        return super()._columns(optional=self._keyed.primary_key, reads_deleted=True)

    # ------------------------------------------------------------------------
    # Columns

    def plan(
        self,
        before: State | None,
        pieces: Sequence[OffsetRange],
        snapshot: Snapshot,
        records: Records,
    ) -> State | None:
        """Add the columns of the key, and what becomes of `__deleted`."""
        found = super().plan(before, pieces, snapshot, records)
        if found is None:
            return None
        state, decoding = (before or {}) | found, self.columns.decoding_at(found)
        is_new = before is None or not self.columns.knows(before)
        if _flag_of(decoding) is None or (is_new and DELETED not in self._target().types):
            state[_DROPS] = True
        if pieces:
            state[_PLANNED] = [state.get(_PLANNED, [None])[-1], now_ms()]
        return self._with_key_fields(state, decoding, pieces, self._all(snapshot))

    def knows(self, state: State | None) -> bool:
        """Tell whether this state gives the columns, including those of the key."""
        if not super().knows(state):
            return False
        return not self._lacking(state or {}, self.columns.decoding_at(state))

    def _lacking(self, state: State, decoding: Decoding) -> list[str]:
        known = {one["name"].lower() for one in decoding.fields}
        logged = state.get(_KEY_FIELDS, {})
        return [n for n in self._keyed.primary_key if n.lower() not in known and n not in logged]

    def _with_key_fields(
        self, state: State, decoding: Decoding, *ranges: Sequence[OffsetRange]
    ) -> State | None:
        """Take the columns that the values lack from the first of these ranges with records."""
        if not (names := self._lacking(state, decoding)):
            return state
        batches = (_first_batch(self._connection, pieces, has_keys=True) for pieces in ranges)
        records = next((one for one in batches if one is not None), None)
        if records is None and not self._keyed.key_schema:
            return None
        topic = self._connection.settings.place if records is None else place_of(records, 0)[0]
        if not (self._keyed.form or self._keyed.key_schema):
            self._refuse_if_in_values(names, decoding, records, topic)
        with self._explaining(topic):
            kind = self._keyed.key_schema or self._keys_of(topic).kind_in(records)
        fields = self._fields_in(kind, names, decoding, topic)
        message = f"{self._owner}: {', '.join(names)} comes from the records' keys ({topic})."
        tell(message, logger)
        return state | {_KEY_FIELDS: state.get(_KEY_FIELDS, {}) | fields}

    def _refuse_if_in_values(
        self, names: list[str], decoding: Decoding, records: pyarrow.RecordBatch, topic: str
    ) -> None:
        """Stop if the values have the key after all. The records' keys may be something else."""
        own = {one["name"] for one in decoding.schema["fields"]}
        if self._connection.settings.decoding.schema is None:
            if own >= {"op", "source"} and own & {"before", "after"}:
                reason = "its records are Debezium's events, which have the row inside"
                fixes = [Fix("read the row of each event", {"unwrap": "after"})]
                raise self._unknown(topic, reason, fixes)
        elif decoding.value == JSON and not decoding.adds_columns:
            sources = {new: old for old, new in decoding.shape.rename.items()}
            kind = struct_of({sources.get(name, name): "json" for name in names})
            parse = MessageDecoder(kind, pairs=True, options=decoding.json, is_inferred=True)
            for data in records["value"].drop_null()[:_EARLIER_RECORDS].to_pylist():
                for name in (name for name, one in (parse(data)[0] or {}).items() if one):
                    reason = f"its values have {name}, but {words().schema} lacks it"
                    fixes = [Fix("read the values' other fields too", {"evolve": "add_columns"})]
                    raise self._unknown(topic, reason, fixes)

    def _fields_in(
        self, kind: Any, names: list[str], decoding: Decoding, topic: str
    ) -> dict[str, list[Any]]:
        """Find these columns in the type of the records' keys, or raise KeyUnknown."""
        own = [one["name"] for one in decoding.fields if one["name"] != DELETED]
        fields = () if kind is None or isinstance(kind, str) else kind.get("fields", ())
        plain = [one for one in fields if isinstance(one["type"], str)]
        found = {decoding.shape.renamed(f["name"]): [f["name"], f["type"]] for f in plain}
        is_single = isinstance(kind, str) and len(names) == 1
        is_meant = self._keyed.form or self._keyed.key_schema
        if is_single and (is_meant or not _nearest(names[0], own)):
            found = {names[0]: [names[0], kind]}
        if not (missing := [name for name in names if name not in found]):
            return {name: found[name] for name in names}
        keys = f"have {', '.join(found)}" if found else "have no fields" if kind else "are null"
        reason = f"{missing[0]} is not among its columns ({', '.join(own)}), and its keys {keys}"
        nearest = [
            _nearest(n, [*own, *found]) if n in missing else n for n in self._keyed.primary_key
        ]
        fixes = [Fix("use the nearest name", {"primary_key": nearest})] * all(nearest)
        if found:
            fixes.append(Fix("use the fields of the records' keys", {"primary_key": list(found)}))
        if is_single:
            form = {"key": "utf8"} if kind == "string" else {"key_schema": kind}
            fixes.append(Fix(f"fill a column {missing[0]} with the records' keys", form))
        raise self._unknown(topic, reason, fixes)

    def _layout(self, state: State, decoding: Decoding) -> Layout:
        keyed, shape, values = self._keyed, decoding.shape, arrow_columns(decoding.fields)
        spelled = {one["name"].lower(): one for one in decoding.fields}
        key = [spelled.get(n.lower(), {"name": n})["name"] for n in keyed.primary_key]
        for name in (name for name in (*values.names, *key) if name in RESERVED):
            rename = {"rename": {**shape.rename, name: f"source{name}"}}
            allowed = f"Frames of changes use the name {name}. Rename that field"
            error = BadArgument(argument="primary_key", value=key, allowed=allowed)
            fixes = [Fix(f"call the field source{name}", rename)]
            if keyed.deletes is None:
                why = "keep its name, and stop at deletes and repeated keys"
                fixes.append(Fix(why, {"primary_key": None}, {"mode": "upsert"}))
            raise error.fixed_by(*fixes)
        sources = {new: old for old, new in shape.rename.items()}
        own = {one["name"]: one["type"] for one in decoding.shaped("value")["fields"]}
        fields = {n: (sources.get(n, n), own[n]) for n in key if isinstance(own.get(n), str)}
        fields |= {n: tuple(state[_KEY_FIELDS][n]) for n in key if n not in values.names}
        keeps = _DROPS not in state if keyed.keeps_deleted is None else keyed.keeps_deleted
        flag = spelled.get(shape.renamed(DELETED).lower())
        is_kept = keeps and _flag_of(decoding) is not None
        return Layout(values, key, fields, flag["name"] if flag else None, is_kept, keyed.required)

    # ------------------------------------------------------------------------
    # Rows

    def read(
        self, state: State, pieces: Sequence[OffsetRange], records: Records, rejects: InOrder
    ) -> pyarrow.Table:
        """Return the changes of these ranges, and add the bad records to `rejects`."""
        state = state | self.columns.for_replay(state, pieces, records)
        decoder = self.columns.decoder(state)
        # The window may have been logged for another primary key, or for none.
        if self._lacking(state, decoder.decoding):
            everything = self._all(Client(self._connection).look())
            found = self._with_key_fields(state, decoder.decoding, everything)
            if found is None:
                raise self._unknown(self._topic or "", "it has no records", [])
            state = found
        layout = self._layout(state, decoder.decoding)
        earlier = partial(self._earlier, decoder)
        convert = RecordChanges(layout, self._keyed.deletes, self._keys_of, earlier)
        rows, places = Spill(), Spill()
        self.ignored_count = 0
        with closing(self.columns.read(state, pieces, records)) as batches:
            for parsed in batches:
                place = place_of(parsed.records, 0)[:2]
                with self._explaining(place[0]):
                    found, reasons, is_wanted = convert(parsed)
                rows.add(found.filter(is_wanted) if is_wanted.false_count else found, place)
                places.add(changes.places_of(parsed.records, is_wanted), place)
                self.ignored_count += reasons.null_count - is_wanted.true_count
                if reasons.null_count < len(reasons):
                    rejects.add(place, select_rejects(parsed.records, reasons))
        since_ms = state.get(_PLANNED, [None])[0]
        if since_ms is not None and self._keyed.deletes != IGNORE:
            self._expiry.check(pieces, places.table() if places.row_count else _NOTHING, since_ms)
        if not rows.row_count:
            return layout.changes(layout.columns.empty_table(), [], [])
        order = [(piece.topic, piece.partition) for piece in pieces]
        table, seen = (pyarrow.Table.from_batches(one.batches_of(order)) for one in (rows, places))
        self._warn_of_moves(table, seen, layout.key)
        self._tell_of_lacking_fields(pieces[0].topic)
        return changes.positioned(table, seen)

    def _warn_of_moves(
        self, rows: pyarrow.Table, places: pyarrow.Table, key: Sequence[str]
    ) -> None:
        if not self._has_moved and (found := changes.shared_partitions(rows, places, key)):
            topic, one, other = found
            text = (
                f"{self._owner}: topic {topic} has records with the same {', '.join(key)} in"
                f" partitions {one} and {other}. Timestamps decide their order, so the producers'"
                f" clocks must agree. A version field in {words().order_by} needs no clocks."
            )
            warn(KeyMoved(text))
            self._has_moved = True

    def _tell_of_lacking_fields(self, topic: str) -> None:
        """Kafka Connect's sinks would keep the stored values, which a compacted topic has lost."""
        if names := self.columns.lacking_fields() - self._told_lacking:
            text = (
                f"{self._owner}: the schema of some records of topic {topic} lacks"
                f" {', '.join(sorted(names))}. A record is the whole row, so it also replaces any"
                " value that an earlier record had there."
            )
            tell(text, logger, logging.WARNING)
            self._told_lacking |= names

    def _all(self, snapshot: Snapshot) -> list[OffsetRange]:
        return [
            OffsetRange(name, snapshot.topics[name].id, number, one.earliest, one.stable)
            for name, number, one in snapshot.partitions()
            if self._topic in (None, name) and one.earliest < one.stable
        ]

    def _earlier(self, decoder: BatchDecoder, records: pyarrow.RecordBatch) -> Iterator[Parsed]:
        """Yield the records just before these, and then the oldest of a few partitions."""
        topic, partition, offset = place_of(records, 0)
        # The window's read is using the other connection.
        connection = Connection(self._connection.settings, self._connection.name)
        try:
            whole = self._all(Client(connection).look_at([topic]))
            whole.sort(key=lambda one: one.partition != partition)
            before = [
                replace(one, start=max(one.start, offset - _EARLIER_RECORDS), end=offset)
                for one in whole
                if one.partition == partition and one.start < offset
            ]
            for piece in (*before, *whole[:_EARLIER_PARTITIONS]):
                with suppress(*UNREADABLE):
                    if (found := _first_batch(connection, [piece])) is not None:
                        yield decoder.parse(found[:_EARLIER_RECORDS])
        finally:
            connection.drop()

    @contextmanager
    def _explaining(self, topic: str) -> Iterator[None]:
        address = self._keyed.registry
        try:
            with explaining(address, self._owner) if address else nullcontext():
                yield
        except Unclear as error:
            reason, *forms = error.args
            kinds = {form: "binary integers" if form == INT else "text" for form in forms}
            fixes = [Fix(f"read them as {kind}", {"key": form}) for form, kind in kinds.items()]
            raise self._unknown(topic, reason, fixes) from None

    def _unknown(self, topic: str, reason: str, fixes: Sequence[Fix]) -> Exception:
        choices = [(f"Pass {words().passing(fix)} to {fix.why}", "") for fix in fixes]
        error = KeyUnknown(input=self._connection.name, topic=topic, reason=reason, choices=choices)
        return error.fixed_by(*fixes)


def _flag_of(decoding: Decoding) -> Any:
    """Return the field `__deleted`, unless it is only there in case a record has it."""
    name = decoding.shape.renamed(DELETED).lower()
    found = (one for one in decoding.fields if one["name"].lower() == name)
    return next((one for one in found if not one.get("metadata", {}).get("is_added")), None)


def _nearest(name: str, names: Sequence[str]) -> str | None:
    return next(iter(get_close_matches(name, names, 1, _SIMILAR)), None)


def _first_batch(
    connection: Connection, pieces: Sequence[OffsetRange], *, has_keys: bool = False
) -> pyarrow.RecordBatch | None:
    """Return the first records of these ranges, if possible some with keys."""
    found = None
    with closing(Reading(connection, pieces, "1", None, None).batches()) as batches:
        for found in islice(batches, _SEARCHED_BATCHES):
            if not has_keys or found["key"].null_count < len(found):
                break
    return found
