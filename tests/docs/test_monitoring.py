"""docs/operating/monitoring.md: its examples run, and it names the metrics that exist."""

import re
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from tests.docs.blocks import DOCS
from tests.windowed.monitoring.jobs import build, lines_of, write
from windowed.monitoring import PrometheusListener
from windowed.testing.services.daemon import free_port

TEXT = (DOCS / "operating/monitoring.md").read_text()


@pytest.mark.slow
def test_the_examples_run(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    names = {"pipeline": build("documented"), "spark": None}
    for block in re.findall(r"```python\n(.*?)```", TEXT, re.DOTALL):
        write("line\n")
        exec(block.replace("9464", str(free_port())), names)
    names["prometheus"].close()
    assert 'windowed_last_window_id{pipeline="documented"} 2.0' in Path("orders.prom").read_text()
    assert lines_of("events.jsonl")[0]["window_id"] == 3
    assert capsys.readouterr().out == "window 4: read 1, wrote {'out': 1}\n"


def test_every_metric_is_listed():
    registry = CollectorRegistry()
    PrometheusListener(registry=registry).for_pipeline("orders")
    metrics = {one.name + "_total" * (one.type == "counter") for one in registry.collect()}
    assert set(re.findall(r"windowed_\w+", TEXT)) == metrics
