"""What a run reports: listeners, progress on standard error, and the summary."""

from __future__ import annotations

import _thread
import logging
import sys
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, TextIO

from windowed.model.accounts import total
from windowed.model.stopping import CutShort, where_stopped
from windowed_base.arguments import known_arguments
from windowed_base.messages.errors import KitWarning
from windowed_base.messages.terminal import escape_controls
from windowed_base.model.values import Lag
from windowed_base.model.window import Window
from windowed_base.model.wiring import RowCounts
from windowed_base.packages import PACKAGES

if TYPE_CHECKING:
    from rich.console import Console
    from rich.status import Status


# ----------------------------------------------------------------------------
# Formatting

_SIZES = (("GB", 1e9), ("MB", 1e6), ("kB", 1e3))


def count_text(count: int, what: str) -> str:
    """Format a count: `1 window`, `1,200 windows`."""
    return f"{count:,} {what}" if count == 1 else f"{count:,} {what}s"


def size_text(count: int) -> str:
    """Format a size in the largest unit that fits: `19 bytes`, `21.0 MB`."""
    # Allow for rounding: 999,960 bytes are 1.0 MB, not 1,000.0 kB.
    fits = ((name, unit) for name, unit in _SIZES if count >= unit - unit / 20_000)
    name, unit = next(fits, ("", 0.0))
    return f"{count / unit:,.1f} {name}" if unit else count_text(count, "byte")


def left_out_text(counts: RowCounts) -> str:
    """Format the rows that were not applied: `3 rejects, 1 row ignored`, or "" if none."""
    parts = [count_text(counts.dead_letters, "reject")] if counts.dead_letters else []
    parts += [f"{count_text(counts.ignored, 'row')} ignored"] if counts.ignored else []
    return ", ".join(parts)


def duration_text(seconds: float) -> str:
    """Format a duration: `1.2 s`."""
    return f"{seconds:,.1f} s"


# ----------------------------------------------------------------------------
# Summary


@known_arguments
@dataclass(frozen=True, slots=True)
class Summary:
    """What a run did. `str(summary)` gives one line.

    Attributes:
        pipeline: The pipeline's name.
        window_ids: The windows that the run committed, including replayed ones.
        windows_run: How many windows those are.
        windows_replayed: How many of them were replays.
        records: Input records, such as lines or Kafka offsets. Lines that Spark did not need to
            read, as under a `limit`, may be left out.
        bytes: Input bytes, summed over the plans that state a size. An estimate for Kafka.
        seconds: The seconds spent in each step of the loop.
        stopped: True if `Run.stop` or a signal ended the run before its end condition.
        elapsed_s: The seconds from the start until the last window was committed.
        set_aside: The number of records that inputs put into NAME_rejects.
        unheld: The window that a stop left unfinished, if any. The next run replays it.
        mirror_away: True if the log's replica was unreachable at the end, and may lack windows.
        counts: For each sink that counts them, its rows that were applied, set aside and ignored.
        left_out: The lines that inputs left out, such as titles and sums. Part of `records`.
        duplicates: The records that inputs dropped because they had read them before, such as
            redelivered messages. Not part of `records`.

    Example:
        >>> print(Summary("counts", range(7, 10), 3, 0, records=120, bytes=0, elapsed_s=2.5))
        counts: windows 7 to 9 committed in 2.5 s
    """

    pipeline: str
    window_ids: range
    windows_run: int
    windows_replayed: int
    records: int
    bytes: int
    seconds: Mapping[str, float] = field(default_factory=dict)
    stopped: bool = False
    elapsed_s: float = 0.0
    set_aside: int = 0
    unheld: int | None = None
    mirror_away: bool = False
    counts: Mapping[str, RowCounts] = field(default_factory=dict)
    left_out: int = 0
    duplicates: int = 0

    def __str__(self) -> str:
        stopped = f"; it was stopped{where_stopped(self.unheld)}" if self.stopped else ""
        stopped += (
            "; the log's replica is unreachable and may lack windows" if self.mirror_away else ""
        )
        dropped = f", {count_text(self.duplicates, 'duplicate')} dropped" if self.duplicates else ""
        if not self.windows_run:
            is_cut_short = self.stopped or self.unheld is not None
            nothing = "nothing committed" if is_cut_short else "nothing new"
            return f"{self.pipeline}: {nothing}{dropped}{stopped}"
        first, last = self.window_ids[0], self.window_ids[-1]
        which = f"window {first}" if first == last else f"windows {first} to {last}"
        duration = duration_text(self.elapsed_s)
        committed = f"{which} committed in {duration}"
        if self.windows_replayed == self.windows_run:
            committed = f"{which} replayed and committed in {duration}"
        elif self.windows_replayed:
            committed += f", {self.windows_replayed} of them replayed"
        aside = f", {count_text(self.set_aside, 'record')} set aside" if self.set_aside else ""
        aside += f", {count_text(self.left_out, 'line')} left out" if self.left_out else ""
        aside += dropped
        for sink, counts in self.counts.items():
            if left_out := left_out_text(counts):
                aside += f"; {sink}: {count_text(counts.applied, 'row')} applied, {left_out}"
        return f"{self.pipeline}: {committed}{aside}{stopped}"


# ----------------------------------------------------------------------------
# Listeners


@known_arguments
@dataclass(frozen=True, slots=True)
class WindowMetrics:
    """The measurements of one committed window, micro-batch or batch run.

    Nothing is read or computed just to measure it, so a figure that is not known is None or absent.

    Attributes:
        pipeline: The name of the pipeline or job.
        window_id: The window's number, or the batch id of a streaming query.
        rows: The records read from all inputs, counted as for `Summary.records`.
        bytes: The bytes read from all inputs. An estimate for Kafka.
        written: The rows that each sink was given, without sinks that held the window already.
        lag: What each input has left to read, of the data that it saw when it planned the window.
        seconds: The seconds spent in each step, including failed attempts.
        set_aside: The number of records that inputs put into NAME_rejects.
        replay: True if an earlier run had begun this window.
        run: The `run=` of `write_once`.
        counts: For each sink of `written`, how many of those rows were applied, set aside as
            rejects, and ignored.
        left_out: The lines that inputs left out, such as titles and sums. Part of `rows`.
        duplicates: The records that inputs dropped as duplicates while they planned this window.
            Not part of `rows`.

    Example:
        >>> metrics = WindowMetrics("orders", 7, rows=120, seconds={"stage": 1.5, "hold": 0.25})
        >>> metrics.elapsed_s
        1.75
    """

    pipeline: str
    window_id: int
    rows: int | None = None
    bytes: int | None = None
    written: Mapping[str, int] = field(default_factory=dict)
    lag: Mapping[str, Lag] = field(default_factory=dict)
    seconds: Mapping[str, float] = field(default_factory=dict)
    set_aside: int = 0
    replay: bool = False
    run: str | None = None
    counts: Mapping[str, RowCounts] = field(default_factory=dict)
    left_out: int = 0
    duplicates: int = 0

    @property
    def all_counts(self) -> RowCounts:
        """The counts of all sinks together. Rows that are only in `written` count as applied."""
        return total(self.counts.get(sink, RowCounts(rows)) for sink, rows in self.written.items())

    @property
    def elapsed_s(self) -> float:
        """The seconds of all steps together."""
        return sum(self.seconds.values())


class Listener:
    """Receives the events of a run. Subclass it and override the methods you need.

    Methods are called in the run's thread, so keep them quick. An exception in one fails the run.
    Any event may be repeated after a crash, except that `planned(replay=False)` comes at most once
    for a window.

    Example:
        >>> from windowed import Pipeline
        >>> from windowed.testing import ListSink, RowsInput
        >>> sink = ListSink()
        >>> pipeline = Pipeline(
        ...     "load",
        ...     inputs={"words": RowsInput([[("to",)], [("be",)]], schema="word string")},
        ...     transform=lambda words: words,
        ...     sinks={"out": sink},
        ...     log="load.log",
        ... )
        >>> class Announce(Listener):
        ...     def held(self, window, sink):
        ...         print(sink, "has committed window", window.id)
        >>> summary = pipeline.run(None, listeners=[Announce()], progress=False)
        out has committed window 1
        out has committed window 2
    """

    def for_pipeline(self, pipeline: str) -> Listener:
        """Return the listener for this pipeline's events; by default, this one.

        Called before the first event of each run, restart or micro-batch. Override it if several
        pipelines share a listener that must tell their events apart.
        """
        return self

    def planned(self, window: Window, *, replay: bool) -> None:
        """The window is in the log, and work on it begins.

        `replay` is True if it was logged earlier, and a sink lacks it or the state must be rebuilt.
        """

    def uneven(self, window: Window, sinks: Sequence[str]) -> None:
        """These sinks committed the window before some of its parts were skipped.

        They have rows that the other sinks will not get. A sink that also holds later windows is
        always named, because it may have such rows.
        """

    def set_aside(self, window: Window, counts: Mapping[str, int]) -> None:
        """Inputs set aside this many records. Called before each attempt to hold, if any did."""

    def held(self, window: Window, sink: str) -> None:
        """Sink `sink` holds the window: its rows are durable."""

    def committed(self, window: Window) -> None:
        """Every sink holds the window. Called at least once."""

    def measured(self, metrics: WindowMetrics) -> None:
        """Work on a window is complete. Not called if every sink held the window already."""

    def dropped_duplicates(self, count: int) -> None:
        """Inputs dropped this many duplicates, in a window or in a poll that found nothing else."""

    def polled(self, lag: Mapping[str, Lag]) -> None:
        """The inputs have nothing ready. `lag` is what remains, such as an unfinished line."""

    def waiting(self, names: Sequence[str]) -> None:
        """The run waits for these items, such as files being written, or for new data if none."""

    def warned(self, warning: KitWarning) -> None:
        """The kit has issued this warning, whatever Python's filters did with it.

        It arrives before the next `planned`, `held`, `committed`, `polled`, `failed` or `ended`.
        """

    def failed(self, error: BaseException) -> None:
        """The run failed with this error. It ends, or restarts after `retrying`."""

    def retrying(self, error: Exception, pause_s: float) -> None:
        """The run restarts in `pause_s` seconds. Follows `failed` and `ended`."""

    def ended(self) -> None:
        """Everything is closed, after success or failure. The last call unless the run restarts."""


def is_failure(error: BaseException) -> bool:
    """Tell a failure from a stop by Ctrl-C or a signal, which `Listener.failed` also reports."""
    return isinstance(error, Exception) and not isinstance(error, CutShort)


class Listeners(Listener):
    """Forwards each event to several listeners, in order.

    Any thread may add to `warnings`. They wait there for the run's thread, so that a listener is
    never called inside a connector's transaction or retry.
    """

    def __init__(
        self, listeners: Sequence[Listener], warnings: deque[KitWarning] | None = None
    ) -> None:
        self._listeners = tuple(listeners)
        self.warnings = deque() if warnings is None else warnings

    def members(self) -> list[Listener]:
        """Return the listeners that get the events in the end."""
        found: list[Listener] = []
        for listener in self._listeners:
            found += listener.members() if isinstance(listener, Listeners) else [listener]
        return found

    def report_warnings(self) -> None:
        """Forward the warnings that are waiting."""
        for warning in [self.warnings.popleft() for _ in range(len(self.warnings))]:
            self.warned(warning)

    def warned(self, warning: KitWarning) -> None:
        """Forward the event."""
        for method in self._methods("warned"):
            method(warning)

    def _methods(self, name: str) -> list[Callable[..., Any]]:
        """Look up a method that older listeners may lack, or whose name they may use for data."""
        default = getattr(Listener, name)
        return [
            method if callable(method := getattr(one, name, None)) else partial(default, one)
            for one in self._listeners
        ]

    def for_pipeline(self, pipeline: str) -> Listeners:
        """Ask each listener."""
        answers = [method(pipeline) for method in self._methods("for_pipeline")]
        # A mock or a proxy answers any call, and must still get the events itself.
        pairs = zip(answers, self._listeners, strict=True)
        return Listeners([new if isinstance(new, Listener) else old for new, old in pairs])

    def measured(self, metrics: WindowMetrics) -> None:
        """Forward the event."""
        for method in self._methods("measured"):
            method(metrics)

    def dropped_duplicates(self, count: int) -> None:
        """Forward the event."""
        for method in self._methods("dropped_duplicates"):
            method(count)

    def polled(self, lag: Mapping[str, Lag]) -> None:
        """Forward the event."""
        self.report_warnings()
        for method in self._methods("polled"):
            method(lag)

    def planned(self, window: Window, *, replay: bool) -> None:
        """Forward the event."""
        self.report_warnings()
        for listener in self._listeners:
            listener.planned(window, replay=replay)

    def uneven(self, window: Window, sinks: Sequence[str]) -> None:
        """Forward the event."""
        for listener in self._listeners:
            listener.uneven(window, sinks)

    def set_aside(self, window: Window, counts: Mapping[str, int]) -> None:
        """Forward the event."""
        for listener in self._listeners:
            listener.set_aside(window, counts)

    def held(self, window: Window, sink: str) -> None:
        """Forward the event."""
        self.report_warnings()
        for listener in self._listeners:
            listener.held(window, sink)

    def committed(self, window: Window) -> None:
        """Forward the event."""
        self.report_warnings()
        for listener in self._listeners:
            listener.committed(window)

    def waiting(self, names: Sequence[str]) -> None:
        """Forward the event."""
        for listener in self._listeners:
            listener.waiting(names)

    def failed(self, error: BaseException) -> None:
        """Forward the event."""
        self.report_warnings()
        for listener in self._listeners:
            listener.failed(error)

    def retrying(self, error: Exception, pause_s: float) -> None:
        """Forward the event."""
        for listener in self._listeners:
            listener.retrying(error, pause_s)

    def ended(self) -> None:
        """Forward the event."""
        self.report_warnings()
        for listener in self._listeners:
            listener.ended()


# ----------------------------------------------------------------------------
# Progress on standard error

# Often enough to show that the run is alive, and rare enough for a log file.
LINE_EVERY_S = 10.0
# How long the end of a run waits for another thread's line. Afterwards the stream may be closed.
PRINT_WAIT_S = 1.0
# The root logger and the kit's own.
_LOGGERS = ("", *PACKAGES)


def reporter(pipeline: str, progress: bool | None) -> list[ProgressLines | ProgressBar]:
    """Return a list with the listener that shows progress, or an empty list."""
    if progress is False:
        return []
    if sys.stderr.isatty():
        return [ProgressBar(pipeline)]
    return [ProgressLines(pipeline, sys.stderr, 0.0 if progress else LINE_EVERY_S)]


def command_reporter(pipeline: str, *, follows: bool) -> ProgressLines | ProgressBar:
    """Return the progress display of a command, which leaves the last commit to its summary."""
    if sys.stderr.isatty():
        return ProgressBar(pipeline, has_summary=True)
    return ProgressLines(
        pipeline, sys.stderr, LINE_EVERY_S, has_summary=True, awaits_next_window=not follows
    )


def find_stop_announcer(listener: Listener) -> Callable[[str], None] | None:
    """Return the function with which the progress display answers a signal, if there is one."""
    for member in reversed(Listeners([listener]).members()):
        if isinstance(member, _Reporter):
            return member.stopping
    return None


def note_records(listener: Listener, count: int) -> None:
    """Give the progress displays the count that the summary gets. `measured` comes too late."""
    for member in Listeners([listener]).members():
        if isinstance(member, _Reporter):
            member.note_records(count)


class Tally(Listener):
    """Counts what a run has committed, and formats its progress lines."""

    def __init__(self, pipeline: str) -> None:
        self._pipeline = pipeline
        self._start_s = time.monotonic()
        self._windows = self._bytes = self._records = 0
        self._aside = self._aside_now = self._newest = 0
        self._records_now: int | None = None
        self._shows_records = False
        self._in_flight: Window | None = None
        self._signal = self._stopped_in = ""
        self._printing = _thread.allocate_lock()
        self._printed = True
        self._text = ""

    def planned(self, window: Window, *, replay: bool) -> None:
        """Remember the current window."""
        self._in_flight = window
        self._aside_now = 0
        self._records_now = None

    def note_records(self, count: int) -> None:
        """Remember how many records were read, which the plans may not know."""
        self._records_now = count

    def set_aside(self, window: Window, counts: Mapping[str, int]) -> None:
        """Remember the count. It is added only at the commit, because a retry reports it again."""
        self._aside_now = sum(counts.values())

    def add(self, window: Window) -> None:
        """Count a committed window once, and only if this run worked on it."""
        if self._in_flight is None or window.id != self._in_flight.id:
            return
        self._in_flight = None
        if window.id <= self._newest:
            return  # It was replayed only to rebuild the state.
        self._newest = window.id
        self._windows += 1
        self._aside += self._aside_now
        self._bytes += sum(plan.bytes or 0 for plan in window.plans.values())
        planned = sum(plan.records or 0 for plan in window.plans.values())
        self._records += planned if self._records_now is None else self._records_now
        self._shows_records |= planned > 0  # The progress of text files is their size.
        self._text, self._printed = self._text_of(window), False

    def text(self, window: Window) -> str:
        """Return a line such as `wordcount: window 12 committed · 5 windows, 21.0 MB in 4.2 s`."""
        self._printed = True
        return self._text_of(window)

    def take_new_text(self) -> str:
        """Return the line of the newest commit, or "" if it has been printed."""
        was_printed = self._printed
        self._printed = True
        return "" if was_printed else self._text

    def _text_of(self, window: Window) -> str:
        size = f", {size_text(self._bytes)}" if self._bytes else ""
        size += f", {count_text(self._records, 'record')}" if self._shows_records else ""
        size += f" ({count_text(self._aside, 'bad record')})" if self._aside else ""
        return (
            f"{self._pipeline}: window {window.id} committed"
            f" · {count_text(self._windows, 'window')}{size}"
            f" in {duration_text(time.monotonic() - self._start_s)}"
        )

    def stopping(self, signal: str, write: Callable[[str], None]) -> None:
        """Announce that the run is stopping. Safe in a signal handler.

        Another thread prints the line, because the interrupted main thread may be printing too.
        """
        self._signal = signal
        after = f" after window {self._in_flight.id}" if self._in_flight is not None else ""
        again = "Ctrl-C again" if signal == "SIGINT" else "a second signal"
        text = f"{self._pipeline}: stopping{after}; {again} stops now"
        if self._printing.acquire(blocking=False):
            _thread.start_new_thread(self._print_and_unlock, (write, text))

    def _print_and_unlock(self, write: Callable[[str], None], text: str) -> None:
        try:
            write(text)
        finally:
            self._printing.release()

    def failed(self, error: BaseException) -> None:
        """Suppress the final line in favour of the error, unless a stop signal caused it."""
        if isinstance(error, CutShort):
            self._stopped_in = str(error)
        else:
            self._printed, self._signal = True, ""

    def final_line(self, *, has_summary: bool = False) -> str:
        """Return the line to print at the end, or "" if there is nothing to add.

        Args:
            has_summary: A summary follows, which says what was committed.
        """
        if self._printing.acquire(timeout=PRINT_WAIT_S):
            self._printing.release()
        printed, signal = self._printed, self._signal
        self._printed, self._signal = True, ""
        if has_summary:
            return f"{self._pipeline}: stopped by {signal}{self._stopped_in}" if signal else ""
        text = self._text or f"{self._pipeline}: nothing committed"
        if signal:
            return f"{text}; stopped by {signal}{self._stopped_in}"
        return "" if printed else text


class _Reporter(Listener):
    """The base of both progress displays. `_print` writes a permanent line."""

    def __init__(self, pipeline: str, *, has_summary: bool) -> None:
        self._tally = Tally(pipeline)
        self._has_summary = has_summary
        self._pipeline = pipeline

    def uneven(self, window: Window, sinks: Sequence[str]) -> None:
        """Name the sinks that may contain skipped rows."""
        self._print(_uneven_text(self._pipeline, window, sinks))

    def set_aside(self, window: Window, counts: Mapping[str, int]) -> None:
        """Count the rejects."""
        self._tally.set_aside(window, counts)

    def note_records(self, count: int) -> None:
        """Count the records of the current window."""
        self._tally.note_records(count)

    def failed(self, error: BaseException) -> None:
        """Note the failure for the final line."""
        self._tally.failed(error)

    def retrying(self, error: Exception, pause_s: float) -> None:
        """Print the error and the pause."""
        self._print(f"{self._pipeline}: trying again in {pause_s:g} s: {error}")

    def stopping(self, signal: str) -> None:
        """Announce the stop. Safe in a signal handler."""
        self._tally.stopping(signal, self._print)

    def ended(self) -> None:
        """Print the totals, unless the last line had them or a summary will."""
        if text := self._tally.final_line(has_summary=self._has_summary):
            self._print(text)

    def _print(self, text: str) -> None:
        raise NotImplementedError


class ProgressLines(_Reporter):
    """Prints a line at most every `every_s` seconds, and when the run waits for named items.

    Args:
        has_summary: The caller prints a summary, so the end of the run needs no line.
        awaits_next_window: Print a commit only when another window begins. The summary then is
            the only line about the last window, however long that has taken.
    """

    def __init__(
        self,
        pipeline: str,
        stream: TextIO,
        every_s: float,
        *,
        has_summary: bool = False,
        awaits_next_window: bool = False,
    ) -> None:
        super().__init__(pipeline, has_summary=has_summary)
        self._awaits_next_window = awaits_next_window
        self._stream = stream
        self._every_s = every_s
        self._last_s = time.monotonic()
        self._waiting: tuple[str, ...] | None = None

    def planned(self, window: Window, *, replay: bool) -> None:
        """Remember the current window, and print a line that has waited for it."""
        if self._awaits_next_window:
            self._print_commit_if_due()
        self._tally.planned(window, replay=replay)

    def committed(self, window: Window) -> None:
        """Print the totals if a line is due."""
        self._tally.add(window)
        self._waiting = None
        if not self._awaits_next_window:
            self._print_commit_if_due()

    def _print_commit_if_due(self) -> None:
        is_due = time.monotonic() - self._last_s >= self._every_s
        if is_due and (text := self._tally.take_new_text()):
            self._print(text)

    def waiting(self, names: Sequence[str]) -> None:
        """Print a commit that came too soon for a line, and any new names that the run awaits."""
        if not self._awaits_next_window:
            self._print_commit_if_due()
        if names and tuple(names) != self._waiting:
            self._print(f"{self._pipeline}: waiting for {_first_few(names)}")
        self._waiting = tuple(names)

    def _print(self, text: str) -> None:
        self._last_s = time.monotonic()
        print(escape_controls(text), file=self._stream, flush=True)


class ProgressBar(_Reporter):
    """One line on a terminal that is always up to date."""

    def __init__(
        self, pipeline: str, console: Console | None = None, *, has_summary: bool = False
    ) -> None:
        from rich.console import Console

        super().__init__(pipeline, has_summary=has_summary)
        self._console = console or Console(stderr=True)
        self._status: Status | None = None
        self._shown = ExitStack()

    def planned(self, window: Window, *, replay: bool) -> None:
        """Show which window is being worked on."""
        self._tally.planned(window, replay=replay)
        verb = "replaying" if replay else "working on"
        self._show(f"{self._pipeline}: {verb} window {window.id}")

    def committed(self, window: Window) -> None:
        """Show the totals."""
        self._tally.add(window)
        self._show(self._tally.text(window))

    def waiting(self, names: Sequence[str]) -> None:
        """Show what the run waits for."""
        self._show(f"{self._pipeline}: waiting for {_first_few(names) if names else 'new data'}")

    def ended(self) -> None:
        """Remove the status line and print the final line."""
        self._shown.close()
        self._status = None
        super().ended()

    def _print(self, text: str) -> None:
        self._console.print(escape_controls(text), markup=False, highlight=False)

    def _show(self, text: str) -> None:
        from rich.text import Text

        # Text, not markup: a name or a path may hold brackets.
        line = Text(escape_controls(text))
        if self._status is None:
            stdout = sys.stdout
            self._status = self._shown.enter_context(self._console.status(line))
            # Rich has replaced both streams with ones that print above the status line. Output to
            # a file or pipe must stay there, and logging's handlers still have the old streams.
            if not stdout.isatty():
                sys.stdout = stdout
            for handler in _terminal_handlers():
                self._shown.callback(handler.setStream, handler.stream)
                handler.setStream(sys.stderr)
        self._status.update(line)


def _terminal_handlers() -> set[logging.StreamHandler[Any]]:
    return {
        handler
        for name in _LOGGERS
        for handler in logging.getLogger(name).handlers
        if type(handler) is logging.StreamHandler
        and handler.stream in (sys.__stdout__, sys.__stderr__)
        and handler.stream.isatty()
    }


def _uneven_text(pipeline: str, window: Window, sinks: Sequence[str]) -> str:
    return (
        f"{pipeline}: window {window.id} is replayed without {_skipped(window)};"
        f" sink {', '.join(sinks)} has committed it and may contain the skipped rows"
    )


def _skipped(window: Window) -> str:
    return _first_few([f"part {skip.part} of {skip.input}" for skip in window.skips])


def _first_few(names: Sequence[str]) -> str:
    shown = ", ".join(names[:3])
    return shown if len(names) <= 3 else f"{shown} and {len(names) - 3} more"
