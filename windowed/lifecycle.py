"""The parts of a run: opened, judged, stopped and closed."""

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
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from windowed.errors import InUse, WorkersUnfit
from windowed.facts import JudgedMemory, ReadOnlyMemory, read_facts
from windowed.recovery import Decision, decide, refusal_error
from windowlog.contracts import Input, InputContext, Sink, SinkContext, StateContext
from windowlog.errors import PIPELINE, Fenced, KitError
from windowlog.retry import RetryPolicy
from windowlog.storage.mirrored import pair_of
from windowlog.wiring import Held

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowed.facts import Facts
    from windowed.loop import Loop
    from windowlog.contracts import StateStore
    from windowlog.log import WindowLog

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# Time: what the wall says, what has passed, and waiting that a stop can end. `windowed.testing` has
# one by hand.


class Clock(Protocol):
    """Where a run gets its time from."""

    def now(self) -> datetime:
        """The moment, timezone-aware."""

    def monotonic_s(self) -> float:
        """Seconds that only grow, for measuring."""

    def wait(self, seconds: float, stop: threading.Event) -> None:
        """Let time pass; return early when `stop` is set."""


class SystemClock:
    """The machine's clock."""

    def now(self) -> datetime:
        """The moment, in UTC."""
        return datetime.now(UTC)

    def monotonic_s(self) -> float:
        """Seconds since some moment."""
        return time.monotonic()

    def wait(self, seconds: float, stop: threading.Event) -> None:
        """Sleep, unless stopped."""
        stop.wait(seconds)


# ----------------------------------------------------------------------------
# StopFlag: an event that a signal handler may set. How a thread is stopped at once. And what it is
# when a signal that was to stop a run has ended its Spark.

# A statement of a database ends within this; a Spark job may not, and harms nobody at the end.
INTERRUPT_S = 2.0
# How long Spark's JVM may still answer after it was told to end: its shutdown takes a second.
GONE_S = 5.0
_LOOK_S = 0.1
# What jobs fail with while it ends.
_ENDING = ("SparkContext was shut down", "stopped SparkContext")


class StopFlag(threading.Event):
    """Seen as set at once; those who wait for it wake a moment later.

    A handler runs inside whatever the main thread was doing. If that was using this very event,
    the handler would wait for a lock that its own thread holds: `set` leaves that lock to another
    thread.
    """

    def __init__(self) -> None:
        super().__init__()
        self._asked = False

    def is_set(self) -> bool:
        """Takes no lock."""
        return self._asked

    def set(self) -> None:
        """Takes no lock. May be called again, and from anywhere."""
        if not self._asked:
            self._asked = True
            _thread.start_new_thread(super().set, ())


@contextmanager
def interrupting(thread: threading.Thread, ended: threading.Event) -> Iterator[None]:
    """A KeyboardInterrupt in here is one in `thread` too, which has INTERRUPT_S to say that it has
    ended.

    An interpreter that ends under a thread inside DuckDB is aborted by it, with a core dump."""
    try:
        yield
    except KeyboardInterrupt:
        ident = ctypes.c_ulong(thread.ident or 0)
        raised = ctypes.py_object(KeyboardInterrupt)
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ident, raised)
        ended.wait(INTERRUPT_S)
        raise


class CutShort(Exception):
    """A run was told to stop by a signal, which has ended Spark, too. `window_id` is the window
    that is logged and not held, if there is one."""

    def __init__(self, window_id: int | None) -> None:
        super().__init__(where_stopped(window_id))
        self.window_id = window_id


def where_stopped(window_id: int | None) -> str:
    """Behind "stopped": in which window that was, and what becomes of it."""
    if window_id is None:
        return ""
    return f" in window {window_id}, which is logged: the next run replays it"


def spark_is_gone(spark: Any, error: BaseException) -> bool:
    """Whether an error comes of it that Spark's JVM has ended, as it does by a signal for the whole
    process group. What jobs and sockets say then is of many kinds, so Spark is asked."""
    # A server of Spark Connect has a life of its own, and is asked again and again for minutes.
    if spark is None or type(spark).__module__.startswith("pyspark.sql.connect"):
        return False
    if any(word in str(error) for word in _ENDING):
        return True
    limit_s = time.monotonic() + GONE_S
    while time.monotonic() < limit_s:
        try:
            _ = spark.version
        except Exception:  # noqa: BLE001 (whatever it is that nobody answers with)
            return True
        time.sleep(_LOOK_S)
    return False


# ----------------------------------------------------------------------------
# What a loop is made of, and who may use it.


@dataclass(frozen=True)
class Parts:
    """What a loop is made of. Sinks are held in the order of their names, the same in every run.
    `locator` is what the commands call it, `locator_note` what a person has to know about that."""

    pipeline: str
    inputs: Mapping[str, Input]
    sinks: Mapping[str, Sink]
    log: WindowLog
    locator: str
    keep: int = 0
    # Where the state is kept, if there is one, and every how many windows a checkpoint is made.
    store: StateStore | None = None
    checkpoint_every: int = 1
    retry: RetryPolicy = field(default_factory=RetryPolicy)
    lock: threading.Lock = field(default_factory=threading.Lock, compare=False)
    locator_note: str = ""
    find_locator: Callable[[], tuple[str, str]] | None = field(default=None, compare=False)

    def __post_init__(self) -> None:
        object.__setattr__(self, "inputs", {n: Input.adapt(i) for n, i in self.inputs.items()})
        object.__setattr__(self, "sinks", {n: Sink.adapt(s) for n, s in self.sinks.items()})

    def located(self) -> Parts:
        """Return these parts with the locator filled in, if the user gave none.

        The search visits every variable of every module, so it runs only for an error message.
        """
        if self.locator != PIPELINE or self.find_locator is None:
            return self
        locator, note = self.find_locator()
        return replace(self, locator=locator, locator_note=note)

    def begin(self) -> None:
        """The two sides of a log with a mirror come to be one log's, and level: once a start is
        decided, and before anything is held."""
        pair = pair_of(self.log.storage)
        if pair is not None:
            pair.begin()

    def is_mirror_away(self) -> bool:
        """Has the log a mirror that is not asked now?"""
        pair = pair_of(self.log.storage)
        return pair is not None and pair.away is not None

    @contextmanager
    def exclusively(self) -> Iterator[None]:
        """One run or look at a time: they would open the same log, inputs and sinks anew. An error
        on its way out learns what the commands call the pipeline."""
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
# The end of a run or a look: all that was opened is released.


def close(parts: Parts) -> None:
    """Close inputs (they fold), sinks, the state's store and the log, all of them, and then raise
    the first error there was."""
    first: Exception | None = None
    for action in _closings(parts):
        try:
            action()
        except Exception as error:  # noqa: BLE001 (all are closed before the first error is raised)
            first = first or error
    if first is not None:
        raise first


def close_quietly(parts: Parts) -> None:
    """Close after a failure: what is raised here must not hide it."""
    for action in _closings(parts):
        try:
            action()
        except Exception as error:  # noqa: BLE001 (it must not hide the original failure)
            logger.warning("%s: ignored %s while closing", parts.pipeline, error_name(error))


def error_name(error: BaseException) -> str:
    """Return an error's class and code for logging. Its message may quote rows or secrets."""
    name = type(error).__name__
    return f"{name} [{error.code}]" if isinstance(error, KitError) else name


def _closings(parts: Parts) -> list[Callable[[], None]]:
    inputs = [source.close for source in parts.inputs.values()]
    sinks = [sink.close for sink in parts.sinks.values()]
    store = [parts.store.close] if parts.store is not None else []
    return [*inputs, *sinks, *store, parts.log.close]


# ----------------------------------------------------------------------------
# Spark's Python workers that cannot do their work: told from what Spark says. Uses no pyspark.

_VARIABLE = "PYSPARK_PYTHON"
_SPARKS = ("pyspark", "py4j")
# The innermost error of a worker comes as text, at the end of a traceback in a message.
_MODULE = re.compile(r"ModuleNotFoundError: No module named '([\w.]+)'")
_PACKAGE = re.compile(
    r"ImportError: \[(?:PACKAGE_NOT_INSTALLED|UNSUPPORTED_PACKAGE_VERSION)\] (.*)"
)
_VERSION = re.compile(r"\[PYTHON_VERSION_MISMATCH\] .*?: ([\d.]+) than that in driver: ([\d.]+)")
_PROGRAM = re.compile(r'Cannot run program "([^"]*)"(?: \([^)]*\))?: (?:error=\d+, )?(.*)')
# What is sent to tasks by the kit needs these; any other may be a module of the user's.
_OURS = ("pyarrow", "hdfs", "requests")


@contextmanager
def explaining_worker_errors() -> Iterator[None]:
    """Spark's errors about the Python of its workers become WorkersUnfit; all others pass."""
    try:
        yield
    except Exception as error:
        found = _reason(str(error)) if type(error).__module__.startswith(_SPARKS) else None
        if found is None:
            raise
        reason, also = found
        raise WorkersUnfit(
            reason=reason, workers=_workers(), driver=sys.executable, also=also
        ) from error


def _reason(text: str) -> tuple[str, str] | None:
    """Why, and what else may help; None where it is about something else."""
    if found := _MODULE.search(text):
        package = found[1].partition(".")[0]
        own = "" if package in _OURS else " If it is your own module, send it with --py-files."
        return f"they have no module {found[1]}", own
    if found := _PACKAGE.search(text):
        return f"they report that {found[1].strip().rstrip('.')}", ""
    if found := _VERSION.search(text):
        return f"they run Python {found[1]}, but the driver runs Python {found[2]}", ""
    found = _PROGRAM.search(text)
    if found and "python" in found[1].rpartition("/")[2]:
        return f"{found[1]} cannot be started ({found[2].strip()})", ""
    return None


def _workers() -> str:
    """Which Python they are, as far as this machine knows."""
    chosen = os.environ.get(_VARIABLE)
    if chosen:
        return f"{_VARIABLE}={chosen}"
    here = shutil.which("python3") or "none"
    return f"python3 from each machine's PATH (here: {here}), because {_VARIABLE} is not set"


# ----------------------------------------------------------------------------
# Step 0 as functions: open, gather, decide (twice before a refusal), enrol the sinks, open the
# inputs. A loop between that and the end.


def decide_start(
    parts: Parts, run_id: str, spark: SparkSession | None = None
) -> tuple[Facts, Decision]:
    """Open log and sinks and decide. Raises the refusal, or Fenced when a second reading says
    something else."""
    facts = open_and_read(parts, run_id, spark)
    decision = decide(facts)
    if not decision.refused:
        return facts, decision
    again = read_facts(parts.log, parts.inputs, parts.sinks, parts.store)
    if again != facts or parts.log.overtaken():
        evidence = "a sink's ledger or the log changed while this run was reading them"
        raise Fenced(pipeline=parts.pipeline, evidence=evidence)
    raise refusal_error(parts.located(), facts, decision)


def open_and_read(parts: Parts, run_id: str, spark: SparkSession | None = None) -> Facts:
    """The facts, with log, sinks and the state's store open. Creates nothing."""
    header = parts.log.open(parts.pipeline, run_id)
    for name, sink in parts.sinks.items():
        sink.open(SinkContext(parts.pipeline, name, header.log_id, run_id))
    if parts.store is not None:
        parts.store.open(StateContext(spark, parts.pipeline, header.log_id, run_id))
    return read_facts(parts.log, parts.inputs, parts.sinks, parts.store)


def create_ledgers(parts: Parts, facts: Facts, run_id: str) -> None:
    """Before plan `first`: the header, then a ledger row for each sink, so that every window is an
    update.

    In this order: rows under a log id that no header names would be refused as another log's."""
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


def open_inputs(parts: Parts, spark: SparkSession | None, *, read_only: bool = False) -> None:
    """Open every input with its memory and the plans it may not have folded."""
    for name, source in parts.inputs.items():
        memory = (ReadOnlyMemory if read_only else JudgedMemory)(parts.log.memory(name))
        source.open(InputContext(spark, name, memory, partial(parts.log.plans_after, name)))


@contextmanager
def opened_loop(loop: Loop) -> Iterator[Loop]:
    """The loop between `open` and `close`; at a clean end it makes a checkpoint and purges once
    more."""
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
