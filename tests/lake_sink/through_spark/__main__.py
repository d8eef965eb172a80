"""Run the tests of sinks that write through Spark, in a session with Delta's and Iceberg's jars.

They need a process of their own, because Iceberg has no jars for the newest Spark. Delta's tests
then run again on Spark Connect. Arguments go to pytest, and select the classic session only.
"""

import os
import sys

from benchmarks import lake_spark
from tests.spark_versions import run_tests

HERE = os.path.dirname(__file__)
ON_CONNECT = "second_driver or paused or own_insert or clean_up or stream or merge_as_in or flag"


def passes(kind, arguments):
    paths = os.pathsep.join(lake_spark._pyspark(lake_spark.ICEBERG_SPARK))
    # One long session gains nothing from an archive, and would queue behind other writers for it.
    variables = {"LAKE_SPARK": kind, "PYTHONPATH": paths, "WINDOWED_CLASS_ARCHIVE": "off"}
    return run_tests(sys.executable, [HERE, *arguments], variables)


if __name__ == "__main__":
    os.environ.pop("SPARK_HOME", None)
    runs = [(os.environ.get("LAKE_SPARK", "classic"), sys.argv[1:])]
    if not sys.argv[1:]:
        # After a deadlock, all later tests would hang too. This method prints the stacks and exits.
        limit = ["--timeout=400", "--timeout-method=thread"]
        runs.append(("connect", [*limit, "-k", f"delta and ({ON_CONNECT})"]))
    results = [passes(*run) for run in runs]
    sys.exit(0 if all(results) else 1)
