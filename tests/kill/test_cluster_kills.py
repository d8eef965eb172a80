"""A few kills of `python -m tests.kill.cluster`."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.kill, pytest.mark.spark, pytest.mark.soak]


def test_killed_drivers_and_executors_lose_and_repeat_no_row(outside):
    command = [sys.executable, "-m", "tests.kill.cluster", "--drivers", "2", "--executors", "4"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=1200)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "Exact after 6 kills" in ended.stdout
