"""The state that a transform is given and returns, and when it is saved."""

from __future__ import annotations

import json
import logging
import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pyarrow

from windowed.errors import WrongOutputs
from windowed.frames import is_frame
from windowlog.errors import Fenced

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame

    from windowed.facts import Facts, Restart
    from windowed.lifecycle import Parts
    from windowlog.contracts import Frame, Output, Staged, StateStore
    from windowlog.window import Window

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# A state with rows put and deleted by key, and the types of a frame's columns: for frames of Spark
# and of Arrow.

# Spark's error has it in its text, and so is known for ours.
TWICE = "windowed: duplicate key in the state"
_RAISED = "[USER_RAISED_EXCEPTION]"
_SAID = re.compile(f"(?:^|{re.escape(_RAISED)} ){re.escape(TWICE)}: (.*?[}}])(?:\\s|$)")
# No column of a person's begins so.
_OTHERS = "__windowed_"


def column_types(frame: Frame) -> dict[str, str]:
    """Column -> its type, in the words of the frame's own kind."""
    if isinstance(frame, pyarrow.Table):
        return {field.name: str(field.type) for field in frame.schema}
    return {field.name: field.dataType.simpleString() for field in frame.schema.fields}


def as_told_apart(frame: Frame, name: str) -> str:
    """A column's name as its frame tells names apart: Spark does not by case."""
    return name if isinstance(frame, pyarrow.Table) else name.lower()


def counts_of(frame: Frame) -> Counter[str]:
    """How often each column is there, by such names."""
    return Counter(as_told_apart(frame, field.name) for field in frame.schema)


def _selected(frame: Frame, columns: Sequence[str]) -> Frame:
    """Just these columns, in this order."""
    if isinstance(frame, pyarrow.Table):
        return frame.select(list(columns))
    return frame.select([_quoted(column) for column in columns])


def replace_rows(frame: Frame, key: Sequence[str], columns: Sequence[str]) -> Frame:
    """Just these columns, each key once. Lazy with Spark."""
    if isinstance(frame, pyarrow.Table):
        if key:
            _fresh_keys(frame, key)
    elif key:
        frame = _each_once(frame, key)
    return _selected(frame, columns)


def change_rows(state: Frame, key: Sequence[str], put: Frame | None, delete: Frame | None) -> Frame:
    """`state` without the keys of `put` and `delete`, and with the rows of `put`. Lazy with
    Spark."""
    if isinstance(state, pyarrow.Table):
        return _changed_table(state, key, put, delete)
    columns = list(column_types(state))
    rest: Any = state
    if delete is not None:
        rest = _without(rest, delete, key)
    if put is None:
        return rest
    # One frame, used twice: Spark sees that its grouping is the same, and does it once.
    once = _each_once(put, key)
    return _without(rest, once, key).unionByName(_selected(once, columns))


def explain_state_error(error: Exception, pipeline: str) -> Exception:
    """Ours for Spark's error where a key is put twice; else the error itself."""
    said = str(error)
    # Other errors of Spark's quote the plan, which has our words in it.
    raised = _SAID.search(said)
    if raised is None or isinstance(error, WrongOutputs):
        return error
    return _twice(pipeline, raised[1])


def _twice(pipeline: str, key: str) -> WrongOutputs:
    return WrongOutputs(
        pipeline=pipeline,
        what="The transform of",
        gave="returned",
        found=f"state.change(put=…) or state.replace(…) with more than one row for key {key}",
        allowed="group by the key in the transform, so that each key has one row",
    )


def _without(frame: DataFrame, others: DataFrame, key: Sequence[str]) -> DataFrame:
    """The rows whose key is not among those of `others`; NULL is a key like any other."""
    from pyspark.sql import functions as F  # noqa: N812 (as all of Spark's users call it)

    keys = others.select([F.col(_quoted(k)).alias(f"{_OTHERS}{n}") for n, k in enumerate(key)])
    same: Column | None = None
    for number, name in enumerate(key):
        equal = frame[_quoted(name)].eqNullSafe(keys[f"{_OTHERS}{number}"])
        same = equal if same is None else same & equal
    return frame.join(keys, same, "left_anti")


def _each_once(put: DataFrame, key: Sequence[str]) -> DataFrame:
    """The same rows; Spark's job fails where a key is there twice. Not by a job of its own."""
    from pyspark.sql import functions as F  # noqa: N812 (as all of Spark's users call it)

    row, count = F.struct(*(F.col(_quoted(name)) for name in put.columns)), F.count(F.lit(1))
    grouped = put.groupBy(*(F.col(_quoted(name)) for name in key)).agg(
        F.first(row).alias(f"{_OTHERS}row"), count.alias(f"{_OTHERS}count")
    )
    alone = F.when(F.col(f"{_OTHERS}count") == 1, F.col(f"{_OTHERS}row"))
    which = F.to_json(F.struct(*(F.col(_quoted(name)).cast("string").alias(name) for name in key)))
    checked = alone.otherwise(F.raise_error(F.concat(F.lit(f"{TWICE}: "), which)))
    return grouped.select(checked.alias(f"{_OTHERS}row")).select(f"{_OTHERS}row.*")


def _quoted(column: str) -> str:
    return f"`{column.replace('`', '``')}`"


def _changed_table(
    state: pyarrow.Table, key: Sequence[str], put: Any, delete: Any
) -> pyarrow.Table:
    gone = set(_keys(delete, key)) if delete is not None else set()
    if put is not None:
        gone.update(_fresh_keys(put, key))
    kept = state.filter(pyarrow.array([k not in gone for k in _keys(state, key)], pyarrow.bool_()))
    if put is None:
        return kept
    return pyarrow.concat_tables([kept, put.select(state.column_names).cast(state.schema)])


def _fresh_keys(table: pyarrow.Table, key: Sequence[str]) -> Counter[tuple[Any, ...]]:
    """The keys. ValueError where one is there twice."""
    fresh = Counter(_keys(table, key))
    twice = next((values for values, count in fresh.items() if count > 1), None)
    if twice is not None:
        named = json.dumps(dict(zip(key, map(str, twice), strict=True)), ensure_ascii=False)
        raise ValueError(f"{TWICE}: {named}")
    return fresh


def _keys(table: pyarrow.Table, key: Sequence[str]) -> Iterable[tuple[Any, ...]]:
    columns = [[_known(value) for value in _whole(table[name]).to_pylist()] for name in key]
    return zip(*columns, strict=True)


def _whole(column: pyarrow.ChunkedArray) -> pyarrow.ChunkedArray:
    """Nanoseconds as numbers: Python has no times for them."""
    return column.cast("int64") if getattr(column.type, "unit", "") == "ns" else column


def _known(value: Any) -> Any:
    """Equal for equal values, and fit for a set: of Python's, NaN is not even equal to itself."""
    if isinstance(value, dict):
        return tuple((name, _known(each)) for name, each in value.items())
    if isinstance(value, list):
        return tuple(map(_known, value))
    return "NaN" if isinstance(value, float) and math.isnan(value) else value


# ----------------------------------------------------------------------------
# The state that a transform is given, and what it says of the next one.

_WAYS = "state.replace(…), state.change(…) or state.unchanged()"
_ALLOWED = f"with state=, return a pair: the frames for the sinks, and {_WAYS}"


@dataclass(frozen=True, slots=True)
class NextState:
    """What becomes of the state. Made by `State.replace`, `change` and `unchanged`."""

    replacement: Frame | None = None
    put: Frame | None = None
    delete: Frame | None = None
    # The window whose state it was made from.
    after: int = 0

    @property
    def is_unchanged(self) -> bool:
        """Does the state stay what it is?"""
        return self.replacement is None and self.put is None and self.delete is None


@dataclass(frozen=True)
class Made:
    """What a transform made of a window: sink -> frame, and the state after it, if there is
    one."""

    outputs: Mapping[str, Output]
    state: NextState | None = None

    def frames(self) -> dict[str, Output]:
        """All that will be computed, as often as it will be; what is the state's has names that no
        sink has."""
        told = self.state if self.state is not None else NextState()
        # What is put is looked through for its keys, and written.
        used = {"1": told.replacement, "2": told.put, "3": told.put, "4": told.delete}
        return {**self.outputs, **{name: f for name, f in used.items() if f is not None}}


class State:
    """The state after the window before: `frame`, and ways to say what it is after this one.

    `frame` may be used any number of times within the window, and not later. `key` are the columns
    that tell rows apart: each key is there once. `window_id` is the window before."""

    def __init__(
        self, frame: Frame, key: Sequence[str], pipeline: str = "", window_id: int = 0
    ) -> None:
        self.frame = frame
        self.key = tuple(key)
        self.window_id = window_id
        self._pipeline = pipeline

    def replace(self, frame: Frame) -> NextState:
        """The state becomes the rows of `frame`, which has the state's columns in any order, and
        each key once, if there is a key: else the window fails, and nothing is written."""
        self._check("state.replace", frame, tuple(column_types(self.frame)))
        return NextState(replacement=frame, after=self.window_id)

    def change(self, *, put: Frame | None = None, delete: Frame | None = None) -> NextState:
        """The rows of `put` take the place of those with the same key, or are added; rows with a
        key of `delete` (only the key's columns are looked at) go. A key that is in both is put.
        Each key at most once in `put`: else the window fails, and nothing is written. Keys that are
        NULL are equal to each other."""
        if not self.key:
            found = "state.change of a state without a key"
            raise self._wrong(found, "pass key=[…] to the state store, or use state.replace")
        if put is not None:
            self._check("state.change(put=…)", put, tuple(column_types(self.frame)))
        if delete is not None:
            self._check("state.change(delete=…)", delete, self.key, more=True)
        return NextState(put=put, delete=delete, after=self.window_id)

    def unchanged(self) -> NextState:
        """The state stays what it is: nothing is written for it."""
        return NextState(after=self.window_id)

    def check_own(self, following: NextState, what: str, gave: str) -> None:
        """WrongOutputs for what was made from the state of another window: it has other rows."""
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
        """The rows of the state that follows, its columns in their order. Lazy."""
        if following.replacement is not None:
            return replace_rows(following.replacement, self.key, list(column_types(self.frame)))
        return change_rows(self.frame, self.key, following.put, following.delete)

    def _check(self, what: str, frame: Any, wanted: tuple[str, ...], *, more: bool = False) -> None:
        if not is_frame(frame):
            raise self._wrong(f"{type(frame).__name__} for {what}", "pass a DataFrame")
        ours, theirs = column_types(self.frame), column_types(frame)
        lacking = [name for name in wanted if name not in theirs]
        extra = [] if more else [name for name in theirs if name not in wanted]
        other = [n for n in wanted if n in theirs and theirs[n] != ours[n]]
        counts = counts_of(frame)
        twice = [name for name in wanted if counts[as_told_apart(frame, name)] > 1]
        if not lacking and not extra and not other and not twice:
            return
        problems = [
            *(f"no column {name} ({ours[name]})" for name in lacking),
            *(f"a column {name} that the state does not have" for name in extra),
            *(f"column {n} as {theirs[n]}, not {ours[n]}" for n in other if n not in twice),
            *(f"column {n} {counts[as_told_apart(frame, n)]} times" for n in twice),
        ]
        remedy = "select and cast in the transform so that the columns match the state's schema"
        raise self._wrong(f"{what} with {'; '.join(problems)}", remedy)

    def _wrong(self, found: str, allowed: str) -> WrongOutputs:
        return WrongOutputs(
            pipeline=self._pipeline,
            what="The transform of",
            gave="returned",
            found=found,
            allowed=allowed,
        )


def taken_apart(result: Any, pipeline: str) -> tuple[Any, NextState]:
    """What a transform with state returned: what is for sinks, and the state that follows."""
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
        allowed=_ALLOWED,
    )


def check_next(given: Any, state: State | None, pipeline: str) -> None:
    """What an own loop gave as the state that follows; None where there is no state."""
    what, gave = "hold() of", "was given"
    if state is None and given is None:
        return
    if state is not None and isinstance(given, NextState):
        state.check_own(given, what, gave)
        return
    found = "no state" if given is None else f"{type(given).__name__} as state"
    allowed = f"pass the result of {_WAYS}, where state is run.state"
    if state is None:
        found, allowed = "a state", "the pipeline has no state=, so omit that argument"
    raise WrongOutputs(pipeline=pipeline, what=what, gave=gave, found=found, allowed=allowed)


# ----------------------------------------------------------------------------
# Keeper: the state of one run, from window to window, and when it is saved.
#
# The state after window n is staged together with the sinks' rows, counts once they hold n, and is
# saved after every so many windows and at a clean end. At least two windows are kept from which a
# start can go on, so that the older one is there where the newer one turns out to be damaged; the
# plans after it are spared (I5). A checkpoint is read back before it counts, and the low-water mark
# after it is made: a driver that was paused may save what is long past (I8).


class Keeper:
    """Made for one run of a pipeline with a store, which is open, and with the facts of its
    start."""

    def __init__(self, parts: Parts, store: StateStore, facts: Facts) -> None:
        assert facts.state is not None, "a store was looked at"
        self._store = store
        self._log = parts.log
        self._every = parts.checkpoint_every
        self._keep = parts.keep
        self._pipeline = parts.pipeline
        self._emptied = set(facts.state.emptied)
        # Windows from which a start can go on, ascending, and where the state after each is.
        points = facts.restarts()
        self._points = [(point.window_id, _folder(point)) for point in points]
        self._at = points[-1].window_id
        self._digest = facts.digests[self._at]
        self._now = store.load(points[-1].checkpoint)
        self._next: Staged | None = None
        self._known = {(one.window_id, one.attempt) for one in facts.state.checkpoints}
        # A driver that died may have left what it had let go of.
        self._is_tidy = False
        for checkpoint in facts.state.checkpoints:
            if checkpoint.problem:
                message = "%s: the checkpoint of window %d cannot be used: %s"
                logger.warning(message, self._pipeline, checkpoint.window_id, checkpoint.problem)
        logger.info("%s: loaded the state after window %d", self._pipeline, self._at)

    @property
    def floor(self) -> int:
        """The oldest window from which a start may want to go on: the one before the newest, or, as
        a sink's backup is put back, the newest that is `keep` windows old."""
        older = [window_id for window_id, _ in self._points[:-1]]
        enough = [window_id for window_id in older if window_id <= self._at - self._keep]
        return max(enough, default=self._points[0][0])

    def state(self) -> State:
        """The state as the next window's transform gets it."""
        return State(self._now.frame, self._store.key, self._pipeline, self._at)

    def stage(self, window: Window, following: NextState) -> None:
        """Write the state after this window. WrongOutputs where it puts a key twice."""
        self.abandon()
        if window.id in self._emptied:
            self._next = self._store.load(None)
        elif following.is_unchanged:
            self._next = self._now
        else:
            try:
                self._next = self._store.stage(window.id, self.state().after(following))
            except Exception as error:
                said = explain_state_error(error, self._pipeline)
                if said is error:
                    raise
                raise said from error

    def abandon(self) -> None:
        """The window could not be held: what was staged for it goes."""
        self._drop(self._next)
        self._next = None

    def held(self, window: Window) -> None:
        """All sinks hold this window: what was staged is the state from now on."""
        assert self._next is not None, "stage() comes first"
        before, self._now, self._next = self._now, self._next, None
        self._at, self._digest = window.id, window.digest
        self._drop(before)

    @property
    def is_due(self) -> bool:
        """Is a checkpoint to be made after the window that was held last?"""
        return self._at % self._every == 0

    def save(self) -> None:
        """Make a checkpoint, if the state was not saved since the last window, and let go of what
        no start can need any more. Fenced for a driver that was overtaken."""
        if self._at > self._points[-1][0]:
            self._save()
            self._is_tidy = False
        if not self._is_tidy:
            floor = self.floor
            self._points = [point for point in self._points if point[0] >= floor]
            self._known = {each for each in self._known if each[0] >= floor}
            self._store.let_go(floor)
            self._is_tidy = True

    def _save(self) -> None:
        if self._now.folder and self._now.folder == self._points[-1][1]:
            # Rows that two checkpoints shared would be lost to both at once.
            self._now = self._store.stage(self._at, self._now.frame)
        saved = self._store.save(self._at, self._digest, self._now)
        self._known.add((saved.window_id, saved.attempt))
        mark = self._log.low_water_mark()
        if mark > self._at:
            evidence = f"the low-water mark is {mark}, past our checkpoint of window {self._at}"
            raise Fenced(pipeline=self._pipeline, evidence=evidence)
        self._points.append((self._at, self._now.folder))
        logger.info("%s: saved a checkpoint after window %d", self._pipeline, self._at)

    def others(self) -> int | None:
        """The newest window whose state another driver has saved since our start, past our own."""
        present = self._store.present() - self._known
        return max((window_id for window_id, _ in present if window_id > self._at), default=None)

    def _drop(self, staged: Staged | None) -> None:
        """Unless a checkpoint names it, or it is the state that goes on."""
        spared = {"", self._now.folder, *(folder for _, folder in self._points)}
        if staged is not None and staged.folder not in spared:
            self._store.drop(staged)


def _folder(point: Restart) -> str:
    return point.checkpoint.folder if point.checkpoint is not None else ""
