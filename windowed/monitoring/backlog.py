"""For how long an input's data has been waiting, even if the input knows only how much there is."""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from typing import NamedTuple

from windowed.model.health import UnknownLag, mark_if_unknown
from windowed_base.model.values import Lag, Plan

# Beyond this many arrivals, neighbours are joined under the older one's time.
_ARRIVALS_MAX = 1024


class _Arrival(NamedTuple):
    """Data that was first seen at `seen_s`. It is gone once a total of `end` has been read."""

    seen_s: float
    end: int


class Backlog:
    """The uncommitted data of one input, which is assumed to be read in the order of its arrival.

    So a busy job that keeps up has a small lag, although it may never find its source empty. All
    times are those of `time.monotonic`.

    If an input cannot tell its lag, any window with rows may have been full. Its lag is then
    unknown until it finds nothing to plan.

    Attributes:
        reported: What the input last said of its lag, or an `UnknownLag` with the seconds for which
            the last window's data had waited.
        held_since_s: Since when the input has been saying that its data is held back, if it does.
        held_for_s: For how long data had been held back at the last report. A pause after that
            report does not count, because the cause may have ended meanwhile.
    """

    def __init__(self) -> None:
        self.reported = Lag()
        self.held_since_s: float | None = None
        self.held_for_s = 0.0
        self._arrivals: deque[_Arrival] = deque()
        self._total_read = 0
        self._plan: Plan | None = None
        self._since_s: float | None = None

    @property
    def is_empty(self) -> bool:
        """Whether it is known that no data is waiting."""
        return self._since_s is None and not isinstance(self.reported, UnknownLag)

    def lag(self, now_s: float) -> Lag:
        """Return the last report with the seconds for which its data has been waiting."""
        is_unknown = isinstance(self.reported, UnknownLag)
        least_s = (self.reported.seconds or 0.0) if is_unknown else 0.0
        return replace(self.reported, seconds=max(self.age_s(now_s), least_s))

    def age_s(self, now_s: float) -> float:
        """Return for how long the oldest data has been waiting, or 0 if there is none."""
        return 0.0 if self._since_s is None else max(0.0, now_s - self._since_s)

    def note_plan(self, plan: Plan, seen_s: float) -> None:
        """Note the plan of the window in flight, whose data waits until the next report."""
        if not plan.empty:
            self._plan = plan
            self._since_s = seen_s if self._since_s is None else min(self._since_s, seen_s)

    def note_report(self, lag: Lag, *, has_data: bool, seen_s: float, now_s: float) -> None:
        """Note what is left, after a commit or a poll, of the data that was there at `seen_s`."""
        self._total_read += self._amount_read(lag)
        had_rows = self._plan is not None and self._plan.records != 0
        self._plan = None
        self.reported = lag
        if had_rows and isinstance(marked := mark_if_unknown(lag), UnknownLag):
            self.reported = replace(marked, seconds=self.age_s(now_s))
        while self._arrivals and (not has_data or self._arrivals[0].end <= self._total_read):
            self._arrivals.popleft()
        if has_data:
            self._add_arrival(_Arrival(seen_s, self._total_read + max(_amount(lag), 1)))
        if lag.seconds is not None:
            self._since_s = now_s - float(lag.seconds) if lag.seconds > 0 else None
        else:
            self._since_s = self._arrivals[0].seen_s if self._arrivals else None
        self._note_hold(now_s)

    def _amount_read(self, lag: Lag) -> int:
        """Return how much has left the backlog since the last report, in the lag's unit."""
        decrease = max(0, _amount(self.reported) - _amount(lag))
        if self._plan is None or not self._arrivals:
            return decrease
        planned = self._plan.bytes if lag.records is None else self._plan.records
        # If nothing shows how much the window had, it counts as the oldest arrival.
        return max(int(planned or 0), decrease) or self._arrivals[0].end - self._total_read

    def _add_arrival(self, arrival: _Arrival) -> None:
        if self._arrivals and arrival.end <= self._arrivals[-1].end:
            return
        if len(self._arrivals) == _ARRIVALS_MAX:
            arrivals = list(self._arrivals)
            pairs = zip(arrivals[::2], arrivals[1::2], strict=True)
            self._arrivals = deque(_Arrival(older.seen_s, newer.end) for older, newer in pairs)
        self._arrivals.append(arrival)

    def _note_hold(self, now_s: float) -> None:
        if not self.reported.held_back:
            self.held_since_s = None
            self.held_for_s = 0.0
            return
        if self.held_since_s is None:
            self.held_since_s = now_s
        # On a busy server, some transaction always holds back the newest rows.
        self.held_for_s = min(now_s - self.held_since_s, self.age_s(now_s))


def _amount(lag: Lag) -> int:
    return int((lag.bytes or 0) if lag.records is None else lag.records)
