"""A real Airflow on loopback, with a SQLite database and its own environment in .run/."""

import json
import os
import socket
import sqlite3
import subprocess
import time
import venv
from contextlib import ExitStack, closing, contextmanager

from tests.spark_versions import ROOT, install
from windowed.testing.services.daemon import Daemon, free_port

VERSION = "3.3"
BIN = ROOT / ".run" / f"airflow-{VERSION}" / "bin"
HANGS_AFTER_S = 600
# The tests' PYSPARK_PYTHON must not reach a task, where it would hide a DAG that lacks its own.
INHERITED = ("HOME", "JAVA_HOME", "LANG", "TMPDIR")
SETTINGS = {
    "API__HOST": "127.0.0.1",
    "CORE__HOSTNAME_CALLABLE": "socket.gethostname",
    "CORE__LOAD_EXAMPLES": "False",
    "CORE__DAGS_ARE_PAUSED_AT_CREATION": "False",
    "CORE__PARALLELISM": "2",
    "CORE__DEFAULT_TASK_RETRY_DELAY": "1",
    # No user is created, and so no password.
    "CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "True",
    "METRICS__OTEL_ON": "False",
    "METRICS__STATSD_ON": "False",
    "TRACES__OTEL_ON": "False",
    # The defaults are too short for a busy machine.
    "CORE__DAGBAG_IMPORT_TIMEOUT": HANGS_AFTER_S,
    "DAG_PROCESSOR__DAG_FILE_PROCESSOR_TIMEOUT": HANGS_AFTER_S,
    "WORKERS__EXECUTION_API_TIMEOUT": HANGS_AFTER_S,
}


class Airflow:
    """The Airflow whose AIRFLOW_HOME is `home`. It reads the DAGs in `home/dags`."""

    def __init__(self, home):
        self._home = home
        self._port = free_port()
        self._daemons = []
        settings = SETTINGS | {
            "API__PORT": self._port,
            "API__BASE_URL": f"http://127.0.0.1:{self._port}",
        }
        variables = {
            **{name: os.environ[name] for name in INHERITED if name in os.environ},
            **{f"AIRFLOW__{name}": value for name, value in settings.items()},
            "AIRFLOW_HOME": home,
            "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}",
            "SPARK_LOCAL_IP": "127.0.0.1",
        }
        self._env = ["env", "-i", *(f"{name}={value}" for name, value in variables.items())]

    @contextmanager
    def running(self):
        venv.create(BIN.parent, symlinks=True)
        assert install(BIN / "python", [f"apache-airflow=={VERSION}.*"])
        self.shell("airflow db migrate")
        (self._home / "running").touch()
        with ExitStack() as stack:
            self._start(stack, "api-server", "--apps", "execution")
            self._start(stack, "dag-processor")
            self.wait_until(self._listens)
            # The server of logs would listen on all addresses.
            self._start(stack, "scheduler", "--skip-serve-logs")
            yield self

    def _start(self, stack, name, *arguments):
        command = [*self._env, "airflow", name, *arguments]
        daemon = Daemon(name, self._home, lambda: command, ready=lambda: True)
        stack.callback(daemon.stop)
        daemon.start()
        self._daemons.append(daemon)

    def _listens(self):
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", self._port)) == 0

    def shell(self, line):
        done = subprocess.run(
            [*self._env, "sh", "-c", line], capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr

    def ask(self, query, *values):
        """Read Airflow's database, since each call of its command takes seconds."""
        with closing(sqlite3.connect(self._home / "airflow.db", timeout=HANGS_AFTER_S)) as database:
            return database.execute(query, values).fetchall()

    def wait_until(self, is_done):
        deadline = time.monotonic() + HANGS_AFTER_S
        while not is_done():
            assert not (errors := self.ask("SELECT stacktrace FROM import_error")), errors
            for daemon in self._daemons:
                assert daemon.alive, daemon.log.read_text()[-4000:]
            assert time.monotonic() < deadline, self.ask("SELECT run_id, state FROM dag_run")
            time.sleep(0.2)

    def await_run(self, dag, run_type):
        """Wait until no run is under way. Return the id of the DAG's newest run of this type."""
        runs = "SELECT run_id FROM dag_run WHERE dag_id = ? AND run_type = ? ORDER BY id"
        under_way = "SELECT 1 FROM dag_run WHERE state IN ('queued', 'running')"
        self.wait_until(lambda: self.ask(runs, dag, run_type) and not self.ask(under_way))
        return self.ask(runs, dag, run_type)[-1][0]

    def outcome(self, dag, run_id):
        """Return the state of the run's only task, and what each of its attempts has logged."""
        query = "SELECT state FROM task_instance WHERE dag_id = ? AND run_id = ?"
        [(state,)] = self.ask(query, dag, run_id)
        folder = self._home / "logs" / f"dag_id={dag}" / f"run_id={run_id}"
        return state, [_messages(path) for path in sorted(folder.glob("*/attempt=*.log"))]


def _messages(path):
    """Return the messages and errors of a task's log, without tracebacks, which may quote code."""
    lines = []
    for record in map(json.loads, path.read_text().splitlines()):
        lines.append(record["event"])
        lines.extend(error["exc_value"] for error in record.get("error_detail", ()))
    return "\n".join(lines)
