"""Decides when a failover slot advances although the mirror's tables have no changes.

A standby's copy of a slot stays temporary, and is lost at a promotion, until the slot has passed
the place at which that copy was made.
"""

from __future__ import annotations

import time

from .server import Server

_EVERY_S = 30.0


class FailoverTimer:
    """Tells when progress in the server's log is worth a window without rows, for one run.

    If the job's sink or log is on the same server, each window moves the server's log, and so does
    the server's own upkeep some seconds later. After a window during which a transaction has ended,
    only a further transaction therefore counts. The server's snapshot changes with each of them.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._due_s = time.monotonic() + _EVERY_S
        self._snapshot_at_plan: str | None = None
        self._snapshot_after_own_writes: str | None = None

    def note_plan(self) -> None:
        """Note that a window is about to be written, which will advance the slot."""
        self._due_s = time.monotonic() + _EVERY_S
        if self._server.fails_over:
            self._snapshot_at_plan = self._server.snapshot()

    def note_window_end(self) -> None:
        """Note that the job has written all of its last window. Further calls do nothing."""
        if self._snapshot_at_plan is not None:
            snapshot = self._server.snapshot()
            may_have_written = snapshot != self._snapshot_at_plan
            self._snapshot_after_own_writes = snapshot if may_have_written else None
            self._snapshot_at_plan = None

    def is_due(self) -> bool:
        """Tell whether the slot should follow the server's log now."""
        self.note_window_end()
        if not self._server.fails_over or time.monotonic() < self._due_s:
            return False
        return self._server.snapshot() != self._snapshot_after_own_writes
