"""Every refusal that applies to a pipeline, at the boundaries of each condition.

A start reports only the first refusal. Whether a pipeline may start over by itself depends on all
of them, so a condition must also be right where an earlier row of the table hides it.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.windowed.conditions import (
    ELSEWHERE,
    ACheckpoint,
    ALog,
    AnInput,
    ASink,
    AState,
    facts_of,
)
from windowed.recovery.facts import Facts
from windowed.recovery.table import consult_table, list_refusals


def _refusals(facts: Facts) -> list[str]:
    return [f"{refusal.__name__} {name}" for refusal, name in list_refusals(facts)]


@pytest.mark.parametrize(
    ("damaged", "held", "expected"),
    [
        (3, 4, []),
        (4, 4, ["LogCorrupted 4"]),
        (5, 6, ["LogMismatch sink0"]),
        (7, 8, ["LogCorrupted 7", "LogMismatch sink0"]),
    ],
)
def test_a_damaged_plan_is_refused_if_it_is_needed_or_beyond_the_end(damaged, held, expected):
    facts = facts_of(ALog(3, 5, damaged=(damaged,)), [ASink(held)], [AnInput()])
    assert _refusals(facts) == expected


@pytest.mark.parametrize(
    ("torn", "sink", "expected"),
    [
        (True, ASink(6), ["PositionLost sink0", "LogMismatch sink0"]),
        (False, ASink(6), ["LogMismatch sink0"]),
        (True, ASink(6, same_log=False), ["LogMismatch sink0"]),
        (True, ASink(7), ["LogMismatch sink0"]),
        (True, ASink(5), []),
        (True, ASink(4), []),
        (True, ASink(listed=False), ["NewSink sink0"]),
    ],
)
def test_the_position_is_lost_only_if_a_sink_holds_the_torn_window(torn, sink, expected):
    assert _refusals(facts_of(ALog(3, 5, torn=torn), [sink], [AnInput()])) == expected


@pytest.mark.parametrize(
    ("log", "sink", "expected"),
    [
        (ALog(3, 5), ASink(5, exists=False), ["TargetLost"]),
        (ALog(3, 5), ASink(5, exists=False, same_table=False), ["TargetChanged"]),
        (ALog(3, 5), ASink(listed=True), ["LedgerLost", "NewSink"]),
        (ALog(3, 5), ASink(listed=False), ["NewSink"]),
        (ALog(3, 5), ASink(listed=False, heir=True), ["SinkRenamed", "NewSink"]),
        (ALog(), ASink(listed=False, heir=True), []),
        (ALog(5, 5), ASink(4), []),
        (ALog(5, 5), ASink(3), ["PlansPurged"]),
    ],
)
def test_a_sink_is_refused_for_its_own_mistake_and_no_other(log, sink, expected):
    facts = facts_of(log, [sink], [AnInput()])
    assert _refusals(facts) == [f"{name} sink0" for name in expected]


@pytest.mark.parametrize(
    ("sink", "other_windows", "expected"),
    [
        (ASink(3), (4,), ["SinkRenamed", "PlansPurged"]),
        (ASink(3), (3,), ["PlansPurged"]),
        (ASink(4), (5,), []),
        (ASink(0), (), ["PlansPurged"]),
        (ASink(3, same_log=False), (4,), ["LogMismatch", "PlansPurged"]),
    ],
)
def test_an_old_name_counts_as_a_rename_if_a_removed_sink_wrote_purged_windows(
    sink, other_windows, expected
):
    """The plans are kept from window 5 on. `other_windows` is what the removed sink holds."""
    facts = facts_of(ALog(5, 6), [replace(sink, heir=True)], [AnInput()])
    target = replace(facts.sinks[0].target, other_windows=other_windows)
    facts = replace(facts, sinks=(replace(facts.sinks[0], target=target),))
    assert _refusals(facts) == [f"{name} sink0" for name in expected]


@pytest.mark.parametrize(
    ("source", "is_refused"),
    [
        (AnInput(recorded=None), True),
        (AnInput(configured=None), True),
        (AnInput(configured=ELSEWHERE), True),
        (AnInput(configured=ELSEWHERE, noted=ELSEWHERE), False),
        (AnInput(configured=None, noted=None), False),
    ],
)
def test_an_added_removed_or_moved_input_is_refused_until_it_is_adopted(source, is_refused):
    facts = facts_of(ALog(3, 5), [ASink(5)], [source])
    assert _refusals(facts) == (["InputChanged input0"] if is_refused else [])


@pytest.mark.parametrize(
    ("oldest", "memory", "reset", "torn", "is_lost"),
    [
        (3, None, None, False, False),
        (5, None, None, False, True),
        (5, 3, None, False, True),
        (5, 4, None, False, False),
        (5, 3, 5, False, False),
        (3, 0, None, True, True),
        (3, 4, 3, True, True),
        (3, 4, 4, True, False),
        # The damaged record was deleted while the facts were being read.
        (3, None, None, True, False),
    ],
)
def test_a_memory_is_lost_if_neither_the_kept_plans_nor_a_reset_make_up_for_it(
    oldest, memory, reset, torn, is_lost
):
    source = AnInput(remembers=True, memory=memory, reset=reset, torn=torn)
    facts = facts_of(ALog(oldest, 5), [ASink(5)], [source])
    assert _refusals(facts) == (["MemoryLost input0"] if is_lost else [])


@pytest.mark.parametrize(
    ("oldest", "state", "row", "concerned"),
    [
        (3, None, "F", "5"),
        (3, AState((ACheckpoint(5),)), "F", "5"),
        (3, AState(), "E", "state"),
        (4, AState(), "Z", "state"),
        (3, AState(handed_on=True), "Z", "state"),
    ],
)
def test_a_state_is_rebuilt_only_from_a_known_start_and_with_every_plan(
    oldest, state, row, concerned
):
    answer = consult_table(facts_of(ALog(oldest, 5), [ASink(5)], [AnInput()], state))
    assert (answer.row.letter, answer.concerned) == (row, (concerned,))


def test_a_replay_for_a_sink_does_not_name_a_state_that_the_pipeline_lacks():
    answer = consult_table(facts_of(ALog(3, 5), [ASink(5), ASink(4)], [AnInput()]))
    assert (answer.row.letter, answer.concerned) == ("E", ("sink1",))
