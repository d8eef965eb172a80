"""The search for beginning anew. Its promises are:

1. No step deletes a committed row, except the clearing of a requested start-over.
2. No table ever has a number twice, or lacks one below its highest.
3. If all drivers die now, the next run leaves each number in each table exactly once. It may be
   refused only for an unfinished start-over, which is then repeated.
4. A driver ends well, fenced, or with an error that its situation explains.

Jobs that differ in a column's type may need one more run for promise 3; see `_run_next`.

The source only grows, so a full load that replaces a row also brings it back in the same step.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from tests.windowed.search.anew_drivers import (
    DELETE_ROWS,
    TABLE,
    Job,
    TableUnfit,
    run,
    start_over,
)
from tests.windowed.search.drivers import PIPELINE, Setting
from tests.windowed.search.explore import Search
from tests.windowed.search.promises import Alone
from tests.windowed.search.seams import Perform
from tests.windowed.search.tracks import Place
from tests.windowed.search.world import World, cut_power
from windowed.recovery.refusals import LogMismatch, Refused, TargetChanged
from windowed.testing.fakes import ListSink
from windowed_base.messages.errors import Fenced, KitError


@dataclass(frozen=True)
class Actor:
    """A process that `does` something with a job, and may be started `runs` times."""

    name: str
    does: Callable[[Job, str, Perform], None]
    job: Job
    runs: int = 1


def numbers_in(world: World, sink: str) -> list[int]:
    """Return the rows of a sink's table."""
    return [row["number"] for row in ListSink(world.store(sink)).rows]


class AnewSearch(Search):
    """Checks the promises above. The run that follows has the job of the first actor."""

    def __init__(self, actors: Sequence[Actor], **options: bool) -> None:
        super().__init__(Setting(0, {}), actors, **options)
        self.job = actors[0].job
        self._is_requested = any(actor.does is start_over for actor in actors)
        self._checked_steps: set[tuple[int, int]] = set()

    def _program(self, driver, run_id):
        return partial(driver.does, driver.job, run_id)

    def _check(self, state, world):
        problem = next(filter(None, self._problems(state, world)), None)
        if problem is not None:
            self.found.problem = problem
            self.found.steps = list(self._way(state))

    def _problems(self, state: int, world: int) -> Iterator[str | None]:
        places = [self.places[number] for number in self._unpack(state)[1]]
        for place in places:
            if place.ended:
                yield self._check_outcome(place.outcome)
            elif place.action >= 0:
                yield self._check_step(world, place.action)
        if world not in self.checked and self._may_all_die(places):
            yield self._check_world(world)

    def _may_all_die(self, places: list[Place]) -> bool:
        return True

    def _check_outcome(self, error: BaseException | None) -> str | None:
        if error is None or isinstance(error, Fenced) or self._is_unfinished(error):
            return None
        jobs = [actor.job for actor in self.drivers]
        # A run that meets the fence of another run may report a mismatch instead of Fenced.
        # Promise 3 shows that this refusal does not last.
        if isinstance(error, LogMismatch) and sum(actor.does is run for actor in self.drivers) > 1:
            return None
        if isinstance(error, TargetChanged) and len({job.mode for job in jobs}) > 1:
            return None
        # The other driver may have dropped the empty table, or created it with its own type.
        if isinstance(error, TableUnfit) and len(jobs) > 1:
            return None
        return f"a driver ended with {type(error).__name__}: {error}"

    def _is_unfinished(self, error: BaseException) -> bool:
        return self._is_requested and isinstance(error, Refused) and error.values["unfinished"]

    def _check_step(self, world: int, number: int) -> str | None:
        action = self.universe.actions[number]
        if action.verb != "call" or (world, number) in self._checked_steps:
            return None
        self._checked_steps.add((world, number))
        if self._is_requested and action.name == DELETE_ROWS:
            return None
        following, _ = self.universe.step(world, number)
        before = numbers_in(self.universe.worlds[world], action.place)
        after = numbers_in(self.universe.worlds[following], action.place)
        lost = sorted({*before} - {*after})
        return f"the next step, {action}, deletes the committed rows {lost}" if lost else None

    def _check_world(self, number):
        self.checked.add(number)
        self.found.worlds += 1
        world = self.universe.worlds[number]
        for name in self.job.sinks:
            if (numbers := numbers_in(world, name)) != list(range(len(numbers))):
                return f"sink {name} has {numbers}"
        for left in [world, *cut_power(world)] if self.power else [world]:
            if (key := self.universe.world(left)) not in self.cut:
                self.cut.add(key)
                if problem := self._check_next_run(left):
                    return problem if left is world else f"after a power cut: {problem}"
        return None

    def _check_next_run(self, world: World) -> str | None:
        job = self._next_job(world)
        alone = Alone(world)
        try:
            self._run_next(job, alone.perform)
        except KitError as error:
            return f"the next run ended with {type(error).__name__}: {error}"
        for name in job.sinks:
            if (numbers := numbers_in(alone.world, name)) != list(range(job.count)):
                return f"after the next run, sink {name} has {numbers} of {job.count} numbers"
        return None

    def _next_job(self, world: World) -> Job:
        """Add a number. A correction comes too late once the earlier job has committed a row."""
        job = replace(self.job, count=self.job.count + 1, take=self.job.count + 1)
        first = job.sinks[0]
        if not numbers_in(world, first) or job.is_full_load:
            return job
        memory = world.store(first).memory
        return replace(job, mode=memory[PIPELINE, first].identity.mode, column_type=memory[TABLE])

    def _run_next(self, job: Job, perform: Perform) -> None:
        try:
            run(job, "next", perform)
        except TableUnfit:
            # A fenced driver can still create its table. A new log's first run then fails once.
            if len({actor.job.column_type for actor in self.drivers}) == 1:
                raise
            run(job, "last", perform)
        except Refused as refusal:
            if not self._is_unfinished(refusal):
                raise
            start_over(job, "repeated", perform)
            run(job, "last", perform)


class PromptClearingSearch(AnewSearch):
    """Nobody else takes a step between a start-over's previous step and its clearing."""

    def _successors(self, world, places):
        clearing = [at for at, number in enumerate(places) if self._clears(self.places[number])]
        for state in super()._successors(world, places):
            if all(self._unpack(state)[1][at] != places[at] for at in clearing):
                yield state

    def _clears(self, place: Place) -> bool:
        return place.action >= 0 and self.universe.actions[place.action].name == DELETE_ROWS


class SurvivorSearch(AnewSearch):
    """The first actor may pause anywhere, but is never killed."""

    def _may_all_die(self, places):
        return places[0].ended
