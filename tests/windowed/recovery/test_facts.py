"""What facts say of themselves."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.windowed.conditions import HERE, ALog, AnInput, ASink, facts_of
from windowed.recovery.facts import lacks_positions
from windowed_base.model.values import Skip
from windowed_base.model.window import retired_digest
from windowed_base.model.wiring import Adoption


@pytest.mark.parametrize(
    ("window", "skips", "recorded", "named"),
    [
        (5, 0, 1, True),
        (5, 1, 1, False),
        (5, 1, 2, True),
        (4, 0, 1, False),
        # How the older window was read is not known any more.
        (6, 1, 1, True),
        (6, 0, 0, False),
    ],
)
def test_sinks_that_may_have_held_a_window_with_fewer_skips_are_named(
    window: int, skips: int, recorded: int, named: bool
) -> None:
    """Those at this very window, read with fewer skips than stand beside it now, and all that are
    past it."""
    facts = facts_of(ALog(3, 5), [ASink(window), ASink()], [AnInput()])
    sink = facts.sinks[0]
    assert sink.held is not None
    held = replace(sink.held, skips=skips)
    facts = replace(facts, sinks=(replace(sink, held=held), *facts.sinks[1:]))
    assert facts.log.window is not None
    beside = [Skip(5, "input0", f"part {n}", "all", "why", n + 1) for n in range(recorded)]
    replayed = replace(facts.log.window, skips=tuple(beside))
    assert facts.sinks_with_skipped_rows(replayed) == (["sink0"] if named else [])


@pytest.mark.parametrize(
    ("windows", "expected"),
    [((), ("old", "older")), ((4, 2), ("old",)), ((2, 4), ("older",)), ((4, 4), ("old", "older"))],
)
def test_the_predecessors_of_a_sink_are_those_that_may_have_written_last(windows, expected) -> None:
    facts = facts_of(ALog(3, 5), [ASink()], [AnInput()])
    target = replace(facts.sinks[0].target, other_sinks=("old", "older"), other_windows=windows)
    assert facts.predecessors(replace(facts.sinks[0], target=target)) == expected


def test_sinks_without_ledger_rows_stand_just_before_the_first_window() -> None:
    facts = facts_of(ALog(3, 5), [ASink(), ASink()], [AnInput()])
    assert (facts.held_min, facts.held_max) == (2, 2)


@pytest.mark.parametrize(
    ("damaged", "sink", "is_sound"),
    [
        ((), ASink(5), True),
        ((), ASink(6), False),
        ((), ASink(5, same_log=False), False),
        ((4,), ASink(5), False),
    ],
)
def test_a_log_is_sound_if_it_is_intact_and_has_what_every_sink_holds(damaged, sink, is_sound):
    facts = facts_of(ALog(3, 5, damaged=damaged), [ASink(4), sink], [AnInput()])
    assert facts.has_sound_log is is_sound


def test_an_input_continues_at_its_last_adoption_and_the_others_at_their_plans() -> None:
    facts = facts_of(ALog(3, 5), [ASink(5)], [AnInput(), AnInput()])
    adoptions = tuple(Adoption(5, "input1", HERE, end, "reset") for end in (70, 40))
    assert replace(facts, adoptions=adoptions).positions() == {"input0": 0, "input1": 40}


@pytest.mark.parametrize("held", [3, 4, 5])
@pytest.mark.parametrize("former_held", [3, 4, 6])
def test_a_sink_is_superseded_if_another_went_on_and_its_next_plan_is_purged(held, former_held):
    facts = facts_of(ALog(5, 6), [ASink(held)], [AnInput()])
    target = replace(facts.sinks[0].target, other_sinks=("old",), other_windows=(former_held,))
    is_superseded = facts.is_superseded(replace(facts.sinks[0], target=target))
    assert is_superseded == ((held, former_held) in [(3, 4), (3, 6)])


def test_a_sink_without_a_ledger_row_is_neither_superseded_nor_renamed() -> None:
    facts = facts_of(ALog(5, 6), [ASink(heir=True)], [AnInput()])
    assert not facts.is_superseded(facts.sinks[0])
    assert not facts.was_renamed_to(facts.sinks[0], "gone")


@pytest.mark.parametrize(
    ("oldest", "name", "expected"), [(3, "new", True), (3, "other", False), (5, "new", False)]
)
def test_a_rename_is_recognized_only_by_its_name_and_a_known_digest(oldest, name, expected):
    facts = facts_of(ALog(oldest, 5), [ASink(3)], [AnInput()])
    sink = facts.sinks[0]
    assert sink.held is not None
    retired = replace(sink.held, digest=retired_digest("digest 3", "new"))
    assert facts.was_renamed_to(replace(sink, held=retired), name) is expected


@pytest.mark.parametrize(
    ("sink", "expected"),
    [
        (ASink(1, wrote=False), True),
        (ASink(1, wrote=False, exists=False), False),
        (ASink(0, wrote=False), False),
        (ASink(1), False),
        (ASink(), False),
    ],
)
def test_positions_are_missed_only_where_the_target_may_have_rows_of_a_window(sink, expected):
    (found,) = facts_of(ALog(3, 5), [sink], [AnInput()]).sinks
    assert lacks_positions(found.held, found.target.exists) is expected
