"""One application whose tasks fail, straggle and lose their executors and workers."""

import json
import os
import shlex
import signal
import subprocess
import sys
from collections import Counter
from contextlib import suppress

import pytest

from samples.passthrough.copying import written
from tests.cluster import world
from tests.samples.counting import words_in_files
from tests.servers import ask
from tests.speed import QUICK_PYTHON_WORKERS

pytestmark = [pytest.mark.spark, pytest.mark.kill]

TROUBLES = ("error", "straggler", "executor", "worker")
SINKS = ("table", "files")
SETTINGS = {
    **QUICK_PYTHON_WORKERS,
    "spark.speculation": "true",
    "spark.speculation.quantile": "0.5",
    "spark.speculation.multiplier": "1",
    "spark.speculation.efficiency.enabled": "false",
    "spark.locality.wait": "0",
    "spark.shuffle.io.maxRetries": "0",
    "spark.eventLog.enabled": "true",
    "spark.eventLog.compress": "false",
    "spark.eventLog.rolling.enabled": "false",
}


class Application:
    """Runs troubled_driver.py, and causes each trouble once in each sink."""

    def __init__(self, cluster, url, home):
        self.cluster, self.url, self.home = cluster, url, home
        self.lines = Counter()
        for trouble in TROUBLES:
            self.lines.update(world.write_lines(home / "waiting" / trouble))
            for sink in SINKS:
                (home / "signals" / trouble / sink).mkdir(parents=True)
        world.write_lines(home / "short" / "a.txt", 200)
        self.large = world.write_lines(home / "large" / "a.txt", 20_000)
        (home / "in").mkdir()
        (home / "events").mkdir()

    def run(self):
        with self._start() as self._driver:
            try:
                for trouble in TROUBLES:
                    self._cause(trouble, "files", self._attempts_in_files)
                    self._cause(trouble, "table", self._attempts_in_table)
                assert self._driver.wait(world.HANG_S) == 0, self.output()
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(self._driver.pid, signal.SIGKILL)

    def _start(self):
        settings = self.cluster.settings() | SETTINGS | {"spark.eventLog.dir": self.home / "events"}
        master = settings.pop("spark.master")
        options = [word for each in settings.items() for word in ("-c", "{}={}".format(*each))]
        variables = {
            "PYTHONPATH": str(world.ROOT),
            "PYSPARK_PYTHON": self.cluster.python,
            "PYSPARK_SUBMIT_ARGS": shlex.join([*options, "pyspark-shell"]),
        }
        with (self.home / "output").open("w") as output:
            return subprocess.Popen(
                [
                    sys.executable,
                    "-m",
                    "tests.cluster.troubled_driver",
                    master,
                    self.url,
                    *TROUBLES,
                ],
                cwd=self.home,
                env=os.environ | variables,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def _cause(self, trouble, sink, attempts):
        """Act once both tasks have written rows, so that there is something to duplicate."""
        signals = self.home / "signals" / trouble / sink
        world.wait_for(lambda: (signals / "doomed").exists() and attempts() >= 2, self._check)
        executor = int((signals / "executor").read_text())
        assert executor in self.cluster.executor_pids()
        if trouble == "executor":
            os.kill(executor, signal.SIGKILL)
        elif trouble == "worker":
            self.cluster.start()
            next(each for each in self.cluster.workers if executor in each.children()).kill()
        (signals / "go").touch()

    def _attempts_in_table(self):
        (table,) = world.staging_tables(self.url)
        return ask(self.url, f"SELECT count(DISTINCT attempt) FROM {table}")[0][0]

    def _attempts_in_files(self):
        return sum(file.stat().st_size > 0 for file in self.home.rglob("attempt_*/part-*"))

    def _check(self):
        assert self._driver.poll() is None, self.output()

    def output(self):
        return (self.home / "output").read_text()


@pytest.fixture(scope="module")
def ended(spark_cluster, postgresql, tmp_path_factory):
    url = postgresql.create_database()
    application = Application(spark_cluster, url, tmp_path_factory.mktemp("client"))
    try:
        application.run()
    finally:
        spark_cluster.start()
    yield application
    postgresql.drop_database(url)


def test_sparks_event_log_confirms_every_trouble(ended):
    (log,) = (ended.home / "events").glob("app-*")
    events = [json.loads(line) for line in log.read_text().splitlines()]
    tasks = [event for event in events if event["Event"] == "SparkListenerTaskEnd"]

    def ended_with(reason):
        return [task["Task Info"] for task in tasks if task["Task End Reason"]["Reason"] == reason]

    assert len(ended_with("ExceptionFailure")) >= len(SINKS)
    assert sum(task["Speculative"] for task in ended_with("Success")) >= len(SINKS)
    assert sum(event["Event"] == "SparkListenerExecutorRemoved" for event in events) >= 4


def test_the_table_has_each_line_once_and_no_staging_table_is_left(ended):
    assert world.values_in_table(ended.url, "lines") == ended.lines
    assert world.staging_tables(ended.url) == []


def test_a_copy_is_read_and_written_by_tasks(ended):
    assert world.values_in_table(ended.url, "copied") == Counter(ended.large)


def test_the_files_have_each_line_once(ended):
    assert world.values_in_json(ended.home / "out") == ended.lines


def test_lines_that_were_read_again_are_counted_once(ended):
    for trouble in TROUBLES:
        assert f"{trouble}: {world.MANY_LINES} records" in ended.output()


def test_the_word_count_sample_equals_an_independent_count(ended):
    expected = words_in_files(ended.home / "in", "*")
    assert world.words_in_table(ended.url) == expected
    assert world.words_in_parquet(ended.home / "counts") == expected


def test_the_passthrough_sample_copies_every_byte(ended):
    assert written(ended.home / "copied") == (ended.home / "short" / "a.txt").read_bytes()
