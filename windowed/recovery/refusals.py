"""The reasons why a pipeline refuses to start: one class for each.

A class has its message (the docstring), its `condition` and its `remedies`. `recovery.TABLE` sets
the order in which the conditions are checked. Users import the classes from `windowed.errors`.
The tests run every command that a refusal prints, and check the rows that it leads to.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Self

from windowed.copying import takes_only_rejects
from windowed.recovery.facts import (
    STARTS_OVER,
    Facts,
    InputFacts,
    SinkFacts,
    fence_purpose,
    furthest,
    lacks_positions,
)
from windowlog.access.urls import redacted
from windowlog.caller import words
from windowlog.contracts import STATE, Checkpoint
from windowlog.errors import Choice, KitError
from windowlog.sink_place import SinkPlace

if TYPE_CHECKING:
    from windowed.components import Parts

Names = tuple[str, ...]


@dataclass(frozen=True)
class Problem:
    """A pipeline, its facts, and the windows, sinks or inputs that meet a refusal's condition."""

    parts: Parts
    facts: Facts
    names: Names

    @property
    def sinks(self) -> list[SinkFacts]:
        """The affected sinks."""
        return [sink for sink in self.facts.sinks if sink.name in self.names]

    @property
    def locations(self) -> list[SinkPlace]:
        """The locations of the affected sinks."""
        return [sink_location(self.parts, sink.name) for sink in self.sinks]

    @property
    def is_starting_over(self) -> bool:
        """Whether a start-over was interrupted, so that the targets may be partly cleared."""
        return any(fence_purpose(sink.held) == STARTS_OVER for sink in self.facts.sinks)

    def adopt(self, *arguments: str) -> str:
        """Return an `adopt` command line for this pipeline."""
        return command_line(self.parts, "adopt", *arguments)


class Refused(KitError):
    """Pipeline {pipeline!r} cannot start: {reason}. No data was changed."""

    code = "WD0"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """Return the affected windows, sinks or inputs: none if this refusal does not apply."""
        return ()

    @staticmethod
    def details(problem: Problem) -> dict[str, str]:
        """Return the values that only this refusal's message uses."""
        return {}

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Yield the user's choices as (explanation, command). Manual steps have no command."""
        return iter(())

    @classmethod
    def from_problem(cls, problem: Problem) -> Self:
        """Build the error with its message and choices."""
        log = problem.facts.log
        # Every refusal has the same keys in `values`, so that one handler can read them all.
        unused = dict.fromkeys(
            ("log_ends", "others", "arrivals", "changes", "checkpoints", "earlier_place"), ""
        )
        return cls(
            choices=list((_start_over if problem.is_starting_over else cls.remedies)(problem)),
            unfinished=problem.is_starting_over,
            has_rows=any(sink.target.may_have_rows for sink in problem.facts.sinks),
            pipeline=problem.parts.pipeline,
            where=problem.parts.log.describe(),
            windows=names_text("window", problem.names),
            sinks=names_text("sink", problem.names),
            inputs=names_text("input", problem.names),
            oldest=log.oldest,
            newest=log.newest,
            beyond=log.newest + 1,
            positions="; ".join(_position_text(problem.facts, sink) for sink in problem.sinks),
            targets=", ".join(location.target for location in problem.locations),
            memories=" and ".join(location.memory for location in problem.locations),
            **(unused | cls.details(problem)),
        )


# ----------------------------------------------------------------------------
# The log


class LogCorrupted(Refused):
    """Pipeline {pipeline!r} cannot start: the log {where} has a missing or damaged plan for
    {windows} (the log covers windows {oldest} to {newest}). No data was changed."""

    code = "WD1"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """A missing or damaged plan is still needed, or lies beyond the end of the log."""
        log = facts.log
        return tuple(str(w) for w in log.damaged if w >= facts.needed_from or w > log.newest)

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Restore the log or replace it."""
        yield "Restore the log folder from a backup", ""
        yield from _new_log(problem)
        yield from _start_over(problem)


class PositionLost(Refused):
    """Pipeline {pipeline!r} cannot start: window {beyond} is held by {sinks}, but its plan in
    {where} is damaged, so the log cannot tell where the inputs continue. No data was changed."""

    code = "WD2"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """The last plan is torn, and a sink holds its window."""

        def holds_torn(sink: SinkFacts) -> bool:
            torn = facts.header.log_id, facts.log.newest + 1
            return sink.held is not None and (sink.held.log_id, sink.held.window_id) == torn

        return _sinks(facts, holds_torn) if facts.log.torn else ()

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Restore the log or replace it."""
        yield "Restore the log folder from a backup", ""
        yield from _new_log(problem)
        yield from _start_over(problem)


class LogMismatch(Refused):
    """Pipeline {pipeline!r} cannot start: {positions}, but {log_ends}. The log does not match the
    sinks: its path is wrong, it was deleted, or it is an older backup. No data was changed."""

    code = "WD3"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """A sink is ahead of the log, or its ledger has a different log id or digest."""

        def mismatch(sink: SinkFacts) -> bool:
            held = sink.held
            return held is not None and (
                held.window_id > facts.log.newest
                or held.log_id != facts.header.log_id
                or held.digest != facts.digests.get(held.window_id, held.digest)
            )

        return _sinks(facts, mismatch)

    @staticmethod
    def details(problem: Problem) -> dict[str, str]:
        """Say where the log ends."""
        where = problem.parts.log.describe()
        if not problem.facts.header.exists:
            return {"log_ends": f"there is no log in {where}"}
        return {"log_ends": f"the log {where} ends at window {problem.facts.log.newest}"}

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Find the right log, undo a rename, or replace the log."""
        yield (
            f"If the path is wrong, set {words().log} to the log of {problem.parts.pipeline!r}",
            "",
        )
        yield "Restore the newest backup of the log", ""
        for sink in problem.sinks:
            for other in problem.facts.former_sinks(sink):
                if problem.facts.renamed_to(sink, other):
                    why = f"Rename sink {other} back to {sink.name}"
                    yield why, problem.adopt(sink.name, "--renamed-from", other)
        yield from _new_log(problem)
        yield from _start_over(problem)


# ----------------------------------------------------------------------------
# Sinks


class TargetLost(Refused):
    """Pipeline {pipeline!r} cannot start: {positions}, but the target no longer exists:
    {targets}{changes}. No data was changed."""

    code = "WD4"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """A ledger says that rows were written to a target that does not exist."""

        def lost(sink: SinkFacts) -> bool:
            held = sink.held
            if held is None or held.identity.target != sink.identity.target:
                return False  # A different target is TargetChanged.
            # A ledger row without positions was adopted before its target was created.
            return bool(held.positions) and not sink.target.exists

        return _sinks(facts, lost)

    @staticmethod
    def details(problem: Problem) -> dict[str, str]:
        """Name the tables of a template that are gone."""
        routing = (sink for sink in problem.sinks if problem.parts.sinks[sink.name].routes)
        missing = ", ".join(table for sink in routing for table in sink.target.missing)
        return {"changes": missing and f" ({missing})"}

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Restore the target or fill a new one."""
        for location in problem.locations:
            yield f"Restore {location.target} from a backup", ""
        yield from _sink_starts(problem)
        yield from _start_over(problem)


class TargetChanged(Refused):
    """Pipeline {pipeline!r} cannot start: {changes}. Any rows that were already written stay where
    they are. No data was changed."""

    code = "WD5"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """A sink's target or mode differs from the one in its ledger."""
        return _sinks(facts, lambda s: s.held is not None and s.held.identity != s.identity)

    @staticmethod
    def details(problem: Problem) -> dict[str, str]:
        """Name the old and the new configuration."""
        changes = (
            f"sink {sink.name} {'wrote' if sink.held.positions else 'was set up to write'} to"
            f" {sink.held.identity.target} ({sink.held.identity.mode}),"
            f" but is now configured to write to {sink.identity.target} ({sink.identity.mode})"
            for sink in problem.sinks
            if sink.held is not None
        )
        return {"changes": "; ".join(changes)}

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Undo the change or accept it."""
        for name in problem.names:
            yield f"Change the target and mode of sink {name} back", ""
        facts = problem.facts
        for name in problem.names:
            first = facts.held_windows()[name] + 1
            # "oldest" would write earlier windows again, and "now" would skip the unfinished one.
            if facts.oldest_begin < first <= facts.log.newest and not _after_published(
                problem, name
            ):
                yield _continuing(problem, name, first)
        yield from _sink_starts(problem, is_offered=True)


class LedgerLost(Refused):
    """Pipeline {pipeline!r} cannot start: the log {where} says that {sinks} took part in window
    {newest}, but there is no record of that in {memories}. No data was changed."""

    code = "WD6"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """The newest window lists a sink that has no ledger row."""
        listed = facts.log.window.sinks if facts.log.window is not None else ()
        return _sinks(facts, lambda sink: sink.held is None and sink.name in listed)

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Restore the ledger, or state what the target contains (the likelier case first)."""
        newest, oldest = problem.facts.log.newest, problem.facts.oldest_begin
        for ledger in dict.fromkeys(location.memory for location in problem.locations):
            yield f"Restore {ledger} from a backup, move it back, or correct the sink's path", ""
        loss = " (earlier windows are lost to it)" if oldest > problem.facts.header.first else ""
        for sink in problem.sinks:
            if only := _after_published(problem, sink.name):
                yield only
                continue
            target = f"If the target of sink {sink.name}"
            keep = (
                f"{target} has all rows up to window {newest}, continue from there",
                problem.adopt(sink.name, "--from", "now"),
            )
            replay = (
                f"{target} is missing or empty, replay from window {oldest}{loss}",
                problem.adopt(sink.name, "--from", "oldest"),
            )
            yield from (keep, replay) if sink.target.may_have_rows else (replay, keep)


class SinkRenamed(Refused):
    """Pipeline {pipeline!r} cannot start: {arrivals}, but another sink of this pipeline ({others})
    has written to the same target. No data was changed."""

    code = "WD7"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """A sink with a new or long unused name has the target of a sink that was removed."""

        def renamed(sink: SinkFacts) -> bool:
            new = facts.has_windows and sink.held is None and bool(facts.former_sinks(sink))
            return new or facts.superseded(sink)

        return _sinks(facts, renamed)

    @staticmethod
    def details(problem: Problem) -> dict[str, str]:
        """Name the sinks and their predecessors."""
        arrivals = (
            f"sink {sink.name} is new"
            if sink.held is None
            else f"sink {sink.name} was last used in window {sink.held.window_id}"
            for sink in problem.sinks
        )
        others = (name for sink in problem.sinks for name in problem.facts.predecessors(sink))
        return {"arrivals": "; ".join(arrivals), "others": ", ".join(others)}

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Confirm the rename, or treat the sink as new."""
        for sink in problem.sinks:
            for other in problem.facts.predecessors(sink):
                why = f"If sink {other} was renamed to {sink.name}, continue at its position"
                yield why, problem.adopt(sink.name, "--renamed-from", other)
        yield from _sink_starts(problem)


class NewSink(Refused):
    """Pipeline {pipeline!r} cannot start: no first window was chosen for the new {sinks}, and the
    log {where} is already at window {newest}. No data was changed."""

    code = "WD8"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """The log has windows, and a sink has no ledger row."""
        return _sinks(facts, lambda sink: facts.has_windows and sink.held is None)

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Choose the first window."""
        return _sink_starts(problem)


class PlansPurged(Refused):
    """Pipeline {pipeline!r} cannot start: {positions}, but the plans before window {oldest} were
    purged from {where}, so the windows in between cannot be replayed. This usually means that a
    sink was restored from an old backup. No data was changed."""

    code = "WD11"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """A sink lacks a window whose plan was purged."""
        return facts.sinks_behind(facts.log.oldest - 1)

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Restore a newer backup or accept the gap."""
        for location in problem.locations:
            yield f"Restore a newer backup of {location.target} together with {location.memory}", ""
        yield from _sink_starts(problem)


# ----------------------------------------------------------------------------
# Inputs and state


class InputChanged(Refused):
    """Pipeline {pipeline!r} cannot start: {changes}. No data was changed."""

    code = "WD9"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """An input was added, removed or pointed at another location since the newest window."""
        if not facts.has_windows:
            return ()
        recorded, configured = facts.recorded_inputs(), facts.configured_inputs()
        names = sorted(recorded.keys() | configured.keys())
        return tuple(name for name in names if recorded.get(name) != configured.get(name))

    @staticmethod
    def details(problem: Problem) -> dict[str, str]:
        """Describe each change."""
        old, new = (
            {name: f"{identity.kind} {identity.place}" for name, identity in inputs.items()}
            for inputs in (problem.facts.recorded_inputs(), problem.facts.configured_inputs())
        )

        def change(name: str) -> str:
            if name not in old:
                return f"input {name} ({new[name]}) is new"
            if name not in new:
                return f"input {name} ({old[name]}) was removed"
            return f"input {name} read {old[name]}, but is now configured to read {new[name]}"

        recorded = problem.facts.recorded_inputs()
        earlier_places = (recorded[name].place for name in problem.names if name in recorded)
        return {
            "changes": "; ".join(map(change, problem.names)),
            "earlier_place": next(earlier_places, ""),
        }

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Undo the change or accept it. An input with rows to replay must keep its position."""
        recorded, configured = problem.facts.recorded_inputs(), problem.facts.configured_inputs()
        unheld = [name for name in problem.names if name in problem.facts.unheld]
        undo = "Change inputs= back"
        if unheld:
            undo += f" and run the pipeline: rows of {names_text('input', unheld)} must be replayed"
        yield undo, ""
        for name in problem.names:
            if name in configured and name in recorded:
                why = f"If the data of input {name} was only moved, keep its position"
                yield why, problem.adopt(name, "--from", "same")
            if name in unheld:
                continue
            if name in configured:
                yield f"Read all data of input {name}", problem.adopt(name, "--from", "beginning")
                yield f"Read only future data of input {name}", problem.adopt(name, "--from", "end")
            else:
                yield f"Continue without input {name}", problem.adopt(name, "--gone")


class MemoryLost(Refused):
    """Pipeline {pipeline!r} cannot start: the record of what was read from {inputs} is missing,
    damaged or out of date in {where} (plans are kept from window {oldest} on). No data was
    changed."""

    code = "WD10"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """An input's memory is damaged or older than the kept plans, and no reset replaces it."""

        def lost(source: InputFacts) -> bool:
            purged = facts.log.oldest > facts.header.first
            memory = source.memory if source.memory is not None else -1
            reset = facts.resets.get(source.name, -1)
            too_old = purged and max(memory, reset) < facts.log.oldest - 1
            return source.remembers and (too_old or (bool(source.torn) and reset < memory))

        return tuple(source.name for source in facts.inputs if lost(source))

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Rebuild the memory from the plans if possible; otherwise restore it or reset."""
        facts = problem.facts
        for source in (each for each in facts.inputs if each.name in problem.names):
            since = source.intact if source.intact is not None else facts.header.first - 1
            if source.torn and since >= facts.log.oldest - 1:
                records = " and ".join(f"inputs/{source.name}/{name}" for name in source.torn)
                effect = "The next run rebuilds it from the plans; nothing is lost or read twice"
                yield f"Delete {records} from the log folder. {effect}", ""
        yield "Restore the log's inputs/ folder from a backup", ""
        for name in problem.names:
            for to, why in (
                ("beginning", f"Read all data of input {name} again"),
                ("end", f"Skip all data that is now in input {name}"),
            ):
                yield why, command_line(problem.parts, "reset", name, "--to", to)


class StateLost(Refused):
    """Pipeline {pipeline!r} cannot start: its state cannot be restored, because {checkpoints}. It
    cannot be rebuilt either: the plans before window {oldest} were purged from {where}. No data was
    changed."""

    code = "WD22"

    @staticmethod
    def condition(facts: Facts) -> Names:
        """No usable checkpoint, and no empty state, is recent enough for the kept plans."""
        if facts.state is None:
            return ()
        restorable = bool(facts.restarts()) and facts.start >= facts.log.oldest - 1
        return () if restorable else (STATE,)

    @staticmethod
    def details(problem: Problem) -> dict[str, str]:
        """Say why each checkpoint is unusable."""
        facts, state = problem.facts, problem.facts.state
        assert state is not None, "the condition requires a state"

        def why(checkpoint: Checkpoint) -> str:
            if checkpoint.problem:
                return checkpoint.problem
            if checkpoint.window_id > facts.held_min:
                return "is newer than the last window that all sinks hold"
            if checkpoint.window_id < facts.log.oldest - 1:
                return "is older than the kept plans"
            return "does not match that window in the log"

        if not state.checkpoints:
            return {"checkpoints": f"there is no checkpoint of this log in {state.where}"}
        reasons = (f"the checkpoint of window {c.window_id} {why(c)}" for c in state.checkpoints)
        return {"checkpoints": f"no checkpoint in {state.where} can be used ({'; '.join(reasons)})"}

    @staticmethod
    def remedies(problem: Problem) -> Iterator[Choice]:
        """Bring the state back, or continue with an empty one."""
        facts, state = problem.facts, problem.facts.state
        assert state is not None, "the condition requires a state"
        reasons = [checkpoint.problem for checkpoint in state.checkpoints]
        if any("has other columns" in each or "has another key" in each for each in reasons):
            yield "Change schema= and key= of state= back", ""
        yield (
            f"Restore {state.where} from a backup, move it back, or correct the path in state=",
            "",
        )
        why = (
            f"Continue with an empty state after window {facts.held_min}. The sinks keep their"
            " rows, but results of the new state may overwrite them"
        )
        # The decision is stored beside that window's plan. Without the plan it takes a new log.
        if facts.held_min >= facts.log.oldest:
            yield why, problem.adopt("--empty-state")
        else:
            yield from _new_log(problem, "--empty-state", why=f"{why}. Start a new log")
        yield from _start_over(problem)


# ----------------------------------------------------------------------------
# Choices that several refusals offer


def _new_log(
    problem: Problem, *options: str, why: str = "If the log cannot be restored, start a new one"
) -> Iterator[Choice]:
    facts = problem.facts
    positions, differing = furthest({sink.name: sink.held for sink in facts.sinks})
    undecided = [i.name for i in facts.inputs if i.remembers or i.name not in positions]
    written = positions or any(lacks_positions(s.held, s.target.exists) for s in facts.sinks)
    rest = [*(word for name in differing for word in ("--accept-loss", name)), *options]
    if differing:
        why += f" ({names_text('sink', differing)} will never get the rows that only others hold)"
    if not written or not undecided:
        yield why, problem.adopt("--log", *rest)
        return
    inputs = names_text("input", undecided)
    for start, cost in (
        ("end", f"skip all data that is now in {inputs}"),
        ("beginning", f"read all data of {inputs} again"),
    ):
        starts = [word for name in undecided for word in ("--from", f"{name}={start}")]
        yield f"{why} and {cost}", problem.adopt("--log", *starts, *rest)


def _start_over(problem: Problem) -> Iterator[Choice]:
    parts = problem.parts
    if any(source.cannot_repeat() for source in parts.inputs.values()):
        return
    with suppress(KitError):
        if all(sink.clearing(keeps_rows=False) is not None for sink in parts.sinks.values()):
            why = "Delete the rows of every sink, and read all inputs again"
            yield why, command_line(parts, "start-over")


def _sink_starts(problem: Problem, *, is_offered: bool = False) -> Iterator[Choice]:
    """Start each sink at the oldest kept plan, or as late as it may, unless that `is_offered`."""
    oldest, newest = problem.facts.oldest_begin, problem.facts.log.newest
    for name in problem.names:
        if only := _after_published(problem, name):
            yield only
            continue
        replay = f"Replay from window {oldest} into sink {name}, if it has none of those rows yet"
        if oldest > problem.facts.header.first:
            replay += " (earlier windows can no longer be replayed)"
        yield replay, problem.adopt(name, "--from", "oldest")
        if (first := unfinished_for_rejects(problem.parts, problem.facts, name)) is not None:
            why = f"Begin sink {name} with the unfinished window {first}"
            yield why, continue_command(problem.parts, problem.facts, name, first)
            continue
        if (first := unfinished_changes(problem.parts, problem.facts, name)) is not None:
            if first > oldest and not is_offered:
                yield _continuing(problem, name, first)
            continue
        future = f"Write only the windows after window {newest} to sink {name}"
        yield future, problem.adopt(name, "--from", "now")


def _continuing(problem: Problem, name: str, first: int) -> Choice:
    why = f"Continue where sink {name} stopped, with the unfinished window {first}"
    return why, continue_command(problem.parts, problem.facts, name, first)


def unfinished_changes(parts: Parts, facts: Facts, name: str) -> int | None:
    """Return the next window of a sink that applies changes, if it is logged and can be replayed.

    Later changes do not make up for it, so without it the sink would stay wrong.
    """
    sink, held = parts.sinks[name], next(each.held for each in facts.sinks if each.name == name)
    if held is None or not any(map(sink.applies_changes, sink.tables or (None,))):
        return None
    first = held.window_id + 1
    return first if facts.oldest_begin <= first <= facts.log.newest else None


def unfinished_for_rejects(parts: Parts, facts: Facts, name: str) -> int | None:
    """Return the window that a new sink for rejects must not miss, as a run will still read it."""
    is_new = all(sink.held is None for sink in facts.sinks if sink.name == name)
    is_due = is_new and facts.oldest_begin <= facts.held_min + 1 <= facts.log.newest
    return facts.held_min + 1 if is_due and takes_only_rejects(parts, name) else None


def _after_published(problem: Problem, name: str) -> Choice | None:
    """Return the only choice for a sink with published windows that it never writes again."""
    parts, facts = problem.parts, problem.facts
    free = parts.sinks[name].free_from()
    if free <= facts.oldest_begin:
        return None
    target = sink_location(parts, name).target
    if free > facts.log.newest + 1:
        why = (
            f"{target} has windows up to {free - 1}, but the log ends at window {facts.log.newest}"
        )
        return f"Give sink {name} another location, or move the existing data away: {why}", ""
    why = f"Continue sink {name} after window {free - 1}, the newest one in {target}"
    return why, continue_command(parts, facts, name, free)


# ----------------------------------------------------------------------------
# Helpers


def command_line(parts: Parts, verb: str, *arguments: str) -> str:
    """Return a command line for this pipeline, quoted for a shell."""
    return shlex.join(["python", "-m", "windowed", verb, redacted(parts.locator), *arguments])


def continue_command(parts: Parts, facts: Facts, name: str, window_id: int) -> str:
    """Return the command that makes `window_id` the next window of sink `name`."""
    start = "now" if window_id == facts.log.newest + 1 else str(window_id)
    return command_line(parts, "adopt", name, "--from", start)


def sink_location(parts: Parts, name: str) -> SinkPlace:
    """Return the readable location of a sink's target and ledger, with a default."""
    sink = parts.sinks[name]
    return sink.place() or SinkPlace(sink.identity().target, f"the ledger of sink {name}")


def names_text(noun: str, names: Sequence[str]) -> str:
    """Return `sink a` or `sinks a, b`."""
    return f"{noun}{'s' if len(names) > 1 else ''} {', '.join(names)}"


def _position_text(facts: Facts, sink: SinkFacts) -> str:
    if sink.held is None:
        return f"sink {sink.name} holds no window"
    if fence_purpose(sink.held) == STARTS_OVER:
        return f"starting over is unfinished in sink {sink.name}"
    logged = facts.digests.get(sink.held.window_id)
    text = f"sink {sink.name} holds window {sink.held.window_id}"
    if sink.held.log_id != facts.header.log_id:
        this = f" (this log is {facts.header.log_id})" if facts.header.exists else ""
        return f"{text} of log {sink.held.log_id}{this}"
    if logged is not None and logged != sink.held.digest:
        return f"{text} with different contents (digest {sink.held.digest[:12]}, not {logged[:12]})"
    return text


def _sinks(facts: Facts, test: Callable[[SinkFacts], bool]) -> Names:
    return tuple(sink.name for sink in facts.sinks if test(sink))
