"""Pipeline: inputs, a transform, sinks and a window log, under one name."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from windowed import lifecycle, validation
from windowed.frames import explaining_input_errors, outputs_by_sink, read_all
from windowed.lifecycle import (
    Clock,
    Parts,
    SystemClock,
    close_quietly,
    explaining_worker_errors,
    opened_loop,
)
from windowed.loop import Loop
from windowed.progress import Listener, Listeners, Summary, reporter
from windowed.run import OwnRun, Run, Trigger, Until, drained
from windowed.state import Made, NextState, State, taken_apart
from windowlog.access.urls import naming_argument
from windowlog.contracts import STATE, Sink
from windowlog.errors import PIPELINE, BadArgument
from windowlog.log import WindowLog
from windowlog.retry import RetryPolicy
from windowlog.window import Window

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from windowlog.contracts import Frame, Input, Output, StateStore


# ----------------------------------------------------------------------------
# What the commands call a pipeline: MODULE:NAME or FILE.py:NAME. Found by looking, for messages
# that can be copied.

# What the commands put before a file's name, when they import it as a module of its own.
LOCATED = "located_"

_NO_VARIABLE = (
    f"{PIPELINE}: this pipeline is not a variable of a module, so commands cannot find it. Replace"
    " the placeholder with the call that builds it, such as \"jobs.counts:build('in')\", or set"
    " Pipeline(..., locator=\"jobs.counts:build('in')\")."
)
_NO_FILE = (
    f"{PIPELINE}: this program is not in a file, so commands cannot import its pipeline. Save it as"
    " a file and run that file."
)


def _find_locator(pipeline: Pipeline) -> tuple[str, str]:
    """Search all modules for a variable that holds `pipeline`. Return its locator and a note."""
    without_file = False
    for module in list(sys.modules.values()):
        for name, value in list(getattr(module, "__dict__", {}).items()):
            if value is pipeline and name.isidentifier():
                importable = _import_name(module)
                if importable is not None:
                    return f"{importable}:{name}", folder_note()
                without_file = True
    return PIPELINE, _NO_FILE if without_file else _NO_VARIABLE


def folder_note() -> str:
    """Where the commands are to be run: a pipeline's places may be relative."""
    return f"Run these commands in {Path.cwd()}: relative paths start there."


def _import_name(module: object) -> str | None:
    """The module's name, or its file, by which a command can import it."""
    name = str(getattr(module, "__name__", "__main__"))
    if name != "__main__" and not name.startswith(LOCATED):
        return name
    spec = getattr(module, "__spec__", None)
    if name == "__main__" and spec is not None:
        return str(spec.name).removesuffix(".__main__")
    path = Path(str(getattr(module, "__file__", None) or "<none>"))
    return str(path.resolve()) if path.is_file() else None


# ----------------------------------------------------------------------------
# Looking without touching: what the next window would hold, and the rows of a window that was.


@contextmanager
def _inspecting(parts: Parts) -> Iterator[None]:
    """Reserve the pipeline for one read-only call, and close whatever that call opens."""
    with parts.exclusively(), parts.retry.applied():
        try:
            yield
        finally:
            close_quietly(parts)


def _peek(loop: Loop) -> Window:
    """Open the loop read-only and return the window that a run would process next."""
    parts = loop.parts
    facts, decision = lifecycle.decide_start(parts, loop.run_id, loop.spark)
    lifecycle.open_inputs(parts, loop.spark, read_only=True)
    loop.open_state(facts)
    if decision.replay:
        return parts.log.read(decision.replay[0])
    loop.start_at(facts.positions())
    draft = loop.draft(loop.plan(loop.bounds()))
    return Window(
        id=draft.window_id,
        planned_at=draft.planned_at,
        plans=draft.plans,
        inputs=draft.inputs,
        sinks=draft.sinks,
        run_id=draft.run_id,
        log_id=parts.log.header.log_id,
        previous="",
        digest="",
    )


# ----------------------------------------------------------------------------
# Pipeline: inputs, a transform, sinks and a window log, under one name. Checked on construction,
# touched by nothing.

# A checkpoint costs about as much as a small window (docs/state.md), a crash up to so many windows.
CHECKPOINT_EVERY = 10

Transform = Callable[
    ..., "Output | Mapping[str, Output] | tuple[Output | Mapping[str, Output], NextState]"
]


class Pipeline:
    """Inputs → transform → sinks, one window at a time, each record taking effect once.

    `name` is the pipeline's key in logs and ledgers: never change it. `inputs` name -> Input,
    `sinks` name -> Sink. `transform` is called with one keyword argument for each input (a frame),
    one more, NAME_rejects, for an input that sets records aside, and with `window` if it names
    that; it returns a frame for every sink, or a dict sink -> frame.
    "Now" inside it is `window.planned_at`. Without a transform only `open` can be used. `log` is a
    WindowLog, or where one is: a folder. `state` is where a state is kept from window to window
    (file_sink.FileState): the transform must name `state`, gets a windowed.State, and returns two
    things, what is for sinks and what `state.replace`, `change` or `unchanged` returned; a
    checkpoint is made after every `checkpoint_every` windows (10) and at a clean end. `keep` is
    how many plans more than needed are kept, for `read_window`. `locator` is what the commands call
    this pipeline (`jobs.counts:pipeline`); it is found by itself for one that is a module's
    variable.

    Raises BadArgument on construction for everything that cannot be right.
    """

    def __init__(
        self,
        name: str,
        *,
        inputs: Mapping[str, Input],
        sinks: Mapping[str, Sink],
        log: WindowLog | str | os.PathLike[str],
        transform: Transform | None = None,
        state: StateStore | None = None,
        checkpoint_every: int | None = None,
        keep: int = 0,
        locator: str | None = None,
        retry: RetryPolicy | None = None,
    ) -> None:
        validation.check_name(name)
        validation.check_inputs(inputs)
        validation.check_sinks(sinks)
        validation.check_keep(keep)
        validation.check_retry(retry)
        validation.check_state(state, checkpoint_every)
        self.name = name
        self.inputs = dict(inputs)
        self.sinks = dict(sorted(sinks.items()))
        self.transform = transform
        with naming_argument(where="log"):
            self.log = log if isinstance(log, WindowLog) else WindowLog(log)
        self.state = state
        self.checkpoint_every = checkpoint_every or CHECKPOINT_EVERY
        self.keep = keep
        self.retry = retry or RetryPolicy()
        self._in_use = threading.Lock()
        self._locator = locator
        parts = self.parts
        self._wants: tuple[str, ...] = ()
        if transform is not None:
            has_state = state is not None
            self._wants = validation.check_transform(transform, parts.inputs, state=has_state)
        validation.check_places(parts.inputs, self.log, parts.sinks, state)

    def __repr__(self) -> str:
        return f"Pipeline({self.name!r}, log={self.log.describe()!r})"

    @property
    def parts(self) -> Parts:
        """What a loop is made of."""
        return Parts(
            pipeline=self.name,
            inputs=self.inputs,
            sinks=self.sinks,
            log=self.log,
            locator=self._locator or PIPELINE,
            keep=self.keep,
            retry=self.retry,
            store=self.state,
            checkpoint_every=self.checkpoint_every,
            lock=self._in_use,
            locator_note=folder_note() if self._locator else "",
            find_locator=lambda: _find_locator(self),
        )

    def run(
        self,
        spark: SparkSession | None,
        *,
        until: Until | None = None,
        trigger: Trigger | None = None,
        listeners: Sequence[Listener] = (),
        progress: bool | None = None,
        clock: Clock | None = None,
    ) -> Summary:
        """Run in this thread until `until` (by default `drained()`), and say what was done.

        `spark` None: frames are pyarrow tables. `progress` True or False: show it or not; None: a
        bar on a terminal, a line now and then elsewhere. On the main thread SIGTERM and SIGINT let
        the window in flight finish; a second one stops now. Raises Refused, Fenced, and whatever
        inputs, transform and sinks raise; the next run goes on.
        """
        return self._run(spark, until, trigger, listeners, progress, clock).execute()

    def start(
        self,
        spark: SparkSession | None,
        *,
        until: Until | None = None,
        trigger: Trigger | None = None,
        listeners: Sequence[Listener] = (),
        progress: bool | None = False,
        clock: Clock | None = None,
    ) -> Run:
        """As `run`, in a thread of its own: `stop()`, `wait()` and `progress` are on what is
        returned."""
        run = self._run(spark, until, trigger, listeners, progress, clock)
        run.start()
        return run

    def _run(
        self,
        spark: SparkSession | None,
        until: Until | None,
        trigger: Trigger | None,
        listeners: Sequence[Listener],
        progress: bool | None,
        clock: Clock | None,
    ) -> Run:
        if self.transform is None:
            allowed = "Pass transform= to the Pipeline, or write your own loop with Pipeline.open()"
            raise BadArgument(argument="transform", value=None, allowed=allowed)
        validation.check_may_run(self.name)
        validation.check_spark(spark)
        validation.check_listeners(listeners)
        until = until if until is not None else drained()
        reporters = reporter(self.name, progress)
        all_listeners = [*listeners, *reporters]
        return Run(
            lambda: self._loop(spark, clock, all_listeners),
            self._make,
            until=validation.check_until(until),
            trigger=validation.check_trigger(trigger if trigger is not None else Trigger()),
            pipeline=self.name,
            signalled=reporters[0].stopping if reporters else None,
        )

    @contextmanager
    def open(self, spark: SparkSession | None, *, clock: Clock | None = None) -> Iterator[OwnRun]:
        """Your own loop: `while window := run.next(): run.hold(window, {"counts":
        f(window.frames["lines"])})`."""
        validation.check_may_run(self.name)
        validation.check_spark(spark)
        with opened_loop(self._loop(spark, clock, [])) as loop:
            yield OwnRun(loop)

    def preview(self, spark: SparkSession | None) -> dict[str, Output]:
        """Sink -> frame of what the next window would hold. Logs and writes nothing."""
        if self.transform is None:
            allowed = "A preview shows what the transform returns. Pass transform= to the Pipeline"
            raise BadArgument(argument="transform", value=None, allowed=allowed)
        validation.check_spark(spark)
        loop = self._loop(spark, None, [])
        with _inspecting(loop.parts):
            window = _peek(loop)
            with explaining_worker_errors(), explaining_input_errors(loop.parts.inputs):
                return dict(self._make(window, loop.read(window), loop.state).outputs)

    def read_window(self, spark: SparkSession | None, window_id: int) -> dict[str, Frame]:
        """Input -> frame of the rows of a window whose plan is kept, and NAME_rejects where an
        input sets records aside. Changes nothing; needs no sink."""
        validation.check_spark(spark)
        parts = self.parts
        with _inspecting(parts):
            parts.log.open(parts.pipeline, str(uuid4()))
            parts.log.scan()
            window = parts.log.read(window_id)
            lifecycle.open_inputs(parts, spark, read_only=True)
            planned = {name: one for name, one in parts.inputs.items() if name in window.plans}
            with explaining_worker_errors():
                return read_all(planned, window)

    def read_state(self, spark: SparkSession | None) -> Frame:
        """The state as the next start would go on from it, before any replay. Changes nothing."""
        if self.state is None:
            allowed = "There is no state to read. Pass state= to the Pipeline"
            raise BadArgument(argument="state", value=None, allowed=allowed)
        validation.check_spark(spark)
        loop = self._loop(spark, None, [])
        with _inspecting(loop.parts):
            facts, _ = lifecycle.decide_start(loop.parts, loop.run_id, spark)
            loop.open_state(facts)
            assert loop.state is not None, "the pipeline has a state store"
            return loop.state.frame

    def _loop(
        self, spark: SparkSession | None, clock: Clock | None, listeners: Sequence[Listener]
    ) -> Loop:
        return Loop(self.parts, spark, str(uuid4()), clock or SystemClock(), Listeners(listeners))

    def _make(
        self, window: Window, frames: Mapping[str, DataFrame | Any], state: State | None
    ) -> Made:
        assert self.transform is not None, "checked before the run"
        known = {"window": window, STATE: state}
        result = self.transform(**frames, **{name: known[name] for name in self._wants})
        following = None
        if state is not None:
            result, following = taken_apart(result, self.name)
            state.check_own(following, "The transform of", "returned")
        sinks = {name: Sink.adapt(sink) for name, sink in self.sinks.items()}
        return Made(outputs_by_sink(result, sinks, self.name), following)
