"""Compares the guard's verdict on every possible loss with what the manual promises."""

from itertools import product

import pytest

from windowed_base.model.guard import Loss, Owner, Request, Verdict, decide

FLAGS = ("has_data", "is_replaced", "is_guess", "is_optional")


def promised_verdict(loss):
    """Restate docs/reference/deleting.md, without the order of the guard's rules."""
    # "Only if this job wrote the data and its source has replaced it, or if you have asked."
    is_routine = loss.owner is Owner.THIS_JOB and loss.is_replaced
    # To name a table is consent for the rows of another program, but not for those of a job.
    has_named = (loss.request, loss.owner) == (Request.NAMED, Owner.UNKNOWN)
    has_asked = has_named or loss.request is Request.CONFIRMED
    if not loss.has_data:
        return Verdict.GO
    # An error page stops a copy "even with --allow-empty".
    if (is_routine or has_asked) and not loss.is_guess:
        return Verdict.GO if is_routine else Verdict.TELL
    has_answered = loss.request is Request.KEEP and not loss.is_guess
    return Verdict.KEEP if has_answered or loss.is_optional else Verdict.STOP


@pytest.mark.parametrize("owner", Owner, ids=lambda owner: owner.name)
def test_every_loss_gets_the_promised_verdict(owner):
    for request, *values in product(Request, *[(False, True)] * len(FLAGS)):
        loss = Loss(owner, request, **dict(zip(FLAGS, values, strict=True)))
        assert decide(loss) is promised_verdict(loss), loss


def test_a_plain_loss_is_a_needed_replacement_of_stored_data():
    assert decide(Loss(Owner.THIS_JOB, Request.NONE)) is Verdict.GO
    assert decide(Loss(Owner.OTHER_JOB, Request.NONE)) is Verdict.STOP


def test_only_the_verdicts_to_go_ahead_allow_a_change():
    assert {verdict for verdict in Verdict if verdict.allows} == {Verdict.GO, Verdict.TELL}
