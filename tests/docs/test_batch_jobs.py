"""docs/tasks/batch_jobs.md: its programs and its schedulers' commands, against PostgreSQL."""

import ast
import re
import subprocess
import sys
from urllib.parse import urlsplit

import pytest

from tests.docs.blocks import DOCS
from tests.servers import ask

pytestmark = pytest.mark.spark

PAGE = (DOCS / "tasks/batch_jobs.md").read_text()
AFTER, _, PRINTED, OVERWRITE, DAG, CRON, REDO = re.findall(r"(?ms)^```\w+\n(.*?)^```$", PAGE)
DAY = "2026-12-24"


def execute(block, name="example"):
    names = {"__name__": name}
    exec(block, names)
    return names


@pytest.fixture
def url(postgresql_url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    parts = urlsplit(postgresql_url)
    login = f"user={parts.username}&password={parts.password}"
    return f"jdbc:postgresql://{parts.hostname}:{parts.port}{parts.path}?{login}"


def with_orders(block, spark, folder, day):
    """Create a day's input. The JVM has another working directory, so make its path absolute."""
    spark.range(3).selectExpr("id", "50").write.csv(f"{folder}/orders/{day}")
    return block.replace('"orders/', f'"{folder}/orders/')


def airflow_command():
    keywords = (node for node in ast.walk(ast.parse(DAG)) if isinstance(node, ast.keyword))
    command = next(each.value.value for each in keywords if each.arg == "bash_command")
    return command.replace("{{ data_interval_start | ds }}", DAY)


def cron_command():
    return CRON.split(maxsplit=5)[5].replace("\\%", "%").replace("/srv/jobs", ".")


def test_a_cleared_airflow_task_replaces_its_day(spark, url, postgresql_url, tmp_path, monkeypatch):
    _, script, day = airflow_command().split()
    assert OVERWRITE.startswith(f"# Save as {script}\n")
    monkeypatch.setenv("SHOP_URL", url)
    for loaded in ("2026-12-23", day):
        monkeypatch.setattr(sys, "argv", [script, loaded])
        program = with_orders(OVERWRITE, spark, tmp_path, loaded)
        execute(program)
    spark.range(7, 8).selectExpr("id", "50").write.csv(f"{tmp_path}/orders/{day}", mode="overwrite")
    execute(program)
    sums = "SELECT day::text, sum(id) FROM daily_orders GROUP BY day ORDER BY day"
    assert ask(postgresql_url, sums) == [("2026-12-23", 3), (DAY, 7)]


def test_cron_may_repeat_its_command(spark, url, postgresql_url, tmp_path, monkeypatch, capsys):
    """A shell expands the command's arguments, and the script runs on the tests' session."""
    echo = ["sh", "-c", cron_command().replace("spark-submit", "echo")]
    script, day = subprocess.check_output(echo, text=True).split()
    monkeypatch.setattr(sys, "argv", [script, day])
    monkeypatch.setenv("SHOP_URL", url)
    program = with_orders(AFTER, spark, tmp_path, day)
    execute(program, "__main__")
    execute(program, "__main__")
    printed = capsys.readouterr().out.replace(day, DAY).splitlines()
    assert printed == PRINTED.replace("…\n", "").splitlines()
    assert ask(postgresql_url, "SELECT id FROM orders ORDER BY id") == [(0,), (1,), (2,)]


def test_a_redo_replaces_one_day(spark, url, postgresql_url, tmp_path):
    write_sales = execute(REDO)["write_sales"]
    write_sales(spark.range(3), DAY, url)
    write_sales(spark.range(3, 5), "2026-12-23", url)
    write_sales(spark.range(7, 8), DAY, url, redo=True)
    write_sales(spark.range(0), "2026-12-23", url, redo=True)
    assert ask(postgresql_url, "SELECT id, window_id FROM sales") == [(7, 1)]
    assert spark.read.parquet(str(tmp_path / "sales")).collect() == [(7, 1)]
