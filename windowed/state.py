"""The state that a transform receives and updates, and its checkpoints."""

from __future__ import annotations

import json
import logging
import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Any

import pyarrow

from windowed.errors import WrongOutputs
from windowed.frames import frame_kind, is_frame, quoted, type_name
from windowlog.errors import Fenced

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType, StructType

    from windowed.facts import Facts, Restart
    from windowed.lifecycle import Parts
    from windowlog.contracts import Frame, Output, Staged, StateStore
    from windowlog.window import Window

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# Updates by key, for Spark and for Arrow

# Marks our duplicate-key check in the text of Spark's error.
DUPLICATE_KEY = "windowed: duplicate key in the state"
_RAISED = "[USER_RAISED_EXCEPTION]"
_DUPLICATE_PATTERN = re.compile(
    f"(?:^|{re.escape(_RAISED)} ){re.escape(DUPLICATE_KEY)}: (.*?[}}])(?:\\s|$)"
)
# The prefix of temporary columns, which keeps them apart from the user's.
_TEMP = "__windowed_"


def column_types(frame: Frame) -> dict[str, str]:
    """Return each column's type, in Spark's or Arrow's notation."""
    if isinstance(frame, pyarrow.Table):
        return {field.name: str(field.type) for field in frame.schema}
    return {field.name: field.dataType.simpleString() for field in frame.schema.fields}


def _normalized(frame: Frame, name: str) -> str:
    """Normalize a column name for comparison. Spark ignores case; Arrow does not."""
    return name if isinstance(frame, pyarrow.Table) else name.lower()


def _column_counts(frame: Frame) -> Counter[str]:
    """Count how often each normalized column name occurs."""
    return Counter(_normalized(frame, field.name) for field in frame.schema)


def _selected(frame: Frame, columns: Sequence[str]) -> Frame:
    """Select these columns, in this order."""
    if isinstance(frame, pyarrow.Table):
        return frame.select(list(columns))
    return frame.select([quoted(column) for column in columns])


def replace_rows(frame: Frame, key: Sequence[str], columns: Sequence[str]) -> Frame:
    """Select `columns`, failing on a duplicate key. Lazy with Spark."""
    if isinstance(frame, pyarrow.Table):
        if key:
            _unique_keys(frame, key)
    elif key:
        frame = _with_unique_keys(frame, key)
    return _selected(frame, columns)


def change_rows(state: Frame, key: Sequence[str], put: Frame | None, delete: Frame | None) -> Frame:
    """Remove the keys of `put` and `delete` from `state`, then add `put`. Lazy with Spark."""
    if isinstance(state, pyarrow.Table):
        return _changed_table(state, key, put, delete)
    columns = list(column_types(state))
    rest: Any = state
    if delete is not None:
        rest = _without(rest, delete, key)
    if put is None:
        return rest
    # Using one frame twice lets Spark reuse its grouping.
    once = _with_unique_keys(put, key)
    return _without(rest, once, key).unionByName(_selected(once, columns))


def explain_state_error(error: Exception, pipeline: str) -> Exception:
    """Return WrongOutputs if `error` reports a duplicate key, else `error` itself."""
    # Match the whole pattern: other errors quote the query plan, which contains the marker too.
    raised = _DUPLICATE_PATTERN.search(str(error))
    if raised is None or isinstance(error, WrongOutputs):
        return error
    return _duplicate_key_error(pipeline, raised[1])


def _duplicate_key_error(pipeline: str, key: str) -> WrongOutputs:
    return WrongOutputs(
        pipeline=pipeline,
        what="The transform of",
        gave="returned",
        found=f"state.change(put=…) or state.replace(…) with more than one row for key {key}",
        allowed="group by the key in the transform, so that each key has one row",
    )


def _without(frame: DataFrame, others: DataFrame, key: Sequence[str]) -> DataFrame:
    """Return the rows whose key is not in `others`. NULL keys are equal to each other."""
    from pyspark.sql import functions as F  # noqa: N812 (Spark's usual alias)

    # As SQL text, this takes far fewer calls to the JVM than with Column objects.
    pairs = [(quoted(name), f"{_TEMP}{number}") for number, name in enumerate(key)]
    keys = others.selectExpr(*(f"{name} AS {alias}" for name, alias in pairs))
    same = F.expr(" AND ".join(f"{name} <=> {alias}" for name, alias in pairs))
    return frame.join(keys, same, "left_anti")


def _with_unique_keys(put: DataFrame, key: Sequence[str]) -> DataFrame:
    """Return the same rows, with a check that fails their job on a duplicate key."""
    from pyspark.sql import functions as F  # noqa: N812 (Spark's usual alias)

    row, count = F.struct(*(F.col(quoted(name)) for name in put.columns)), F.count(F.lit(1))
    grouped = put.groupBy(*(F.col(quoted(name)) for name in key)).agg(
        F.first(row).alias(f"{_TEMP}row"), count.alias(f"{_TEMP}count")
    )
    alone = F.when(F.col(f"{_TEMP}count") == 1, F.col(f"{_TEMP}row"))
    which = F.to_json(F.struct(*(F.col(quoted(name)).cast("string").alias(name) for name in key)))
    checked = alone.otherwise(F.raise_error(F.concat(F.lit(f"{DUPLICATE_KEY}: "), which)))
    return grouped.select(checked.alias(f"{_TEMP}row")).select(f"{_TEMP}row.*")


def _changed_table(
    state: pyarrow.Table, key: Sequence[str], put: Any, delete: Any
) -> pyarrow.Table:
    removed = set(_keys(delete, key)) if delete is not None else set()
    if put is not None:
        removed.update(_unique_keys(put, key))
    kept = state.filter(
        pyarrow.array([k not in removed for k in _keys(state, key)], pyarrow.bool_())
    )
    if put is None:
        return kept
    return pyarrow.concat_tables([kept, put.select(state.column_names).cast(state.schema)])


def _unique_keys(table: pyarrow.Table, key: Sequence[str]) -> Counter[tuple[Any, ...]]:
    """Return the keys, or raise ValueError for a duplicate."""
    counts = Counter(_keys(table, key))
    duplicate = next((values for values, count in counts.items() if count > 1), None)
    if duplicate is not None:
        named = json.dumps(dict(zip(key, map(str, duplicate), strict=True)), ensure_ascii=False)
        raise ValueError(f"{DUPLICATE_KEY}: {named}")
    return counts


def _keys(table: pyarrow.Table, key: Sequence[str]) -> Iterable[tuple[Any, ...]]:
    columns = [
        [_hashable(value) for value in _nanos_as_integers(table[name]).to_pylist()] for name in key
    ]
    return zip(*columns, strict=True)


def _nanos_as_integers(column: pyarrow.ChunkedArray) -> pyarrow.ChunkedArray:
    """Turn nanosecond values into integers, since Python's datetime cannot hold them."""
    return column.cast("int64") if getattr(column.type, "unit", "") == "ns" else column


def _hashable(value: Any) -> Any:
    """Return a hashable form of `value` in which NaN equals NaN."""
    if isinstance(value, dict):
        return tuple((name, _hashable(each)) for name, each in value.items())
    if isinstance(value, list):
        return tuple(map(_hashable, value))
    return "NaN" if isinstance(value, float) and math.isnan(value) else value


# ----------------------------------------------------------------------------
# What a transform receives and returns

_UPDATES = "state.replace(…), state.change(…) or state.unchanged()"
_RETURN_A_PAIR = f"with state=, return a pair: the frames for the sinks, and {_UPDATES}"


@dataclass(frozen=True, slots=True)
class NextState:
    """An update of the state, as returned by `State.replace`, `change` and `unchanged`."""

    replacement: Frame | None = None
    put: Frame | None = None
    delete: Frame | None = None
    # The window whose state this update was derived from.
    after: int = 0

    @property
    def is_unchanged(self) -> bool:
        """True if the update changes nothing."""
        return self.replacement is None and self.put is None and self.delete is None


@dataclass(frozen=True)
class Made:
    """A transform's checked result: each sink's output, and the state's update if any."""

    outputs: Mapping[str, Output]
    state: NextState | None = None

    def frames(self) -> dict[str, Output]:
        """Return each frame once per use. The state's have keys that no sink name can equal."""
        update = self.state if self.state is not None else NextState()
        # `put` is used twice: for its keys and for its rows.
        used = {"1": update.replacement, "2": update.put, "3": update.put, "4": update.delete}
        return {**self.outputs, **{name: f for name, f in used.items() if f is not None}}


class State:
    """The state after the previous window, as a transform receives it.

    The methods change nothing themselves. They return an update for the transform to return, which
    takes effect when every sink holds the window. Columns must match by name and type, in any
    order; they are never cast.

    Attributes:
        frame: The state's rows. Use it as often as you like, but only within this window.
        key: The columns that identify a row. Each key has one row.
        window_id: The previous window.

    Example:
        >>> import pyarrow
        >>> state = State(pyarrow.table({"word": ["to", "be"], "n": [1, 1]}), key=["word"])
        >>> update = state.change(put=pyarrow.table({"word": ["be"], "n": [2]}))
        >>> state.after(update).to_pylist()
        [{'word': 'to', 'n': 1}, {'word': 'be', 'n': 2}]
    """

    def __init__(
        self, frame: Frame, key: Sequence[str], pipeline: str = "", window_id: int = 0
    ) -> None:
        self.frame = frame
        self.key = tuple(key)
        self.window_id = window_id
        self._pipeline = pipeline

    def replace(self, frame: Frame) -> NextState:
        """Return an update that replaces all rows.

        Args:
            frame: The new rows. A duplicate key fails the window, and nothing is written.

        Raises:
            WrongOutputs: The columns differ from the state's.
        """
        self._check("state.replace", frame, tuple(column_types(self.frame)))
        return NextState(replacement=frame, after=self.window_id)

    def change(self, *, put: Frame | None = None, delete: Frame | None = None) -> NextState:
        """Return an update that upserts and deletes rows by key. NULL keys are equal.

        Args:
            put: Rows to add, or to replace those with the same key. A duplicate key fails the
                window, and nothing is written. Default: none.
            delete: Keys to delete; other columns are ignored. If a key is also in `put`, it is
                put. Default: none.

        Raises:
            WrongOutputs: The state has no key, or the columns differ from the state's.
        """
        if not self.key:
            found = "state.change of a state without a key"
            raise self._wrong_outputs(
                found, "pass key=[…] to the state store, or use state.replace"
            )
        if put is not None:
            self._check("state.change(put=…)", put, tuple(column_types(self.frame)))
        if delete is not None:
            self._check("state.change(delete=…)", delete, self.key, more=True)
        return NextState(put=put, delete=delete, after=self.window_id)

    def unchanged(self) -> NextState:
        """Return an update that keeps the state as it is, without writing it again."""
        return NextState(after=self.window_id)

    def check_own(self, following: NextState, what: str, gave: str) -> None:
        """Raise WrongOutputs if the update was derived from another window's state."""
        if following.after != self.window_id:
            found = f"a state derived from the state after window {following.after}"
            allowed = (
                f"use the current state (after window {self.window_id}), and do not keep a state"
                " object from one window to the next"
            )
            raise WrongOutputs(
                pipeline=self._pipeline, what=what, gave=gave, found=found, allowed=allowed
            )

    def after(self, following: NextState) -> Frame:
        """Return the rows after an update, with the state's column order. Lazy with Spark."""
        if following.replacement is not None:
            return replace_rows(following.replacement, self.key, list(column_types(self.frame)))
        return change_rows(self.frame, self.key, following.put, following.delete)

    def _check(self, what: str, frame: Any, wanted: tuple[str, ...], *, more: bool = False) -> None:
        if not is_frame(frame):
            kind = frame_kind(arrow=isinstance(self.frame, pyarrow.Table))
            raise self._wrong_outputs(f"{type_name(frame)} for {what}", f"pass a {kind}")
        ours, theirs = column_types(self.frame), column_types(frame)
        missing = [name for name in wanted if name not in theirs]
        extra = [] if more else [name for name in theirs if name not in wanted]
        mistyped = [n for n in wanted if n in theirs and theirs[n] != ours[n]]
        counts = _column_counts(frame)
        duplicate = [name for name in wanted if counts[_normalized(frame, name)] > 1]
        if not missing and not extra and not mistyped and not duplicate:
            return
        problems = [
            *(f"no column {name} ({ours[name]})" for name in missing),
            *(f"a column {name} that the state does not have" for name in extra),
            *(f"column {n} as {theirs[n]}, not {ours[n]}" for n in mistyped if n not in duplicate),
            *(f"column {n} {counts[_normalized(frame, n)]} times" for n in duplicate),
        ]
        remedy = "select and cast in the transform so that the columns match the state's schema"
        raise self._wrong_outputs(f"{what} with {'; '.join(problems)}", remedy)

    def _wrong_outputs(self, found: str, allowed: str) -> WrongOutputs:
        return WrongOutputs(
            pipeline=self._pipeline,
            what="The transform of",
            gave="returned",
            found=found,
            allowed=allowed,
        )


def split_result(result: Any, pipeline: str) -> tuple[Any, NextState]:
    """Split a stateful transform's result into the sinks' frames and the state's update."""
    if isinstance(result, tuple) and len(result) == 2 and isinstance(result[1], NextState):
        return result[0], result[1]
    found = type(result).__name__
    if isinstance(result, tuple):
        found = f"({', '.join(type(each).__name__ for each in result)})"
    raise WrongOutputs(
        pipeline=pipeline,
        what="The transform of",
        gave="returned",
        found=found,
        allowed=_RETURN_A_PAIR,
    )


def check_next(given: Any, state: State | None, pipeline: str) -> None:
    """Check the `state` argument of `OwnRun.hold`."""
    what, gave = "hold() of", "was given"
    if state is None and given is None:
        return
    if state is not None and isinstance(given, NextState):
        state.check_own(given, what, gave)
        return
    found = "no state" if given is None else f"{type(given).__name__} as state"
    allowed = f"pass the result of {_UPDATES}, where state is run.state"
    if state is None:
        found, allowed = "a state", "the pipeline has no state=, so omit that argument"
    raise WrongOutputs(pipeline=pipeline, what=what, gave=gave, found=found, allowed=allowed)


# ----------------------------------------------------------------------------
# Changes that wait in the driver

# Each window sends the driver's rows to Spark. With many more, writing files is as fast.
DRIVER_ROWS = 20_000
# Measured as text. With the limit above, it bounds the driver's rows at about 40 MB.
DRIVER_ROW_BYTES = 2048
# Arrow compares these as Spark does, unlike floats (-0.0, NaN) and strings with a collation.
_KEY_TYPES = re.compile(
    r"string|binary|boolean|(tiny|small|big)?int|date|timestamp(_ntz)?|decimal\(.*"
)
_DELETED = f"{_TEMP}deleted"


@dataclass(frozen=True)
class Overlay:
    """A Spark state as stored rows, `base`, and the newest change of each key since, `changes`.

    A small state has no base, because all its rows are among the changes. Changes need not be
    durable: a replay from the last checkpoint makes them again.
    """

    base: DataFrame | None
    changes: pyarrow.Table
    key: tuple[str, ...]
    schema: StructType
    spark: SparkSession

    @classmethod
    def over(cls, stored: DataFrame, key: tuple[str, ...]) -> Overlay | None:
        """Return an overlay without changes, or None if the types are unsuitable for Arrow."""
        schema, types = stored.schema.toNullable(), column_types(stored)
        if not _survives_arrow(schema) or not all(_KEY_TYPES.fullmatch(types[k]) for k in key):
            return None
        rows = _collected(stored, schema.names)
        if rows is not None:
            return cls(None, rows, key, schema, stored.sparkSession)
        no_rows = _collected(stored.limit(0), schema.names)
        return cls(stored, no_rows, key, schema, stored.sparkSession)

    def after(self, put: DataFrame | None, delete: DataFrame | None) -> Overlay | None:
        """Apply a change. Return None if it is too large, or has a duplicate key to report."""
        from pyarrow import compute

        tables = [self.changes]
        if delete is not None:
            keys = _collected(delete, self.key, deleted=True)
            if keys is None:
                return None
            tables.append(keys)
        if put is not None:
            rows = _collected(put, self.schema.names)
            if rows is None or len(_last_of_each_key(rows, self.key)) < len(rows):
                return None
            tables.append(rows)
        # Deleted keys lack the other columns, and nested fields may differ in allowing NULL.
        changes = pyarrow.concat_tables(tables, promote_options="permissive")
        changes = _last_of_each_key(changes, self.key)
        if self.base is None:
            changes = changes.filter(compute.invert(changes[_DELETED]))
        return replace(self, changes=changes)

    def written_to(self, stored: DataFrame) -> Overlay:
        """Return the overlay to continue with, now that `stored` has all rows of this one."""
        if self.base is None:
            return self
        return replace(self, base=stored, changes=self.changes.schema.empty_table())

    @cached_property
    def frame(self) -> DataFrame:
        """The state's rows. The query plan does not grow with the number of windows."""
        from pyspark.sql.types import StructType

        if self.base is None:
            return self._as_frame(self.schema)
        if not len(self.changes):
            return self.base
        changes = self._as_frame(StructType(list(self.schema)).add(_DELETED, "boolean"))
        rest = _without(self.base, changes.hint("broadcast"), self.key)
        return rest.union(changes.where(f"NOT {_DELETED}").drop(_DELETED))

    def _as_frame(self, schema: StructType) -> DataFrame:
        # Spark rejects a table that has no batches.
        table = self.changes if len(self.changes) else self.changes.schema.empty_table()
        return self.spark.createDataFrame(table.select(schema.names), schema).coalesce(1)


def _survives_arrow(kind: DataType) -> bool:
    """Tell whether values of this type come back from Arrow as they were."""
    from pyspark.sql.types import ArrayType, MapType, StructType

    if isinstance(kind, StructType):
        return all(_survives_arrow(field.dataType) for field in kind)
    if isinstance(kind, ArrayType):
        return _survives_arrow(kind.elementType)
    if isinstance(kind, MapType):
        return _survives_arrow(kind.keyType) and _survives_arrow(kind.valueType)
    name = kind.simpleString()
    return name in ("float", "double") or _KEY_TYPES.fullmatch(name) is not None


def _collected(
    frame: DataFrame, names: Sequence[str], *, deleted: bool = False
) -> pyarrow.Table | None:
    """Fetch these columns, or return None if the rows are too many or too long."""
    from pyarrow import compute

    # Arrow cannot convert a NULL struct whose fields are NOT NULL.
    for field in frame.schema.toNullable():
        if field.name in names and "struct<" in field.dataType.simpleString():
            frame = frame.withColumn(field.name, frame[quoted(field.name)].cast(field.dataType))
    columns = [quoted(name) for name in names]
    long = f"octet_length(cast(struct({', '.join(columns)}) AS string)) > {DRIVER_ROW_BYTES}"
    # Long rows arrive as NULLs, so that they cannot fill the driver's memory.
    values = (f"if({long}, NULL, {column}) AS {column}" for column in columns)
    rows = frame.selectExpr(*values, f"{long} AS {_TEMP}").limit(DRIVER_ROWS + 1).toArrow()
    if len(rows) > DRIVER_ROWS or compute.any(rows[_TEMP]).as_py():
        return None
    return rows.drop_columns(_TEMP).append_column(_DELETED, pyarrow.repeat(deleted, len(rows)))


def _last_of_each_key(table: pyarrow.Table, key: Sequence[str]) -> pyarrow.Table:
    # Numbers stand for the names, in which Arrow would take a dot for a nested field.
    keys = {str(number): table[name] for number, name in enumerate(key)}
    numbered = pyarrow.table({**keys, "row": pyarrow.array(range(len(table)), pyarrow.int64())})
    last = numbered.group_by(list(keys), use_threads=False).aggregate([("row", "max")])
    return table.take(last["row_max"])


# ----------------------------------------------------------------------------
# Checkpoints

# After a change that the driver could not take, this many windows pass before the next attempt.
_WINDOWS_AFTER_A_MISS = 10


class Keeper:
    """Carries the state through one run and saves its checkpoints. The store must be open.

    The state after window n is staged with the sinks' rows and becomes current once they hold n. At
    least two restart points are kept, with the plans after the older one (I5), in case the newer
    one is damaged. The low-water mark is read after each save, because a driver that was paused may
    save a window that others have long passed (I8).

    With Spark, small changes are not written at once. They wait in an overlay over the state that
    was written last, until a checkpoint is saved or they become too many.
    """

    def __init__(self, parts: Parts, store: StateStore, facts: Facts) -> None:
        assert facts.state is not None, "a store was looked at"
        self._store = store
        self._log = parts.log
        self._every = parts.checkpoint_every
        self._keep = parts.keep
        self._pipeline = parts.pipeline
        self._emptied = set(facts.state.emptied)
        # Restart points in ascending order: a window, and the folder of the state after it.
        points = facts.restarts()
        self._points = [(point.window_id, _folder(point)) for point in points]
        self._at = points[-1].window_id
        self._digest = facts.digests[self._at]
        self._now = store.load(points[-1].checkpoint)
        self._next: Staged | Overlay | None = None
        self._overlay: Overlay | None = None
        # The first window whose changes may wait. A run writes its first update, so that a store
        # that cannot work fails before a commit.
        self._overlay_from: int | None = None
        self._seen = {(one.window_id, one.attempt) for one in facts.state.checkpoints}
        # A killed driver may have left files that it was about to delete.
        self._is_tidy = False
        for checkpoint in facts.state.checkpoints:
            if checkpoint.problem:
                message = "%s: the checkpoint of window %d cannot be used: %s"
                logger.warning(message, self._pipeline, checkpoint.window_id, checkpoint.problem)
        logger.info("%s: loaded the state after window %d", self._pipeline, self._at)

    @property
    def floor(self) -> int:
        """The oldest window that a later run may have to resume from.

        This is the restart point before the newest. With `keep`, it is also at least that many
        windows old, so that a sink's backup can be restored.
        """
        older = [window_id for window_id, _ in self._points[:-1]]
        enough = [window_id for window_id in older if window_id <= self._at - self._keep]
        return max(enough, default=self._points[0][0])

    def state(self) -> State:
        """Return the state for the next window's transform."""
        frame = (self._overlay or self._now).frame
        return State(frame, self._store.key, self._pipeline, self._at)

    def stage(self, window: Window, update: NextState) -> None:
        """Compute the state after this window. Raises WrongOutputs for a duplicate key."""
        self.abandon()
        if window.id in self._emptied:
            self._next = self._store.load(None)
        elif update.is_unchanged:
            self._next = self._overlay or self._now
        else:
            try:
                self._next = self._in_driver(window, update) or self._in_store(window, update)
            except Exception as error:
                explained = explain_state_error(error, self._pipeline)
                if explained is error:
                    raise
                raise explained from error

    def _in_driver(self, window: Window, update: NextState) -> Overlay | None:
        """Return the overlay after an update, or None if the update must be written."""
        stored = self._now.frame
        if isinstance(stored, pyarrow.Table) or update.replacement is not None or self._every == 1:
            return None
        if self._overlay_from is None or window.id < self._overlay_from:
            return None
        before = self._overlay or Overlay.over(stored, self._store.key)
        after = before.after(update.put, update.delete) if before is not None else None
        if after is None:
            # The next windows are probably alike, and each attempt costs Spark jobs.
            self._overlay_from = window.id + _WINDOWS_AFTER_A_MISS
            return None
        return after if len(after.changes) <= DRIVER_ROWS else None

    def _in_store(self, window: Window, update: NextState) -> Staged:
        staged = self._store.stage(window.id, self.state().after(update))
        self._overlay_from = self._overlay_from or window.id
        return staged

    def abandon(self) -> None:
        """Delete the state staged for a window that was not committed."""
        if not isinstance(self._next, Overlay):
            self._drop(self._next)
        self._next = None

    def held(self, window: Window) -> None:
        """Make the staged state current, now that every sink holds its window."""
        assert self._next is not None, "stage() comes first"
        following, self._next = self._next, None
        self._at, self._digest = window.id, window.digest
        if isinstance(following, Overlay):
            self._overlay = following
        else:
            self._continue_from(following, None)

    def _continue_from(self, staged: Staged, overlay: Overlay | None) -> None:
        before, self._now, self._overlay = self._now, staged, overlay
        self._drop(before)

    @property
    def is_due(self) -> bool:
        """True if a checkpoint is due after the last committed window."""
        return self._at % self._every == 0

    def save(self) -> None:
        """Save an unsaved state and delete unneeded checkpoints. Raises Fenced if overtaken."""
        if self._at > self._points[-1][0]:
            self._save()
            self._is_tidy = False
        if not self._is_tidy:
            floor = self.floor
            self._points = [point for point in self._points if point[0] >= floor]
            self._seen = {each for each in self._seen if each[0] >= floor}
            self._store.let_go(floor)
            self._is_tidy = True

    def _save(self) -> None:
        if self._overlay is not None:
            try:
                staged = self._store.stage(self._at, self._overlay.frame)
            except Exception:
                # A service manager's SIGTERM also ends the JVM. That is still an orderly stop.
                if _is_running(self._overlay.spark):
                    raise
                message = (
                    "%s: no checkpoint was saved, because Spark has stopped; the next run"
                    " rebuilds the state by replaying from window %d"
                )
                logger.warning(message, self._pipeline, self._points[-1][0] + 1)
                return
            self._continue_from(staged, self._overlay.written_to(staged.frame))
        elif self._now.folder and self._now.folder == self._points[-1][1]:
            # Copy the rows, or one damaged file would ruin both checkpoints.
            self._now = self._store.stage(self._at, self._now.frame)
        saved = self._store.save(self._at, self._digest, self._now)
        self._seen.add((saved.window_id, saved.attempt))
        mark = self._log.low_water_mark()
        if mark > self._at:
            evidence = f"the low-water mark is {mark}, past our checkpoint of window {self._at}"
            raise Fenced(pipeline=self._pipeline, evidence=evidence)
        self._points.append((self._at, self._now.folder))
        logger.info("%s: saved a checkpoint after window %d", self._pipeline, self._at)

    def saved_by_others(self) -> int | None:
        """Return the newest later window for which another driver has saved a checkpoint."""
        present = self._store.present() - self._seen
        return max((window_id for window_id, _ in present if window_id > self._at), default=None)

    def _drop(self, staged: Staged | None) -> None:
        """Delete a staged state, unless it is current or belongs to a checkpoint."""
        spared = {"", self._now.folder, *(folder for _, folder in self._points)}
        if staged is not None and staged.folder not in spared:
            self._store.drop(staged)


def _is_running(spark: SparkSession) -> bool:
    try:
        spark.range(1).collect()
    except Exception:  # noqa: BLE001 (the class depends on how Spark ended)
        return False
    return True


def _folder(point: Restart) -> str:
    return point.checkpoint.folder if point.checkpoint is not None else ""
