"""Jobs that need a Spark of their own: `python -m tests.jdbc_sink.loads.jobs NAME FOLDER URL…`."""

import logging
import os
import sys
from contextlib import closing
from pathlib import Path

from pyspark import TaskContext

from jdbc_sink.loads import staging_table_tasks
from tests.jdbc_sink.loads.world import Driver, staging_tables
from tests.servers import ask
from windowed import local_session

HIDDEN = ("jdbc_sink", "windowlog", "windowed", "sqlalchemy")


def session(folder, options):
    """Start a Spark that retries tasks, and whose workers cannot import the kit."""
    hide = f"import sys\nsys.modules.update(dict.fromkeys({HIDDEN}))\n"
    (folder / "sitecustomize.py").write_text(hide)
    daemon = Path(__file__).parents[2] / "spark_worker"
    os.environ.update(PYTHONPATH=f"{folder}:{daemon}", PYSPARK_PYTHON=sys.executable)
    options |= {"spark.master": "local[2,3]", "spark.python.daemon.module": "preloading_daemon"}
    return local_session(options, short_lived=True)


def retried(folder, *urls):
    """Each task's first attempt fails and its second is killed, both after loading rows."""
    run = staging_table_tasks.Job.run

    def unlucky(job, batches):
        assert all(sys.modules[name] is None for name in HIDDEN)
        receipt, attempt = run(job, batches), TaskContext.get().attemptNumber()
        if attempt == 1:
            os._exit(1)
        assert attempt == 2, "the first attempt fails"
        return receipt

    options = {"spark.eventLog.enabled": "true", "spark.eventLog.compress": "false"}
    options |= {"spark.eventLog.rolling.enabled": "true"}
    options |= {"spark.eventLog.dir": str(folder), "spark.driver.maxResultSize": "1m"}
    spark = session(folder, options | {"spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1"})
    logging.basicConfig(filename=folder / "python.log", level=logging.INFO)
    staging_table_tasks.Job.run = unlucky
    for url in urls:
        ask(url, "CREATE TABLE words (word VARCHAR(9), n INTEGER, more JSON)")
        driver = Driver(url, load="executors")
        rows = spark.range(0, 100, 1, 1).selectExpr("'w' word", "id n", "struct(id) more")
        with closing(driver.sink):
            window = driver.stage(rows)
            assert ask(url, f"SELECT count(*) FROM {staging_tables(url)[0]}") == [(300,)]
            driver.sink.hold(window)
    staging_table_tasks.Job.run = run
    driver = Driver(urls[0], name="wide", table="wide")
    with closing(driver.sink):
        driver.hold(spark.range(0, 100, 1, 2).selectExpr("repeat(string(id), 20000) AS word"))
    spark.stop()


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]), *sys.argv[3:])
