"""The rounds that several harnesses share: produce, fork a driver, kill it, check."""

import gc
import os
import random
import signal
import tempfile
import threading
import traceback
from contextlib import ExitStack
from pathlib import Path

# Imported before the forks, so that each driver does not import it again.
import pyarrow.acero  # noqa: F401

import windowed.engine.loop
from tests.kill import moments
from tests.kill.plain_gear import OFTEN, RANDOM, RANDOM_SHARE, was_killed
from tests.kill.source import Violation
from tests.kill.tally import Tally
from windowed import local_session
from windowlog.log import WindowLog

OF_THE_LOG = ("log temp written", "log linked", "log synced", "first plan purged")
# Folding and purging need several windows, so a run may end before its moment.
ATTEMPTS_MAX = 20


class Story:
    """A subclass has `moments`, `produce()`, `pipeline()` and `check(finished=)`."""

    # A random kill comes at most this long after the first call of `clock_starts`.
    delay_max_s = 0.08
    clock_starts = WindowLog, "append"

    def __init__(self, root, rng, *, spark=False):
        self.root, self.rng, self.spark = root, rng, spark
        (root / "archive").mkdir()

    def install(self, trap):
        """Add further named moments, in the driver's process."""

    def kill_at(self, moment, occurrence=None):
        for _ in range(ATTEMPTS_MAX):
            self.produce()
            killed = self._run(moment, occurrence)
            self.check(finished=not killed)
            if killed:
                return
        raise Violation(f"The moment '{moment}' never came.")

    def finish(self):
        assert not self._run(None)
        self.check(finished=True)

    def kill(self, rounds):
        """Kill this many drivers, and let one run to the end. Return the kills by moment."""
        tally = Tally()
        for _ in range(rounds):
            is_random = self.rng.random() < RANDOM_SHARE
            moment = RANDOM if is_random else tally.choose(self.moments, self.rng)
            self.kill_at(moment)
            tally.kills[moment] += 1
        self.finish()
        return tally.kills

    def _run(self, moment, occurrence=None):
        """Return whether the driver was killed."""
        trap = moments.Trap(moment, occurrence or self.rng.randint(1, 2), group=True)
        delay_s = self.rng.uniform(0, self.delay_max_s) if moment == RANDOM else None
        if child := os.fork():
            return was_killed(child)
        try:
            self._drive(trap, delay_s)
            os._exit(0)
        finally:
            traceback.print_exc()
            os._exit(1)

    def _drive(self, trap, delay_s):
        os.setsid()  # The kill is for this process and its JVM only.
        gc.freeze()  # A collection would copy every page of the parent.
        windowed.engine.loop.PURGE_EVERY = OFTEN
        moments.install(trap, self.root / "archive")
        self.install(trap)
        if delay_s is not None:
            kill = delay_s, os.killpg, (os.getpid(), signal.SIGKILL)
            moments.after(*self.clock_starts, lambda *_: threading.Timer(*kill).start())
        self.run_pipeline()

    def run_pipeline(self):
        self.pipeline().run(self._session() if self.spark else None, progress=False)

    def _session(self):
        settings = {"spark.master": "local[2]", "spark.local.dir": self.root / "spark"}
        return local_session(settings | {"spark.sql.shuffle.partitions": 2}, short_lived=True)


def main(parser, build):
    """Run the story that `build(options, stack, root, rng)` returns."""
    parser.add_argument("--rounds", type=int, default=100, help="kills")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--spark", action="store_true", help="run the drivers on Spark")
    options = parser.parse_args()
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kill-")))
        kills = build(options, stack, root, random.Random(options.seed)).kill(options.rounds)
    for moment, count in sorted(kills.items()):
        print(f"{count:6}  {moment}")
    print(f"Exact after each of {kills.total()} kills")
