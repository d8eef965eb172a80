"""Collects the changes of one table in a window, and what the user must know about them."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import asdict
from typing import Any

import pyarrow

from windowed_addons.mirrors.changes import with_change_columns
from windowed_base.rows.schema import arrow_type

from ....decoding.connect_types import BITS, DURATION, NANOS
from ....decoding.reasons import Flaw, Reason
from .columns import Struct
from .events import TOMBSTONE, Event
from .order import Progress, Seen, digest, is_move
from .sources import ORACLE

_ALTERED = (
    "Debezium sends no changes for the rows that were there, so the sink's may differ. Have it take"
    " a snapshot of the table"
)
_DEFAULT = (
    "can be NULL and has a default. Converters send the default in place of NULL, unless they have"
    " replace.null.with.default=false (JSON) or ignore.default.for.nullables=true (Avro). Set that,"
    " and then filter this warning"
)
_INEXACT = {
    DURATION: (
        "is an interval, which Debezium has turned into hours, at 30.4375 days a month. Set"
        " interval.handling.mode=string in the connector"
    ),
    NANOS: (
        "is sent in nanoseconds, which overflow outside of the years 1678 to 2261: 9999-12-31"
        " becomes a day in 1816. Set time.precision.mode=microseconds in the connector"
    ),
    BITS: (
        "has bits, which Debezium sends without their number. If it is a bit varying, its leading"
        " zeros may be wrong. Read such a table with ChangeInput"
    ),
}
_UNMARKED = (
    "may lack a large value that an update left unchanged: Debezium has sent NULL or an empty"
    " array, as it does for most array types, or its placeholder outside of an update. That is"
    " stored as it is. Give the source table REPLICA IDENTITY FULL"
)
_PLACEHOLDER = (
    "has Debezium's placeholder for a missing value outside of an update. That is stored as it is."
    " Have Debezium take a snapshot of those rows"
)
_GOES_BACK = (
    "the position in the source has gone back, but the changes are not sure to be repeats, so"
    " they are applied. If Debezium has sent them twice, a history may have false versions, and a"
    " changed key another row's large values. Compare the sink with the source"
)
_SHIFTED = (
    "a transaction has moved one row to a key, and then what may be another row away from it, as"
    " SET id = id + 1 does. That deletes the first row in the sink. Have Debezium take a snapshot"
    " of the table"
)
_HALF = (
    "deletes a row whose key has changed, but the row with the new key did not follow. Debezium can"
    " lose it when it restarts between the two. If the sink lacks the key in that record's header"
    " __debezium.newkey, have Debezium take a snapshot of that row"
)
# Every position stores the changed keys of the last transaction, so it keeps only the latest.
_MOVED_KEYS_MAX = 100
_SNAPSHOT = (
    "Debezium has taken another snapshot, which does not say what was deleted while it was not"
    " reading. If rows were, empty the sink's table and reset the input to that snapshot's start"
)


class TableChanges:
    """Takes a topic's events in order. `state` is what the last window has left.

    Attributes:
        changes: The events that become rows.
        offered: The events that `take` has been given.
        refused: The first of them that this window cannot have, and why.
        doubts: Why the sink may come to differ from the source.
        newest_us: The greatest `seen_us` of all changes so far.
        connector: The name of Debezium's connector, once a change has given it.
        is_first: Whether that has happened in this window.
    """

    def __init__(self, state: Any, partitions: int) -> None:
        self.changes: list[Event] = []
        self.offered: list[Event] = []
        self.refused: tuple[Event, str] | None = None
        self.doubts: set[str] = set()
        self.is_partitioned = partitions > 1
        self._kinds: dict[str, Any] = dict(state["columns"])
        self._key: list[str] = state["key"]
        self._position: int = state["position"]
        self._seen = defaultdict[int, Seen](Seen)
        self._seen |= {int(at): Seen(**one) for at, one in state.get("seen", {}).items()}
        # The columns of the last row, and whether it was part of an unfinished snapshot.
        self._names: list[str] = state.get("names", [])
        self._in_snapshot: bool = state.get("in_snapshot", False)
        self.newest_us, self._truncated_us = state.get("times_us", (0, 0))
        self._earlier_us = self.newest_us
        self._columns: Struct | None = None
        self.connector: str = state.get("connector", "")
        self.is_first = False
        self._progress = defaultdict[int, Progress](Progress)
        self._progress |= {
            int(at): Progress(**one) for at, one in state.get("progress", {}).items()
        }
        # The last transaction, its time in the frame, and the digests of its new keys and rows.
        self._transaction: str = state.get("transaction", "")
        self._committed_us: int = state.get("committed_us", 0)
        self._moved: dict[str, str] = dict(state.get("moved", ()))
        self._commit_times_us: list[int] = []

    def state(self, offsets: int) -> dict[str, Any]:
        """Return the state after a window of this many offsets."""
        return {
            "columns": list(map(list, self._kinds.items())),
            "key": self._key,
            "position": self._position + offsets,
            "seen": {str(at): one.state() for at, one in self._seen.items()},
            "names": self._names,
            "in_snapshot": self._in_snapshot,
            "times_us": [self.newest_us, self._truncated_us],
            "connector": self.connector,
            "progress": {str(at): asdict(one) for at, one in self._progress.items() if one.last},
            "transaction": self._transaction,
            "committed_us": self._committed_us,
            "moved": list(map(list, self._moved.items()))[-_MOVED_KEYS_MAX:],
        }

    def take(self, event: Event) -> str | None:
        """Add an event, or return why this window cannot have it."""
        self.offered.append(event)
        problem = self._take(event)
        if problem and not self.refused:
            self.refused = event, problem
        return problem

    def _take(self, event: Event) -> str | None:
        if not self.changes:
            # Following the time lets `_position` grow across new window logs too.
            self._position = max(self._position, event.committed_us)
        if event.problem or event.operation is None:
            return event.problem
        if self._is_repeat(event):
            return None
        if problem := self._out_of_order(event) or self._fit_columns(event):
            return problem
        self.changes.append(event)
        self._note_move(event)
        self._commit_times_us.append(self._commit_time_us(event))
        if event.connector not in ("", self.connector):
            self.connector, self.is_first = event.connector, True
        self.newest_us = max(self.newest_us, event.seen_us)
        if event.operation == "truncate":
            self._truncated_us = event.seen_us
        for name in event.doubtful:
            self.doubts.add(f"column {name} {_UNMARKED if event.is_postgresql else _PLACEHOLDER}")
        return None

    def _is_repeat(self, event: Event) -> bool:
        if self.is_partitioned and event.operation == "truncate":
            # Its repeat may be in another partition, so it is applied with all that follows it.
            self._seen.clear()
            for one in self._progress.values():
                one.first = None
        is_new = self._seen[event.partition].is_new(event)
        verdict = self._progress[event.partition].judge(event, adds_nothing=not is_new)
        if verdict == "doubtful":
            self.doubts.add(_GOES_BACK)
        return verdict == "repeat"

    def _note_move(self, event: Event) -> None:
        """Notice two rows with one key, which a source may allow until a statement has ended."""
        if event.transaction not in ("", self._transaction):
            self._moved.clear()
        arrived = self._moved.pop(digest(event.key), None) if self._moved else None
        if event.moves and event.operation == "insert":
            self._moved[digest(event.key)] = digest(event.row)
        elif event.moves and arrived:
            differs = event.row != event.key and digest(event.row) != arrived
            # Oracle always allows it, so there an equal row may be another one too.
            if differs or event.connector == ORACLE:
                self.doubts.add(_SHIFTED)

    def lost_halves(self) -> list[str]:
        """Describe PostgreSQL's changed keys of which the whole window has only the delete.

        Both halves have one LSN, and a restarted Debezium continues after the last that it saved.
        """
        halves = [(one.place.lsn, one) for one in self.changes if one.moves and one.place]
        arrived = {lsn for lsn, one in halves if one.operation == "insert"}
        return [
            f"the record at partition {one.partition}, offset {one.offset} {_HALF}"
            for lsn, one in halves
            if one.operation == "delete" and lsn not in arrived
            # The insert of a late delete may be in an earlier window.
            if not (self.is_partitioned and one.seen_us <= self._earlier_us)
        ]

    def _commit_time_us(self, event: Event) -> int:
        """Give each transaction a time of its own, also if the source has only whole seconds."""
        time_us = event.committed_us
        if event.operation == TOMBSTONE or event.snapshot == "incremental":
            return time_us
        # A snapshot's time may be from another clock, so it moves only a time that equals it.
        follows = self._transaction or time_us == self._committed_us
        if event.transaction and follows and not event.is_postgresql:
            time_us = max(time_us, self._committed_us + (event.transaction != self._transaction))
        self._transaction, self._committed_us = event.transaction, time_us
        return time_us

    def _out_of_order(self, event: Event) -> str | None:
        limit_us = self.newest_us if event.operation == "truncate" else self._truncated_us
        if self.is_partitioned and 0 < event.seen_us < limit_us:
            return Reason(
                "a truncation and a change in another partition have arrived in the wrong order",
                Flaw.MISORDERED_TRUNCATION,
            )
        last = self.changes[-1] if self.changes else None
        if event.operation == "insert" and event.unchanged and not is_move(last, event):
            lacking = ", ".join(event.unchanged)
            return Reason(
                f"a changed key lacks {lacking}, and does not follow the delete of its old key",
                Flaw.INCOMPLETE_KEY_CHANGE,
            )
        return None

    def _fit_columns(self, event: Event) -> str | None:
        columns, key = event.columns, list(event.key)
        if columns is None:
            return None
        is_snapshot = event.snapshot not in ("", "incremental")
        begins = not self._in_snapshot or event.snapshot.startswith("first")
        if is_snapshot and begins and self._names:
            self.doubts.add(_SNAPSHOT)
        self._in_snapshot = is_snapshot
        if columns is self._columns and key == self._key:
            return None
        retyped = [name for name, one in columns.kinds.items() if self._kinds.get(name, one) != one]
        if self._columns is not None and (retyped or key != self._key):
            return f"the type or key of {', '.join(retyped or key)} changes within the window"
        if self._names and key != self._key:
            self.doubts.add(f"the key is now {', '.join(key)}. {_ALTERED}")
        if event.operation != TOMBSTONE:
            self._note_columns(columns, retyped, is_postgresql=event.is_postgresql)
        self._columns, self._key = columns, key
        self._kinds |= columns.kinds
        return None

    def _note_columns(self, columns: Struct, retyped: list[str], *, is_postgresql: bool) -> None:
        for name in self._names:
            if name in retyped or name not in columns.kinds:
                what = "has another type" if name in retyped else "is gone, and NULL from now on"
                self.doubts.add(f"column {name} {what}. {_ALTERED}")
        for name, one in columns.fields.items():
            has_default, meaning = one.get("default") is not None, one.get("items", one).get("name")
            if self._names and name not in self._names and (has_default or not one.get("optional")):
                self.doubts.add(f"column {name} was added with a value. {_ALTERED}")
            if has_default and one.get("optional"):
                self.doubts.add(f"column {name} {_DEFAULT}")
            if meaning in (DURATION, NANOS) or (meaning == BITS and is_postgresql):
                self.doubts.add(f"column {name} {_INEXACT[meaning]}")
        self._names = list(columns.kinds)

    def rows(self) -> pyarrow.Table:
        """Return the frame."""
        changes, first = self.changes, self._position
        schema = pyarrow.schema([(name, arrow_type(kind)) for name, kind in self._kinds.items()])
        return with_change_columns(
            pyarrow.Table.from_pylist([one.row for one in changes], schema),
            self._key,
            ["delete" if one.operation == TOMBSTONE else one.operation for one in changes],
            range(first, first + len(changes)),
            self._commit_times_us,
            [one.unchanged for one in changes],
        )


def first_state(kinds: Any, key: Any, position: int = 0) -> dict[str, Any]:
    """Return the state of a table of which only the columns are known."""
    return {"columns": list(map(list, dict(kinds).items())), "key": list(key), "position": position}
