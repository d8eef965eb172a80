"""Instances of a following copy, each in a process and a folder of its own."""

import os
import re
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.connectors.kafka.broker import until
from tests.windowed.monitoring.test_server import fetch

ROOT = Path(__file__).parents[2]


class Instance:
    """A process that serves its status on a free port."""

    def __init__(self, process, output):
        self._process = process
        self._output = output

    @property
    def said(self):
        return self._output.read_text()

    def await_true(self, condition):
        """Wait for a condition, and fail at once if the process ends."""
        until(lambda: self._process.poll() is not None or condition())
        assert self._process.poll() is None, self.said

    def ask(self, path):
        """Return the status with which the instance answers."""
        address = re.compile(r"http://127.0.0.1:(\d+)/")
        self.await_true(lambda: address.search(self.said))
        return fetch(int(address.search(self.said)[1]), path)[0]

    def stop(self):
        self._process.terminate()
        assert self._process.wait(60) == 0, self.said


@contextmanager
def started(command, **variables):
    """Run a command in a temporary folder, which is deleted afterwards."""
    with tempfile.TemporaryDirectory() as parent:
        folder = Path(parent, "scratch")
        folder.mkdir()
        output = Path(parent, "output")
        environment = os.environ | variables | {"PYTHONPATH": str(ROOT), "TMPDIR": str(folder)}
        with (
            output.open("w") as file,
            subprocess.Popen(
                command, cwd=folder, env=environment, stdout=file, stderr=file
            ) as child,
        ):
            try:
                yield Instance(child, output)
            finally:
                child.kill()
