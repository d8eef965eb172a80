"""Run a command in a forked process, and kill it at a random moment."""

import ctypes
import gc
import multiprocessing
import os
import signal
import sys
import threading
import time
import traceback

from pydantic import BaseModel, TypeAdapter  # noqa: F401 (typer would import it in each fork)

import windowed_copy.command  # noqa: F401 (imported before the forks)
from tests.kill import moments
from tests.kill.plain_gear import was_killed
from tests.kill.source import Violation
from windowed.commands.app import main
from windowed.engine.loop import Loop

PHASES = ("before the write", "during the write", "after the commit")
HANG_S = 300


class Command:
    """`words` follow `windowed`. It runs in `root`, where the file `output` has what it printed."""

    def __init__(self, root, rng, words):
        self.root, self._rng, self.words = root, rng, words
        self._phase = multiprocessing.RawValue(ctypes.c_int)
        # How long the last whole run took, from its start and from the start of its first write.
        self._took_s = multiprocessing.RawArray(ctypes.c_double, [0.5, 0.2])

    @property
    def phase(self):
        """How far the last run came."""
        return PHASES[self._phase.value]

    def is_killed(self, *, spared=False):
        """The kill comes at a random time after the run's start (0), or its first write's (1)."""
        self._phase.value = 0
        clock = None if spared else self._rng.choice([0, 1, 1])
        delay_s = None if clock is None else self._rng.uniform(0, self._took_s[clock])
        sys.stdout.flush()
        if child := os.fork():
            try:
                return was_killed(child)
            except AssertionError as error:
                raise Violation((self.root / "output").read_text()) from error
        try:
            os._exit(self._drive(clock, delay_s))
        finally:
            traceback.print_exc()
            os._exit(1)

    def _drive(self, clock, delay_s):
        def reach(phase):
            self._phase.value = phase
            if phase == clock and phase not in started:
                threading.Timer(delay_s, os.kill, (os.getpid(), signal.SIGKILL)).start()
            started.setdefault(phase, time.monotonic())

        signal.alarm(HANG_S)  # With --follow, a run that never writes would never end.
        gc.freeze()
        os.chdir(self.root)
        sys.stdout = sys.stderr = (self.root / "output").open("w", buffering=1)
        started = {}
        moments.before(Loop, "_write", lambda *_: reach(1))
        moments.after(Loop, "_hold", lambda *_: reach(2))
        reach(0)
        status = main(self.words)
        if 1 in started:
            self._took_s[:] = [time.monotonic() - started[phase] for phase in (0, 1)]
        return status
