"""Kill the driver, executors and Python workers of a stateful stream into PostgreSQL.

The run fails unless the tables equal an independent count at every step.
"""

import argparse
import random
import tempfile
import time
from contextlib import closing
from itertools import cycle, islice
from pathlib import Path

from tests import speed
from tests.kill.stream.harness import RANDOM, TASK_COMMIT, Harness
from tests.kill.stream.job import AFTER_COMMIT, BEFORE_COMMIT, BETWEEN_SINKS
from tests.kill.stream.processes import DRIVER, EXECUTOR, WORKER
from tests.servers import QUICK_POSTGRESQL
from windowed.testing.services import PostgresService

_DRIVER_MOMENTS = (AFTER_COMMIT, BETWEEN_SINKS, BEFORE_COMMIT, TASK_COMMIT, RANDOM)
# No task runs while the driver commits, so the other processes mostly die at other moments.
_TASK_MOMENTS = (TASK_COMMIT, RANDOM, TASK_COMMIT, RANDOM, TASK_COMMIT, *_DRIVER_MOMENTS)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.kill.stream", description=__doc__)
    for name, default in (("drivers", 10), ("executors", 10), ("workers", 85)):
        parser.add_argument(f"--{name}", type=int, default=default, help=f"default: {default}")
    parser.add_argument("--seed", type=int, default=1)
    given = parser.parse_args()
    rng = random.Random(given.seed)
    plan = [
        *((DRIVER, moment) for moment in islice(cycle(_DRIVER_MOMENTS), given.drivers)),
        *((EXECUTOR, moment) for moment in islice(cycle(_TASK_MOMENTS), given.executors)),
        *((WORKER, moment) for moment in islice(cycle(_TASK_MOMENTS), given.workers)),
    ]
    rng.shuffle(plan)
    speed.tune_python()
    with (
        tempfile.TemporaryDirectory(prefix="kill-stream-") as folder,
        PostgresService(settings=QUICK_POSTGRESQL) as server,
        closing(Harness(Path(folder), server.create_database(), rng)) as harness,
    ):
        _run(harness, plan)


def _run(harness, plan):
    start_s = time.monotonic()
    harness.finish()
    for number, (victim, moment) in enumerate(plan, 1):
        harness.kill(victim, moment)
        when = f"{time.monotonic() - start_s:.0f} s, batch {harness.batch_id}"
        print(f"{number}/{len(plan)} ({when}): {victim} {moment}", flush=True)
    harness.finish()
    payments = harness.payments
    print(f"{harness.kills.total()} kills in {time.monotonic() - start_s:.0f} s:")
    for (victim, moment), count in sorted(harness.kills.items()):
        print(f"{count:6}  {victim} {moment}")
    print(f"Spark ran {payments.batches} batches and {harness.replays} replays.")
    print(f"Both tables equal an independent count of {len(payments.rows):,} payments.")


if __name__ == "__main__":
    main()
