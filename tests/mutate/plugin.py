"""A pytest plugin that either records which lines each test executes, or tries one mutant.

The mutant replaces its module during the import, so no file of the project is ever changed.
"""

import json
import os
import sys
from collections import defaultdict
from importlib.machinery import SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path

import pytest

from tests.mutate.protocol import PROTOCOL


def pytest_addoption(parser):
    parser.addoption("--record-lines", type=Path, help="write each test's lines into this folder")
    parser.addoption("--mutant", type=Path, help="a JSON file with `path`, `source` and `tests`")


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config):
    options = early_config.known_args_namespace
    if options.record_lines:
        early_config.pluginmanager.register(Recorder(options.record_lines))
    if options.mutant:
        early_config.pluginmanager.register(Trial(**json.loads(options.mutant.read_text())))


class Recorder:
    """Writes a file for each process, with the time and the lines of each test that has passed."""

    def __init__(self, folder):
        from coverage import Coverage

        self._file = folder / f"{os.getpid()}.json"
        self._root = Path.cwd()
        self._coverage = Coverage(data_file=None, config_file=False, include=list(PROTOCOL))
        # The core that is the default from Python 3.14 on has no contexts.
        self._coverage.set_option("run:core", "ctrace")
        self._coverage.set_option("run:disable_warnings", ["no-data-collected"])
        self._seconds = defaultdict(float)
        self._failed = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self):
        with self._coverage.collect():
            return (yield)

    def pytest_runtest_logstart(self, nodeid):
        self._coverage.switch_context(nodeid)

    def pytest_runtest_logreport(self, report):
        self._seconds[report.nodeid] += report.duration
        if report.failed:
            self._failed.add(report.nodeid)

    def pytest_sessionfinish(self):
        data = self._coverage.get_data()
        lines = defaultdict(lambda: defaultdict(list))
        for path in PROTOCOL:
            for line, tests in data.contexts_by_lineno(str(self._root / path)).items():
                for test in tests:
                    lines[test][path].append(line)
        passed = (self._seconds.keys() & lines.keys()) - self._failed
        record = {test: {"seconds": self._seconds[test], "lines": lines[test]} for test in passed}
        self._file.write_text(json.dumps(record))


class Trial:
    """Imports `source` in place of the file `path`, and runs only `tests`, in that order."""

    def __init__(self, path, source, tests):
        self._module = path.removesuffix(".py").replace("/", ".")
        self._loader = _MutantLoader(self._module, os.path.abspath(path), source)
        self._ranks = {test: rank for rank, test in enumerate(tests)}
        assert self._module not in sys.modules, f"{self._module} was imported before its mutant"
        sys.meta_path.insert(0, self)

    def find_spec(self, name, *_):
        if name != self._module:
            return None
        return spec_from_file_location(name, self._loader.path, loader=self._loader)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items):
        chosen = [item for item in items if item.nodeid in self._ranks]
        items[:] = sorted(chosen, key=lambda item: self._ranks[item.nodeid])


class _MutantLoader(SourceFileLoader):
    """Neither reads nor writes cached bytecode."""

    def __init__(self, name, path, source):
        super().__init__(name, path)
        self._source = source

    def get_code(self, name):
        return self.source_to_code(self._source, self.path)
