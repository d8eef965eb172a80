"""Collects the tests once, and then runs any of them in a fork, which takes no time to start."""

import json
import os
import pkgutil
import signal
import sys
import time
from collections import defaultdict
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.mutate.planting import Functions
from tests.parts import PACKAGES

# A test is taken to be caught in a loop after this many times its usual time, plus a margin.
_TIMES_THE_USUAL = 10
_CPU_MARGIN_S = 4
_WAIT_MARGIN_S = 20
# Each fork would otherwise import these again, as it would the kit's own modules.
_LIBRARIES = (
    "duckdb",
    "pandas",
    "pyarrow.csv",
    "pyarrow.dataset",
    "pyarrow.parquet",
    "pyspark.sql",
    "sqlalchemy.dialects.postgresql",
    "sqlalchemy.dialects.sqlite",
)


class Outcome(NamedTuple):
    """How a test has ended. `statements` has the lines that it was seen to execute, by file."""

    test: str
    has_passed: bool
    seconds: float
    statements: dict[str, list[int]]


class Forks:
    """Runs the tests of a pytest session, with faults in the functions of `paths`."""

    def __init__(self, session, paths):
        self._session = session
        self._items = {item.nodeid: item for item in session.items}
        self._functions = Functions(paths)
        self._reports = []

    def markers(self):
        """Return the names of each test's markers."""
        items = self._items.items()
        return {test: {marker.name for marker in item.iter_markers()} for test, item in items}

    def first_failure(self, mutants, tests):
        """Return the first test that fails or hangs, if any. `tests` has each one's usual time."""
        for mutant in mutants:
            _ = mutant.change  # Each fork would compute it again.
        outcomes = self._fork(tests, mutants) if tests else []
        return next((outcome.test for outcome in outcomes if not outcome.has_passed), None)

    def watch(self, tests):
        """Run all these tests without a fault, and return their outcomes with the statements."""
        outcomes = []
        while left := list(tests.items())[len(outcomes) :]:
            outcomes += self._fork(dict(left), mutants=None)
        return outcomes

    def _fork(self, tests, mutants):
        # This must be imported after pytest has begun to rewrite the asserts of the test kit.
        from tests.speed import quick_folder

        with quick_folder("mutate-") as folder:
            file = Path(folder, "outcomes")
            if (child := os.fork()) == 0:
                try:
                    self._prepare_child(folder)
                    self._run_in_child(tests, mutants, file)
                finally:
                    os._exit(0)
            _wait_for(child)
            if not file.exists():
                raise RuntimeError(f"These faults could not be planted: {mutants}")
            outcomes = [Outcome(*json.loads(line)) for line in file.read_text().splitlines()]
        if len(outcomes) < len(tests) and all(outcome.has_passed for outcome in outcomes):
            # The child has died in the next test.
            outcomes.append(Outcome(list(tests)[len(outcomes)], False, 0, {}))
        return outcomes

    def _prepare_child(self, folder):
        os.setpgid(0, 0)
        os.environ["PYTEST_DEBUG_TEMPROOT"] = folder
        nowhere = os.open(os.devnull, os.O_RDWR)
        for stream in (0, 1, 2):
            os.dup2(nowhere, stream)
        self._session.config.pluginmanager.register(self)

    def _run_in_child(self, tests, mutants, file):
        statements = set()
        if mutants is None:
            self._functions.watch(statements.add)
        else:
            self._functions.plant(mutants)
        items = self._session.items = [self._items[test] for test in tests]
        with file.open("w", buffering=1) as outcomes:
            for item, following in zip(items, [*items[1:], None], strict=True):
                limit_s = _TIMES_THE_USUAL * tests[item.nodeid]
                # Both signals end the process.
                signal.setitimer(signal.ITIMER_PROF, limit_s + _CPU_MARGIN_S)
                signal.setitimer(signal.ITIMER_REAL, limit_s + _WAIT_MARGIN_S)
                began_s = time.monotonic()
                item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
                seconds = round(time.monotonic() - began_s, 3)
                has_passed = not any(report.failed for report in self._reports)
                outcome = Outcome(item.nodeid, has_passed, seconds, _by_file(statements))
                outcomes.write(json.dumps(outcome) + "\n")
                statements.clear()
                self._reports.clear()
                if not has_passed:
                    return

    def pytest_runtest_logreport(self, report):
        self._reports.append(report)


def _by_file(statements):
    lines = defaultdict(list)
    for path, line in sorted(statements):
        lines[path].append(line)
    return lines


def _wait_for(child):
    """Wait for a fork, and end the processes that its tests have left."""
    try:
        os.waitpid(child, 0)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(child, signal.SIGKILL)


def with_forks(arguments, paths, work):
    """Collect the tests that pytest finds with these arguments, and return `work(forks)`."""
    results = []

    class InPlaceOfTheRun:
        @pytest.hookimpl(tryfirst=True)
        def pytest_runtestloop(self, session):
            if not session.testsfailed:
                _import_everything()
                sys.stdout.flush()
                results.append(work(Forks(session, paths)))
            return True

    # With --exitfirst, a failed test stops the servers and the Spark session that it has used.
    options = ["-qq", "--capture=no", "--tb=no", "--exitfirst", "--timeout=0"]
    status = pytest.main([*options, *arguments], plugins=[InPlaceOfTheRun()])
    if not results:
        sys.exit(f"pytest ended with status {status:d}. Its message is above.")
    return results[0]


def _import_everything():
    names = list(_LIBRARIES)
    for package in PACKAGES:
        modules = pkgutil.walk_packages(import_module(package).__path__, f"{package}.")
        names += [module.name for module in modules if not module.name.endswith("__main__")]
    for name in names:
        with suppress(ImportError):  # Some modules need an extra.
            import_module(name)
