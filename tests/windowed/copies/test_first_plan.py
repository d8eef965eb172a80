"""When a start drops a first window that no sink has committed, and when it replays it."""

from dataclasses import replace

import pytest

from tests.windowed.copies.worlds import UNFIT, Words, World
from windowed.testing import Crash
from windowed_base.contracts import InfersColumns, InfersSchema
from windowed_base.messages.errors import KitWarning, warn
from windowed_base.model.values import Part


class Inferring(Words, InfersSchema, InfersColumns):
    """Keeps the schema that it has inferred in its position, and warns of it in a run."""

    inferred = "word string"
    file = "a.csv"
    has_columns = True
    is_broken = False

    def __init__(self, *arguments, **named):
        super().__init__(*arguments, **named)
        self.calls = []

    def open(self, context):
        self.calls.append("open for a run" if context.in_run else "open to look")
        super().open(context)

    def close(self):
        self.calls.append("close")
        super().close()

    def plan(self, after, bounds):
        self.calls.append("plan")
        if self.is_broken:
            raise UNFIT
        if self.calls[-2] == "open to look":
            warn(KitWarning("The columns are guessed."))
        plan = super().plan(after and after["at"], bounds)
        parts = tuple(Part(self.file, part.detail) for part in plan.parts)
        return replace(plan, parts=parts, end={"at": plan.end, "schema": self.inferred})

    def schema_at(self, position):
        return position["schema"]

    def change_schema(self, to, after, held):
        return None

    def knows_columns(self, plan):
        return self.has_columns

    def guesses_type(self, plan, column):
        return False


class Stopping(Inferring):
    """Ends a run once it has decided how to start."""

    def open(self, context):
        super().open(context)
        if context.in_run:
            raise Crash("killed")


COPY = {}
TRANSFORM = {"transform": lambda lines: lines}
OTHER_SCHEMA = {"inferred": "word int"}
OTHER_FILE = {"file": "b.csv"}
NO_SCHEMA = {"inferred": None}

# The job's arguments, the input of its first start, that of its second, and whether that is anew.
CASES = {
    "same plan": (COPY, {}, {}, False),
    "other schema": (COPY, {}, OTHER_SCHEMA, True),
    "other schema for a transform": (TRANSFORM, {}, OTHER_SCHEMA, True),
    "other file": (COPY, NO_SCHEMA, NO_SCHEMA | OTHER_FILE, True),
    "other file for a transform": (TRANSFORM, {}, OTHER_FILE, False),
    "given schema for a transform": (TRANSFORM, NO_SCHEMA, OTHER_SCHEMA, False),
    "recorded outputs": (TRANSFORM | {"deterministic": False}, {}, OTHER_SCHEMA, False),
    "recorded input": (COPY, {}, OTHER_SCHEMA | {"is_recorded": True}, False),
    "plan that leaves a trace": (
        TRANSFORM,
        {},
        OTHER_SCHEMA | {"plans_afresh": False, "is_full": True},
        False,
    ),
    "no columns yet": (COPY, {}, OTHER_SCHEMA | {"has_columns": False}, False),
    "plan that fails": (COPY, {}, OTHER_SCHEMA | {"is_broken": True}, False),
}


def log_first_window(world, more, traits):
    job = replace(world, kind=type("First", (Inferring,), traits)).job(**more)
    with job.open(None) as run:
        run.next()


def begins_anew(world, more, traits):
    headers = world.log.within("headers")
    before = headers.list()
    with pytest.raises(Crash):
        replace(world, kind=type("Second", (Stopping,), traits)).run(**more)
    return headers.list() != before


@pytest.mark.parametrize("case", CASES)
def test_a_first_plan_is_dropped_only_if_it_is_outdated_and_can_be_made_again(case):
    more, first, second, is_anew = CASES[case]
    world = World().add("one")
    log_first_window(world, more, first)
    assert begins_anew(world, more, second) == is_anew


def test_an_empty_first_plan_is_kept():
    world = World()
    log_first_window(world, COPY, NO_SCHEMA)
    assert not begins_anew(world.add("one"), COPY, OTHER_SCHEMA)


def test_the_trial_plan_comes_from_an_input_that_is_opened_only_to_look():
    world = World(Inferring).add("one")
    log_first_window(world, COPY, {})
    job = world.job()
    with job.open(None):
        assert job.inputs["lines"].calls == ["open to look", "plan", "close", "open for a run"]
