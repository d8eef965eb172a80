"""What a run tells: listeners, progress bars and lines, and the summary at its end."""

from __future__ import annotations

import _thread
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TextIO

from windowed.lifecycle import CutShort, where_stopped
from windowlog.window import Window

if TYPE_CHECKING:
    from rich.console import Console
    from rich.status import Status


# ----------------------------------------------------------------------------
# Numbers as people read them: counts, sizes and seconds.

_SIZES = (("GB", 1e9), ("MB", 1e6), ("kB", 1e3))


def count_text(count: int, what: str) -> str:
    """`1 window`, `1,200 windows`."""
    return f"{count:,} {what}" if count == 1 else f"{count:,} {what}s"


def size_text(count: int) -> str:
    """`21.0 MB`, `19 bytes`: in the largest unit of which it is one or more."""
    # Half of the last digit shown: 999,960 bytes are 1.0 MB, not 1,000.0 kB.
    fits = ((name, unit) for name, unit in _SIZES if count >= unit - unit / 20_000)
    name, unit = next(fits, ("", 0.0))
    return f"{count / unit:,.1f} {name}" if unit else count_text(count, "byte")


def duration_text(seconds: float) -> str:
    """`1.2 s`."""
    return f"{seconds:,.1f} s"


# ----------------------------------------------------------------------------
# What a run did.


@dataclass(frozen=True, slots=True)
class Summary:
    """What a run did. `window_ids` are those it held in every sink, replayed ones too; `records`
    and `bytes` are sums over the plans that say them; `seconds` by step of the loop, `elapsed_s` of
    all until the last of them was held. `stopped`: it was told to stop before it had come to its
    end; `unheld`: the window that it was in then, if that is logged and not held: the next run
    replays it. `set_aside`: records that inputs have set aside, NAME_rejects. `mirror_away`: the
    log's mirror was away at the end, and may lack windows that the local folder has."""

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

    def __str__(self) -> str:
        stopped = f"; it was stopped{where_stopped(self.unheld)}" if self.stopped else ""
        stopped += (
            "; the log's mirror is unreachable and may lack windows" if self.mirror_away else ""
        )
        if not self.windows_run:
            nothing = "nothing new" if self.unheld is None else "nothing held"
            return f"{self.pipeline}: {nothing}{stopped}"
        first, last = self.window_ids[0], self.window_ids[-1]
        which = f"window {first}" if first == last else f"windows {first} to {last}"
        again = f", {self.windows_replayed} of them replayed" if self.windows_replayed else ""
        again = ", replayed" if self.windows_replayed == self.windows_run else again
        aside = f", {count_text(self.set_aside, 'record')} set aside" if self.set_aside else ""
        return f"{self.pipeline}: {which}{again} in {duration_text(self.elapsed_s)}{aside}{stopped}"


# ----------------------------------------------------------------------------
# Listeners: told what happens to each window. An exception in one ends the run: nothing is
# swallowed.


class Listener:
    """Subclass, and override what you want to hear. Called in the run's thread; be quick.

    Whatever was told before a crash may be told again after it, except that `planned(…,
    replay=False)` is told at most once for a window.
    """

    def planned(self, window: Window, *, replay: bool) -> None:
        """The window is in the log. `replay`: it was there already, and some sink does not hold
        it, or the state after it is not known."""

    def uneven(self, window: Window, sinks: Sequence[str]) -> None:
        """These sinks hold the window already, read with fewer skips than stand beside it now: they
        have rows that the others will not get. One that holds later windows too is always named,
        for it may have them."""

    def set_aside(self, window: Window, counts: Mapping[str, int]) -> None:
        """By input, how many records of the window are set aside, NAME_rejects. Told before it is
        held, if there are any; again, if it could not be held at once."""

    def held(self, window: Window, sink: str) -> None:
        """Sink `sink` holds the window: its rows are durable."""

    def committed(self, window: Window) -> None:
        """Every sink holds the window. At least once."""

    def waiting(self, names: Sequence[str]) -> None:
        """The run waits: for these (files not yet quiet), or for the trigger if there are none."""

    def failed(self, error: BaseException) -> None:
        """A run ends, or goes on after a pause, because of this."""

    def retrying(self, error: Exception, pause_s: float) -> None:
        """After `failed` and `ended`: the fault may pass, so the run begins anew in `pause_s`
        seconds."""

    def ended(self) -> None:
        """The last call, however the run ended."""


class Listeners(Listener):
    """Several listeners as one, told in order."""

    def __init__(self, listeners: Sequence[Listener]) -> None:
        self._listeners = tuple(listeners)

    def planned(self, window: Window, *, replay: bool) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.planned(window, replay=replay)

    def uneven(self, window: Window, sinks: Sequence[str]) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.uneven(window, sinks)

    def set_aside(self, window: Window, counts: Mapping[str, int]) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.set_aside(window, counts)

    def held(self, window: Window, sink: str) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.held(window, sink)

    def committed(self, window: Window) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.committed(window)

    def waiting(self, names: Sequence[str]) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.waiting(names)

    def failed(self, error: BaseException) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.failed(error)

    def retrying(self, error: Exception, pause_s: float) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.retrying(error, pause_s)

    def ended(self) -> None:
        """Tell all."""
        for listener in self._listeners:
            listener.ended()


# ----------------------------------------------------------------------------
# Progress that a person can read: a bar on a terminal, a line now and then elsewhere. Both are
# listeners.

# Often enough to see that it lives, seldom enough for a log file.
LINE_EVERY_S = 10.0
# A run that has ended waits this long for a line that another thread is writing: after the run the
# stream may be closed.
SAYING_MAX_S = 1.0


def reporter(pipeline: str, progress: bool | None) -> list[ProgressLines | ProgressBar]:
    """The listener that shows progress on standard error, or none."""
    if progress is False:
        return []
    if sys.stderr.isatty():
        return [ProgressBar(pipeline)]
    return [ProgressLines(pipeline, sys.stderr, 0.0 if progress else LINE_EVERY_S)]


class Tally(Listener):
    """What this run has held so far, and what a person is told of it."""

    def __init__(self, pipeline: str) -> None:
        self._pipeline = pipeline
        self._start_s = time.monotonic()
        self._windows = self._bytes = self._records = 0
        self._aside = self._aside_now = self._newest = 0
        self._in_flight: Window | None = None
        self._signal = self._cut = ""
        self._saying = _thread.allocate_lock()
        self._said = True
        self._text = ""

    def planned(self, window: Window, *, replay: bool) -> None:
        """A window of this run."""
        self._in_flight = window
        self._aside_now = 0

    def set_aside(self, window: Window, counts: Mapping[str, int]) -> None:
        """Counted once the window is held: it may be told again."""
        self._aside_now = sum(counts.values())

    def add(self, window: Window) -> None:
        """Count a window that was planned in this run, once. What an earlier run held may be told
        as committed again, and what this one held, once a fault has passed."""
        if self._in_flight is None or window.id != self._in_flight.id:
            return
        self._in_flight = None
        if window.id <= self._newest:
            return  # for the state alone it is replayed
        self._newest = window.id
        self._windows += 1
        self._aside += self._aside_now
        self._bytes += sum(plan.bytes or 0 for plan in window.plans.values())
        self._records += sum(plan.records or 0 for plan in window.plans.values())
        self._text, self._said = self._text_of(window), False

    def text(self, window: Window) -> str:
        """`wordcount: window 12 held · 5 windows, 21.0 MB in 4.2 s`."""
        self._said = True
        return self._text_of(window)

    def _text_of(self, window: Window) -> str:
        size = f", {size_text(self._bytes)}" if self._bytes else ""
        size += f", {count_text(self._records, 'record')}" if self._records else ""
        size += f" ({self._aside:,} set aside)" if self._aside else ""
        return (
            f"{self._pipeline}: window {window.id} held"
            f" · {count_text(self._windows, 'window')}{size}"
            f" in {duration_text(time.monotonic() - self._start_s)}"
        )

    def stopping(self, signal: str, say: Callable[[str], None]) -> None:
        """Say what the first signal does, and what a second one will. May be called inside a signal
        handler: the main thread may be writing at this moment, so another one says it."""
        self._signal = signal
        after = f" after window {self._in_flight.id}" if self._in_flight is not None else ""
        again = "Ctrl-C again" if signal == "SIGINT" else "a second signal"
        text = f"{self._pipeline}: stopping{after}; {again} stops now"
        if self._saying.acquire(blocking=False):
            _thread.start_new_thread(self._say_beside, (say, text))

    def _say_beside(self, say: Callable[[str], None], text: str) -> None:
        try:
            say(text)
        finally:
            self._saying.release()

    def failed(self, error: BaseException) -> None:
        """The error speaks for itself, unless it is only how a signal has ended the run."""
        if isinstance(error, CutShort):
            self._cut = str(error)
        else:
            self._said, self._signal = True, ""

    def last_words(self) -> str:
        """What is still to be said when the run has ended: how far it came, and who stopped it.
        Once."""
        if self._saying.acquire(timeout=SAYING_MAX_S):
            self._saying.release()
        said, signal = self._said, self._signal
        self._said, self._signal = True, ""
        text = self._text or f"{self._pipeline}: nothing {'held' if self._cut else 'new'}"
        if signal:
            return f"{text}; stopped by {signal}{self._cut}"
        return "" if said else text


class _Reporter(Listener):
    """What both ways to report have in common; `_say` writes a line that stays."""

    def __init__(self, pipeline: str) -> None:
        self._tally = Tally(pipeline)
        self._pipeline = pipeline

    def uneven(self, window: Window, sinks: Sequence[str]) -> None:
        """Say which."""
        self._say(_uneven(self._pipeline, window, sinks))

    def set_aside(self, window: Window, counts: Mapping[str, int]) -> None:
        """Remember how many."""
        self._tally.set_aside(window, counts)

    def failed(self, error: BaseException) -> None:
        """Nothing more."""
        self._tally.failed(error)

    def retrying(self, error: Exception, pause_s: float) -> None:
        """Say why, and when."""
        self._say(_retrying(self._pipeline, error, pause_s))

    def stopping(self, signal: str) -> None:
        """Say so at once; from a signal handler too."""
        self._tally.stopping(signal, self._say)

    def ended(self) -> None:
        """Say how far it came, unless the last line did."""
        if text := self._tally.last_words():
            self._say(text)

    def _say(self, text: str) -> None:
        raise NotImplementedError


class ProgressLines(_Reporter):
    """A line each `every_s` seconds at the most, and one whenever the run begins to wait."""

    def __init__(self, pipeline: str, stream: TextIO, every_s: float) -> None:
        super().__init__(pipeline)
        self._stream = stream
        self._every_s = every_s
        self._last_s = time.monotonic()
        self._waiting: tuple[str, ...] | None = None

    def planned(self, window: Window, *, replay: bool) -> None:
        """Remember it."""
        self._tally.planned(window, replay=replay)

    def committed(self, window: Window) -> None:
        """Say so, if it is time."""
        self._tally.add(window)
        self._waiting = None
        if time.monotonic() - self._last_s >= self._every_s:
            self._say(self._tally.text(window))

    def waiting(self, names: Sequence[str]) -> None:
        """Say for what, once."""
        if names and tuple(names) != self._waiting:
            self._say(f"{self._pipeline}: waiting for {_some(names)}")
        self._waiting = tuple(names)

    def _say(self, text: str) -> None:
        self._last_s = time.monotonic()
        print(text, file=self._stream, flush=True)


class ProgressBar(_Reporter):
    """One line on a terminal that is always up to date."""

    def __init__(self, pipeline: str, console: Console | None = None) -> None:
        from rich.console import Console

        super().__init__(pipeline)
        self._console = console or Console(stderr=True)
        self._status: Status | None = None

    def planned(self, window: Window, *, replay: bool) -> None:
        """Show which window is being worked on."""
        self._tally.planned(window, replay=replay)
        verb = "replaying" if replay else "working on"
        self._show(f"{self._pipeline}: {verb} window {window.id}")

    def committed(self, window: Window) -> None:
        """Show how far it is."""
        self._tally.add(window)
        self._show(self._tally.text(window))

    def waiting(self, names: Sequence[str]) -> None:
        """Show for what."""
        self._show(f"{self._pipeline}: waiting for {_some(names) if names else 'new data'}")

    def ended(self) -> None:
        """Leave the terminal as it was, and the last word on a line that stays."""
        if self._status is not None:
            self._status.stop()
            self._status = None
        super().ended()

    def _say(self, text: str) -> None:
        self._console.print(text, markup=False, highlight=False)

    def _show(self, text: str) -> None:
        if self._status is None:
            self._status = self._console.status(text)
            self._status.start()
        self._status.update(text)


def _uneven(pipeline: str, window: Window, sinks: Sequence[str]) -> str:
    return (
        f"{pipeline}: window {window.id} is replayed without {_skipped(window)};"
        f" sink {', '.join(sinks)} already holds it and may contain the skipped rows"
    )


def _retrying(pipeline: str, error: Exception, pause_s: float) -> str:
    return f"{pipeline}: trying again in {pause_s:g} s: {error}"


def _skipped(window: Window) -> str:
    return _some([f"part {skip.part} of {skip.input}" for skip in window.skips])


def _some(names: Sequence[str]) -> str:
    shown = ", ".join(names[:3])
    return shown if len(names) <= 3 else f"{shown} and {len(names) - 3} more"
