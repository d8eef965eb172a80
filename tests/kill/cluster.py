"""Kill drivers and executors on a cluster with speculation: `python -m tests.kill.cluster`.

The pipelines are those of tests/cluster/bare. They take turns, and every sink is compared after
each finished run. Only a killed driver is started again, so a run must outlast its executors.
"""

import argparse
import itertools
import json
import os
import random
import signal
import time
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path

from benchmarks.harness.memory import descendants
from tests import speed
from tests.cluster import world
from tests.cluster.bare.driver import Driver, cluster_settings
from tests.cluster.bare.shop import PIPELINES, Shop
from tests.servers import QUICK_POSTGRESQL
from windowed.testing.services import KafkaService, PostgresService, S3Service, SparkClusterService

SETTINGS = {
    "spark.speculation": "true",
    "spark.speculation.quantile": "0.5",
    "spark.speculation.multiplier": "1",
    "spark.speculation.efficiency.enabled": "false",
    "spark.shuffle.io.maxRetries": "0",
    "spark.eventLog.enabled": "true",
    "spark.eventLog.compress": "false",
    "spark.eventLog.rolling.enabled": "false",
}
# A moment is a step of the window, or the start or end of a Spark job. Kills by the clock would
# nearly all hit a run's first job, which takes longest on new JVMs.
MOMENTS_MAX = 9
DELAYS_S = (0, 0, 0.02, 0.05, 0.1, 0.2, 0.4)
COMMIT_S = 0.1
POLL_S = 0.01


class EventLogs:
    """Counts what Spark has written to the event logs of all drivers."""

    def __init__(self, folder):
        folder.mkdir()
        self.folder = folder
        self._offsets = Counter()
        self._counts = Counter()

    def count(self):
        for path in self.folder.glob("app-*"):
            with path.open("rb") as file:
                file.seek(self._offsets[path])
                for line in file.read().split(b"\n")[:-1]:
                    self._offsets[path] += len(line) + 1
                    self._note(json.loads(line))
        return self._counts

    def _note(self, event):
        kind = event["Event"].removeprefix("SparkListener")
        self._counts[kind] += 1
        if kind == "TaskStart":
            self._counts["Speculative"] += event["Task Info"]["Speculative"]
        elif kind == "TaskEnd":
            self._counts[event["Task End Reason"]["Reason"]] += 1


def runs_a_task(executor):
    """Tell whether a task's thread in the JVM, or a Python worker, is computing right now."""
    threads = [(path, "(Executor task") for path in Path(f"/proc/{executor}/task").glob("*")]
    workers = [(Path(f"/proc/{pid}"), "(python") for pid in descendants(executor)]
    for path, expected in threads + workers:
        with suppress(OSError):
            name, _, state = (path / "stat").read_text().rpartition(") ")
            if expected in name and state.startswith("R"):
                return True
    return False


class Killer:
    """Runs the pipelines until it has killed each of `victims`: "driver" or "executor"."""

    def __init__(self, cluster, shop, logs, rng, victims):
        self.kills = Counter()
        self._cluster = cluster
        self._shop = shop
        self._logs = logs
        self._rng = rng
        self._victims = rng.sample(victims, len(victims))
        self._moments_left = rng.randint(1, MOMENTS_MAX)
        self._driver = self._start_driver()

    def run(self):
        assert not any(self._driver.ask("look around")["tasks"]), "The executors are not bare."
        for name in itertools.cycle(self._rng.sample(list(PIPELINES), len(PIPELINES))):
            self._shop.add_rows(name)
            while not self._finishes(name):
                self._driver = self._start_driver()
            self._shop.assert_exact(name)
            print(f"{name}: exact", flush=True)
            if not self._victims:
                return

    def close(self):
        self._driver.close()

    def _start_driver(self):
        settings = cluster_settings(self._cluster, self._shop.s3) | SETTINGS
        settings["spark.eventLog.dir"] = str(self._logs.folder)
        return Driver(self._shop, settings, self._cluster.python)

    def _finishes(self, name):
        """Run a pipeline once, and return False if its driver was killed."""
        self._driver.send(f"run {name}")
        victim = None
        while victim != "driver" and self._reaches_moment():
            time.sleep(self._rng.choice(DELAYS_S))
            if victim := self._kill_next():
                self.kills[victim] += 1
                self._moments_left = self._rng.randint(1, MOMENTS_MAX)
                step = ["at the start", *self._driver.reported("step")][-1]
                print(f"{name}: kill {self.kills.total()}: {victim}, {step}", flush=True)
        for warning in self._driver.reported("warning"):
            print(f"{name}: warning: {warning}", flush=True)
        in_driver = self._driver.reported("rows in the driver")
        assert not in_driver, f"The driver has done the work of tasks: {in_driver}"
        return victim != "driver"

    def _while_running(self):
        limit_s = time.monotonic() + world.HANG_S
        while not self._driver.is_done():
            assert time.monotonic() < limit_s, "The run hangs."
            yield
            time.sleep(POLL_S)

    def _count_moments(self):
        events = self._logs.count()
        return events["JobStart"] + events["JobEnd"] + len(self._driver.reported("step"))

    def _reaches_moment(self):
        """Wait for the next kill's moment. If the run ends first, the next run counts on."""
        due = self._count_moments() + max(1, self._moments_left)
        for _ in self._while_running():
            self._moments_left = due - self._count_moments()
            if self._victims and self._moments_left <= 0:
                return True
        return False

    def _kill_next(self):
        """Kill the next victim while it works, and return it. Return None if the run ends first."""
        kill = self._kill_driver if self._victims[-1] == "driver" else self._kill_executor
        return self._victims.pop() if any(kill() for _ in self._while_running()) else None

    def _kill_driver(self):
        # Commits are too short to be hit by chance, so every third kill waits for the first one.
        if self.kills["driver"] % 3 == 0 and "after a commit" not in self._driver.reported("step"):
            return False
        time.sleep(self._rng.uniform(0, COMMIT_S))
        if self._driver.is_done():
            return False
        self._driver.close()
        return True

    def _kill_executor(self):
        busy = list(filter(runs_a_task, self._cluster.executor_pids()))
        if busy:
            os.kill(self._rng.choice(busy), signal.SIGKILL)
        return bool(busy)


def run(folder, rng, victims):
    logs = EventLogs(folder / "events")
    with (
        SparkClusterService(folder / "cluster") as cluster,
        S3Service(folder / "s3") as s3,
        KafkaService(folder / "kafka") as kafka,
        PostgresService(folder / "postgresql", settings=QUICK_POSTGRESQL) as postgresql,
    ):
        url = postgresql.create_database()
        with closing(Killer(cluster, Shop(folder, s3, kafka, url), logs, rng, victims)) as killer:
            killer.run()
        assert world.staging_tables(url) == [], "A staging table was left behind."
    events = logs.count()
    print(
        f"Exact after {killer.kills.total()} kills: {killer.kills['driver']} of drivers and"
        f" {killer.kills['executor']} of executors. Spark lost {events['ExecutorLostFailure']}"
        f" running tasks, and started {events['Speculative']} speculative ones."
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--drivers", type=int, default=15, help="how many drivers to kill")
    parser.add_argument("--executors", type=int, default=35, help="how many executors to kill")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    os.environ.update(SPARK_LOCAL_IP="127.0.0.1", AWS_EC2_METADATA_DISABLED="true")
    speed.tune_python()
    speed.tune_spark()
    victims = ["driver"] * options.drivers + ["executor"] * options.executors
    with speed.quick_folder("kill-cluster-") as folder:
        run(Path(folder), random.Random(options.seed), victims)


if __name__ == "__main__":
    main()
