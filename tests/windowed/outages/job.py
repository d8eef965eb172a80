"""The job under test, in a process of its own. It keeps its health in the file `health`."""

import json
import os
import sys
import threading
import time
from dataclasses import replace
from pathlib import Path

import windowed
from windowed.engine.run import Run

SHORT_TIMEOUTS = windowed.RetryPolicy(
    silence_timeout_s=2, request_timeout_s=2, first_pause_s=0.1, max_pause_s=0.5, run_attempts=None
)
# A job is stalled after half of this time, which a busy machine must not reach.
ON_SLOW_LINK = replace(SHORT_TIMEOUTS, silence_timeout_s=4, request_timeout_s=None)
POLICIES = {"real": None, "short": SHORT_TIMEOUTS, "slow link": ON_SLOW_LINK}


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
    retry = POLICIES[sys.argv[1]]
    # A recording takes the rows through a log behind the slow link.
    records = retry is ON_SLOW_LINK and log != "log"
    pipeline = windowed.Pipeline(
        "orders",
        inputs={"orders": source},
        sinks={"copy": sink},
        log=log,
        retry=retry,
        deterministic=not records,
    )
    assert pipeline.run(until=windowed.forever()).stopped
