"""The steps of one window. docs/start/guarantees.md states what they guarantee.

    step           what happens                                       what is durable afterwards
     0 recover     read ledgers, then the log; refuse or continue     nothing new
     1 plan        each input plans its next ranges                   nothing new
     2 log         append the plan, then read the low-water mark      plan n, which never changes
     3 read        exactly the plan's rows, lazily                    nothing new
     4 transform   the user's function                                nothing new
     5 stage       all of Spark's work                                at most invisible leftovers
     6 verify      check that the planned data has not changed        nothing new
       decide      if not deterministic, record outputs and state     the decision of n
     7 hold        each sink commits rows and ledger in one step      the sinks hold n
     8 committed   inputs advance, sinks publish, listeners hear      their own repeatable changes
     9 checkpoint  if due, save the state and read it back            the state after n
    10 purge       move the mark, then delete plans below it          the mark

This module keeps four invariants. The log keeps I1, I2 and I8, and the sinks keep I3 and I7.

    I4  committed(n) is called only after every sink holds n.
    I5  A purge keeps all plans from the lowest of these on: the window that every sink holds, the
        older checkpoint, and the window that every input has folded.
    I6  At most one window is in flight.
    I9  Unless the pipeline is deterministic, sinks and state get only the rows of the decision.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from windowed.copies import starting_over
from windowed.copies.anew import may_be_unbound
from windowed.engine import lifecycle, moves
from windowed.engine.decisions import TwoPhases
from windowed.engine.fencing import fencing
from windowed.engine.staging import Staging
from windowed.engine.timing import Timing
from windowed.engine.width import Width
from windowed.model.accounts import Account, given, known
from windowed.model.components import close, close_quietly, error_name
from windowed.model.dimensions import Dimension, dimension_pieces, dimensions_of, offer_current_rows
from windowed.model.run_errors import ReadDifferently
from windowed.monitoring.json_lines import history_listener
from windowed.monitoring.monitor import HealthMonitor
from windowed.ownership import owners
from windowed.progress import Listeners, WindowMetrics, count_text, note_records, size_text
from windowed.spark.frames import (
    count_records,
    count_rejects,
    explaining_input_errors,
    naming_window,
    read_all,
)
from windowed.spark.workers import explaining_worker_errors
from windowed.stateful.expiry_hold import ExpiryHold, open_hold
from windowed.stateful.keeper import Keeper
from windowed.stateful.keeper import logger as state_logger
from windowed.wiring.column_names import check_column_names
from windowed.wiring.copying import is_full_load
from windowed.wiring.whole_sources import check_overwrites, warn_of_whole_sources
from windowed_base.contracts import (
    ChecksReplays,
    DropsDuplicates,
    ReleasesData,
    RereadsData,
    with_ability,
)
from windowed_base.contracts.asking import knows_columns
from windowed_base.messages.caller import calling
from windowed_base.messages.errors import (
    CommitUnknown,
    Fenced,
    KitError,
    KitWarning,
    NotHeld,
    PreviousFailure,
    RecordingLost,
    SourceChanged,
    WouldDelete,
    pipeline_command,
    tell,
    warn,
)
from windowed_base.messages.waits import Waits
from windowed_base.model.location import ResolvedLocation
from windowed_base.model.values import Bounds, Json, Lag, Plan
from windowed_base.model.window import Draft, Window

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowed.model.components import Parts
    from windowed.model.stopping import Clock
    from windowed.progress import Listener
    from windowed.recovery.facts import Facts
    from windowed.recovery.table import Decision
    from windowed.state import Made, State
    from windowed_base.contracts import Frame, Sink
    from windowed_base.model.wiring import RowCounts
    from windowlog.recordings import LogRecorder
    from windowlog.redos import Redo

logger = logging.getLogger(__name__)


# Moving the mark costs a sync. Purging after every window took a third of the overhead.
PURGE_EVERY = 32
# Large recordings do not wait for that, or they would take 32 times the space of a window.
PURGE_RECORDED_BYTES = 64 * 2**20

# A deletion takes 0.15 ms, so 32 at once doubled the time of that window. Two per window keep up.
DELETIONS_AT_ONCE = 2

# How often a copy that keeps running reads the other jobs' ledgers before a window.
OWNERS_EVERY_S = 10.0


@dataclass
class Loop:
    """Processes the windows of one run. Inside `opened_loop`, call `next` and `work` in turn."""

    parts: Parts
    spark: SparkSession | None
    run_id: str
    clock: Clock
    listener: Listener
    stop: threading.Event = field(default_factory=threading.Event)
    waits: Waits = field(default_factory=Waits)
    timing: Timing = field(default_factory=Timing)
    replayed: int = 0
    records: int = 0
    aside: dict[str, int] = field(default_factory=dict)
    left_out: int = 0
    duplicates: int = 0
    keeper: Keeper | None = None
    expiry: ExpiryHold | None = None
    account: Account = field(init=False)
    monitor: HealthMonitor = field(init=False)
    _positions: dict[str, Json] = field(default_factory=dict)
    _facts: Facts = field(init=False)
    _held: dict[str, int] = field(default_factory=dict)
    _replay: Iterator[int] = field(default_factory=lambda: iter(()))
    _staging: Staging = field(init=False)
    _recorder: LogRecorder = field(init=False)
    _width: Width = field(init=False)
    _warnings: deque[KitWarning] = field(default_factory=deque)
    _committed: int = 0
    _since_purge: int = 0
    _has_ledgers: bool = False
    _locations: Mapping[str, ResolvedLocation] = field(default_factory=dict)
    _owners_seen_s: float = 0.0
    _unfinished_redo: Redo | None = None
    # What the newest plans were made from. None during the replays, which come first.
    _bounds: Mapping[str, Bounds] | None = None
    # No input is read while one has nothing to infer its columns from, or is an unready dimension.
    _awaited_inputs: list[str] = field(default_factory=list)
    # Whether the inputs last had nothing to plan, and which of them then had data to wait for.
    _is_idle: bool = False
    _unready: list[str] = field(default_factory=list)
    _has_checked_names: bool = False
    _seconds_before: dict[str, float] = field(default_factory=dict)
    _written: dict[str, RowCounts | None] = field(default_factory=dict)

    # The frames of the last read, until the transform has returned.
    _frames: Mapping[str, Frame] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.account = Account(self.parts.pipeline)
        self.monitor = HealthMonitor(self.parts.pipeline, self.waits)
        self._width = Width(self.parts, self.spark)

    # The steps in their order

    def next(self, bounds: Callable[[], Mapping[str, Bounds]]) -> Window | None:
        """Steps 1 and 2: return a window to replay, else log a new one. None if nothing is new."""
        self._seconds_before = dict(self.timing.seconds)
        self._written = {}
        for window_id in self._replay:
            self._label_jobs(f"window {window_id} (replay)")
            return self.entering(self._begin_replay(window_id))
        self._label_jobs(f"window {self.parts.log.newest + 1}")
        plans = self._plan_new(bounds)  # 1
        self._is_idle = plans is None
        return None if plans is None else self.entering(self._append(plans))  # 2

    def work(self, window: Window, make: Callable[[], Made]) -> None:
        """Steps 3 to 10. `make` reads and transforms, and is called again for each retry."""
        started_s = self.clock.monotonic_s()
        self._write_with_retries(window, make)  # 3 to 7
        self._notify_committed(window)  # 8
        duplicates = self._count_duplicates()
        self._recorder.forget()
        elapsed_s = self.clock.monotonic_s() - started_s
        self._log(logging.INFO, "committed window %d in %.2f s", window.id, elapsed_s)
        self._width.note_commit(window.plans, elapsed_s)
        if self.keeper is not None and self.keeper.is_due:
            self.checkpoint()  # 9
        self.release()  # 10
        self._purge_if_due()
        if self._written:
            self.listener.measured(self._metrics(window, duplicates))

    def _write(self, window: Window, make: Callable[[], Made]) -> None:
        """Steps 3 to 7, once. `phases` is None unless the outputs are recorded."""
        phases = self.phases(window)
        is_decided = phases is not None and phases.decided is not None
        if is_decided:
            self._report_decided(window)
        sinks = dict(self._sinks_behind(window))
        with self._explaining_decision(window, phases):
            with self._computing(window):
                self._staging.stage(window, sinks, lambda: self._compute(make), phases)  # 3 to 5
                if not is_decided:
                    self._verify(window)  # 6
                    self._decide(phases)
            if phases is not None:
                # After a purge, a paused driver could decide the window a second time.
                self.parts.log.fence(window.id)
            self._hold(window)  # 7

    # Step 0: recover

    def open(self) -> Decision:
        """Step 0: recover, or raise Refused or Fenced. Writes nothing before it has decided."""
        given_listener = Listeners([self.listener]).for_pipeline(self.parts.pipeline)
        listeners = [self.monitor.tracker, self.monitor.held_back, *given_listener.members()]
        self.monitor.attach(self.parts, listeners)
        self.listener = Listeners(listeners, self._warnings)
        self._label_jobs("start")
        with self.timing.step("decide"):
            decision = self._start(*starting_over.recover(self.parts, self.run_id, self.spark))
        # Only now, because a refused start must leave the history as it is.
        self.listener = Listeners([history_listener(self.parts), *listeners], self._warnings)
        self.monitor.note_recovery()
        self._announce(decision)
        return decision

    def open_anew(self, error: KitError) -> bool:
        """Begin anew if an earlier run's plan or empty target may have caused the error."""
        facts = self._facts
        is_unrelated = (
            isinstance(error, Fenced | CommitUnknown | PreviousFailure | WouldDelete)
            or error.passing
        )
        is_stuck = self._bounds is None and is_full_load(self.parts)
        if is_unrelated or not facts.has_windows or not (is_stuck or may_be_unbound(facts)):
            return False
        return self._open_again(starting_over.recover_from_failure)

    def open_for_reload(self) -> bool:
        """Begin a full load anew if its target no longer has as many rows as it left."""
        return self._open_again(starting_over.recover_changed_target)

    def _open_again(
        self, recover: Callable[[Parts, str, SparkSession | None], tuple[Facts, Decision] | None]
    ) -> bool:
        with self.timing.step("decide"):
            found = recover(self.parts, self.run_id, self.spark)
            if found is None:
                return False
            self._bounds = None
            decision = self._start(*found)
        self._announce(decision)
        return True

    def _start(self, facts: Facts, decision: Decision) -> Decision:
        lifecycle.warn_of_existing_rows(self.parts, facts)
        warn_of_whole_sources(self.parts)
        self.parts.begin()
        self._unfinished_redo = lifecycle.warn_of_redos(self.parts)
        self._recorder = self.parts.log.recorder(self.run_id)
        self._open_inputs()
        while moves.withdraw_changed(self.parts, facts, self.run_id):
            for source in self.parts.inputs.values():
                source.close()
            facts, decision = lifecycle.decide_start(self.parts, self.run_id, self.spark)
            self._open_inputs()
        self._facts = facts
        self._width.start(facts)
        self._locations = owners.locate_sinks(self.parts)
        self._owners_seen_s = self.clock.monotonic_s()
        self._held = facts.held_windows()
        self._replay = iter(decision.replay)
        self.start_at(facts.positions())
        self.open_state(facts, lambda names: self.listener.waiting(names))
        for problem in self.keeper.problems if self.keeper is not None else ():
            tell(f"{self.parts.pipeline}: {problem}", state_logger, logging.WARNING)
        self._staging = Staging(self.parts, self.spark, self.keeper, self.timing)
        return decision

    def _announce(self, decision: Decision) -> None:
        self._log_recovery(decision.replay)
        self._committed = min(self._held.values())
        if self._committed >= self._facts.log.oldest:
            self._notify_committed(self.parts.log.read(self._committed))

    def _open_inputs(self) -> None:
        waiting = self.listener.waiting
        lifecycle.open_inputs(
            self.parts, self.spark, waiting=waiting, recorder=self._recorder, width=self._width
        )

    def start_at(self, positions: Mapping[str, Json]) -> None:
        """Plan from these positions on."""
        self._positions = dict(positions)
        self.monitor.held_back.positions = positions

    def open_state(self, facts: Facts, waiting: Callable[[list[str]], None] | None = None) -> None:
        """Load the state to resume from, if the pipeline has one. Only a run passes `waiting`."""
        store = self.parts.store
        if store is not None:
            with fencing(self.parts, facts.held_windows()):
                self.keeper = Keeper(self.parts, store, facts, waiting)
            had_expiry = self.keeper.had_expiry
            self.expiry = open_hold(
                self.parts, facts, self.clock, had_expiry=had_expiry, in_run=waiting is not None
            )

    def entering(self, window: Window) -> Window:
        """Bring the state to the time of the next window, and return that window."""
        if self.expiry is not None and not window.digest:  # A preview's window is not logged.
            window = replace(window, read_until=self.expiry.read_until)
        if self.keeper is not None:
            self.keeper.begin(window)
        return window

    def _begin_replay(self, window_id: int) -> Window:
        window = self.parts.log.read(window_id)
        inputs = with_ability(self.parts.inputs, RereadsData)
        # An overwrite would take the missing rows of a plan with parts for an empty source.
        withdrawn = {
            name: Plan((), plan.end)
            for name, plan in window.plans.items()
            if name in inputs and inputs[name].is_withdrawn(plan)
        }
        window = replace(window, plans={**window.plans, **withdrawn})
        self.replayed += 1
        self._log(logging.INFO, "replaying window %d (%s)", window.id, _describe(window))
        if self._sinks_behind(window):
            age_s = (self.clock.now() - window.planned_at).total_seconds()
            self.monitor.tracker.note_window(window, age_s)
        self.listener.planned(window, replay=True)
        uneven = self._facts.sinks_with_skipped_rows(window)
        if uneven:
            message = "window %d has skipped parts, whose rows may already be in: %s"
            self._log(logging.WARNING, message, window.id, ", ".join(uneven))
            self.listener.uneven(window, uneven)
        self._warn_if_read_differently(window)
        return window

    # Step 1: plan

    def bounds(self) -> dict[str, Bounds]:
        """Return what each input's source holds now."""
        if self.expiry is not None:
            found = self.expiry.bounds()
        else:
            found = {name: source.bounds() for name, source in self.parts.inputs.items()}
        self.monitor.tracker.note_bounds()
        return found

    def plan(self, bounds: Mapping[str, Bounds]) -> dict[str, Plan]:
        """Step 1: plan the next window of each input. Changes nothing."""
        return {
            name: source.plan(self._positions.get(name), bounds[name])
            for name, source in self.parts.inputs.items()
        }

    def _plan_new(self, bounds: Callable[[], Mapping[str, Bounds]]) -> dict[str, Plan] | None:
        """Return the plans of a new window, or None if there is nothing to log."""
        with self.timing.step("plan"):
            self._bounds = bounds()
        plans = self._plan_dimensions_last(self._bounds)
        if self._awaited_inputs:
            self._recorder.forget()
            return None
        self._check_column_names()
        # The very first window is logged even when it is empty: it pins where every input starts.
        if self.parts.log.begun and all(plan.empty for plan in plans.values()):
            self._recorder.forget()
            self._count_duplicates()
            self._width.note_idle()
            self.release()
            return None
        # A full load begins anew only after a logged window has failed, so a copy stops in `read`.
        if not self.parts.is_copy:
            with self._dropping_plans_on_error():
                check_overwrites(self.parts, plans, self.parts.sinks)
        return self._width.complete_plans(plans)

    @contextmanager
    def _dropping_plans_on_error(self) -> Iterator[None]:
        """Delete the rows that the inputs have recorded for plans that will not be logged."""
        try:
            yield
        except KitError:
            self._recorder.forget()
            raise

    def _check_column_names(self) -> None:
        """Check them once in a run. After a misspelt name, the log must not keep the column."""
        with self._dropping_plans_on_error():
            for name in () if self._has_checked_names else self.parts.inputs:
                check_column_names(self.parts, name, self._positions.get(name))
        self._has_checked_names = True

    def _plan_dimensions_last(self, bounds: Mapping[str, Bounds]) -> dict[str, Plan]:
        """Plan the dimensions only if a window is due, so that an idle run does not read them."""
        dimensions = dimensions_of(self.parts.inputs)
        # A dimension that keeps failing must not cost a queue's records their deliveries.
        doubtful = {name: source for name, source in dimensions.items() if not source.is_loaded}
        if not self._load_dimensions(doubtful, bounds):
            return {}
        plans = self._plan_limited_last({n: bounds[n] for n in bounds if n not in dimensions})
        is_idle = plans and self.parts.log.begun and all(plan.empty for plan in plans.values())
        if is_idle or self._awaited_inputs or not self._load_dimensions(dimensions, bounds):
            return plans
        for name, source in dimensions.items():
            with self.timing.step("plan"):
                plans[name] = source.plan(self._positions.get(name), bounds[name])
        return {name: plans[name] for name in self.parts.inputs}

    def _load_dimensions(
        self, dimensions: Mapping[str, Dimension], bounds: Mapping[str, Bounds]
    ) -> bool:
        """Return whether all of these dimensions have usable rows."""
        self._awaited_inputs = []
        for name, source in dimensions.items():
            with self.timing.step("plan"), self._dropping_plans_on_error():
                if not source.load(bounds[name]):
                    self._awaited_inputs.append(name)
        return not self._awaited_inputs

    def _plan_limited_last(self, bounds: Mapping[str, Bounds]) -> dict[str, Plan]:
        """Plan the inputs that limit a record's deliveries after all else that can fail."""
        inputs, plans = self.parts.inputs, dict[str, Plan]()
        for name in sorted(bounds, key=lambda name: inputs[name].limits_deliveries):
            if inputs[name].limits_deliveries:
                if self._awaited_inputs:
                    break
                with self.timing.step("log"):
                    self._create_ledgers()
            with self.timing.step("plan"):
                plans[name] = self._plan_input(name, bounds[name])
            if not knows_columns(inputs[name], plans[name]):
                self._awaited_inputs.append(name)
        return plans

    def _plan_input(self, name: str, bounds: Bounds) -> Plan:
        if self.expiry is not None:
            return self.expiry.plan(name, self._positions.get(name))
        return self.parts.inputs[name].plan(self._positions.get(name), bounds)

    # Step 2: log

    def _append(self, plans: Mapping[str, Plan]) -> Window:
        with self.timing.step("log"):
            self._look_for_deletions()
            self._create_ledgers()
            self._recorder.keep()
            window = self.parts.log.append(self.draft(plans))
        self._positions = window.positions
        self._log(logging.INFO, "planned window %d (%s)", window.id, _describe(window))
        self.monitor.tracker.note_window(window)
        self.monitor.publish_once()  # A new log has had no folder until now.
        self.listener.planned(window, replay=False)
        return window

    def _look_for_deletions(self) -> None:
        if self.clock.monotonic_s() - self._owners_seen_s >= OWNERS_EVERY_S:
            owners.look_for_deletions(self.parts)
            self._owners_seen_s = self.clock.monotonic_s()

    def draft(self, plans: Mapping[str, Plan]) -> Draft:
        """Return the next window's record, ready to be logged."""
        return Draft(
            window_id=self.parts.log.newest + 1,
            planned_at=self.clock.now(),
            plans=plans,
            inputs={name: source.identity() for name, source in self.parts.inputs.items()},
            sinks={name: sink.identity() for name, sink in self.parts.sinks.items()},
            run_id=self.run_id,
            locations=self._locations,
            width=self._width.mark,
            read_until=self.expiry.read_until if self.expiry is not None else None,
        )

    def _create_ledgers(self) -> None:
        if not self.parts.log.begun and not self._has_ledgers:
            lifecycle.create_ledgers(self.parts, self._facts, self.run_id)
            self._has_ledgers = True

    # Steps 3 and 4: read and transform. Step 5 is in staging.py.

    def read(self, window: Window) -> dict[str, Frame]:
        """Step 3: return the window's frames. Raises SourceChanged if it needs a removed input."""
        for name in window.plans.keys() - self.parts.inputs.keys():
            self._check_removed_input(name, window)
        behind = [name for name in self.parts.sinks if self._held.get(name, 0) < window.id]
        check_overwrites(self.parts, window.plans, behind)
        try:
            with self.timing.step("read"):
                frames = read_all(self.parts.inputs, window)
        except RecordingLost:
            self.parts.log.fence(window.id)  # Another driver may have purged a dimension's rows.
            raise
        self._frames = frames
        return frames

    def _check_removed_input(self, name: str, window: Window) -> None:
        skipped = {skip.part for skip in window.skips if skip.input == name}
        left = [part.id for part in window.plans[name].parts if part.id not in skipped]
        if left:
            recorded = window.inputs[name]
            raise SourceChanged(
                input=name,
                part=f"part {left[0]}" if len(left) == 1 else f"{len(left)} parts",
                window_id=window.id,
                expected=f"an input of this name ({recorded.kind} {recorded.place})",
                found="a pipeline without it",
                remedy="Restore the input until every sink holds this window, or skip its parts.",
            )

    @property
    def state(self) -> State | None:
        """The state before the next window, or None if the pipeline has no state."""
        return self.keeper.state() if self.keeper is not None else None

    def _compute(self, make: Callable[[], Made]) -> tuple[Mapping[str, Frame], Made]:
        """Steps 3 and 4: return the frames that were read, and the transform's result."""
        made = make()
        frames, self._frames = self._frames, {}
        return frames, made

    # Step 6: verify, and decide if the outputs are recorded

    def _verify(self, window: Window) -> None:
        with self.timing.step("verify"):
            for name, source in self.parts.inputs.items():
                if name in window.plans:
                    source.verify(window.plans[name], window.skips)
        by_input = count_records(self.parts.inputs, window)
        self.records = sum(counts.records or 0 for counts in by_input.values())
        self.aside = count_rejects(by_input)
        self.left_out = sum(counts.left_out for counts in by_input.values())
        for name, count in self.aside.items():
            rejects = count_text(count, "record")
            self._log(logging.WARNING, "window %d: input %s set aside %s", window.id, name, rejects)
        if self.aside:
            self.listener.set_aside(window, self.aside)

    def _decide(self, phases: TwoPhases | None) -> None:
        if phases is not None:
            with self.timing.step("log"):
                phases.decide()

    def phases(self, window: Window) -> TwoPhases | None:
        """Look up the window's decision. Return None if the pipeline is deterministic."""
        if self.parts.deterministic:
            return None
        with self.timing.step("log"):
            phases = TwoPhases(self.parts.log.recordings, window.id, window.digest, self.run_id)
        if phases.unnamed(self.parts.sinks):
            sinks = self.parts.sinks.items()
            phases.follow_renames({name: sink.target().other_sinks for name, sink in sinks})
        return phases

    def is_recorded(self, window: Window) -> bool:
        """Tell whether a decision has the rows for each sink that lacks the window."""
        phases = self.phases(window)
        if phases is None or phases.decided is None:
            return False
        return not phases.unnamed(dict(self._sinks_behind(window)))

    # Step 7: hold

    def _hold(self, window: Window) -> None:
        with self.timing.step("hold"):
            for name, sink in self._sinks_behind(window):
                sink.hold(window)
                self._held[name] = window.id
                self._written[name] = sink.held_counts()
                self.account.add(name, self._written[name], f"window {window.id}")
                self._log(logging.DEBUG, "sink %s holds window %d", name, window.id)
                self.listener.held(window, name)
        if self.keeper is not None:
            self.keeper.held(window)

    def _sinks_behind(self, window: Window) -> list[tuple[str, Sink]]:
        return [(n, s) for n, s in sorted(self.parts.sinks.items()) if self._held[n] < window.id]

    # Step 8: report `committed`

    def _notify_committed(self, window: Window) -> None:
        # An older window is replayed only to rebuild the state; connectors are past it.
        if window.id >= self._committed:
            self._notify_connectors(window)
            self._committed = window.id
        note_records(self.listener, self.records)
        self.listener.committed(window)

    def _notify_connectors(self, window: Window) -> None:
        with self.timing.step("committed"):
            for name, plan in window.plans.items():
                if name in self.parts.inputs:
                    self.parts.inputs[name].committed([(window.id, plan)])
            for sink in self.parts.sinks.values():
                sink.committed(window.id)

    # Step 9: checkpoint

    def checkpoint(self) -> None:
        """Step 9: save the state unless it is saved already, and delete unneeded checkpoints."""
        if self.keeper is not None:
            with self.timing.step("checkpoint"), fencing(self.parts, self._held, self.keeper):
                self.keeper.save()

    # Step 10: release and purge

    def release(self) -> None:
        """Tell the inputs which windows no sink, state or restored backup will need again."""
        states = [self.keeper.floor] if self.keeper is not None else []
        window_id = min(*self._held.values(), *states, self._kept_after())
        with self.timing.step("committed"):
            for source in with_ability(self.parts.inputs, ReleasesData).values():
                source.release_windows(max(window_id, 0))

    def _purge_if_due(self) -> None:
        self._since_purge += 1
        is_large = self.parts.log.recordings.written_bytes >= PURGE_RECORDED_BYTES
        if self._since_purge >= PURGE_EVERY or is_large:
            self.purge(DELETIONS_AT_ONCE)
        else:
            with self.timing.step("purge"):
                self.parts.log.sweep(DELETIONS_AT_ONCE)

    def purge(self, at_once: int | None = None) -> None:
        """Step 10: move the low-water mark, and delete up to `at_once` plans (None: all)."""
        with self.timing.step("purge"):
            self._since_purge = 0
            folded = [source.folded() for source in self.parts.inputs.values()]
            states = [self.keeper.floor] if self.keeper is not None else []
            # An input that has folded nothing needs every plan.
            inputs = (f if f is not None else 0 for f in folded)
            needed = min([*self._held.values(), *states, *inputs])
            self._look_for_redo()
            self.parts.log.purge(min(needed, self._kept_after()), at_once)
            if dimensions_of(self.parts.inputs):
                self.parts.log.purge_recordings(reused=dimension_pieces)
            elif self.parts.records_rows:
                self.parts.log.purge_recordings()

    def _kept_after(self) -> int:
        """Return the newest window that neither `keep` nor an unfinished redo needs."""
        redo, last = self._unfinished_redo, self.parts.log.newest - self.parts.keep
        return last if redo is None else min(last, redo.windows[0].id - 1)

    def _look_for_redo(self) -> None:
        _, redo = self.parts.log.redos.newest()
        if redo is not None and redo != self._unfinished_redo:
            lifecycle.warn_of_redo(self.parts, lifecycle.unfinished_text(self.parts, redo))
        self._unfinished_redo = redo

    # Failures in steps 3 to 7

    def _write_with_retries(self, window: Window, make: Callable[[], Made]) -> None:
        """Steps 3 to 7, repeated under the retry policy if a sink certainly did not commit."""
        attempts = self.parts.retry.window_attempts
        for attempt in range(1, attempts + 1):
            try:
                self._write(window, make)
                return
            except NotHeld as error:
                if attempt == attempts:
                    raise
                self.monitor.tracker.failed(error)
                self._abandon(window)
                pause_s = 0.0 if self.stop.is_set() else self.parts.retry.pause_s(attempt)
                when = f"in {pause_s:g} s" if pause_s else "at once"
                message = "window %d failed with %s (attempt %d of %d); retrying %s"
                cause = f"{error_name(error)} in sink {error.values.get('sink')}"
                self._log(logging.WARNING, message, window.id, cause, attempt, attempts, when)
                self.clock.wait(pause_s, self.stop)
            except KitError as error:
                if any(self._held.values()):  # Otherwise the next run begins afresh.
                    offer_current_rows(error, self.parts.inputs, window)
                raise
            finally:
                if self.keeper is not None:
                    self.keeper.uncache()

    def _abandon(self, window: Window) -> None:
        for _, sink in self._sinks_behind(window):
            sink.abandon(window)
        if self.keeper is not None:
            self.keeper.abandon()

    @contextmanager
    def _computing(self, window: Window) -> Iterator[None]:
        with (
            naming_window(self.parts.pipeline, window),
            explaining_input_errors(self.parts.inputs),
            fencing(self.parts, self._held, self.keeper),
        ):
            yield

    def _explaining_decision(
        self, window: Window, phases: TwoPhases | None
    ) -> AbstractContextManager[None]:
        if phases is None:
            return nullcontext()
        command = pipeline_command("discard", str(window.id))
        return phases.explaining(
            f"Window {window.id}",
            lambda: [name for name, held in self._held.items() if held >= window.id],
            lambda _: ("discard the decision, so that they are computed again", command),
        )

    # Waits and reports

    @contextmanager
    def working(self) -> Iterator[None]:
        """Apply the retry policy in this thread, and keep its warnings for the listeners."""
        self.waits.silence_timeout_s = self.parts.retry.silence_timeout_s
        ours = calling(
            warned=self._warnings.append,
            locator=lambda: self.parts.located().locator,
            waits=self.waits,
        )
        with self.parts.retry.applied(), ours:
            yield

    def idle(self) -> None:
        """Let the sinks release their locks before the run waits."""
        self.account.report_if_due()
        if self.expiry is not None:
            self.expiry.save_if_due()
        for sink in self.parts.sinks.values():
            sink.idle()

    def waiting(self, bounds: Mapping[str, Bounds]) -> list[str]:
        """Name the data that exists but cannot be planned yet."""
        by_input = {
            name: list(self.parts.inputs[name].waiting(bounds[name]))
            for name in self._awaited_inputs or self.parts.inputs
        }
        self._unready = [name for name, items in by_input.items() if items]
        return [item for items in by_input.values() for item in items]

    def lag(self) -> dict[str, Lag]:
        """Return what the inputs have left of the bounds that they last planned from."""
        found = {
            name: self.parts.inputs[name].lag_behind(self._positions.get(name), bounds)
            for name, bounds in (self._bounds or {}).items()
        }
        lags = {name: lag for name, lag in found.items() if lag is not None}
        if self.expiry is not None:
            self.expiry.note_lags(lags)
        return self.monitor.tracker.note_lag(lags, is_idle=self._is_idle, unready=self._unready)

    def _label_jobs(self, subject: str) -> None:
        self.timing.spark = self.spark
        self.timing.subject = f"{self.parts.pipeline}, {subject}"

    def _metrics(self, window: Window, duplicates: int) -> WindowMetrics:
        sizes = [plan.bytes for plan in window.plans.values() if plan.bytes is not None]
        return WindowMetrics(
            pipeline=self.parts.pipeline,
            window_id=window.id,
            rows=self.records,
            bytes=sum(sizes) if sizes else None,
            written=given(self._written),
            lag=self.lag(),
            seconds=self.timing.since(self._seconds_before),
            set_aside=sum(self.aside.values()),
            replay=self._bounds is None,
            counts=known(self._written),
            left_out=self.left_out,
            duplicates=duplicates,
        )

    def _count_duplicates(self) -> int:
        """Report and return how many duplicates the inputs have dropped since the last call."""
        inputs = with_ability(self.parts.inputs, DropsDuplicates)
        total = sum(source.duplicate_count() for source in inputs.values())
        count = total - self.duplicates
        self.duplicates = total
        if count:
            self.listener.dropped_duplicates(count)
        return count

    def _report_decided(self, window: Window) -> None:
        """Take the counts from the plans, because the inputs are not read."""
        self._log(logging.INFO, "window %d is decided; using its recorded outputs", window.id)
        self.records = sum(plan.records or 0 for plan in window.plans.values())
        self.aside = {}
        self.left_out = 0

    def _warn_if_read_differently(self, window: Window) -> None:
        holders = ", ".join(name for name, held in self._held.items() if held >= window.id)
        others = [f"sink {name}" for name, _ in self._sinks_behind(window)]
        others += ["the state"] if self.keeper is not None else []
        if not (holders and others):
            return
        for name, source in with_ability(self.parts.inputs, ChecksReplays).items():
            reason = source.reads_differently(window.plans[name]) if name in window.plans else None
            if reason and not self.is_recorded(window):
                text = (
                    f"sink {holders} already holds window {window.id}, which input {name} may now"
                    f" read differently, because {reason}. Compare its rows of this window with"
                    f" those of {' and '.join(others)}."
                )
                warn(ReadDifferently(f"Pipeline {self.parts.pipeline!r}: {text}"))

    def _log_recovery(self, replay: range) -> None:
        held = ", ".join(
            f"sink {name} at window {window_id}" for name, window_id in self._held.items()
        )
        if replay:
            action = f"replaying {count_text(len(replay), 'window')} from window {replay[0]}"
        else:
            action = f"continuing with window {self.parts.log.newest + 1}"
        self._log(logging.INFO, "recovery found %s; %s", held, action)

    def _log(self, level: int, message: str, *values: object) -> None:
        logger.log(level, f"%s: {message}", self.parts.pipeline, *values, stacklevel=2)


def _describe(window: Window) -> str:
    """Return the size of each input's plan, such as `lines: 2 parts, 21.0 MB`."""
    return "; ".join(
        f"{name}: {count_text(len(plan.parts), 'part')}"
        + (f", {count_text(plan.records, 'record')}" if plan.records else "")
        + (f", {size_text(plan.bytes)}" if plan.bytes else "")
        for name, plan in window.plans.items()
    )


@contextmanager
def opened_loop(loop: Loop) -> Iterator[Loop]:
    """Open the loop and close it afterwards. A normal end also checkpoints and purges."""
    with loop.parts.exclusively():
        yield from _opened(loop)


def _opened(loop: Loop) -> Iterator[Loop]:
    parts = loop.parts
    logger.info("%s: run %s started with log %s", parts.pipeline, loop.run_id, parts.log.describe())
    # `working` does not reach across the `yield`: a user's own loop may interleave several
    # pipelines, or leave its `with` block in another thread.
    try:
        with explaining_worker_errors():
            with loop.working():
                loop.open()
            yield loop
            # No window is in flight, so being overtaken by another driver loses nothing.
            with loop.working(), suppress(Fenced):
                loop.checkpoint()
                loop.release()
                loop.purge()
                if loop.expiry is not None:
                    loop.expiry.finish()
    except BaseException as error:
        logger.warning("%s: run %s ended with %s", parts.pipeline, loop.run_id, error_name(error))
        try:
            loop.listener.failed(error)
        finally:
            with loop.working():
                close_quietly(parts)
        raise
    else:
        _close_after_success(loop)
        logger.info("%s: run %s ended", parts.pipeline, loop.run_id)
    finally:
        loop.account.report()
        loop.listener.ended()


def _close_after_success(loop: Loop) -> None:
    try:
        with loop.working():
            close(loop.parts)
    except Exception as error:
        loop.listener.failed(error)
        raise
