"""How a run opens, recovers, stops and closes the components of its pipeline."""

from __future__ import annotations

import _thread
import ctypes
import logging
import os
import re
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from windowed.errors import InUse, TargetNotEmpty, WorkersUnfit
from windowed.facts import JudgedMemory, ReadOnlyMemory, read_facts
from windowed.recovery import Decision, decide, refusal_error
from windowed.refusals import command_line, sink_location
from windowlog.access.spark import is_connect
from windowlog.contracts import Input, InputContext, Sink, SinkContext, StateContext
from windowlog.errors import PIPELINE, Fenced, KitError, warn
from windowlog.retry import RetryPolicy
from windowlog.storage.mirrored import pair_of
from windowlog.wiring import Held

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowed.facts import Facts
    from windowed.loop import Loop
    from windowlog.contracts import Recorder, StateStore
    from windowlog.log import WindowLog

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# Clocks


class Clock(Protocol):
    """A run's source of time. Tests use `windowed.testing.ManualClock`."""

    def now(self) -> datetime:
        """Return the current time, with a time zone."""

    def monotonic_s(self) -> float:
        """Return seconds that never decrease, for measuring durations."""

    def wait(self, seconds: float, stop: threading.Event) -> None:
        """Sleep, but return early when `stop` is set."""


class SystemClock:
    """The machine's clock."""

    def now(self) -> datetime:
        """Return the current time in UTC."""
        return datetime.now(UTC)

    def monotonic_s(self) -> float:
        """Return the seconds since an arbitrary point."""
        return time.monotonic()

    def wait(self, seconds: float, stop: threading.Event) -> None:
        """Sleep, unless stopped."""
        stop.wait(seconds)


# ----------------------------------------------------------------------------
# Stopping

# Long enough for a database statement. A Spark job may take longer, but does no harm at exit.
INTERRUPT_S = 2.0
# How long Spark's JVM may keep answering after a signal. Its shutdown takes about a second.
GONE_S = 5.0
_POLL_S = 0.1
# The errors of jobs during that shutdown.
_SHUTDOWN_ERRORS = ("SparkContext was shut down", "stopped SparkContext")


class StopFlag(threading.Event):
    """An event that a signal handler may set. Waiting threads wake a moment later.

    A handler interrupts the main thread, which may hold this event's lock just then. To avoid a
    deadlock, `set` leaves the locking to another thread.
    """

    def __init__(self) -> None:
        super().__init__()
        self._asked = False

    def is_set(self) -> bool:
        """Tell whether `set` was called, without taking a lock."""
        return self._asked

    def set(self) -> None:
        """Set the flag without taking a lock. Idempotent, and safe in any thread."""
        if not self._asked:
            self._asked = True
            _thread.start_new_thread(super().set, ())


@contextmanager
def interrupting(thread: threading.Thread, ended: threading.Event) -> Iterator[None]:
    """Forward a KeyboardInterrupt to `thread`, and give it INTERRUPT_S to end.

    If the interpreter exits while a thread is inside DuckDB, the process aborts with a core dump.
    """
    try:
        yield
    except KeyboardInterrupt:
        ident = ctypes.c_ulong(thread.ident or 0)
        raised = ctypes.py_object(KeyboardInterrupt)
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ident, raised)
        ended.wait(INTERRUPT_S)
        raise


class CutShort(Exception):
    """The stop signal also ended Spark. `window_id` is the unfinished window, if any."""

    def __init__(self, window_id: int | None) -> None:
        super().__init__(where_stopped(window_id))
        self.window_id = window_id


def where_stopped(window_id: int | None) -> str:
    """Return the text that follows "stopped" if a window was left unfinished."""
    if window_id is None:
        return ""
    return f" in window {window_id}, which is logged: the next run replays it"


def spark_is_gone(spark: Any, error: BaseException) -> bool:
    """Tell whether Spark's JVM has ended, as it does on a signal to the whole process group.

    Jobs and sockets then fail in many ways, so this probes Spark if the error is not conclusive.
    """
    # A Spark Connect server does not get our signals, and its client would retry for minutes.
    if spark is None or is_connect(spark):
        return False
    if any(word in str(error) for word in _SHUTDOWN_ERRORS):
        return True
    limit_s = time.monotonic() + GONE_S
    while time.monotonic() < limit_s:
        try:
            _ = spark.version
        except Exception:  # noqa: BLE001 (a dead JVM causes errors of many classes)
            return True
        time.sleep(_POLL_S)
    return False


# ----------------------------------------------------------------------------
# Parts


@dataclass(frozen=True)
class Parts:
    """The components and settings of a pipeline, for the loop and the commands.

    Attributes:
        inputs: The inputs, adapted so that every hook of `Input` can be called.
        sinks: The sinks, adapted likewise. They commit in the order of their names.
        locator: What commands call the pipeline. May be a placeholder; see `located`.
        locator_note: A hint that error messages print below their commands.
        store: The state store, or None.
        deterministic: False if the transform's outputs are recorded before a sink commits them.
    """

    pipeline: str
    inputs: Mapping[str, Input]
    sinks: Mapping[str, Sink]
    log: WindowLog
    locator: str
    keep: int = 0
    store: StateStore | None = None
    checkpoint_every: int = 1
    retry: RetryPolicy = field(default_factory=RetryPolicy)
    lock: threading.Lock = field(default_factory=threading.Lock, compare=False)
    locator_note: str = ""
    find_locator: Callable[[], tuple[str, str]] | None = field(default=None, compare=False)
    deterministic: bool = True

    def __post_init__(self) -> None:
        object.__setattr__(self, "inputs", {n: Input.adapt(i) for n, i in self.inputs.items()})
        object.__setattr__(self, "sinks", {n: Sink.adapt(s) for n, s in self.sinks.items()})

    @property
    def records_rows(self) -> bool:
        """Whether the log gets recordings, of outputs or of an input's rows."""
        return not self.deterministic or any(each.is_recorded for each in self.inputs.values())

    def located(self) -> Parts:
        """Return these parts with the locator filled in, if the user gave none.

        The search visits every variable of every module, so it runs only for an error message.
        """
        if self.locator != PIPELINE or self.find_locator is None:
            return self
        locator, note = self.find_locator()
        return replace(self, locator=locator, locator_note=note)

    def begin(self) -> None:
        """Pair a mirrored log's sides and synchronize them, after recovery and before any hold."""
        pair = pair_of(self.log.storage)
        if pair is not None:
            pair.begin()

    def is_mirror_away(self) -> bool:
        """Tell whether the log has a mirror that is currently treated as unreachable."""
        pair = pair_of(self.log.storage)
        return pair is not None and pair.away is not None

    @contextmanager
    def exclusively(self) -> Iterator[None]:
        """Reserve the components or raise InUse, and put the locator into errors raised inside."""
        if not self.lock.acquire(blocking=False):
            raise InUse(pipeline=self.pipeline)
        try:
            yield
        except KitError as error:
            if error.choices or PIPELINE in str(error):
                located = self.located()
                error.call_pipeline(located.locator, located.locator_note)
            raise
        finally:
            self.lock.release()


# ----------------------------------------------------------------------------
# Closing


def close(parts: Parts) -> None:
    """Close all inputs, sinks, the state store and the log, then raise the first error if any."""
    first: Exception | None = None
    for action in _close_methods(parts):
        try:
            action()
        except Exception as error:  # noqa: BLE001 (all are closed before the first error is raised)
            first = first or error
    if first is not None:
        raise first


def close_quietly(parts: Parts) -> None:
    """Close everything without raising, so that an earlier error is not hidden."""
    for action in _close_methods(parts):
        try:
            action()
        except Exception as error:  # noqa: BLE001 (it must not hide the original failure)
            logger.warning("%s: ignored %s while closing", parts.pipeline, error_name(error))


def error_name(error: BaseException) -> str:
    """Return an error's class and code for logging. Its message may quote rows or secrets."""
    name = type(error).__name__
    return f"{name} [{error.code}]" if isinstance(error, KitError) else name


def _close_methods(parts: Parts) -> list[Callable[[], None]]:
    inputs = [source.close for source in parts.inputs.values()]
    sinks = [sink.close for sink in parts.sinks.values()]
    store = [parts.store.close] if parts.store is not None else []
    return [*inputs, *sinks, *store, parts.log.close]


# ----------------------------------------------------------------------------
# Errors of Spark's Python workers

_VARIABLE = "PYSPARK_PYTHON"
_SPARK_PACKAGES = ("pyspark", "py4j")
# The innermost error of a worker comes as text, at the end of a traceback in a message.
_MODULE = re.compile(r"ModuleNotFoundError: No module named '([\w.]+)'")
_PACKAGE = re.compile(
    r"ImportError: \[(?:PACKAGE_NOT_INSTALLED|UNSUPPORTED_PACKAGE_VERSION)\] (.*)"
)
_VERSION = re.compile(r"\[PYTHON_VERSION_MISMATCH\] .*?: ([\d.]+) than that in driver: ([\d.]+)")
_PROGRAM = re.compile(r'Cannot run program "([^"]*)"(?: \([^)]*\))?: (?:error=\d+, )?(.*)')
# The kit's own tasks need these packages. Any other may be the user's own module.
_TASK_PACKAGES = ("pyarrow", "hdfs", "requests")


@contextmanager
def explaining_worker_errors() -> Iterator[None]:
    """Raise WorkersUnfit for Spark's errors about the Python of its workers."""
    try:
        yield
    except Exception as error:
        found = (
            _worker_problem(str(error))
            if type(error).__module__.startswith(_SPARK_PACKAGES)
            else None
        )
        if found is None:
            raise
        reason, also = found
        raise WorkersUnfit(
            reason=reason, workers=_worker_python(), driver=sys.executable, also=also
        ) from error


def _worker_problem(text: str) -> tuple[str, str] | None:
    """Return the reason and an extra hint, or None if the error is not about workers."""
    if found := _MODULE.search(text):
        package = found[1].partition(".")[0]
        own = (
            ""
            if package in _TASK_PACKAGES
            else " If it is your own module, send it with --py-files."
        )
        return f"they have no module {found[1]}", own
    if found := _PACKAGE.search(text):
        return f"they report that {found[1].strip().rstrip('.')}", ""
    if found := _VERSION.search(text):
        return f"they run Python {found[1]}, but the driver runs Python {found[2]}", ""
    found = _PROGRAM.search(text)
    if found and "python" in found[1].rpartition("/")[2]:
        return f"{found[1]} cannot be started ({found[2].strip()})", ""
    return None


def _worker_python() -> str:
    """Describe which Python the workers use, as far as the driver can tell."""
    chosen = os.environ.get(_VARIABLE)
    if chosen:
        return f"{_VARIABLE}={chosen}"
    here = shutil.which("python3") or "none"
    return f"python3 from each machine's PATH (here: {here}), because {_VARIABLE} is not set"


# ----------------------------------------------------------------------------
# Opening and recovery (step 0)


def decide_start(
    parts: Parts, run_id: str, spark: SparkSession | None = None
) -> tuple[Facts, Decision]:
    """Open the log and the sinks, and decide how to recover.

    Before refusing, read everything again: if it has changed, another driver is at work, and this
    raises Fenced instead.
    """
    facts = open_and_read(parts, run_id, spark)
    decision = decide(facts)
    if not decision.refused:
        return facts, decision
    again = read_facts(parts.log, parts.inputs, parts.sinks, parts.store)
    if again != facts or parts.log.overtaken():
        evidence = "a sink's ledger or the log changed while this run was reading them"
        raise Fenced(pipeline=parts.pipeline, evidence=evidence)
    raise refusal_error(parts.located(), facts, decision)


def open_and_read(
    parts: Parts, run_id: str, spark: SparkSession | None = None, *, observes: bool = False
) -> Facts:
    """Open the log, the sinks and the state store, and read the facts. Creates nothing."""
    header = parts.log.open(parts.pipeline, run_id)
    for name, sink in parts.sinks.items():
        names = parts.pipeline, name, header.log_id, run_id
        sink.open(SinkContext(*names, observes, inputs=parts.inputs))
    if parts.store is not None:
        parts.store.open(StateContext(spark, parts.pipeline, header.log_id, run_id))
    return read_facts(parts.log, parts.inputs, parts.sinks, parts.store)


def warn_of_existing_rows(parts: Parts, facts: Facts) -> None:
    """Warn on a first run if another job may already have written the inputs' data to a target."""
    filled = [sink for sink in facts.sinks if sink.target.rows]
    shared = [name for name, source in parts.inputs.items() if not source.is_consumed]
    if not filled or not shared or facts.log.newest > 0 or facts.header.positions:
        return
    parts = parts.located()
    found = " and ".join(
        f"{sink_location(parts, sink.name).target} already has {sink.target.rows:,}"
        f" row{'' if sink.target.rows == 1 else 's'}"
        for sink in filled
    )
    commands = "".join(
        f"    {command_line(parts, 'adopt', name, '--from', 'end', '--apply')}\n" for name in shared
    )
    logger.warning("%s: this is the first run, but %s", parts.pipeline, found)
    text = (
        f"This is the first run of pipeline {parts.pipeline!r}, but {found}. Each input is read"
        " from its beginning, unless its options set another start. If another job wrote those"
        " rows from the same data, this run writes them again: stop it and check for duplicates."
        f" To read only future data, run this before a first run:\n{commands}"
        "Once a window is logged, use `reset` with `--to end` instead."
    )
    warn(TargetNotEmpty(f"{text}\n{parts.locator_note}".rstrip()))


def create_ledgers(parts: Parts, facts: Facts, run_id: str) -> None:
    """Create the log's header and each sink's ledger row, so that every window is an update.

    The header comes first: rows with a log id that no header has would be refused as another log's.
    """
    new = [sink for sink in facts.sinks if sink.held is None]
    if not new:
        return
    parts.log.create()
    for sink in new:
        first = parts.log.header.first
        row = Held(
            parts.log.header.log_id, first - 1, parts.log.header.digest, run_id, sink.identity
        )
        parts.sinks[sink.name].adopt(None, row)


def open_inputs(
    parts: Parts,
    spark: SparkSession | None,
    *,
    read_only: bool = False,
    waiting: Callable[[Sequence[str]], None] = lambda _: None,
    recorder: Recorder | None = None,
) -> None:
    """Open every input with its memory and the plans it may not have folded."""
    for name, source in parts.inputs.items():
        memory = (ReadOnlyMemory if read_only else JudgedMemory)(parts.log.memory(name))
        source.open(
            InputContext(
                spark,
                name,
                memory,
                partial(parts.log.plans_after, name),
                skips_of=lambda at: parts.log.read(at).skips,
                waiting=waiting,
                in_run=not read_only,
                recorder=recorder or parts.log.recorder(),
            )
        )


@contextmanager
def opened_loop(loop: Loop) -> Iterator[Loop]:
    """Open the loop and close it afterwards. A normal end also checkpoints and purges."""
    with loop.parts.exclusively():
        yield from _opened(loop)


def _opened(loop: Loop) -> Iterator[Loop]:
    parts = loop.parts
    logger.info("%s: run %s started with log %s", parts.pipeline, loop.run_id, parts.log.describe())
    # The retry policy is not applied across the `yield`: a user's own loop may interleave several
    # pipelines, or leave its `with` block in another thread.
    try:
        with explaining_worker_errors():
            with parts.retry.applied():
                loop.open()
            yield loop
            # No window is in flight, so being overtaken by another driver loses nothing.
            with parts.retry.applied(), suppress(Fenced):
                loop.checkpoint()
                loop.release()
                loop.purge()
    except BaseException as error:
        logger.warning("%s: run %s ended with %s", parts.pipeline, loop.run_id, error_name(error))
        loop.listener.failed(error)
        with parts.retry.applied():
            close_quietly(parts)
        raise
    else:
        with parts.retry.applied():
            close(parts)
        logger.info("%s: run %s ended", parts.pipeline, loop.run_id)
    finally:
        loop.listener.ended()
