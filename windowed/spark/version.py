"""Refuses a PySpark that the kit cannot work with.

The requirement in setup.cfg is not enough: `spark-submit` and notebooks put the cluster's own
PySpark before the installed one.
"""

from __future__ import annotations

import sys
from importlib import import_module

from windowed_base.messages.errors import KitError


class SparkTooOld(KitError):
    """The job runs on PySpark {version} from {path}, but {need}. Nothing was changed. {remedy} See
    docs/reference/versions.md.
    """

    code = "WD45"


def check_spark_version() -> None:
    """Raise SparkTooOld if the job has imported a PySpark that is not supported."""
    pyspark = sys.modules.get("pyspark")
    if pyspark is not None and (problem := _problem(pyspark.__version__)):
        need, remedy = problem
        place = pyspark.__path__[0]
        raise SparkTooOld(version=pyspark.__version__, path=place, need=need, remedy=remedy)


def _problem(version: str) -> tuple[str, str] | None:
    if not version.startswith(("2.", "3.")):
        return None
    if not version.startswith("3.5."):
        return "the kit needs Spark 3.5 or newer", (
            "On a cluster, use a newer spark-submit or runtime. On one machine, run `pip install"
            ' "pyspark>=3.5"` and unset SPARK_HOME.'
        )
    if import_module("pyspark.sql.utils").is_remote():
        return "the kit needs Spark 4.0 or newer for Spark Connect", (
            "Use a classic session, which on Databricks is the dedicated access mode, or move the"
            " client and the server to Spark 4."
        )
    try:
        import_module("distutils.version")
    except ImportError:
        need = "its conversion to Arrow needs distutils, which Python 3.12 has removed"
        return need, "Run `pip install setuptools` for the driver and every executor."
    return None
