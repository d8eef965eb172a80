"""Install every extra on the newest supported Python, from conda-forge, and run tests there.

`make newest-python` runs this. Other arguments go to pytest in place of the default selection.
"""

import argparse
import os
import subprocess
import sys

from tests import oldest
from tests.server_versions import from_conda_forge
from tests.spark_versions import CORE, ROOT, run_tests
from windowed.spark.session import SHORT_LIVED, quoted

VERSION = "3.14"

# What depends most on the interpreter: pickled code, signatures, threads, signals and forks.
TESTS = """
tests/windowlog/test_golden.py
tests/windowed_base/messages/test_errors.py
tests/windowed_base/spark/test_shipping.py
tests/windowed_base/retries/test_threads.py
tests/windowed_base/clients/test_urls_in_arguments.py
tests/windowed/test_transform.py
tests/windowed/engine/test_run_signals.py
tests/windowed/commands/test_app.py
tests/architecture/test_unknown_arguments.py
tests/connectors/files/formats/test_formats.py
tests/jdbc_sink/loads/test_real_tasks.py::test_both_loads_store_the_same_values[postgresql]
tests/lake_sink/test_spark.py::test_both_loads_store_the_same_values
tests/windowed/jobs/test_stream_spark.py::test_every_kind_of_sink_gets_each_batch_once
"""


def main():
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--long", action="store_true", help="run the tests of `make oldest`")
    options, arguments = parser.parse_known_args()
    home = ROOT / ".run" / f"python-{VERSION}"
    python = home / "interpreter/bin/python"
    if not (python.exists() or from_conda_forge(f"python={VERSION}", python.parents[1])):
        return 1
    make = [ROOT / ".ci/make_venv", home / "env", "--no-compile", "--editable", ".[dev]"]
    if subprocess.call(make, env=os.environ | {"PYTHON": str(python)}):
        return 1
    # Otherwise the tests wait a minute for a class archive of this environment's jars.
    os.environ.setdefault("SPARK_SUBMIT_OPTS", quoted(SHORT_LIVED))
    tests = [*CORE, *oldest.TESTS.split()] if options.long else TESTS.split()
    return 0 if run_tests(home / "env/bin/python", arguments or tests) else 1


if __name__ == "__main__":
    sys.exit(main())
