"""docs/operating/running.md: each example runs, here on Arrow tables."""

import logging
import re
import signal
from pathlib import Path

import duckdb
import pyarrow
import pytest

from connectors import FileInput
from tests.docs.blocks import DOCS
from windowed import Pipeline
from windowed.testing import ListSink

TEXT = (DOCS / "operating/running.md").read_text()
WORDS = ["to", "be", "or", "not", "to", "be"]


def block(heading, language="python"):
    section = TEXT.split(f"## {heading}\n")[1]
    return re.search(rf"```{language}\n(.*?)```", section, re.DOTALL)[1]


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


@pytest.mark.parametrize("heading", ["From cron or Airflow", "In an existing job"])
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


def test_the_background_run_stops(job):
    exec(block("In the background"), job)
    assert job["summary"].stopped


def test_the_retry_policy_waits_five_minutes_at_most(job):
    exec(block("Retries"), job)
    assert job["pipeline"].retry.pause_s(1000) == 300


def test_the_lines_shown_are_logged(job, caplog):
    caplog.set_level(logging.NOTSET, "windowed")  # Restores the level afterwards.
    exec(block("Logging"), job)
    logged = "".join(f"{record.levelname} {record.getMessage()}\n" for record in caplog.records)
    assert block("Logging", "text") in re.sub(r"\d+\.\d+ s", "1.20 s", logged)


@pytest.mark.slow
@pytest.mark.usefixtures("job")
def test_a_copy_keeps_its_rejects():
    Path("landing").mkdir()
    Path("landing/a.csv").write_text("id,amount\n1,2\n3,much\n")
    exec(block("Copying without a transform"), {"__name__": "__main__"})
    with duckdb.connect("shop.duckdb") as shop:
        assert shop.sql("FROM orders").fetchall() == [(1, 2)]
        assert shop.sql("SELECT line FROM orders_rejects").fetchall() == [(3,)]
