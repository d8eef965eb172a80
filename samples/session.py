"""A small, quiet Spark session for one machine."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from windowlog import KitError

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

JAVA_VERSION_MIN = 17
_LOGGING = Path(__file__).with_name("log4j2.properties")


def local_session(name: str) -> SparkSession:
    """Start Spark on all local cores, without the web UI, logging only errors."""
    from pyspark.sql import SparkSession

    # Otherwise Spark starts its Python workers with whatever `python3` is first on the path.
    os.environ.setdefault("PYSPARK_PYTHON", sys.executable)
    os.environ.setdefault("SPARK_LOCAL_IP", "127.0.0.1")
    cores = os.cpu_count() or 1
    builder: SparkSession.Builder = SparkSession.builder
    builder = (
        builder.appName(name)
        .master("local[*]")
        .config("spark.ui.enabled", "false")
        .config("spark.ui.showConsoleProgress", "false")
        .config("spark.driver.extraJavaOptions", f"-Dlog4j2.configurationFile={_LOGGING}")
        .config("spark.sql.shuffle.partitions", str(cores))
        .config("spark.sql.session.timeZone", "UTC")
    )
    with _ignoring_sigterm():
        return builder.getOrCreate()


@contextmanager
def _ignoring_sigterm() -> Iterator[None]:
    """Make a JVM started in this block ignore SIGTERM, as PySpark does for Ctrl-C.

    A SIGTERM to the whole process group then lets the current window finish. The JVM still exits
    with its driver.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGTERM, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)


class JavaMissing(KitError):
    """Spark needs Java {wanted} or newer, but {found}. Nothing was changed. Install Java (`apt-get
    install openjdk-17-jre-headless` or `brew install openjdk@17`), set JAVA_HOME, or run `make
    wordcount`, which searches for it.
    """

    code = "SA1"


def need_java() -> None:
    """Raise JavaMissing unless a suitable Java is installed. Spark's own error is unclear."""
    home = os.environ.get("JAVA_HOME")
    java = shutil.which(str(Path(home, "bin", "java")) if home else "java")
    if java is None:
        where = f"JAVA_HOME={home} has no bin/java" if home else "there is no java on the path"
        raise JavaMissing(wanted=JAVA_VERSION_MIN, found=where)
    answer = subprocess.run([java, "-version"], capture_output=True, text=True, check=False)
    # Before Java 9 versions began with "1.".
    version = re.search(r'version "(?:1\.)?(\d+)', answer.stderr)
    if version is None or int(version[1]) < JAVA_VERSION_MIN:
        lines = answer.stderr.splitlines() or ["no output"]
        raise JavaMissing(wanted=JAVA_VERSION_MIN, found=f"{java} reports: {lines[0]}")
