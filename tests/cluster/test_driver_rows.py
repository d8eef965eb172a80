"""On a cluster, executors transform the rows that the driver reads, and may die meanwhile."""

import json
import os
import signal
import subprocess
import sys
from collections import Counter
from types import SimpleNamespace

import pytest

from tests.cluster import world
from tests.cluster.lone_driver import ROWS
from tests.connectors.table.gear import ask

pytestmark = [
    pytest.mark.spark,
    pytest.mark.kill,
    pytest.mark.skipif(sys.platform != "linux", reason="The private folder needs /proc."),
]


@pytest.fixture(scope="module")
def ended(spark_cluster, tmp_path_factory):
    home = tmp_path_factory.mktemp("lone")
    lines = Counter(world.write_lines(home / "in/a.txt") + world.write_lines(home / "in/b.txt"))
    settings = json.dumps(spark_cluster.settings())
    with subprocess.Popen(
        [sys.executable, "-m", "tests.cluster.lone_driver", settings],
        cwd=home,
        env=os.environ | {"PYTHONPATH": str(world.ROOT), "PYSPARK_PYTHON": spark_cluster.python},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as driver:
        try:
            for line in driver.stdout:
                if line == "kill the executors\n":
                    for pid in spark_cluster.executor_pids():
                        os.kill(pid, signal.SIGKILL)
                    print(file=driver.stdin, flush=True)
            assert driver.wait(world.HANG_S) == 0
        finally:
            driver.kill()
    return SimpleNamespace(home=home, lines=lines, **json.loads((home / "seen.json").read_text()))


def test_executors_compute_the_transform_of_a_table(ended):
    programs = world.values_in_json(ended.home / "where")
    assert programs.total() == ROWS
    assert all("ExecutorBackend" in program for program in programs)
    assert ended.setting == "10MB"


@pytest.mark.parametrize(("name", "warnings"), [("shared", 0), ("private", 1)])
def test_a_folder_is_read_whether_or_not_executors_see_it(ended, name, warnings):
    assert world.values_in_json(ended.home / name) == ended.lines
    assert getattr(ended, name).count("FolderNotShared") == warnings


def test_a_lost_executor_costs_one_retry(ended):
    assert ended.retries == ["ExecutorLost"] * 2
    assert world.values_in_json(ended.home / "lost") == Counter(range(ROWS))
    stored = ask(f"sqlite:///{ended.home}/lost.db", "SELECT value FROM lost ORDER BY 1")
    assert [value for (value,) in stored] == list(range(ROWS))
