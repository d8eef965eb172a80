"""Finds the quick tests that execute a mutant's line, and runs them against the mutant."""

import hashlib
import json
import re
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.architecture.source import ROOT
from tests.mutate.protocol import PROTOCOL

_PYTEST = (sys.executable, "-m", "pytest", "-q", "--in-memory", "-p", "tests.mutate.plugin")
# Child processes and Spark's tasks would not get the mutant.
_QUICK = ("--sample", "-m", "not (soak or server or slow or spark or kill)")
# Thousands of tests execute some lines. A mutant meets this many seconds of its nearest tests, and
# then as many of the others.
_ROUND_S = 20
# A test that takes this long is caught in a loop.
_HANG_S = 60
_TESTS_FAILED = 1


def record_lines(file, workers):
    """Return the seconds and the executed lines of each quick test, which `file` keeps.

    Only changed files of tests are run again, unless the protocol itself has changed.
    """
    protocol = _digest(*PROTOCOL)
    paths = [str(path.relative_to(ROOT)) for path in sorted(ROOT.glob("tests/**/test_*.py"))]
    digests = {path: protocol + _digest(path) for path in paths}
    stored = json.loads(file.read_text()) if file.exists() else {"digests": {}, "tests": {}}
    current = {path for path in paths if stored["digests"].get(path) == digests[path]}
    tests = {test: facts for test, facts in stored["tests"].items() if _file_of(test) in current}
    if outdated := [path for path in paths if path not in current]:
        sys.stderr.write(f"Recording the lines that {len(outdated)} files of tests execute.\n")
        tests |= _record_all_but(current, workers)
        file.write_text(json.dumps({"digests": digests, "tests": tests}))
    return tests


def _digest(*paths):
    return hashlib.sha256(b"".join((ROOT / path).read_bytes() for path in paths)).hexdigest()


def _file_of(test):
    return test.partition("::")[0]


def _record_all_but(paths, workers):
    # Naming the other files instead would also run those that a conftest.py leaves out.
    ignored = [f"--ignore={path}" for path in sorted(paths)]
    with tempfile.TemporaryDirectory() as folder:
        parallel = [f"--numprocesses={workers}", "--dist=loadfile"]
        command = [*_PYTEST, *_QUICK, *parallel, f"--record-lines={folder}", *ignored]
        # With status 5, none of the files has a quick test.
        if (status := subprocess.call(command, cwd=ROOT)) not in (0, _TESTS_FAILED, 5):
            sys.exit(f"pytest ended with status {status}. Its message is above.")
        records = [json.loads(file.read_text()) for file in Path(folder).iterdir()]
    return {test: facts for record in records for test, facts in record.items()}


def try_mutant(mutant, tests):
    """Return the test that catches the mutant, or None, and a sentence on the tests that ran."""
    covering = _covering(mutant, tests)
    nearest = {test for test in covering if test.startswith(PROTOCOL[mutant.path])}
    rounds = [_choose(mutant, group, tests) for group in (nearest, covering - nearest)]
    for chosen in filter(None, rounds):
        if catcher := _first_failure(mutant, chosen):
            return catcher, ""
    count = sum(map(len, rounds))
    return None, f"It passed {count} of the {len(covering)} quick tests that execute this line."


def _covering(mutant, tests):
    lines = {test: facts["lines"].get(mutant.path, ()) for test, facts in tests.items()}
    # Python reports no line that has only a constant, so look up to the statement's first line.
    for line in mutant.lines:
        if found := {test for test in lines if line in lines[test]}:
            return found
    return set() if mutant.function_lines else {test for test in lines if lines[test]}


def _choose(mutant, group, tests):
    """Return the tests of one round, the most different ones first.

    The quickest test of each path through the mutant's function comes first, then that of each
    path through its file, then the second quickest of each, and so on.
    """
    paths_in_function = set()
    paths_in_file = Counter()
    ranks = {}
    for test in sorted(group, key=lambda test: (tests[test]["seconds"], test)):
        in_file = frozenset(tests[test]["lines"][mutant.path])
        in_function = in_file.intersection(mutant.function_lines)
        paths_in_file[in_file] += 1
        ranks[test] = paths_in_file[in_file] if in_function in paths_in_function else 0
        paths_in_function.add(in_function)
    chosen = []
    total_s = 0
    for test in sorted(ranks, key=ranks.get):
        if total_s < _ROUND_S:
            chosen.append(test)
            total_s += tests[test]["seconds"]
    return chosen


def _first_failure(mutant, chosen):
    with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
        json.dump({"path": mutant.path, "source": mutant.mutated(), "tests": chosen}, file)
        file.flush()
        options = ["--exitfirst", "--tb=no", f"--timeout={_HANG_S}", f"--mutant={file.name}"]
        command = [*_PYTEST, *options, *sorted(set(map(_file_of, chosen)))]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode == 0:
        return None
    if failure := re.search(r"^(?:FAILED|ERROR) (\S+)", done.stdout, re.MULTILINE):
        return failure[1]
    if "while loading conftest" in done.stderr and mutant.path in done.stderr:
        return "the import"
    raise RuntimeError(f"pytest could not try {mutant.describe()}\n{done.stdout}{done.stderr}")
