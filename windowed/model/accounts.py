"""What became of the rows that sinks were given, and the notice of rejects."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping

from windowed_base.messages.caller import sink_phrase
from windowed_base.messages.errors import tell
from windowed_base.model.wiring import RowCounts

# A stream with one bad row in each batch must not fill its log with notices.
NOTICE_EVERY_S = 60.0


def total(counts: Iterable[RowCounts]) -> RowCounts:
    """Add up the counts of several windows or sinks."""
    applied = dead_letters = ignored = 0
    for one in counts:
        applied += one.applied
        dead_letters += one.dead_letters
        ignored += one.ignored
    return RowCounts(applied, dead_letters, ignored)


def known(counts: Mapping[str, RowCounts | None]) -> dict[str, RowCounts]:
    """Leave out the sinks that do not count."""
    return {sink: one for sink, one in counts.items() if one is not None}


def given(counts: Mapping[str, RowCounts | None]) -> dict[str, int]:
    """Return the number of rows that each sink was given, if it counts them."""
    return {sink: one.given for sink, one in known(counts).items()}


class Account:
    """Adds up each sink's rows, and reports rejects on standard error.

    A sink's first rejects are reported at once. Later ones are summed up, and reported at
    most every NOTICE_EVERY_S seconds and at the end.

    Attributes:
        totals: The counts of all commits so far, by sink.
    """

    def __init__(self, name: str, clock: Callable[[], float] = time.monotonic) -> None:
        self.totals: dict[str, RowCounts] = {}
        self._name = name
        self._clock = clock
        self._told_s: dict[str, float] = {}
        # By sink: the first and the last commit with unreported rejects, and their counts.
        self._untold: dict[str, tuple[str, str, RowCounts]] = {}

    def add(self, sink: str, counts: RowCounts | None, what: str) -> None:
        """Count a commit, which `what` names, such as "batch 4"."""
        if counts is not None:
            self.totals[sink] = total([self.totals.get(sink, RowCounts(0)), counts])
            if counts.dead_letters:
                first, _, before = self._untold.get(sink, (what, what, RowCounts(0)))
                self._untold[sink] = first, what, total([before, counts])
        self.report_if_due()

    def report_if_due(self) -> None:
        """Report the rejects of the sinks whose last notice is old enough."""
        for sink in list(self._untold):
            if self._clock() - self._told_s.get(sink, -math.inf) >= NOTICE_EVERY_S:
                self._report(sink)

    def report(self) -> None:
        """Report all remaining rejects."""
        for sink in list(self._untold):
            self._report(sink)

    def _report(self, sink: str) -> None:
        first, last, counts = self._untold.pop(sink)
        self._told_s[sink] = self._clock()
        rows = f"{counts.dead_letters:,} of {counts.given:,} row{'' if counts.given == 1 else 's'}"
        when = f"in {first}"
        if first != last:
            rows, when = f"{counts.dead_letters:,} rows", f"from {first} to {last}"
        tell(f"{self._name}: {sink_phrase(sink)} rejected {rows} {when}")
