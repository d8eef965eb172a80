"""How long an idle run pauses between two polls of its inputs."""

from __future__ import annotations

import time
from collections import deque
from statistics import median_low

FIRST_PAUSE_S = 0.01
# More data is likeliest just after some has arrived. The pauses grow for at least this long.
GROWTH_S = 3.0
# The range of the pauses after that.
MIN_PAUSE_S = 0.05
MAX_PAUSE_S = 30.0
# The longest pause while data is expected, or because a server answers slowly.
SHORT_PAUSE_S = 0.5
# Polls use 1/150 of a core. Waking up costs CPU too, and the sum must stay below 1%.
_PAUSE_PER_CPU = 150
# A poll that waits for a broker or a name node is cheap here, but not there.
_PAUSE_PER_ELAPSED = 50
# If the inputs report new data, polls only catch lost reports, and can be this much rarer.
_WATCHED_FACTOR = 2
# After this long without data, the pauses grow again, by this share of the further time.
_QUIET_S = 30.0
_QUIET_SHARE = 0.1
# Where only a poll finds new data, they grow no further, or the next change would be late.
QUIET_PAUSE_S = 1.0
# Above this share of a core between two polls, the process is busy with other work.
_BUSY = 0.1


class CpuMeter:
    """Measures a poll's CPU time, including that of a client's I/O thread, such as Kafka's.

    If the process was busy before the poll, other threads are left out, since their work is
    probably unrelated.
    """

    def __init__(self) -> None:
        self._ended_s, self._ended_cpu_s = time.monotonic(), time.process_time()
        self.begin()

    def begin(self) -> None:
        """Start measuring a poll."""
        used_s = time.process_time() - self._ended_cpu_s
        busy = used_s > _BUSY * (time.monotonic() - self._ended_s)
        self._read = time.thread_time if busy else time.process_time
        self._began_s = self._read()

    def end(self) -> float:
        """Return the poll's CPU seconds."""
        self._ended_s, self._ended_cpu_s = time.monotonic(), time.process_time()
        return self._read() - self._began_s


class Pauses:
    """The pauses of one idle period. They start short and grow to a multiple of a poll's cost."""

    def __init__(self) -> None:
        self._idle_s = 0.0
        self._paused_s = 0.0
        self._recent_s: deque[float] = deque(maxlen=3)

    def after_poll(self, cpu_s: float, elapsed_s: float, *, watched: bool = False) -> float:
        """Return the seconds to wait after a poll that found nothing and had this cost.

        If the inputs are `watched`, new data ends the pause, so it need not start short.
        """
        for_server_s = min(elapsed_s * _PAUSE_PER_ELAPSED, SHORT_PAUSE_S)
        self._recent_s.append(max(cpu_s * _PAUSE_PER_CPU, for_server_s, MIN_PAUSE_S))
        # The median ignores one slow poll, such as one with a garbage collection.
        full_s = min(median_low(self._recent_s), MAX_PAUSE_S)
        self._idle_s += elapsed_s
        quiet_s = (self._paused_s - _QUIET_S) * _QUIET_SHARE
        if watched:
            pause_s = min(max(full_s * _WATCHED_FACTOR, SHORT_PAUSE_S, quiet_s), MAX_PAUSE_S)
        else:
            # However costly polls are, data waits no longer than the inputs had been quiet.
            grown_s = min(full_s * self._idle_s / GROWTH_S, self._idle_s, full_s)
            pause_s = max(grown_s, FIRST_PAUSE_S, min(quiet_s, QUIET_PAUSE_S))
        self._paused_s += pause_s
        self._idle_s += pause_s
        return pause_s
