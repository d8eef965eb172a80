"""The DAGs of deploy.md run the manual's jobs under a real Airflow's scheduler.

The tests share one Airflow, so each of them loads a day of its own.
"""

import re
import sqlite3
import sys
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import duckdb
import pytest

from tests.docs.airflow.server import Airflow
from tests.docs.blocks import DOCS

PAGE = (DOCS / "operating/deploy.md").read_text()
SAVED = re.compile(r"(?ms)^```python\n# Save as (\S+)\n(.*?)^```$")
FILES = dict(SAVED.findall(PAGE + (DOCS / "tasks/once.md").read_text()))
[TRIGGER] = re.findall(r"(?m)^airflow dags trigger .*", PAGE)
NIGHTLY = "nightly_orders"
HOURLY = "hourly_orders"
# The tests would disagree with Airflow about today's date if they ran across midnight.
TESTS_TAKE_AT_MOST = timedelta(minutes=20)
# This ends the job's very first attempt after its commit, so that Airflow must retry it.
DIE_ONCE = """
import os

if not os.path.exists("died"):
    os.mkdir("died")
    os._exit(1)
"""


@pytest.fixture(scope="module")
def today():
    day = (datetime.now(UTC) + TESTS_TAKE_AT_MOST).date()
    while datetime.now(UTC).date() < day:
        time.sleep(1)
    return day


@pytest.fixture(scope="module")
def folder(tmp_path_factory, today):
    """The manual's files, with this machine's paths, and with yesterday as the first day."""
    folder = tmp_path_factory.mktemp("airflow")
    (folder / "dags").mkdir()
    (folder / "landing").mkdir()
    replacements = {
        "/opt/venv/bin": Path(sys.executable).parent,
        "/srv/jobs": folder,
        "/var/lib/orders": folder,
        "2026, 12, 1": "{0.year}, {0.month}, {0.day}".format(today - timedelta(days=1)),
    }
    for name, code in FILES.items():
        local = re.sub("|".join(replacements), lambda found: str(replacements[found[0]]), code)
        (folder / name).write_text(local + DIE_ONCE if name == "nightly.py" else local)
    return folder


@pytest.fixture(scope="module")
def airflow(outside, folder):
    """An Airflow that has finished the scheduled run for yesterday."""
    with Airflow(folder).running() as airflow:
        airflow.wait_until(lambda: len(airflow.ask("SELECT DISTINCT dag_id FROM dag_version")) == 2)
        airflow.await_run(NIGHTLY, "scheduled")
        yield airflow


def loaded_days(folder):
    """Return the day of each row. `nightly.py` writes one row for a day."""
    with duckdb.connect(folder / "shop.duckdb", read_only=True) as database:
        rows = database.sql("SELECT day::DATE FROM orders ORDER BY day").fetchall()
    return [day for (day,) in rows]


def run_by_hand(airflow, dag, command):
    airflow.shell(command)
    return airflow.outcome(dag, airflow.await_run(dag, "manual"))


def trigger_for(day):
    return TRIGGER.replace("2026-11-24", str(day))


@pytest.mark.parametrize("dag", [NIGHTLY, HOURLY])
def test_the_code_of_a_dag_compiles(dag):
    compile(FILES[f"dags/{dag}.py"], dag, "exec")


@pytest.mark.soak
def test_a_scheduled_run_loads_the_day_that_has_ended_once_despite_a_retry(airflow, folder, today):
    yesterday = today - timedelta(days=1)
    state, attempts = airflow.outcome(NIGHTLY, airflow.await_run(NIGHTLY, "scheduled"))
    assert state == "success", attempts[-1]
    assert f"Wrote 1 row to table orders in run {yesterday}" in attempts[0]
    assert f"Skipped table orders: run {yesterday}" in attempts[1]
    assert [day for day in loaded_days(folder) if day >= yesterday] == [yesterday]


@pytest.mark.soak
def test_a_cleared_task_writes_no_row_twice(airflow, folder, today):
    yesterday = today - timedelta(days=1)
    run_id = airflow.await_run(NIGHTLY, "scheduled")
    _, earlier_attempts = airflow.outcome(NIGHTLY, run_id)
    before = loaded_days(folder)
    airflow.shell(f"airflow tasks clear {NIGHTLY} --yes -s {yesterday} -e {yesterday}")
    state, attempts = airflow.outcome(NIGHTLY, airflow.await_run(NIGHTLY, "scheduled"))
    assert (state, len(attempts)) == ("success", len(earlier_attempts) + 1), attempts[-1]
    assert f"Skipped table orders: run {yesterday}" in attempts[-1]
    assert loaded_days(folder) == before


@pytest.mark.soak
def test_a_backfill_loads_its_day(airflow, folder, today):
    day = today - timedelta(days=5)
    before = loaded_days(folder)
    airflow.shell(f"airflow backfill create --dag-id {NIGHTLY} --from-date {day} --to-date {day}")
    state, attempts = airflow.outcome(NIGHTLY, airflow.await_run(NIGHTLY, "backfill"))
    assert state == "success", attempts[-1]
    assert loaded_days(folder) == sorted([*before, day])


@pytest.mark.soak
def test_a_manual_run_loads_the_finished_day_that_it_names(airflow, folder, today):
    day = today - timedelta(days=10)
    before = loaded_days(folder)
    state, attempts = run_by_hand(airflow, NIGHTLY, trigger_for(day))
    assert state == "success", attempts[-1]
    assert loaded_days(folder) == sorted([*before, day])


@pytest.mark.soak
@pytest.mark.parametrize("has_logical_date", [False, True], ids=["no date", "logical date"])
def test_a_manual_run_without_a_day_fails_at_once(airflow, folder, has_logical_date):
    option = f"--logical-date {datetime.now(UTC).isoformat()}" if has_logical_date else ""
    before = loaded_days(folder)
    state, attempts = run_by_hand(airflow, NIGHTLY, f"airflow dags trigger {NIGHTLY} {option}")
    assert "A manual run must name a finished day" in attempts[0]
    assert (state, len(attempts)) == ("failed", 1)
    assert loaded_days(folder) == before


@pytest.mark.soak
def test_a_manual_run_for_an_unfinished_day_fails_at_once(airflow, folder, today):
    before = loaded_days(folder)
    state, attempts = run_by_hand(airflow, NIGHTLY, trigger_for(today))
    assert f"{today} has not ended in UTC. Name a finished day" in attempts[0]
    assert (state, len(attempts)) == ("failed", 1)
    assert loaded_days(folder) == before


@pytest.mark.soak
def test_each_run_of_the_pipeline_loads_only_the_new_file(airflow, folder):
    expected = []
    for number, customer in enumerate(["ada", "bob"]):
        (folder / "landing" / f"{customer}.csv").write_text(f"id,customer\n{number},{customer}\n")
        expected.append((number, customer))
        state, attempts = run_by_hand(airflow, HOURLY, f"airflow dags trigger {HOURLY}")
        assert (state, len(attempts)) == ("success", 1), attempts[-1]
        with closing(sqlite3.connect(folder / "shop.db")) as database:
            assert database.execute("SELECT * FROM orders ORDER BY id").fetchall() == expected
