"""Input, Sink, Storage and StateStore: the interfaces between the log, the loop and connectors.

Subclass one and implement its `@required` methods. Every other method is an optional hook with a
default. `windowed.testing` has a test class for each interface that checks an implementation.
`close` is also called after a failure, and must not hide that failure with an error of its own.
"""

from __future__ import annotations

from abc import ABC
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any, Self, TypeAlias, cast

from windowlog.arguments import known_arguments
from windowlog.findings import Findings
from windowlog.sink_place import SinkPlace
from windowlog.values import Bounds, Json, Lag, Plan, Seek, Skip
from windowlog.window import Window
from windowlog.wiring import Held, InputIdentity, RowCounts, SinkIdentity, StoredRows, TargetState

if TYPE_CHECKING:
    from abc import abstractmethod as required

    import pyarrow
    from pyspark.sql import DataFrame, SparkSession
else:

    def required(method):
        """Mark a method that an implementation must have.

        It is abstract for type checkers only, because existing subclasses leave out methods that
        have nothing to do, such as `close`.
        """
        method.is_required = True
        return method


# A pipeline that runs without Spark, `pipeline.run(None)`, works on Arrow tables.
Frame: TypeAlias = "DataFrame | pyarrow.Table"
# A sink with `tables` gets one frame and one schema for each of them.
Output: TypeAlias = "Frame | Mapping[str, Frame]"
Schema: TypeAlias = "pyarrow.Schema | Mapping[str, pyarrow.Schema]"
# Rows that are fetched while they are used, and their schema.
Batches: TypeAlias = "tuple[pyarrow.Schema, Generator[pyarrow.RecordBatch, None, None]]"
# Lines that describe a roll-up or another change, and the function that makes it (None: no change).
RollUp: TypeAlias = "tuple[Sequence[str], Callable[[], None] | None]"

# The name of the state in a transform's parameters, in adoptions and in the log's header.
STATE = "state"


class _Interface(ABC):  # noqa: B024 (see `required`)
    """Lets an object implement an interface by having its methods, without inheriting from it."""

    @classmethod
    def missing_methods(cls, candidate: object) -> list[str]:
        """Return the required methods of this interface that `candidate` lacks."""
        names = [name for name, member in vars(cls).items() if hasattr(member, "is_required")]
        return [name for name in names if not callable(getattr(candidate, name, None))]

    @classmethod
    def adapt(cls, connector: object) -> Self:
        """Return `connector` if it inherits from this class, else a proxy with default hooks."""
        inherits = cls in type(connector).__mro__
        return cast("Self", connector if inherits else _adapter_class(cls)(connector))

    @classmethod
    def __subclasshook__(cls, other: type) -> Any:
        if _Interface in cls.__bases__ and not cls.missing_methods(other):
            return True
        return NotImplemented


# The hooks that stand in for other methods, with those methods.
_SHORTCUTS = {"read_batches": ("read", "read_aside"), "stage_batches": ("stage",)}


def _bypasses(cls: type, hook: str, methods: Sequence[str]) -> bool:
    """Tell whether a hook would bypass a method of a later subclass, a mixin or a wrapper."""
    for base in cls.__mro__ if methods else ():
        if vars(base).keys() & {hook, *methods}:
            return hook not in vars(base)
    return False


def _keep_overrides(cls: type, interface: type) -> None:
    for hook in _SHORTCUTS.keys() & vars(interface):
        if _bypasses(cls, hook, _SHORTCUTS[hook]):
            setattr(cls, hook, getattr(interface, hook))


def takes_input_rows(sink: Sink) -> bool:
    """Tell whether an input's Arrow table may stand in for a frame that was passed on unchanged.

    An inherited `takes_arrow` is not enough, since the subclass's `stage` may need a DataFrame.
    """
    return sink.takes_arrow and not _bypasses(_own_class(sink), "takes_arrow", ("stage",))


def has_fitting_preflight(sink: Sink) -> bool:
    """Tell whether `preflight` can judge the rows, which a subclass's `stage` may change."""
    return not _bypasses(_own_class(sink), "preflight", ("prepare", "stage"))


def bypassed_hold(sink: Sink) -> str | None:
    """Say so if a redo would leave out what a subclass does in its `hold`."""
    if _bypasses(_own_class(sink), "replace_rows", ("hold",)):
        return f"{_own_class(sink).__name__} overrides hold() and must override replace_rows() too"
    return None


def _own_class(sink: Sink) -> type:
    return type(sink.__wrapped__ if isinstance(sink, _Adapter) else sink)


class _Adapter:
    """Answers with the connector's own attribute, or else with the interface's default."""

    def __init__(self, connector: object) -> None:
        self.__wrapped__ = connector

    def __getattribute__(self, name: str) -> Any:
        if name.startswith("__") or not hasattr(own := self.__wrapped__, name):
            return super().__getattribute__(name)
        bypasses = _bypasses(type(own), name, _SHORTCUTS.get(name, ()))
        return super().__getattribute__(name) if bypasses else getattr(own, name)

    def __dir__(self) -> set[str]:
        return {*super().__dir__(), *dir(self.__wrapped__)}

    def __repr__(self) -> str:
        return repr(self.__wrapped__)


@cache
def _adapter_class(interface: Any) -> type[_Adapter]:
    return type(f"Adapted{interface.__name__}", (_Adapter, interface), {})


class Storage(_Interface):
    """A folder of durable records, in which the window log is kept.

    A record's name is a single path component. A change is durable when its method returns. If the
    method raises, the change may or may not have happened. An I/O error must be raised as such and
    never be reported as a missing record.

    Attributes:
        folder: The absolute path or URL, if the records are files. No input may read it.
        mirror: The storage that holds a second copy of each record, if there is one.
    """

    folder: str | None = None
    mirror: Storage | None = None

    @required
    def read(self, name: str) -> bytes:
        """Return the whole record, or raise RecordNotFound."""

    @required
    def create(self, name: str, data: bytes) -> None:
        """Create a record atomically. Exactly one creator wins; the others get RecordExists."""

    @required
    def list(self) -> list[str]:
        """Return the sorted names of the records, without subfolders and unfinished records."""

    @required
    def rename(self, source: str, target: str) -> None:
        """Move a record to a free name, or raise RecordExists or RecordNotFound."""

    @required
    def delete(self, name: str, *, durable: bool = True) -> None:
        """Delete a record if it exists. Unless `durable`, it may reappear after a power cut."""

    @required
    def sync(self, name: str | None = None) -> None:
        """Make a record, or the listing, durable in case its writer died before doing so."""

    @required
    def within(self, folder: str) -> Storage:
        """Return the storage of a subfolder, which is created with its first record."""

    @required
    def describe(self) -> str:
        """Return the location for messages, without secrets."""

    @required
    def close(self) -> None:
        """Release connections and locks. Idempotent. The next call reopens the storage (I7)."""

    def preflight(self, findings: Findings) -> None:
        """Add to a check what would keep records from being written. It must change nothing."""
        if self.folder is None:
            findings.add("unchecked", f"The right to write to {self.describe()} was not tried.")
        else:
            findings.need_folder(self.folder)
        if self.mirror is not None:
            Storage.adapt(self.mirror).preflight(findings)

    def for_pipeline(self, pipeline: str) -> Storage | None:
        """Return one pipeline's part of a location that pipelines share, without any I/O.

        The default, None, means that this storage is already the place of a single log.
        """
        return None


class Memory(_Interface):
    """An input's own durable data in the log's storage, versioned by window."""

    @required
    def newest(self) -> tuple[int, bytes] | None:
        """Return the window id and data of the newest version, or None."""

    @required
    def save(self, window_id: int, data: bytes) -> None:
        """Save the version of this window unless it exists. Older versions may be deleted."""


class Recorder(_Interface):
    """Keeps the rows of a source that cannot return them twice, for as long as their plan."""

    @required
    def record(self, rows: pyarrow.Table) -> Json:
        """Store rows durably. Call it in `Input.plan`, and put the result into a part's detail.

        The rows count only once that plan is logged. A preview keeps them in memory.
        """

    @required
    def rows(self, recorded: Json) -> pyarrow.Table:
        """Return the rows for a result of `record`, also in a later run, or raise RecordingLost."""


class _NoRecorder(Recorder):
    """Stands in where a context was made without a recorder."""

    def record(self, rows: pyarrow.Table) -> Json:
        raise NotImplementedError("This InputContext was created without recorder=.")

    def rows(self, recorded: Json) -> pyarrow.Table:
        raise NotImplementedError("This InputContext was created without recorder=.")


@known_arguments
@dataclass(frozen=True)
class InputContext:
    """What an input receives when it is opened.

    Attributes:
        spark: The session, or None if the pipeline runs without Spark.
        name: The input's name in the pipeline.
        memory: Where the input can save data of its own.
        plans_after: `plans_after(w)` yields (window id, plan) for each logged window after w,
            oldest first. A reset follows its window as an empty plan with the same id, whose `end`
            is the new position. Resets of w itself come first. Applying one twice changes nothing.
        skips_of: `skips_of(w)` returns the skips of logged window w, for all inputs.
        waiting: `waiting(names)` shows what a slow call is waiting for, such as a long listing.
        in_run: True in a run. Otherwise, as in `preview`, frames must stay usable after `close`.
        recorder: Where an input that `is_recorded` keeps its rows.
        pipeline: The pipeline's name. With `log_id`, it can name what the input owns at its source.
        log_id: The id of the window log. It is durable before a plan if `limits_deliveries`.
        is_copy: True in a run without a transform.
    """

    spark: SparkSession | None
    name: str
    memory: Memory
    plans_after: Callable[[int], Iterator[tuple[int, Plan]]]
    skips_of: Callable[[int], Sequence[Skip]] = field(default=lambda _: (), kw_only=True)
    waiting: Callable[[Sequence[str]], None] = field(default=lambda _: None, kw_only=True)
    in_run: bool = field(default=False, kw_only=True)
    recorder: Recorder = field(default=_NoRecorder(), kw_only=True)
    pipeline: str = field(default="", kw_only=True)
    log_id: str = field(default="", kw_only=True)
    is_copy: bool = field(default=False, kw_only=True)


@dataclass(frozen=True, slots=True)
class Original:
    """A source's table, with which its mirror is compared.

    Attributes:
        rows: Reads all present rows in pieces. It is None while the mirror's copy is unfinished.
        changed: Yields the keys of all changes so far that the mirror may have lacked when it was
            read. A truncation has NULL as its key.
    """

    schema: pyarrow.Schema
    key: Sequence[str]
    rows: Callable[[], Iterator[pyarrow.Table]] | None
    changed: Callable[[], Iterator[pyarrow.Table]]


class Input(_Interface):
    """A source that returns the same rows whenever it is given the same plan.

    All calls come from one thread, between `open` and `close` unless stated otherwise. The order
    for one window is `bounds`, `plan`, `read`, `verify`, `committed`.

    Attributes:
        remembers: True if the position is more than a plan's `end`. The input then keeps the rest
            in `InputContext.memory`.
        sets_aside: True if `read_aside` is to be called in place of `read`. It must never change.
        is_recorded: True if the source cannot return the same rows twice. `plan` then fetches them
            and passes them to `InputContext.recorder`, from which `read` gets them back.
        is_consumed: True if reading removes the records, as from a queue. No other job can then
            have written them already.
        limits_deliveries: True if the source drops a record that was fetched too often. It may be
            set in `bounds`. A run plans such an input only once the other inputs have a plan and
            the sinks a ledger, so that their failures leave it untouched.
        named_frames: The names of its frames, if it has several or its own names for them.
            `read_frames` is then called in place of `read`.
    """

    remembers: bool = False
    sets_aside: bool = False
    is_recorded: bool = False
    is_consumed: bool = False
    limits_deliveries: bool = False
    named_frames: Sequence[str] = ()

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        _keep_overrides(cls, Input)

    @required
    def identity(self) -> InputIdentity:
        """Say what is read, without contacting the source. May be called before `open`."""

    @required
    def open(self, context: InputContext) -> None:
        """Begin a run, after recovery was decided. Creates nothing. May follow `close`."""

    @required
    def bounds(self) -> Bounds:
        """Return what the source holds now. Reads metadata only."""

    @required
    def waiting(self, bounds: Bounds) -> list[str]:
        """Name what is within `bounds` but not ready yet, such as a file still being written."""

    @required
    def plan(self, after: Json, bounds: Bounds) -> Plan:
        """Plan the next window, from position `after` (None: the start) and within `bounds`.

        It must change nothing, because the plan may never be logged. It is called only when all
        earlier windows were passed to `committed`. If there is nothing new, return an empty plan
        that repeats the position.
        """

    @required
    def read(self, plan: Plan, skips: Sequence[Skip]) -> Frame:
        """Return exactly the plan's rows, without the skipped parts.

        The frame may be lazy. It has the same columns for every plan, including an empty one. The
        same plan may be read more than once.
        """

    @required
    def verify(self, plan: Plan, skips: Sequence[Skip]) -> None:
        """Raise SourceChanged if the planned data has changed. Called after the rows were used."""

    @required
    def committed(self, windows: Sequence[tuple[int, Plan]]) -> None:
        """Advance past these windows, which every sink holds. Each comes at least once, in order.

        An input that `remembers` saves its position to its memory every so many windows.
        """

    @required
    def folded(self) -> int | None:
        """Return the newest window whose plan is no longer needed, or None if all are needed.

        Unless the input `remembers`, this is the newest window passed to `committed`.
        """

    @required
    def seek(self, to: str, after: Json) -> Seek:
        """Resolve `reset --to` without changing anything, or raise BadArgument.

        `to` is "beginning", "end", or a position in this input's own notation.
        """

    @required
    def close(self) -> None:
        """Save the position and release everything, also after a failed or missing `open`.

        It must not hide an earlier error by raising another.
        """

    # Optional hooks

    def preflight(self, findings: Findings, after: Json, bounds: Bounds) -> bool:
        """Add to a check what only a run would stumble on. It must change nothing.

        Return whether the check may call `plan`. Otherwise it reads an empty plan for the columns.
        """
        if self.is_consumed or self.limits_deliveries:
            findings.add("unchecked", "No records were read, since that would count as a delivery.")
            return False
        return True

    def read_aside(self, plan: Plan, skips: Sequence[Skip]) -> tuple[Frame, Frame]:
        """Return the rows of `read` and the rejected records. Needed if `sets_aside` is True.

        The transform gets the second frame as NAME_rejects. Both have the same columns for every
        plan, and must stay usable until the next read, `committed` or `close`.
        """
        raise NotImplementedError(f"{self!r} has sets_aside=True, so it must define read_aside().")

    def read_frames(self, plan: Plan, skips: Sequence[Skip]) -> Mapping[str, Frame]:
        """Return a frame for each of `named_frames`, under the rules of `read`."""
        raise NotImplementedError(f"{self!r} has named_frames, so it must define read_frames().")

    def read_batches(self, plan: Plan, skips: Sequence[Skip]) -> Batches | None:
        """Offer the rows of `read` as batches that are fetched while they are used, or return None.

        A copy without Spark asks for them, unless the input `sets_aside`. Their order may vary.
        The iterator does nothing until it is used, and may be closed early; `read` then follows.
        """
        return None

    def take_rows(self, frame: Frame) -> pyarrow.Table | None:
        """Hand over and forget the rows that this DataFrame of the last read was made from, if any.

        A run calls this after the transform. A sink then gets an unchanged frame without Spark.
        """
        return None

    def set_aside_count(self) -> int:
        """Return how many records the window set aside. Called after `verify`."""
        return 0

    def left_out_count(self) -> int:
        """Return how many of the window's records were no data, such as titles. Follows `verify`.

        The records of a window are its rows, its rejects and these.
        """
        return 0

    def duplicate_count(self) -> int:
        """Return how many records were dropped as duplicates since `open`.

        They are not among the records of any window. Called after `committed`, and after a poll
        that led to no window.
        """
        return 0

    def record_count(self) -> int | None:
        """Return how many records the window had; None uses `Plan.records`. Follows `verify`."""
        return None

    def lag_behind(self, after: Json, bounds: Bounds) -> Lag | None:
        """Return how much of `bounds` lies beyond position `after`, or None if that is unknown.

        Called after each new window is committed, and while idle, so it must be cheap.
        """
        return None

    def watch(self, wake: Callable[[], None]) -> bool:
        """Arrange for `wake()` to be called once the source holds more than the last `bounds`.

        A run calls this before each pause that new data should end. It must not block. `wake` is
        the same throughout a run, and any thread may call it at any time. It only causes a poll.

        Return True if all new data will be reported. The run then polls less often, as a fallback.
        """
        return False

    def release_windows(self, window_id: int) -> None:
        """Let the source drop the data of the windows up to this one, which no replay will read.

        This lags behind `committed` if the pipeline has a state or `keep`. Only runs call it: after
        each window, after each poll that finds nothing, and at a normal end.
        """

    def explain(self, error: Exception) -> Exception | None:
        """Translate an error raised while a lazy frame was used. None if it is not this input's."""
        return None

    def piece(self, plan: Plan, name: str) -> str | None:
        """Describe how much a skip of `name` gives up, for inputs that can skip less than a part.

        `read` and `verify` must then understand such names. With None, `name` must be a part's id.
        """
        return None

    def reread(self, plan: Plan, name: str, after: Json) -> Seek | None:
        """Return a position that takes the corrected item `name` out of a plan that no sink holds.

        Changes nothing. `after` is the newest position. Once the result is logged, `read` and
        `verify` must leave the item out of that plan, and a new plan must cover it again. Raise
        BadArgument if that would lose or repeat records. None means that this input cannot do it.
        """
        return None

    def reads_differently(self, plan: Plan) -> str | None:
        """Say why this logged plan may now give other rows than before, as after an upgrade.

        Return a clause such as "it was planned under older rules", or None. The run warns if a
        sink already holds the window that it replays.
        """
        return None

    def may_lack_records(self, plan: Plan, skips: Sequence[Skip]) -> str | None:
        """Say in a clause why the last read of this plan may have lacked records without failing.

        A redo asks after `verify`, and then refuses to delete the rows of those records.
        """
        return None

    def recognised(self) -> tuple[int, int] | None:
        """Return how many remembered items, such as files, are present, and how many there are.

        `adopt --from same` asks before it keeps a position at a new location. None skips the check.
        """
        return None

    def standing(self, position: Json) -> str | None:
        """Describe a position briefly for `show`; None shows its JSON. May precede `open`."""
        return None

    def knows_columns(self, plan: Plan) -> bool:
        """Return False if there is no data yet to infer the columns of this new plan from.

        The transform needs every input's columns, so the pipeline then logs no window.
        """
        return True

    def schema_at(self, position: Json) -> str | None:
        """Return the inferred schema that a position holds, as DDL. May precede `open`."""
        return None

    def change_schema(self, to: str | None, after: Json, held: Json) -> Seek | None:
        """Return position `after` with the schema `to` (None: infer it again). Changes nothing.

        The schema must also apply to the logged plans after position `held`, which no sink holds.
        None means that this input does not infer its schema.
        """
        return None

    def removal(self, position: Json) -> RollUp:
        """Describe what the input keeps at its source, with the function that removes it."""
        return ["this input keeps nothing at its source"], None

    def held_back_bytes(self, position: Json) -> int | None:
        """Return how much the source keeps only for this input, for `show`. None if nothing.

        It is called without `open`, and only with a position that the input has recorded.
        """
        return None

    def original(self, frame: str, position: Json) -> AbstractContextManager[Original] | None:
        """Offer the table behind a frame of changes to `compare`, or return None.

        The mirror has reached `position`. It is read inside the block, while a run may move on.
        """
        return None

    def clashes(self, other: object) -> str | None:
        """Say what to change if input `other` cannot share the pipeline. Called before `open`."""
        return None

    def reads(self, path: str) -> bool:
        """Tell whether a file at this absolute path or URL would be read. Called before `open`.

        A pipeline that would read its own log or output is refused.
        """
        return False

    def folders(self) -> Sequence[str]:
        """Return the folders that are read, as absolute paths or URLs. Called before `open`."""
        return ()


@known_arguments
@dataclass(frozen=True, slots=True)
class SinkContext:
    """What a sink receives when it is opened: the names and ids that its ledger stores.

    `pipeline` and `sink` are the key of its ledger entry. `log_id` identifies the log, and
    `run_id` this run.

    With `observes`, the caller only reports the ledger, so `held` need not wait for a commit.

    `batch_run` is None unless `write_once` opens a sink that `keeps_runs`. It is then "" for the
    job's own ledger entry, or the key of one run: up to 100 ASCII letters, digits and `_.-`.

    `inputs` are a pipeline's inputs by name, for a sink that commits their positions to the source.

    `time_zone` is that of the Spark session, or None without one. `is_sole` is True if no other
    sink takes part in the run, so that no other sink's work comes between `stage` and `hold`.
    `is_copy` is True in a pipeline without a transform. `spark` is the run's session, if any.

    `redo` is the number of the redo of past windows that has opened the sink, or else 0. Its staged
    rows must be kept apart from those of a run, which may go on beside it.
    """

    pipeline: str
    sink: str
    log_id: str
    run_id: str
    observes: bool = False
    batch_run: str | None = None
    inputs: Mapping[str, Input] = field(default_factory=dict, compare=False, repr=False)
    time_zone: str | None = field(default=None, compare=False)
    is_sole: bool = field(default=False, compare=False)
    is_copy: bool = field(default=False, compare=False)
    spark: Any = field(default=None, compare=False, repr=False)
    redo: int = 0


class Sink(_Interface):
    """A target that stores a window's rows and the window's id in one atomic step.

    All calls come from one thread, between `open` and `close` unless stated otherwise. The order
    for one window is `prepare` (if the schema is new or has changed), `stage`, then `hold` or
    `abandon`. `committed` follows when all sinks hold the window.

    Attributes:
        tables: The names of the tables, if the sink fills several. `prepare` and `stage` then get a
            dict with a schema or frame for each.
        keeps_runs: True if the sink has a separate ledger entry, and separate staged rows, for each
            `SinkContext.batch_run`. Each run holds one window with an id of its own, in any order.
            Otherwise `write_once` lists all runs in the positions of the sink's one entry.
        takes_arrow: True if `stage` writes an Arrow table just as it would write the DataFrame that
            the table came from. Rows that are in the driver then do not pass through Spark again.
    """

    tables: Sequence[str] = ()
    keeps_runs: bool = False
    takes_arrow: bool = False

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        _keep_overrides(cls, Sink)

    @required
    def identity(self) -> SinkIdentity:
        """Return the target and the mode. May be called before `open`."""

    @required
    def open(self, context: SinkContext) -> None:
        """Begin a run and connect. Creates nothing that a reader could see, not even the ledger."""

    @required
    def held(self) -> Held | None:
        """Return the ledger entry, or None. Waits for an earlier driver's commit in flight."""

    @required
    def target(self) -> TargetState:
        """Return the present state of the target, for messages and refusals."""

    @required
    def adopt(self, before: Held | None, after: Held) -> None:
        """Move the ledger from `before` (None: no entry) to `after` by one compare-and-set.

        Called before the first window and by the command `adopt`. It creates the ledger if needed,
        writes no rows, and raises Fenced unless the entry equals `before`.
        """

    @required
    def prepare(self, schema: Schema) -> None:
        """Create or check the target for this schema, outside any window's transaction.

        Idempotent. If the target does not fit, name all problems in one error and change nothing.
        """

    @required
    def stage(self, window: Window, frame: Output) -> None:
        """Do all slow work, including Spark's. The result stays invisible and may be lost."""

    @required
    def hold(self, window: Window) -> None:
        """Commit the staged rows and move the ledger to this window, in one short atomic step.

        The ledger must be at the previous window, with this log's id and digest and this sink's
        identity.

        Raises:
            NotHeld: The window was certainly not committed and can be retried.
            CommitUnknown: The outcome of the commit cannot be determined.
            Fenced: Another driver has moved the ledger.
        """

    @required
    def abandon(self, window: Window) -> None:
        """Discard what was staged, if anything. May be called at any time."""

    @required
    def committed(self, window_id: int) -> None:
        """Learn that every sink holds all windows up to this one. Calls may repeat or skip ids."""

    @required
    def close(self) -> None:
        """Release all connections and locks, also after a failed or missing `open`."""

    # Optional hooks

    def preflight(self, findings: Findings, window: Window, rows: Output | None) -> None:
        """Add to a check, or raise, what would keep the sink from writing these Arrow tables.

        `rows` is None if not even the columns are known. The sink was opened with `observes`, and
        is closed afterwards. It must change nothing, and must not disturb a running job.
        """
        findings.add("unchecked", "Rights and rows were not tried, since it has no preflight().")

    def idle(self) -> None:
        """Release what others need, such as a file lock, before the run waits.

        The sink must stay usable without another `open`.
        """

    def stage_batches(self, window: Window, batches: Iterator[pyarrow.RecordBatch]) -> bool:
        """Like `stage`, but write the rows as they arrive, in any order, without keeping them.

        Only a sole sink is asked. Return False, at once or after any trouble, to get the whole
        window in `stage` instead. An error of the iterator must propagate.
        """
        return False

    def cannot_redo(self) -> str | None:
        """Say why `redo` is not supported, or return None if it is. May precede `open`."""
        return "it does not implement Sink.redo"

    def redo(self, window: Window) -> None:
        """Like `hold`, but replace the rows of a run that is held.

        With `keeps_runs`, the ledger must be at this window, with the digest `window.previous`.
        Otherwise this is the ledger's next window. Readers must see the old rows or the new ones,
        never both or neither.
        """
        raise NotImplementedError(f"{self!r} does not implement redo().")

    def cannot_replace(self) -> str | None:
        """Say why `windowed redo` cannot replace a past window's rows. May precede `open`.

        A sink that returns None implements `redo_number`, `stored_rows` and `replace_rows`. Each
        of the last two gets a redo's windows in ascending order.
        """
        return "it does not keep the rows of each window apart"

    def redo_number(self) -> int:
        """Return the highest `SinkContext.redo` that has replaced rows here, or 0."""
        raise NotImplementedError(f"{self!r} does not implement redo_number().")

    def stored_rows(self, window_id: int, table: str | None) -> StoredRows:
        """Describe a held window in one of `tables`, or in the sole target. Changes nothing."""
        raise NotImplementedError(f"{self!r} does not implement stored_rows().")

    def replace_rows(self, window: Window) -> None:
        """Replace a held window's rows with the staged ones, and make them visible.

        The same atomic step raises `redo_number` to `SinkContext.redo`. The entry that `held`
        returns stays as it is. Errors are those of `hold`: Fenced if the number is higher already,
        or if the sink no longer holds this window of this log.
        """
        raise NotImplementedError(f"{self!r} does not implement replace_rows().")

    def held_row_count(self) -> int | None:
        """Return how many rows the last `hold` was given, or None if that is unknown."""
        return None

    def held_counts(self) -> RowCounts | None:
        """Return what became of the rows of the last `hold`, or None if that is unknown.

        The default counts all of `held_row_count` as applied.
        """
        given = self.held_row_count()
        return None if given is None else RowCounts(given)

    def place(self) -> SinkPlace | None:
        """Say where target and ledger are; None shows the identity's target. May precede `open`."""
        return None

    def files(self) -> Sequence[str]:
        """Return a sample path or URL of each kind of file written, for `Input.reads`."""
        return ()

    def folders(self) -> Sequence[str]:
        """Return the folders that nothing else may use, as paths or URLs. Called before `open`."""
        return ()

    def free_from(self) -> int:
        """Return the first window that `adopt` may resume at, if published ids cannot be reused."""
        return 0

    def applies_changes(self, table: str | None) -> bool:
        """Tell whether one of `tables`, or the sole table, needs all changes. May precede `open`.

        A run then warns if the transform drops an update, a delete or a truncation.
        """
        return False

    def mirrored(self, table: str | None, schema: pyarrow.Schema) -> Iterator[pyarrow.Table] | None:
        """Offer the present rows of a mirror to `compare`, or return None if the table is none.

        `table` is one of `tables`, or None. The pieces have those columns of the source's `schema`
        that the table has, in any type that can be cast to the source's.
        """
        return None

    def roll_up(self) -> RollUp | None:
        """Propose joining published files, for the command `rollup`. None if the sink cannot."""
        return None


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The record of a saved state.

    Attributes:
        window_id: The window after which the state was saved.
        attempt: Counts the records of one window from 0. The highest usable one applies.
        digest: The digest of the window's record, or of the log's header before the first window.
        folder: The folder with the rows, or "" if there are none.
        rows: The number of rows.
        problem: Why the checkpoint cannot be used, or "" if it was checked in full and is intact.
    """

    window_id: int
    attempt: int
    digest: str = ""
    folder: str = ""
    rows: int = 0
    problem: str = ""


@dataclass(frozen=True)
class Staged:
    """A readable state: the folder with its rows ("" if none), and a reusable frame of them."""

    folder: str
    frame: Frame


@dataclass(frozen=True)
class StateContext:
    """What a state store receives when it is opened."""

    spark: SparkSession | None
    pipeline: str
    log_id: str
    run_id: str


class StateStore(_Interface):
    """Keeps a pipeline's state from window to window, separately for each log.

    The state is staged after a window unless its changes are small enough to wait in the driver.
    Every so many windows it is saved as a checkpoint. A staged state is lost with its driver and
    rebuilt by a replay.

    All calls come from one thread, between `open` and `close` unless stated otherwise. A fenced
    driver may still stage and save. Each driver must therefore write under names of its own, and
    delete nothing that another has staged, or has saved for a later window.

    Attributes:
        key: The columns that identify a row of the state.
    """

    key: tuple[str, ...]

    @required
    def describe(self) -> str:
        """Return the location for messages, without secrets. May be called before `open`."""

    @required
    def open(self, context: StateContext) -> None:
        """Begin a run. Creates nothing. May follow `close`."""

    @required
    def checkpoints(self) -> tuple[Checkpoint, ...]:
        """Check and return all checkpoints of this log, ordered by window and attempt.

        A damaged one has a `problem`. One that cannot be read at the moment raises an error.
        """

    @required
    def present(self) -> set[tuple[int, int]]:
        """Return the window and attempt of each checkpoint, without checking them."""

    @required
    def load(self, checkpoint: Checkpoint | None) -> Staged:
        """Return the state of an intact checkpoint, or for None an empty one with its columns."""

    @required
    def stage(self, window_id: int, frame: Frame) -> Staged:
        """Write the state after this window, not durably yet. The result does not need `frame`."""

    @required
    def save(self, window_id: int, digest: str, staged: Staged) -> Checkpoint:
        """Make a state durable, read it back, and only then create its record exclusively.

        Raises:
            Fenced: Another driver is saving the same window, or has saved a later one and deleted
                what was staged.
        """

    @required
    def drop(self, staged: Staged) -> None:
        """Delete a state that this run staged, unless a checkpoint refers to it. Idempotent."""

    @required
    def let_go(self, floor: int) -> None:
        """Delete checkpoints before window `floor`, records first, and unsaved states before it."""

    @required
    def hand_on(self, checkpoint: Checkpoint, log_id: str, window_id: int, digest: str) -> None:
        """Save an intact checkpoint as the state of another log after its window `window_id`."""

    @required
    def folders(self) -> Sequence[str]:
        """Return the folders that nothing else may use, as paths or URLs. May precede `open`."""

    @required
    def close(self) -> None:
        """Release everything, also after a failed or missing `open`."""
