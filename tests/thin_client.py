"""Run the Spark Connect tests with a client that has only pyspark-client and the platform wheel.

`make thin-client` runs this. Arguments go to pytest. The server uses this environment's PySpark.
"""

import json
import multiprocessing
import os
import subprocess
import sys
import tempfile
import venv
from importlib import metadata
from multiprocessing import spawn
from pathlib import Path
from unittest import mock

from tests.spark_versions import ROOT, install, run_tests

VARIABLE = "WINDOWED_TESTS_CONNECT_CLIENT"
TESTS = ("tests/cluster/test_connect.py", "tests/cluster/test_serverless.py")
EXTRAS = "postgresql,kafka,delta,testing"

# Runs in the client's process.
_PREPARE = """
import importlib.metadata, importlib.util, sys, windowed
# Without it, pyspark-client 4.2 assumes that it runs its doctests, and exits for lack of jars.
sys.modules["__main__"].__file__ = "client"
assert not list(importlib.metadata.distributions(name="pyspark")), "pyspark is installed"
assert not importlib.util.find_spec("py4j"), "py4j is installed"
assert windowed.__file__.startswith(sys.prefix), f"{windowed.__file__} is not from the wheel"
"""


def client_pool():
    """Return a pool of one new process. Under `make thin-client`, it has the client's packages."""
    context, python = multiprocessing.get_context("spawn"), os.environ.get(VARIABLE)
    if not python:
        return context.Pool(1)
    ask = [python, "-I", "-c", "import json, sys; print(json.dumps(sys.path))"]
    # A spawned process takes over its parent's sys.path. The tests and samples come from ROOT.
    path, usual = [*json.loads(subprocess.check_output(ask)), str(ROOT)], spawn.get_executable()
    context.set_executable(python)
    try:
        with mock.patch.object(sys, "path", path):
            pool = context.Pool(1)
    finally:
        context.set_executable(usual)
    pool.apply(exec, (_PREPARE, {}))
    return pool


def main(arguments):
    with tempfile.TemporaryDirectory(prefix="windowed-client-") as folder:
        build = [sys.executable, ROOT / ".ci/platform_wheel.py", "--extras", EXTRAS]
        subprocess.check_call([*build, "--no-build-isolation", "--wheel-dir", folder])
        venv.create(Path(folder, "env"), symlinks=True)
        python = f"{folder}/env/bin/python"
        # As on a platform, Spark's client is there first, and the wheel gets no option of pip.
        client = f"pyspark-client=={metadata.version('pyspark')}"
        if not (install(python, [client]) and install(python, Path(folder).glob("*.whl"))):
            return 1
        os.environ[VARIABLE] = python
        return 0 if run_tests(sys.executable, [*TESTS, *arguments]) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
