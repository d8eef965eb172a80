"""What a job's claim on a table becomes after each kind of commit, and what others make of it."""

from dataclasses import replace

import pytest

from tests.windowed_addons.ownership.situations import (
    JOBS,
    OTHER_SOURCE,
    PASTS,
    SOURCE,
    WRITERS,
    Situation,
    writer,
)
from windowed_base.contracts.claims import Claim
from windowed_base.rows.modes import append, history, upsert


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("past", PASTS)
def test_added_rows_make_a_claim_that_is_neither_paused_nor_that_of_an_overwrite(past, is_paused):
    target = replace(Situation(past=past).target(), mode=append())
    if is_paused and target.claim is not None:
        target = replace(target, claim=replace(target.claim, paused_at="log/1"))
    claim = target.claim_added_rows()
    assert (claim.replaces, claim.paused_at, claim.is_emptied) == ("", "", False)
    assert claim.source is not None


@pytest.mark.parametrize("job", JOBS)
def test_groups_from_an_earlier_source_stay_protected_until_a_take_over(job):
    situation = Situation(job, "replaced groups from another database", replaces="groups")
    claim = situation.target().claim_replaced_rows({"friday": 1})
    assert claim.source == (SOURCE if job.take_over == "sales" else OTHER_SOURCE)


@pytest.mark.parametrize(("mode", "remaining"), [(upsert("id"), []), (history("id"), ["north"])])
def test_a_sweep_removes_another_jobs_rows_unless_a_history_keeps_them(mode, remaining):
    target = replace(Situation(past="appended", company=("north",)).target(), mode=mode)
    swept = replace(target, claim=target.note_sweep(target.claim))
    assert [rival.pipeline for rival in swept.rivals()] == remaining


@pytest.mark.parametrize("has_written", [False, True])
def test_a_job_whose_rows_were_deleted_is_a_rival_again_only_if_it_writes(has_written):
    """Its ledger also moves while it writes another table."""
    target = Situation(past="appended", company=("north",)).target()
    north = WRITERS["north"]
    claim = Claim(OTHER_SOURCE) if has_written else north.claim.pause(north.held)
    later = replace(
        target, claim=target.claim_emptied(target), others=[writer("north", claim, window=9)]
    )
    assert bool(later.rivals()) == has_written
