"""Decides up to where a table can be read without overtaking a transaction that commits late.

A candidate for that limit is taken first. Every row below it belongs to a transaction that had
already begun, so the candidate is safe once the transactions that are open afterwards have ended.
Where they cannot be seen, `lag_s` stands in for them. Old candidates are kept, because a busy
database always has a transaction open. Nothing is stored: a new run starts with a new candidate.
"""

from __future__ import annotations

import re
import time
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from connectors.table.settings import Limit, Value

if TYPE_CHECKING:
    from connectors.table.databases.base import Source


@dataclass(frozen=True, slots=True)
class Top:
    """The greatest (cursor, key) of a table, and when it was seen by the monotonic clock."""

    values: list[Value]
    seen_s: float = field(default_factory=time.monotonic)


@dataclass(slots=True)
class _Candidate:
    """A limit that is safe once `due_s` has passed and the transactions open then have ended.

    `running` is None until they are noted. `top` is a Top that lies wholly within the limit.
    """

    limit: Limit
    due_s: float
    top: Top | None
    running: set[str] | None = None
    prepared: set[str] = field(default_factory=set)


class HoldBack:
    """The safe limit of one run.

    Attributes:
        reason: What kept the last limit below its Top, or None if nothing did.
    """

    def __init__(self, source: Source, lag_s: float) -> None:
        self.reason: str | None = None
        self._source = source
        self._lag_s = lag_s
        self._candidates: list[_Candidate] = []
        self._safe: _Candidate | None = None

    def limit(self, top: Top) -> Limit | None:
        """Return the limit up to which all rows are committed, or None if none is known yet."""
        if self._safe is None or self._safe.top is not top:
            self._propose(top)
            holders = self._check()
            young = f"the newest rows to be {self._lag_s:g} s old (lag_s)"
            self.reason = ", ".join(holders) or (young if self._lag_s else "the newest rows")
        if self._safe is not None and self._safe.top is top:
            self.reason = None
        return self._safe.limit if self._safe else None

    def _propose(self, top: Top) -> None:
        now = self._source.clock()
        if now is not None:
            newest = str(top.values[0])
            cut = _rounded_like(
                now - timedelta(seconds=self._lag_s + self._source.margin_s), newest
            )
            covered = datetime.fromisoformat(newest).replace(tzinfo=None) < cut.replace(tzinfo=None)
            # The clock's zone may be east of the writers', which puts the cut hours ahead.
            before_cut = Limit("<", [self._source.time_value(cut)])
            limit = Limit("<=", top.values) if covered else before_cut
            self._candidates.append(_Candidate(limit, 0.0, top if covered else None))
            return
        limit = Limit("<=", top.values)
        last = self._candidates[-1] if self._candidates else self._safe
        if last is not None and last.limit == limit:
            last.top = top
        else:
            self._candidates.append(_Candidate(limit, top.seen_s + self._lag_s, top))

    def _check(self) -> list[str]:
        """Promote the candidates that have become safe. Name what the oldest other one awaits."""
        now_s = time.monotonic()
        due = [each for each in self._candidates if each.due_s <= now_s]
        if not due:
            return []
        running, prepared = self._source.open_transactions()
        by_holders: dict[frozenset[str], _Candidate] = {}
        for each in due:
            # A transaction that has stopped running may be prepared now, under another name.
            may_have_moved = each.running is None or bool(each.running)
            each.prepared = set(prepared) if may_have_moved else each.prepared & prepared.keys()
            each.running = set(running) if each.running is None else each.running & running.keys()
            # Of the candidates that wait for the same transactions, only the newest matters.
            by_holders[frozenset(each.running | each.prepared)] = each
        self._safe = by_holders.pop(frozenset(), self._safe)
        self._candidates = [*by_holders.values(), *self._candidates[len(due) :]]
        names = {**running, **prepared}
        return sorted(names[each] for each in next(iter(by_holders), ()))


def _rounded_like(moment: datetime, sample: str) -> datetime:
    """Round down to the digits that `sample` uses, since later rows may get that same value."""
    fraction = re.search(r"\.(\d+)", sample)
    step = 10 ** max(0, 6 - len(fraction[1].rstrip("0") if fraction else ""))
    return moment.replace(microsecond=moment.microsecond // step * step)
