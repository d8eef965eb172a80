"""The alerts of monitoring.md, evaluated by Prometheus on the metrics of running jobs."""

import json
import re
import subprocess
import time
from collections import defaultdict
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from tests.connectors.kafka.broker import until
from tests.docs.blocks import DOCS
from tests.machine import absent
from tests.windowed.monitoring.jobs import Heard
from tests.windowed.monitoring.troubles import (
    Troubled,
    build,
    following,
    short_intervals,  # noqa: F401 (a fixture)
    skip_time,
)
from windowed.monitoring import PrometheusListener
from windowed.testing.services import ServiceUnavailable
from windowed.testing.services.programs import find_program

[RULES] = re.findall(
    r"```yaml\n(.*?)```", (DOCS / "operating/monitoring.md").read_text(), re.DOTALL
)
SCRAPE_EVERY_S = 240
LENGTH_S = 2400
STALLED = ["PipelineUnwell", "PipelineStuck", "PipelineFallsBehind"]


@pytest.fixture
def promtool(outside, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    try:
        return find_program("promtool", packages=["prometheus"])
    except ServiceUnavailable as error:
        absent(str(error))


class Attempts(Heard):
    def retrying(self, error, pause_s):
        self.polls.append(error)

    def wait_for_two_more(self):
        wanted = len(self.polls) + 2
        until(lambda: len(self.polls) >= wanted)


def scrape_job(trouble, monkeypatch):
    """Return each series' values over LENGTH_S. Times count from the start, as in promtool."""
    source = Troubled()
    attempts = Attempts()
    registry = CollectorRegistry()
    series = defaultdict(list)
    started_s = time.time()
    with following(build(source, 60), PrometheusListener(registry=registry), attempts):
        source.trouble = trouble
        for elapsed_s in range(0, LENGTH_S + 1, SCRAPE_EVERY_S):
            skip_time(monkeypatch, elapsed_s)
            if trouble == "silent":
                until(source.is_met.is_set)
            else:
                attempts.wait_for_two_more()
            for sample in (one for family in registry.collect() for one in family.samples):
                labels = ",".join(f'{name}="{value}"' for name, value in sample.labels.items())
                value = sample.value - started_s * ("timestamp" in sample.name)
                series[f"{sample.name}{{{labels}}}"].append(f"{value:f}")
    return series


def assert_firing(promtool, series, alerts):
    question = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": f"{LENGTH_S}s",
        "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in alerts],
    }
    test = {
        "interval": f"{SCRAPE_EVERY_S}s",
        "input_series": [{"series": name, "values": " ".join(series[name])} for name in series],
        "promql_expr_test": [question],
    }
    Path("rules.yml").write_text(RULES)
    Path("test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
    command = [promtool, "test", "rules", "test.yml"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("trouble", "alerts"),
    [
        (None, []),
        ("silent", STALLED),
        ("held back", STALLED),
        ("failing", [*STALLED, "PipelineKeepsFailing"]),
    ],
)
def test_alerts_fire_for_trouble_and_not_for_an_idle_job(promtool, monkeypatch, trouble, alerts):
    assert_firing(promtool, scrape_job(trouble, monkeypatch), alerts)


def test_a_lag_that_stays_unknown_has_an_alert(promtool, monkeypatch):
    series = scrape_job(None, monkeypatch)
    [name] = [name for name in series if name.startswith("windowed_lag_unknown")]
    series[name] = ["1"] * len(series[name])
    assert_firing(promtool, series, ["PipelineMayFallBehind"])


def test_a_job_without_metrics_is_down(promtool):
    assert_firing(promtool, {}, ["PipelineDown"])
