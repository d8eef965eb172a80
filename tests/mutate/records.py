"""What `make mutate` keeps in .run/mutate: each test's statements, and each mutant's result."""

import hashlib
import json
import subprocess
from functools import cache
from typing import NamedTuple

from tests.architecture.source import ROOT
from tests.mutate.forks import Outcome
from tests.mutate.protocol import NEAREST_TESTS

FOLDER = ROOT / ".run" / "mutate"


@cache
def _digest_of(*paths):
    contents = [(ROOT / path).read_bytes() for path in paths if (ROOT / path).exists()]
    return hashlib.sha256(b"".join(contents)).hexdigest()[:12]


def code_version():
    """Return a hash of the kit and its tests as they are now, whether committed or not."""
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.py"]
    return _digest_of(*sorted(subprocess.check_output(command, cwd=ROOT, text=True).splitlines()))


class StoredOutcomes:
    """The outcomes of a file of tests. They hold until that file or the protocol changes."""

    def __init__(self, tests):
        self._file = (FOLDER / tests).with_suffix(".json")
        self._version = _digest_of(*NEAREST_TESTS) + _digest_of(tests)

    def read(self):
        if not self._file.exists():
            return None
        version, outcomes = json.loads(self._file.read_text())
        return [Outcome(*outcome) for outcome in outcomes] if version == self._version else None

    def write(self, outcomes):
        self._file.parent.mkdir(parents=True, exist_ok=True)
        self._file.write_text(json.dumps([self._version, outcomes]))


class Result(NamedTuple):
    """The test that caught a mutant, if any, and the version of the code at that time."""

    catcher: str | None = None
    version: str | None = None


class Results:
    """The result of each mutant, in a file that only grows, so that a stopped run loses none."""

    def __init__(self):
        FOLDER.mkdir(parents=True, exist_ok=True)
        self._file = FOLDER / "catchers.jsonl"
        lines = self._file.read_text().splitlines() if self._file.exists() else []
        self._latest = {name: Result(*rest) for name, *rest in map(json.loads, lines)}

    def latest(self, name):
        return self._latest.get(name, Result())

    def add(self, name, catcher, version):
        self._latest[name] = Result(catcher, version)
        with self._file.open("a") as file:
            file.write(json.dumps([name, catcher, version]) + "\n")
