"""Copy a growing file while the job is killed at random moments.

After each kill, the output must be an exact prefix of the input.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from samples.passthrough.copying import written

# Counted from the run's first published window. Without Spark a window takes about 20 ms.
DELAY_MAX_S = 0.5
LINES_PER_KILL = 5_000


@dataclass
class Demo:
    """The kill demo, with its input, output and log in `home`."""

    home: Path
    rng: random.Random
    plain: bool = True
    lines: int = 0

    def run(self, kills: int) -> int:
        """Return 0 if the output is a prefix after each kill and complete at the end, else 1."""
        (self.home / "in").mkdir(parents=True)
        for number in range(1, kills + 1):
            self._add()
            killed = self._run(kill=True)
            if not self._compare(f"kill {number}" if killed else "finished before the kill"):
                return 1
        self._run(kill=False)
        return 0 if self._compare("finished", whole=True) else 1

    def _add(self) -> None:
        """Append numbered lines of varying length, and some empty ones."""
        with self._source.open("a", encoding="utf-8", newline="\n") as stream:
            for number in range(self.lines, self.lines + LINES_PER_KILL):
                stream.write(f"{number} {'naïve ' * self.rng.choice([0, 1, 5, 30])}\n")
                stream.write("\n" * (self.rng.random() < 0.05))
        self.lines += LINES_PER_KILL

    def _compare(self, moment: str, *, whole: bool = False) -> bool:
        expected, found = self._source.read_bytes(), written(self._target)
        good = found == expected if whole else expected.startswith(found)
        verdict = "equal to the input" if good else "DIFFERENT from the input"
        print(f"{moment}: {len(found):,} bytes of {len(expected):,}, {verdict}", flush=True)
        return good

    @property
    def _source(self) -> Path:
        return self.home / "in" / "lines.txt"

    @property
    def _target(self) -> Path:
        return self.home / "out"

    def _run(self, *, kill: bool) -> bool:
        """Run the job once. Return True if it was killed and False if it finished."""
        before = self._published()
        with subprocess.Popen(self._command(), start_new_session=True) as child:
            try:
                while kill and child.poll() is None and self._published() == before:
                    time.sleep(0.005)
                with suppress(subprocess.TimeoutExpired):
                    child.wait(self.rng.uniform(0, DELAY_MAX_S) if kill else None)
                killed = child.poll() is None
            finally:
                # Leave no process behind, even if the demo itself is interrupted.
                with suppress(ProcessLookupError):
                    os.killpg(child.pid, signal.SIGKILL)
        if not killed and child.returncode != 0:
            raise SystemExit(f"The job failed with status {child.returncode}. See its error above.")
        return killed

    def _published(self) -> int:
        return len(list(self._target.glob("window_id=*")))

    def _command(self) -> list[str]:
        folders = [str(self.home / name) for name in ("in", "out", "state")]
        words = [sys.executable, "-m", "samples.passthrough.driver", *folders]
        return [*words, "--plain"] if self.plain else words


def main(words: list[str] | None = None) -> int:
    """Run the demo in a temporary folder and return its exit status."""
    parser = argparse.ArgumentParser(prog="python -m samples.passthrough", description=__doc__)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--spark", action="store_true", help="run on Spark (needs Java)")
    parser.add_argument("--seed", type=int, default=None, help="default: random")
    options = parser.parse_args(words)
    seed = options.seed if options.seed is not None else random.SystemRandom().randrange(10**6)
    print(f"To repeat these kill times: python -m samples.passthrough --seed {seed}")
    with tempfile.TemporaryDirectory(prefix="passthrough-") as home:
        return Demo(Path(home), random.Random(seed), plain=not options.spark).run(options.kills)


if __name__ == "__main__":
    sys.exit(main())
