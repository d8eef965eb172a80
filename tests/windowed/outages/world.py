"""A job that copies ids from a folder into SQLite. Each row of the table replaces one end."""

import json
import os
import random
import sqlite3
import subprocess
import sys
import time
from contextlib import closing, suppress
from itertools import accumulate
from pathlib import Path

from tests.windowed.outages.network import Network

ROOT = Path(__file__).parents[3]
BULK_ROWS = 40_000
BULK_BYTES = 400_000
PROGRAM = """
import connectors, file_sink, jdbc_sink, lake_sink, windowlog
from tests.windowed.outages.job import run_job
run_job({source}, {sink}, {log})
"""


class World:
    """A row sets `source` and `send`, or `sink` and `stored`, or `log`, and calls `proxy`.

    `source`, `sink` and `log` are Python expressions. `send` and `stored` bypass the proxy.

    A row whose source has messages sets `pads`, and adds `padding` to each message.
    """

    def __init__(self, request, folder, *, is_narrow=False):
        self.is_narrow = is_narrow
        self.pads = False
        self.padding = ""
        self.request = request
        self.folder = folder
        self.source = "connectors.FileInput('landing', format='json', schema='id bigint')"
        self.sink = "jdbc_sink.JdbcSink('sqlite:///copy.db', table='orders')"
        self.log = "'log'"
        self.environment = {}
        self.send = self._send_file
        self.stored = self._stored_in_sqlite
        self.network = None
        self.process = None
        self.sent = []
        (folder / "landing").mkdir()

    def fixture(self, name):
        return self.request.getfixturevalue(name)

    def proxy(self, server_port, port=0):
        """Put the proxy in front of a server, and return the proxy's port."""
        self.network = Network(server_port, port, is_narrow=self.is_narrow)
        return self.network.port

    def send_more(self):
        ids = range(len(self.sent) + 1, len(self.sent) + 4)
        self.sent += ids
        self.send(list(ids))

    def send_bulk(self):
        """Send some hundred kilobytes: one large message, or many ids that compress badly."""
        self.padding = " " * BULK_BYTES
        last = self.sent[-1]
        steps = random.Random(last).choices(range(1, 2**44), k=1 if self.pads else BULK_ROWS)
        ids = [last + distance for distance in accumulate(steps)]
        self.sent += ids
        self.send(ids)

    def start(self, timeouts):
        (self.folder / "health").unlink(missing_ok=True)
        program = PROGRAM.format(source=self.source, sink=self.sink, log=self.log)
        with (self.folder / "output").open("a") as output:
            self.process = subprocess.Popen(
                [sys.executable, "-c", program, timeouts],
                cwd=self.folder,
                env={**os.environ, "PYTHONPATH": str(ROOT), **self.environment},
                stdout=output,
                stderr=output,
            )

    def close(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        if self.network is not None:
            self.network.close()

    def health(self):
        """Return whether the job is well, its state and the reason."""
        with suppress(FileNotFoundError):
            return json.loads((self.folder / "health").read_text())
        return None, "", ""

    def wait_until(self, what, is_reached, limit_s):
        """Wait while the job runs, and return the seconds that it took."""
        began_s = time.monotonic()
        while not is_reached():
            is_running = self.process.poll() is None or is_reached()
            assert is_running, f"The job ended before {what}. {self.describe()}"
            assert time.monotonic() - began_s < limit_s, f"Not seen: {what}. {self.describe()}"
            time.sleep(0.1)
        return time.monotonic() - began_s

    def describe(self):
        return f"{self.health()}\n{(self.folder / 'output').read_text()[-3000:]}"

    def _send_file(self, ids):
        draft = self.folder / "landing/.draft"
        draft.write_text("".join(f'{{"id": {number}}}\n' for number in ids))
        draft.rename(draft.with_name(f"{ids[0]:04}.json"))

    def _stored_in_sqlite(self):
        with suppress(sqlite3.OperationalError):
            url = f"file:{self.folder}/copy.db?mode=ro"
            with closing(sqlite3.connect(url, uri=True)) as database:
                return [number for (number,) in database.execute("SELECT id FROM orders")]
        return []
