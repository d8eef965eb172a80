"""Compares each ruling with a model of the manual, in all combinations of the facts it reads."""

from dataclasses import replace
from itertools import product

import pytest

from tests.windowed_addons.ownership import manual
from tests.windowed_addons.ownership.situations import (
    OTHER_SOURCE,
    OWN_DAYS,
    OWN_ROWS,
    PASTS,
    Situation,
    situations,
    writer,
)
from windowed_addons.ownership.rulings import (
    Replacement,
    judge_all_rows,
    judge_lacking_rows,
    judge_new_table,
    judge_start_over,
    may_follow_empty_table,
    request_for,
)
from windowed_base.contracts.claims import Claim
from windowed_base.contracts.targets import ALL_ROWS

ARRIVING = {"monday": 4, "friday": 1}
after_each_past = pytest.mark.parametrize("past", PASTS)


@after_each_past
def test_an_overwrite_of_all_rows_is_judged_by_who_wrote_them(past):
    for case in situations(past):
        target = case.target()
        ruling = judge_all_rows(target, request_for(target))
        assert ruling.verdict.name == manual.on_all_rows(case), case
        assert ruling.rows == (None if manual.author(case) == manual.THIS_JOB else case.rows), case


@after_each_past
def test_a_start_over_stops_at_another_jobs_rows_and_at_a_table_that_a_pattern_has_matched(past):
    for case in situations(past):
        assert judge_start_over(case.target()).verdict.name == manual.on_start_over(case), case


@pytest.mark.parametrize("other_rows", [None, "keep", "remove"])
@pytest.mark.parametrize("deletes", [False, True])
def test_a_template_never_joins_the_table_of_another_job_unasked(deletes, other_rows):
    for case in situations("nothing"):
        ruling = judge_new_table(case.target(), deletes=deletes, other_rows=other_rows)
        promised = manual.on_new_table(case, deletes=deletes, other_rows=other_rows)
        assert ruling.verdict.name == promised, case


@pytest.mark.parametrize("count", [0, 1, None])
def test_a_first_overwrite_stops_if_the_source_lacks_rows_that_were_added(count):
    for case in situations("appended", rows=[OWN_ROWS]):
        ruling = judge_lacking_rows(case.target(), count)
        assert ruling.verdict.name == manual.on_lacking_rows(case, count), case


@after_each_past
@pytest.mark.parametrize("source_has_rows", [False, True])
def test_a_table_is_emptied_only_while_other_source_tables_have_rows(past, source_has_rows):
    for case in [*situations(past), *situations(past, "groups", [0])]:
        follows = may_follow_empty_table(case.target(), source_has_rows=source_has_rows)
        assert follows == manual.follows_empty_table(case, source_has_rows=source_has_rows), case


def check_commit(case, arriving, replacement):
    ruling = replacement.judge()
    assert (ruling.verdict.name, ruling.rows) == manual.on_commit(case, arriving), case
    if ruling.verdict.allows:
        notes = replacement.next_claim(ruling, 1).deleted
        found = {key.removesuffix("/out"): note.is_complete for key, note in notes.items()}
        assert found == manual.notes_of_commit(case, arriving), case
        assert all(note.is_confirmed == manual.is_taken_over(case) for note in notes.values()), case


@after_each_past
def test_a_commit_of_all_rows_finds_foreign_rows_and_leaves_their_jobs_a_note(past):
    for case in situations(past, "all", [0, OWN_ROWS, OWN_ROWS + 1, None]):
        check_commit(case, None, Replacement(case.target()))


@after_each_past
@pytest.mark.parametrize("arriving", [ARRIVING, None], ids=["known groups", "too many groups"])
def test_a_commit_of_groups_finds_foreign_rows_and_leaves_their_jobs_a_note(past, arriving):
    own = OWN_DAYS["monday"] if arriving else OWN_ROWS
    for case in situations(past, "groups", [0, own, own + 1, None]):
        # The table has many more rows in the groups that do not arrive.
        target = replace(case, rows=100).target()
        check_commit(case, arriving, Replacement(target, arriving, lambda case=case: case.rows))


def test_a_claim_counts_the_rows_of_a_protected_overwrite():
    for case, row_count in product(situations("nothing", rows=[0]), [7, None]):
        replacement = Replacement(case.target())
        counts = replacement.next_claim(replacement.judge(), row_count).counts
        assert counts == (
            {ALL_ROWS: 7} if row_count and case.job not in manual.UNGUARDED else {}
        ), case


def test_a_claim_keeps_the_counts_of_the_groups_that_did_not_arrive():
    target = Situation(past="replaced groups", replaces="groups").target()
    replacement = Replacement(target, ARRIVING, lambda: 2)
    counts = replacement.next_claim(replacement.judge(), 5).counts
    assert counts == {"monday": 4, "tuesday": 3, "friday": 1}


@pytest.mark.parametrize("replaces", ["all", "groups"])
@pytest.mark.parametrize(("before", "after"), [(None, None), (None, 1), (3, 3), (3, 4)])
def test_a_job_that_commits_between_the_count_and_the_delete_keeps_its_rows(
    replaces, before, after
):
    def with_north_at(window):
        others = [writer("north", Claim(OTHER_SOURCE), window)] if window else []
        return replace(Situation(replaces=replaces, rows=0).target(), others=others)

    replacement = Replacement(with_north_at(before), ARRIVING, lambda: 0)
    ruling = replacement.judge_again(replacement.judge(), with_north_at(after), None)
    assert ruling.verdict.name == (manual.GO if before == after else manual.STOP)
