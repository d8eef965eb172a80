"""Starts job.py with folders that no other process finds under the same paths."""

import functools
import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress

from tests.cluster import world
from tests.speed import QUICK_PYTHON_WORKERS

_OWN_MOUNTS = ("unshare", "--user", "--map-root-user", "--mount")


def cluster_settings(cluster, s3):
    """Return the settings for one executor on each worker.

    The server refuses the executors' own keys, so tasks must bring those of their connector.
    """
    variables = s3.environment() | {"AWS_ACCESS_KEY_ID": "none", "AWS_SECRET_ACCESS_KEY": "none"}
    return {
        **cluster.settings(),
        **QUICK_PYTHON_WORKERS,
        **{f"spark.executorEnv.{name}": value for name, value in variables.items()},
        "spark.executor.cores": "1",
        "spark.cores.max": "2",
        "spark.locality.wait": "0",
    }


@functools.cache
def _may_mount():
    command = [*_OWN_MOUNTS, "mount", "--bind", ".", "."]
    return shutil.which("unshare") and not subprocess.run(command, capture_output=True).returncode


def _hide(home):
    """Return the words that go before the driver's command, and the driver's path to `home`."""
    if not _may_mount():
        # Most containers forbid mounts. This path leads each executor to its own folder.
        return [], "/proc/self/cwd"
    point = home.with_name("mounted")
    point.mkdir(exist_ok=True)
    script = 'mount --bind . "$0" && cd "$0" && exec "$@"'
    return [*_OWN_MOUNTS, "sh", "-c", script, str(point)], str(point)


class Driver:
    """One life of the job. Its logs, its Iceberg catalog and its temporary files are private."""

    def __init__(self, shop, settings, python):
        prefix, home = _hide(shop.home)
        for name in ("logs", "temporary"):
            (shop.home / name).mkdir(exist_ok=True)
        self._events = shop.home / "events"
        self._output = shop.home / "output"
        self._earlier_events = 0
        variables = {
            **{name: value for name, value in os.environ.items() if not name.startswith("AWS_")},
            **shop.s3.environment(),
            "PYTHONPATH": str(world.ROOT),
            "PYSPARK_PYTHON": python,
            "TMPDIR": f"{home}/temporary",
            "SPARK_LOCAL_DIRS": f"{home}/temporary",
        }
        with self._events.open("w") as events, self._output.open("w") as output:
            self._process = subprocess.Popen(
                [*prefix, sys.executable, "-m", "tests.cluster.bare.job"],
                cwd=shop.home,
                env=variables,
                stdin=subprocess.PIPE,
                stdout=events,
                stderr=output,
                text=True,
                start_new_session=True,
            )
        self.send(json.dumps([settings, shop.places | {"home": home}]))

    def send(self, command):
        self._earlier_events = self._events.read_text().count("\n")
        print(command, file=self._process.stdin, flush=True)

    def reported(self, kind):
        """Return the values of these events since the last command."""
        lines = self._events.read_text().split("\n")[self._earlier_events : -1]
        return [value for event, value in map(json.loads, lines) if event == kind]

    def is_done(self):
        if self._process.poll() is not None:
            lines = [line for line in self._output.read_text().splitlines() if line[:1] != "\t"]
            raise AssertionError("\n".join(["The driver has ended by itself:", *lines[-100:]]))
        return bool(self.reported("done"))

    def ask(self, command):
        self.send(command)
        world.wait_for(self.is_done)
        return self.reported("done")[0]

    def close(self):
        """Send SIGKILL to the driver and its JVM."""
        with self._process, suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
