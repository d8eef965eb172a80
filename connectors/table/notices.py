"""Remembers what a run has told the user, so that its restarts do not repeat it."""

from __future__ import annotations

from windowlog.waiting import current_waits
from windowlog.waits import Waits


class GivenNotices(set[object]):
    """The keys of the warnings and lines that an input has given in this run."""

    _waits: Waits | None = None

    def open(self) -> None:
        """Forget all keys, unless the input is opened for a restart of the same run."""
        if self._waits is not current_waits():
            self.clear()
        self._waits = current_waits()
