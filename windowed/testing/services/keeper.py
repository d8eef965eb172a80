"""A supervisor process that stops its daemon when it is no longer needed.

keeper.py RUNNING PARENT LOCK LOG COMMAND…

The daemon is stopped when the file RUNNING is deleted, when the process PARENT exits (0: no
parent), or on SIGTERM. On Linux it also dies if the keeper is killed. The keeper locks the file
LOCK while it runs and prints the daemon's process id. It runs as a script and must not import this
package.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import signal
import subprocess
import sys
import time
from typing import NoReturn

_POLL_S = 0.1
# Time for a daemon to flush its log after SIGTERM, before it is killed.
_END_S_MAX = 10.0
_PARENT_DEATH = 1  # PR_SET_PDEATHSIG


def main(running: str, parent: int, lock: str, log: str, command: list[str]) -> int:
    """Run the daemon until it exits or has to stop, and return its exit status."""
    signal.signal(signal.SIGTERM, _end)
    if parent == 0 and os.fork():
        # Detach, so that the caller does not have to reap this process.
        os._exit(0)
    with open(lock, "w") as held, open(log, "ab") as output:
        fcntl.flock(held, fcntl.LOCK_EX)
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            preexec_fn=_die_with_keeper,
        )
        try:
            sys.stdout.write(f"{child.pid}\n")
            sys.stdout.flush()
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            while child.poll() is None and _wanted(running, parent):
                time.sleep(_POLL_S)
        finally:
            _finish(child)
    return child.returncode


def _end(number: int, frame: object) -> NoReturn:
    raise SystemExit(0)


def _wanted(running: str, parent: int) -> bool:
    return os.path.exists(running) and (parent == 0 or os.getppid() == parent)


def _finish(child: subprocess.Popen[bytes]) -> None:
    child.terminate()
    try:
        child.wait(_END_S_MAX)
    except subprocess.TimeoutExpired:
        child.kill()
        child.wait()


def _die_with_keeper() -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PARENT_DEATH, signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4], sys.argv[5:]))
