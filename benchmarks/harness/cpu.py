"""CPU seconds of this process and of the JVM and Python workers it started, from /proc."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from benchmarks.harness.memory import descendants

# Of /proc/PID/stat, behind the name: own time in user and system, and that of ended children.
_OWN, _CHILDREN, _ENDED = slice(11, 13), slice(11, 15), slice(13, 15)
# The last reading of each Python worker. An idle one exits, and its parent does not count its time.
_WORKERS_S: dict[int, float] = {}


@dataclass(frozen=True, slots=True)
class Cpu:
    """Seconds so far: of this Python, of the JVM, of all Python workers, of a database server."""

    python_s: float
    jvm_s: float
    workers_s: float
    server_s: float = 0.0

    @property
    def all_s(self) -> float:
        """The total without the server."""
        return self.python_s + self.jvm_s + self.workers_s

    def since(self, before: Cpu) -> Cpu:
        """Return the CPU time used since an earlier reading."""
        return Cpu(
            self.python_s - before.python_s,
            self.jvm_s - before.jvm_s,
            self.workers_s - before.workers_s,
            self.server_s - before.server_s,
        )


def spent() -> Cpu:
    """Return the CPU time so far, in steps of about 10 ms, or 0 without /proc."""
    jvm = server = 0.0
    for pid, name in descendants(os.getpid()).items():
        if name.startswith("java"):
            jvm += _seconds(pid, _OWN)
        elif name in ("postgres", "mariadbd", "mysqld"):
            server += _seconds(pid, _CHILDREN)
        else:
            _WORKERS_S[pid] = max(_WORKERS_S.get(pid, 0.0), _seconds(pid, _CHILDREN))
    return Cpu(_seconds(os.getpid(), _OWN), jvm, sum(_WORKERS_S.values()), server)


def own_seconds(pid: int) -> float:
    """Return the CPU time of a process without its children, or 0 if it has ended."""
    return _seconds(pid, _OWN)


def exact_seconds(pid: int) -> float:
    """Return the CPU time of a living process's main thread, without the steps of 10 ms."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9


def ended_children_seconds(pid: int) -> float:
    """Return the CPU time of the children that a process has waited for."""
    return _seconds(pid, _ENDED)


def _seconds(pid: int, fields: slice) -> float:
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return 0.0
    ticks = stat[stat.rindex(")") + 2 :].split()[fields]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
