"""The recovery table: whether a start refuses, replays, or plans the next window.

`decide` is pure, and the first row that applies wins. Each refusal's condition, message and choices
are in `refusals.py`; docs/recovery.md explains them to users.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from windowed.recovery import refusals
from windowed.recovery.facts import Facts
from windowed.recovery.refusals import Names, Problem, Refused
from windowlog.contracts import STATE

if TYPE_CHECKING:
    from windowed.components import Parts


@dataclass(frozen=True, slots=True)
class Row:
    """A row of the table. It applies if `condition` names any window, sink or input."""

    letter: str
    condition: Callable[[Facts], Names]
    refusal: type[Refused] | None = None


@dataclass(frozen=True, slots=True)
class Decision:
    """The row that applies, the names that it concerns, and the windows to replay, if any."""

    row: Row
    concerned: Names
    replay: range

    @property
    def refused(self) -> bool:
        """Whether the run must not start."""
        return self.row.refusal is not None


def _refuse(letter: str, refusal: type[Refused]) -> Row:
    return Row(letter, refusal.condition, refusal)


def _needs_replay(facts: Facts) -> Names:
    """A sink or the state is behind the log."""
    state = (STATE,) if facts.state and facts.start < facts.log.newest else ()
    return (*facts.sinks_behind(facts.log.newest), *state)


def _always(facts: Facts) -> Names:
    return (str(facts.log.newest),)


TABLE = (
    # The log comes first: sinks and inputs are compared with its newest window, so a wrong log
    # path would otherwise be reported as a problem with a table.
    _refuse("A", refusals.LogCorrupted),
    _refuse("B", refusals.PositionLost),
    _refuse("C", refusals.LogMismatch),
    _refuse("T", refusals.TargetLost),
    _refuse("U", refusals.TargetChanged),
    _refuse("V", refusals.LedgerLost),
    # Before W and D: a renamed sink looks new or outdated, but a replay would duplicate its rows.
    _refuse("S", refusals.SinkRenamed),
    _refuse("W", refusals.NewSink),
    _refuse("X", refusals.InputChanged),
    _refuse("Y", refusals.MemoryLost),
    _refuse("D", refusals.PlansPurged),
    _refuse("Z", refusals.StateLost),
    Row("E", _needs_replay),
    Row("F", _always),
)


def decide(facts: Facts) -> Decision:
    """Return the decision of the first row that applies."""
    for row in TABLE:
        if concerned := row.condition(facts):
            return Decision(row, concerned, range(facts.start + 1, facts.log.newest + 1))
    raise AssertionError("the last row always applies")


def refusal_error(parts: Parts, facts: Facts, decision: Decision) -> Refused:
    """Build the error for a decision that refuses."""
    assert decision.row.refusal is not None, "this decision lets the run start"
    return decision.row.refusal.from_problem(Problem(parts, facts, decision.concerned))
