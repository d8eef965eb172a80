"""Kills a run that finds nothing new, and therefore does not start Spark.

Such a run still has work: the driver before it died just after a commit, and left its files in the
landing folder. Each round kills both drivers, but only the second one counts.
"""

import argparse

from tests.kill import moments, story
from tests.kill.orders import REMOVED, Landing
from tests.kill.plain_gear import RANDOM
from tests.kill.source import Violation
from windowed import pipeline as pipelines
from windowed.engine import idle_runs

LOOKED = "found nothing new"


class IdleRuns(Landing):
    """A folder, a log and a database under `root`."""

    delay_max_s = 0.03
    clock_starts = idle_runs, "_may_look"
    window_bytes = None

    def __init__(self, root, rng):
        super().__init__(root, rng, "move")
        self.moments = (LOOKED, "committed told", REMOVED, RANDOM)
        self._is_idle = False

    def kill_at(self, moment, occurrence=1):
        for _ in range(story.ATTEMPTS_MAX):
            self._is_idle = False
            super().kill_at("after commit", 1)
            self._is_idle = True
            killed = self._run(moment, occurrence)
            self.check(finished=not killed)
            if killed:
                # The next round reuses the files' names, so this run must remove what is left.
                self.finish()
                return
        raise Violation(f"The moment '{moment}' never came.")

    def install(self, trap):
        super().install(trap)
        moments.after(idle_runs, "_finds_nothing", lambda *_: trap.passed(LOOKED))
        # The test's own process may have a session.
        idle_runs.is_spark_running = lambda: False
        pipelines.pipeline_session = _refuse_to_start_spark

    def run_pipeline(self):
        self.pipeline().run("auto" if self._is_idle else None, progress=False)


def _refuse_to_start_spark(name):
    raise Violation(f"The run of {name} wanted to start Spark.")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.kill.idle", description=__doc__)
    story.main(parser, lambda _options, _stack, root, rng: IdleRuns(root, rng))
