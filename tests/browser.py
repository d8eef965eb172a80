"""A headless Chromium, driven by its DevTools protocol over two pipes."""

import base64
import itertools
import json
import os
import signal
import subprocess
import time
from contextlib import contextmanager

from tests.machine import absent
from windowed.testing.services.errors import ServiceUnavailable
from windowed.testing.services.programs import find_program

FLAGS = [
    "--headless",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    *(["--no-sandbox"] if os.geteuid() == 0 else []),
]
# Chromium reads commands from descriptor 3, and answers on descriptor 4.
WITH_PIPES = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >&2', "sh"]
PATIENCE_S = 120


@contextmanager
def open_tab(profile):
    """Start Chromium, which is installed if it is missing, and yield an empty tab."""
    try:
        chromium = find_program("chromium", packages=["chromium", "fonts-dejavu-core"])
    except ServiceUnavailable as error:
        absent(str(error))
    command = [*WITH_PIPES, chromium, *FLAGS, f"--user-data-dir={profile}", "about:blank"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, start_new_session=True, **pipes) as process:
        try:
            yield Tab(process)
        finally:
            os.killpg(process.pid, signal.SIGKILL)


class Tab:
    def __init__(self, process):
        self._process = process
        self._ids = itertools.count(1)
        self._received = b""
        self._session = {}
        target = self._call("Target.createTarget", url="about:blank")
        self._session = self._call("Target.attachToTarget", flatten=True, **target)

    def visit(self, url):
        assert "errorText" not in self._call("Page.navigate", url=url)

    def evaluate(self, expression):
        answer = self._call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def wait_for(self, *phrases):
        """Return the visible text, with single spaces, once it has all the phrases."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            text = self.evaluate("document.readyState == 'complete' ? document.body.innerText : ''")
            text = " ".join(text.split())
            if all(phrase in text for phrase in phrases):
                return text
            assert time.monotonic() < deadline, text
            time.sleep(0.1)

    def resize(self, width, height):
        size = {"width": width, "height": height, "deviceScaleFactor": 1}
        self._call("Emulation.setDeviceMetricsOverride", mobile=False, **size)

    def screenshot(self):
        return base64.b64decode(self._call("Page.captureScreenshot")["data"])

    def _call(self, method, **parameters):
        request = {"id": next(self._ids), "method": method, "params": parameters, **self._session}
        self._process.stdin.write(json.dumps(request).encode() + b"\0")
        self._process.stdin.flush()
        while (answer := self._receive()).get("id") != request["id"]:
            pass  # An event.
        assert "error" not in answer, answer
        return answer["result"]

    def _receive(self):
        while b"\0" not in self._received:
            more = self._process.stdout.read1()
            assert more, "Chromium has ended"
            self._received += more
        message, _, self._received = self._received.partition(b"\0")
        return json.loads(message)
