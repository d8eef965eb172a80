"""docs/operating/running.md: its examples run, here on Arrow tables, and its advice works."""

import re
import signal
from pathlib import Path

import pyarrow
import pytest

from connectors import FileInput
from tests.docs.blocks import DOCS
from windowed import JdbcSink, Pipeline, RetryPolicy, check, forever
from windowed.testing import ListSink

TEXT = (DOCS / "operating/running.md").read_text()
WORDS = ["to", "be", "or", "not", "to", "be"]


def block(heading):
    section = TEXT.split(f"## {heading}\n")[1]
    return re.search(r"```python\n(.*?)```", section, re.DOTALL)[1]


def count_words(lines):
    return pyarrow.table({"word": " ".join(lines["value"].to_pylist()).split()})


def written(job):
    return [row["word"] for row in job["sinks"]["counts"].rows]


@pytest.fixture
def job(tmp_path, monkeypatch):
    """The names that the examples take for granted."""
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    Path("in/a.txt").write_text("to be or not to be\n")
    ends = {"inputs": {"lines": FileInput("in", quiet_s=0)}, "sinks": {"counts": ListSink()}}
    pipeline = Pipeline("wordcount", transform=count_words, log="log", **ends)
    return {"pipeline": pipeline, "spark": None, "count_words": count_words, **ends}


@pytest.mark.parametrize("heading", ["From a scheduler", "In a program of your own"])
def test_the_input_is_drained(job, heading):
    exec(block(heading), job)
    assert written(job) == WORDS


def test_the_service_finishes_its_window_on_sigterm(job):
    def transform(lines):
        signal.raise_signal(signal.SIGTERM)
        return count_words(lines)

    job["pipeline"].transform = transform
    exec(block("As a service"), job)
    assert written(job) == WORDS


def test_a_background_run_stops(job):
    run = job["pipeline"].start(None, until=forever())
    run.stop()
    assert run.wait().stopped


def test_the_retry_policy_waits_five_minutes_at_most():
    [code] = re.findall(r"`(RetryPolicy\(run_attempts=.*?)`", TEXT)
    policy = eval(code, {"RetryPolicy": RetryPolicy})
    assert policy.run_attempts is None
    assert policy.pause_s(1000) == 300


def test_a_batch_job_is_checked_without_creating_its_database(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    frame = pyarrow.table({"id": [1], "customer": ["ada"]})
    findings = check(frame, "daily", sinks={"shop": JdbcSink("sqlite:///shop.db", table="orders")})
    assert findings.ok, findings
    assert "would create table orders" in str(findings)
    assert not list(tmp_path.iterdir())
