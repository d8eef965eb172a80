"""On real YARN, the status of a job and the use of its containers match what the job does."""

import os
import re
import sqlite3
import time
from contextlib import closing

import pyarrow
import pyarrow.parquet
import pytest

from tests.connectors.table.gear import ask
from windowed.testing.services import YarnService

pytestmark = pytest.mark.soak

HANG_S = 300
HEAD = """
import subprocess, sys, threading, time
import pyarrow
from pyspark.sql import DataFrame, SparkSession
from windowed import FileInput, JdbcSink, Pipeline, TableInput, forever, overwrite
from windowed.commands.app import main

home = sys.argv[1]
shop = f"sqlite:///{home}/shop.db"
copy = ["copy", f"file://{home}/landing/", shop, "--table", "orders", "--log", f"file://{home}/log"]

def build(transform, source=None, **options):
    source = source or FileInput(f"file://{home}/landing", format="parquet", quiet_s=0)
    sinks = {"shop": JdbcSink(shop, table="orders", **options)}
    parts = {"inputs": {"orders": source}, "sinks": sinks, "log": f"file://{home}/log"}
    return Pipeline("orders", transform=transform, **parts)

def on_arrow(orders):
    assert isinstance(orders, pyarrow.Table)
    return orders.slice(0, 2)
"""


@pytest.fixture
def submit(tmp_path):
    landing = tmp_path / "landing"
    landing.mkdir()
    pyarrow.parquet.write_table(pyarrow.table({"n": [1, 2]}), landing / "first.parquet")
    os.utime(landing / "first.parquet", (time.time() - 600,) * 2)

    def start(yarn, code, settings=None):
        (tmp_path / "job.py").write_text(HEAD + code)
        once = {"spark.yarn.maxAppAttempts": "1"}
        return yarn.submit([tmp_path / "job.py", tmp_path], once | (settings or {}))

    return start


def loaded(folder):
    with closing(sqlite3.connect(folder / "shop.db")) as shop:
        return sorted(n for (n,) in shop.execute("SELECT n FROM orders"))


def wait_until(condition, job):
    limit_s = time.monotonic() + HANG_S
    while not condition():
        assert job.client.poll() is None, job.output()
        assert time.monotonic() < limit_s, job.output()
        time.sleep(0.2)


@pytest.mark.parametrize(
    "code",
    [
        "build(on_arrow).run(None)",
        "sys.exit(main(copy))",
        "SparkSession.builder.getOrCreate().stop(); build(on_arrow).run(None)",
        (
            "subprocess.run([sys.executable, '-m', 'windowed', *copy], check=True)\n"
            "SparkSession.builder.getOrCreate()"
        ),
    ],
    ids=["run", "copy", "after_a_stop", "child_before_the_session"],
)
def test_a_job_that_needs_no_spark_succeeds(yarn, submit, tmp_path, code):
    report = submit(yarn, code).wait()
    assert (report.status, report.exit_status) == ("SUCCEEDED", 0), report.output
    assert loaded(tmp_path) == [1, 2]


def test_an_idle_service_fails_when_its_context_has_ended(yarn, submit, tmp_path):
    code = """
spark = SparkSession.builder.getOrCreate()
run = build(lambda orders: orders).start(spark, until=forever())
while not run.progress.windows_run:
    time.sleep(0.1)
spark.sparkContext._jsc.sc().stop()
run.wait()
"""
    report = submit(yarn, code).wait(HANG_S)
    assert report.status == "FAILED"
    assert "its Spark context has ended" in report.output
    assert loaded(tmp_path) == [1, 2]


def test_an_idle_service_gives_its_executors_back_after_a_full_load(
    yarn, submit, postgresql_url, tmp_path
):
    wide = "CREATE TABLE units AS SELECT n, repeat('x', 999) FROM generate_series(1, 40000) n"
    ask(postgresql_url, wide)
    code = f"""
def highest(orders: DataFrame):
    context = orders.sparkSession._jsc.sc()
    context.listenerBus().waitUntilEmpty()
    print("Stored:", len(context.getRDDStorageInfo()))
    return orders.selectExpr("max(n) AS n")

source = TableInput({postgresql_url!r}, table="units", refresh_s=3600)
run = build(highest, source, mode=overwrite()).start(until=forever())
while not run.progress.windows_run:
    time.sleep(0.1)
print("Committed")
run.wait()
"""
    settings = {
        "spark.dynamicAllocation.enabled": "true",
        "spark.dynamicAllocation.maxExecutors": "1",
        "spark.dynamicAllocation.executorIdleTimeout": "5s",
    }
    with submit(yarn, code, settings) as job:
        wait_until(lambda: "Committed" in job.output(), job)
        assert "Stored: 1" in job.output()
        assert job.executor_pids()
        wait_until(lambda: not job.executor_pids(), job)
        assert job.application()["state"] == "RUNNING"
    assert loaded(tmp_path) == [40000]


def test_the_warning_has_yarns_limit_and_its_advice_saves_the_driver(outside, submit, tmp_path):
    million = pyarrow.table({"n": pyarrow.repeat(2, 1_000_000)})
    with pyarrow.parquet.ParquetWriter(tmp_path / "landing/first.parquet", million.schema) as file:
        for _ in range(100):
            file.write_table(million)
    code = """
def add_up(orders):
    total = sum(pyarrow.compute.sum(batch["n"]).as_py() for batch in orders.to_batches())
    time.sleep(10)  # YARN measures every three seconds.
    return pyarrow.table({"n": [total]})

import pyarrow.compute
build(add_up).run(None)
"""
    settings = {"spark.driver.memory": "600m", "spark.dynamicAllocation.enabled": "true"}
    settings["spark.executor.instances"] = "0"
    # Without this, Hadoop leaves the limit to cgroups, even where they are off.
    with YarnService(more={"yarn.nodemanager.resource.memory.enforced": "false"}) as yarn:
        killed = submit(yarn, code, settings).wait()
        assert "of 1 GB physical memory used" in killed.diagnostics
        assert "container has 1,024 MiB" in killed.output
        [advice] = re.findall(r"--conf (\S+)=(\S+)", killed.output)
        report = submit(yarn, code, settings | dict([advice])).wait()
    assert report.status == "SUCCEEDED", report.diagnostics
    assert "memoryOverhead" not in report.output
    assert loaded(tmp_path) == [200_000_000]
