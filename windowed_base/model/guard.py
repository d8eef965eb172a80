"""The guard: one decision for every bulk delete, drop, blanking and change of type.

I11: The kit deletes, blanks or retypes stored data only if this job wrote it and its source has
replaced it, or if the user asked for that for this very target.

`decide` is pure, and the first rule that applies wins. The caller gathers the facts, and makes its
commit conditional on them. docs/reference/deleting.md lists the callers for users.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum


class Owner(Enum):
    """Who wrote the data. If the rows of several writers cannot be told apart, name the other."""

    THIS_JOB = "this job, from its present source"
    OTHER_JOB = "another job, or this job from another source"
    UNKNOWN = "a person or a program that no ledger knows"


class Request(Enum):
    """What the user has said about this very target."""

    NONE = "nothing, as when a pattern has matched it"
    KEEP = "keep the data that comes from elsewhere"
    NAMED = "a copy names it as the target to replace"
    CONFIRMED = "delete its data, whoever wrote it"


class Verdict(Enum):
    """What the caller must do."""

    GO = "make the change"
    TELL = "make the change, and say in one line what is lost"
    KEEP = "leave the data as it is, and go on"
    STOP = "change nothing, and let the user choose"

    @property
    def allows(self) -> bool:
        """Whether the data may be changed."""
        return self in (Verdict.GO, Verdict.TELL)


@dataclass(frozen=True, slots=True)
class Loss:
    """The stored data that a change would delete, blank or retype.

    Attributes:
        has_data: False if it is certain that there is no such data.
        is_replaced: The source has this data or its successor, or has itself reported the delete.
        is_guess: Only an inference calls for the change, and no value or declaration does.
        is_optional: The job can go on correctly without the change.
    """

    owner: Owner
    request: Request
    has_data: bool = True
    is_replaced: bool = True
    is_guess: bool = False
    is_optional: bool = False


@dataclass(frozen=True, slots=True)
class Rule:
    """A row of the guard's table."""

    name: str
    applies: Callable[[Loss], bool]
    verdict: Verdict


def _is_routine(loss: Loss) -> bool:
    return loss.owner is Owner.THIS_JOB and loss.is_replaced


def _is_first_load(loss: Loss) -> bool:
    return loss.owner is Owner.UNKNOWN and loss.request is Request.NAMED


RULES = (
    Rule("nothing is stored", lambda loss: not loss.has_data, Verdict.GO),
    # Before all consent: a user who agrees to replace a table does not mean an error page.
    Rule("only a guess", lambda loss: loss.is_guess, Verdict.STOP),
    Rule("own data, replaced by its source", _is_routine, Verdict.GO),
    Rule("asked to keep", lambda loss: loss.request is Request.KEEP, Verdict.KEEP),
    Rule("confirmed", lambda loss: loss.request is Request.CONFIRMED, Verdict.TELL),
    Rule("named, and no other job's", _is_first_load, Verdict.TELL),
    Rule("another job's data", lambda loss: loss.owner is Owner.OTHER_JOB, Verdict.STOP),
    Rule("unknown data", lambda loss: loss.owner is Owner.UNKNOWN, Verdict.STOP),
    Rule("own data that the source lacks", lambda loss: not loss.is_replaced, Verdict.STOP),
)


def decide(loss: Loss) -> Verdict:
    """Return the verdict of the first rule that applies. An optional change never stops a job."""
    for rule in RULES:
        if rule.applies(loss):
            is_avoidable = rule.verdict is Verdict.STOP and loss.is_optional
            return Verdict.KEEP if is_avoidable else rule.verdict
    raise AssertionError("the rules cover every loss")
