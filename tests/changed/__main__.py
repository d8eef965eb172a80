"""Run the tests whose code has changed since they last passed. Arguments go to pytest.

pytest-testmon records the functions that each test executes, and skips the test while they stay the
same. Before it starts, this makes it forget the results that other changes may have outdated.
"""

import json
import os
import sqlite3
import sys
from array import array
from contextlib import closing
from pathlib import Path

from tests.architecture.source import PACKAGES, ROOT, files
from tests.changed.values import users_of_changed_values

FOLDER = ROOT / ".run" / "changed"
RESULTS = FOLDER / "testmon.sqlite"
TEXTS = FOLDER / "texts.json"
UNSEEN = "tests/changed/unseen.py"
# Every test executes this file.
ALL_TESTS = "tests/changed/plugin.py"


def outdated_files(before, after):
    """Return the Python files whose tests must run again, even if testmon sees no change."""
    changed = [path for path in before | after if before.get(path) != after.get(path)]
    if any(map(_may_affect_any_test, changed)):
        return {ALL_TESTS}
    return {UNSEEN, *users_of_changed_values(before, after)} if changed else set()


def _may_affect_any_test(name):
    """The code may read a template or a stored example once, and keep it for later tests."""
    path = Path(name)
    is_data = path.parts[0] in PACKAGES and path.suffix not in (".py", ".md")
    return is_data or name == "setup.cfg"


def forget_tests_that_executed(paths):
    """Delete the dependencies of these tests. testmon then selects them until they have passed."""
    with closing(sqlite3.connect(RESULTS)) as database, database:
        rows = database.execute("SELECT fp.id, file.path FROM fp JOIN file ON file.id = fp.file_id")
        outdated = {fingerprint for fingerprint, path in rows if path in paths}
        database.create_function("is_current", 1, lambda ids: outdated.isdisjoint(array("I", ids)))
        database.execute("UPDATE test SET deps = NULL WHERE deps NOTNULL AND NOT is_current(deps)")


def main():
    FOLDER.mkdir(parents=True, exist_ok=True)
    texts = {str(path): (ROOT / path).read_text(errors="surrogateescape") for path in files()}
    if RESULTS.exists():
        forget_tests_that_executed(outdated_files(json.loads(TEXTS.read_text()), texts))
    else:
        sys.stderr.write("This first run records what each test executes, so all of them run.\n")
    unfinished = TEXTS.with_suffix(".new")
    unfinished.write_text(json.dumps(texts))
    unfinished.replace(TEXTS)
    # Without forceselect, the option -m would turn testmon's selection off.
    pytest = ["-m", "pytest", "-p", "tests.changed.plugin", "--testmon-forceselect", *sys.argv[1:]]
    variables = os.environ | {"TESTMON_DATAFILE": str(RESULTS)}
    os.execve(sys.executable, [sys.executable, *pytest], variables)


if __name__ == "__main__":
    main()
