"""The job under test, in a process of its own. It keeps its health in the file `health`."""

import json
import os
import sys
import threading
import time
from pathlib import Path

import windowed
from windowed.engine.run import Run

SHORT_TIMEOUTS = windowed.RetryPolicy(
    silence_timeout_s=2, request_timeout_s=2, first_pause_s=0.1, max_pause_s=0.5, run_attempts=None
)


def _report(run):
    while True:
        health = run.health
        Path("health.new").write_text(json.dumps([health.is_well, health.state, health.reason]))
        os.replace("health.new", "health")
        time.sleep(0.05)


def run_job(source, sink, log):
    """Follow the source on the main thread, as the commands do."""
    execute = Run.execute

    def reporting(run):
        threading.Thread(target=_report, args=(run,), daemon=True).start()
        return execute(run)

    Run.execute = reporting
    sink.begin_rest = lambda: 0.0  # A lake would add a minute to each step.
    retry = SHORT_TIMEOUTS if "short" in sys.argv else None
    pipeline = windowed.Pipeline(
        "orders", inputs={"orders": source}, sinks={"copy": sink}, log=log, retry=retry
    )
    assert pipeline.run(until=windowed.forever()).stopped
