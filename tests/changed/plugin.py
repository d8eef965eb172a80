"""A pytest plugin that marks the tests of which coverage sees only a part.

Such a test starts a process, reads a file of the project, or uses a fixture that another test may
have computed. The Spark session is such a fixture, so its tasks are provided for too.
"""

import os
import sys
from types import SimpleNamespace

import pytest

from tests.architecture.source import ROOT, files
from tests.changed import unseen

_NEW_PROCESS = {"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"}
_DATA_FILES = {str(ROOT / path) for path in files() if path.suffix != ".py"}
# These read the project's files once for all their tests.
_READERS = ("tests/architecture/", "tests/docs/")

_running_test = SimpleNamespace(looked_outside=False)


def _watch(event, arguments):
    if event == "subprocess.Popen" and _only_splits_words(arguments[1]):
        return
    if event in _NEW_PROCESS or (event == "open" and _is_data_file(arguments[0])):
        _running_test.looked_outside = True


def _only_splits_words(command):
    """The tests of commands let a shell split each line, and then run it in their own process."""
    return " ".join(map(str, command)).startswith("sh -fc printf ")


def _is_data_file(path):
    return isinstance(path, str | os.PathLike) and os.path.abspath(path) in _DATA_FILES


def _uses_shared_fixture(item):
    """Leave out pytest's own fixtures, and those that every test gets without asking."""
    return any(
        fixture.scope != "function"
        and fixture.func.__module__.partition(".")[0] in ("tests", "pytest_windowed")
        and not fixture.argname.startswith("_")
        for fixture in item._request._fixture_defs.values()
    )


def pytest_configure():
    sys.addaudithook(_watch)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup():
    _running_test.looked_outside = False


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item):
    is_reader = item.nodeid.startswith(_READERS)
    if is_reader or _running_test.looked_outside or _uses_shared_fixture(item):
        unseen.mark()
