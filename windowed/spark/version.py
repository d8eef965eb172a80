"""Refuses a PySpark that is too old.

The requirement in setup.cfg is not enough: `spark-submit` and notebooks put the cluster's own
PySpark before the installed one.
"""

from __future__ import annotations

import sys

from windowlog.errors import KitError


class SparkTooOld(KitError):
    """The job runs on PySpark {version} from {path}, but the kit needs Spark 4.0 or newer. Nothing
    was changed. On a cluster, use the spark-submit or the runtime of Spark 4. On one machine, run
    `pip install "pyspark>=4"` and unset SPARK_HOME. See docs/versions.md.
    """

    code = "WD45"


def check_spark_version() -> None:
    """Raise SparkTooOld if the job has imported a PySpark before 4.0."""
    pyspark = sys.modules.get("pyspark")
    if pyspark is not None and pyspark.__version__.startswith(("2.", "3.")):
        raise SparkTooOld(version=pyspark.__version__, path=pyspark.__path__[0])
