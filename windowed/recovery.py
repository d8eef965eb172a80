"""Recovery as data: two tables and `decide(facts)`, pure; and the message of each refusal."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from windowed import errors
from windowed.errors import Refused
from windowed.facts import Facts, InputFacts, SinkFacts, furthest, hides_positions
from windowlog.contracts import STATE
from windowlog.sink_place import SinkPlace

if TYPE_CHECKING:
    from windowed.lifecycle import Parts
    from windowlog.contracts import Checkpoint
    from windowlog.errors import Choice


# ----------------------------------------------------------------------------
# Recovery as data: two tables and `decide(facts)`, pure. docs/recovery.md shows them as a person
# reads them.
#
# L = newest intact plan, F = oldest kept plan, H(s) = window that sink s holds, Hmin and Hmax over
# the sinks. start = Hmin, or with state the window of its newest checkpoint up to Hmin that can be
# used.
#
#     A  a plan that is needed is missing or damaged, or anything beyond L+1 is   LogCorrupted
#     B  a sink holds L+1 and plan L+1 is torn                                    PositionLost
#     C  a sink is ahead of the log, or has another log id or digest              LogMismatch
#     T  a sink holds windows and its target is gone                              TargetLost
#     U  a sink's target or mode differs from its ledger's                        TargetChanged
#     V  the newest window lists a sink, and its ledger has no row                LedgerLost
#     S  a sink without a row (or with one long left behind), whose target a
#        sink that is gone has filled                                             SinkRenamed
#     W  a sink that is not in the newest window and has no row                   NewSink
#     X  an input is new, gone or points elsewhere, and nothing adopted it        InputChanged
#     Y  an input's memory is gone, damaged, or older than the purged plans       MemoryLost
#     D  plan Hmin+1 is purged                                                    PlansPurged
#     Z  no checkpoint of the state reaches up to the oldest plan                 StateLost
#     E  start < L                                                                replay start+1 … L
#     F  start = L                                                                plan L+1
#
# The first row whose question is answered yes decides. The log comes first, because the wiring is
# compared with its newest window; the last row always says yes.

# A row's question: the names it concerns (windows, sinks or inputs), empty for "no".
Question = Callable[[Facts], tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Row:
    """One line of the table. `refusal` None: the run may go on."""

    letter: str
    question: Question
    refusal: type[errors.Refused] | None


@dataclass(frozen=True, slots=True)
class Decision:
    """What to do: the row that decided, whom it concerns, and the windows to replay (empty: plan
    the next one)."""

    row: Row
    concerned: tuple[str, ...]
    replay: range

    @property
    def refused(self) -> bool:
        """True when this run must not go on."""
        return self.row.refusal is not None


def decide(facts: Facts) -> Decision:
    """The answer of the first row that says yes."""
    for row in TABLE:
        concerned = row.question(facts)
        if concerned:
            return Decision(row, concerned, range(facts.start + 1, facts.log.newest + 1))
    raise AssertionError("the last row always says yes")


def _corrupted(facts: Facts) -> tuple[str, ...]:
    """A: windows that are needed and missing or damaged."""
    log = facts.log
    return tuple(str(w) for w in log.damaged if w >= facts.needed_from or w > log.newest)


def _position_lost(facts: Facts) -> tuple[str, ...]:
    """B: sinks that hold the window whose plan is torn: where it ended cannot be known."""
    return _sinks(
        facts,
        lambda s: facts.log.torn and _ours(facts, s) and _holds(facts, s) == facts.log.newest + 1,
    )


def _mismatched(facts: Facts) -> tuple[str, ...]:
    """C: sinks that do not belong to this log, or to this state of it."""

    def mismatch(sink: SinkFacts) -> bool:
        if sink.held is None:
            return False
        known = facts.digests.get(sink.held.window_id, sink.held.digest)
        ahead = sink.held.window_id > facts.log.newest
        return ahead or not _ours(facts, sink) or sink.held.digest != known

    return _sinks(facts, mismatch)


def _target_lost(facts: Facts) -> tuple[str, ...]:
    """T: sinks whose ledger says that they hold rows which are no longer there."""

    def lost(sink: SinkFacts) -> bool:
        held = sink.held
        if held is None or held.identity.target != sink.identity.target:
            return False  # what stands at another target says nothing about this one: U
        # A ledger row without positions was adopted for a target that is yet to be made.
        return bool(held.positions) and not sink.target.exists

    return _sinks(facts, lost)


def _target_changed(facts: Facts) -> tuple[str, ...]:
    """U: sinks that held windows somewhere else, or in another way."""
    return _sinks(facts, lambda s: s.held is not None and s.held.identity != s.identity)


def _ledger_lost(facts: Facts) -> tuple[str, ...]:
    """V: sinks that the newest window lists, and whose ledger does not know them."""
    return _sinks(facts, lambda s: s.held is None and _listed(facts, s))


def _renamed(facts: Facts) -> tuple[str, ...]:
    """S: sinks that are new, or have a name again that was given up long ago, on a target that a
    sink of this log has filled which is gone."""

    def renamed(sink: SinkFacts) -> bool:
        new = _started(facts) and sink.held is None and bool(facts.gone_at(sink))
        return new or facts.overtaken(sink)

    return _sinks(facts, renamed)


def _new_sink(facts: Facts) -> tuple[str, ...]:
    """W: sinks that join a log which has windows: where they begin is for a person to say."""
    return _sinks(facts, lambda s: _started(facts) and s.held is None)


def _input_changed(facts: Facts) -> tuple[str, ...]:
    """X: inputs whose place in the newest window is not what the pipeline says."""
    if not _started(facts):
        return ()
    recorded = facts.recorded_inputs()
    configured = {i.name: i.identity for i in facts.inputs}
    return tuple(
        name
        for name in sorted(recorded.keys() | configured.keys())
        if recorded.get(name) != configured.get(name)
    )


def _memory_lost(facts: Facts) -> tuple[str, ...]:
    """Y: inputs that remember, and whose memory is damaged or does not reach up to the oldest plan;
    unless a reset that stands beside a plan has taken its place."""

    def lost(source: InputFacts) -> bool:
        purged = facts.log.oldest > facts.header.first
        memory = source.memory if source.memory is not None else -1
        reset = facts.resets.get(source.name, -1)
        too_old = purged and max(memory, reset) < facts.log.oldest - 1
        return source.remembers and (too_old or (bool(source.torn) and reset < memory))

    return tuple(i.name for i in facts.inputs if lost(i))


def _purged(facts: Facts) -> tuple[str, ...]:
    """D: sinks that lack a window whose plan is gone."""
    return _sinks(facts, lambda s: _holds(facts, s) < facts.log.oldest - 1)


def _state_lost(facts: Facts) -> tuple[str, ...]:
    """Z: the state, if it is known after no window from which on all plans are kept."""
    if facts.state is None:
        return ()
    known = bool(facts.restarts()) and facts.start >= facts.log.oldest - 1
    return () if known else (STATE,)


def _behind(facts: Facts) -> tuple[str, ...]:
    """E: sinks that lack windows which the log has, and the state, if it is not known after the
    newest."""
    lacking = _sinks(facts, lambda s: _holds(facts, s) < facts.log.newest)
    return (*lacking, *((STATE,) if facts.state and facts.start < facts.log.newest else ()))


def _level(facts: Facts) -> tuple[str, ...]:
    """F: always."""
    return (str(facts.log.newest),)


TABLE = (
    Row("A", _corrupted, errors.LogCorrupted),
    Row("B", _position_lost, errors.PositionLost),
    Row("C", _mismatched, errors.LogMismatch),
    Row("T", _target_lost, errors.TargetLost),
    Row("U", _target_changed, errors.TargetChanged),
    Row("V", _ledger_lost, errors.LedgerLost),
    Row("S", _renamed, errors.SinkRenamed),
    Row("W", _new_sink, errors.NewSink),
    Row("X", _input_changed, errors.InputChanged),
    Row("Y", _memory_lost, errors.MemoryLost),
    Row("D", _purged, errors.PlansPurged),
    Row("Z", _state_lost, errors.StateLost),
    Row("E", _behind, None),
    Row("F", _level, None),
)


def _sinks(facts: Facts, question: Callable[[SinkFacts], bool]) -> tuple[str, ...]:
    return tuple(sink.name for sink in facts.sinks if question(sink))


def _started(facts: Facts) -> bool:
    return facts.log.newest >= facts.header.first


def _ours(facts: Facts, sink: SinkFacts) -> bool:
    return sink.held is not None and sink.held.log_id == facts.header.log_id


def _holds(facts: Facts, sink: SinkFacts) -> int:
    return sink.held.window_id if sink.held is not None else facts.header.first - 1


def _listed(facts: Facts, sink: SinkFacts) -> bool:
    return facts.log.window is not None and sink.name in facts.log.window.sinks


# ----------------------------------------------------------------------------
# What sinks tell a person of themselves, and what is said of those that tell nothing.


def place_of(parts: Parts, name: str) -> SinkPlace:
    """Where target and memory of sink `name` are."""
    sink = parts.sinks[name]
    tells = getattr(sink, "place", None)
    if tells is not None:
        place: SinkPlace = tells()
        return place
    return SinkPlace(sink.identity().target, f"the memory of sink {name}")


def free_from(parts: Parts, name: str) -> int:
    """The first window that an open sink may go on with; 0 if it takes any."""
    asks = getattr(parts.sinks[name], "free_from", None)
    return int(asks()) if asks is not None else 0


# ----------------------------------------------------------------------------
# What a refusal says of the facts, in words. Pure.


def position_text(facts: Facts, sink: SinkFacts) -> str:
    """Where a sink stands, and what is odd about it."""
    if sink.held is None:
        return f"sink {sink.name} remembers no window"
    known = facts.digests.get(sink.held.window_id)
    text = f"sink {sink.name} holds window {sink.held.window_id}"
    if sink.held.log_id != facts.header.log_id:
        this = f" (this log is {facts.header.log_id})" if facts.header.exists else ""
        return f"{text} of log {sink.held.log_id}{this}"
    if known is not None and known != sink.held.digest:
        return f"{text} with other contents (digest {sink.held.digest[:12]}, not {known[:12]})"
    return text


def names_text(what: str, names: Sequence[str]) -> str:
    """`sink a`, `sinks a, b`."""
    return f"{what}{'s' if len(names) > 1 else ''} {', '.join(names)}"


def log_end_text(parts: Parts, facts: Facts) -> str:
    """Where the log ends."""
    where = parts.log.describe()
    if not facts.header.exists:
        return f"there is no log in {where}"
    return f"the log {where} ends at window {facts.log.newest}"


def arrival_text(sink: SinkFacts) -> str:
    """How a sink came to be here."""
    if sink.held is None:
        return f"sink {sink.name} is new"
    return f"sink {sink.name} is back (it left at window {sink.held.window_id})"


def changes_text(facts: Facts, decision: Decision) -> list[str]:
    """What differs between what is recorded and what the pipeline says."""
    changes = []
    for sink in facts.sinks:
        if decision.row.letter == "U" and sink.name in decision.concerned and sink.held:
            old, new = sink.held.identity, sink.identity
            changes.append(
                f"sink {sink.name} wrote to {old.target} ({old.mode}), and is now to write"
                f" to {new.target} ({new.mode})"
            )
    if decision.row.letter == "X":
        recorded = facts.recorded_inputs()
        configured = {source.name: source.identity for source in facts.inputs}
        for name in decision.concerned:
            old_place, new_place = recorded.get(name), configured.get(name)
            if old_place is None and new_place is not None:
                changes.append(f"input {name} ({new_place.kind} {new_place.place}) is new")
            elif new_place is None and old_place is not None:
                changes.append(f"input {name} ({old_place.kind} {old_place.place}) is gone")
            elif old_place is not None and new_place is not None:
                changes.append(
                    f"input {name} read {old_place.kind} {old_place.place}, and is now to read"
                    f" {new_place.kind} {new_place.place}"
                )
    return changes


def checkpoints_text(facts: Facts) -> str:
    """Which checkpoints there are of the state, and why none of them can be used."""
    if facts.state is None:
        return ""
    if not facts.state.checkpoints:
        return f"there is no checkpoint of this log in {facts.state.where}"
    texts = [f"{_of_window(one.window_id)} {_why(facts, one)}" for one in facts.state.checkpoints]
    return f"no checkpoint in {facts.state.where} can be used ({'; '.join(texts)})"


def _of_window(window_id: int) -> str:
    """Which checkpoint it is."""
    return f"that of window {window_id}"


def _why(facts: Facts, one: Checkpoint) -> str:
    if one.problem:
        return one.problem
    if one.window_id > facts.held_min:
        return "is newer than what every sink holds"
    if one.window_id < facts.log.oldest - 1:
        return "is older than the plans that are kept"
    return "is of another window of that number than the log has"


# ----------------------------------------------------------------------------
# From a decision to an error that a person can act on: what is wrong, with values, and one command
# for each choice.
#
# No I/O but what sinks are asked about their targets (`told`). Every command printed here is run by
# a test, from the refusal to a pipeline that goes on.


def refusal_error(parts: Parts, facts: Facts, decision: Decision) -> Refused:
    """The error for a decision that refuses."""
    kind = decision.row.refusal
    assert kind is not None, "only a refusal is refused"
    concerned = [sink for sink in facts.sinks if sink.name in decision.concerned]
    choices = CHOICES[decision.row.letter](parts, facts, decision)
    return kind(
        choices=choices,
        pipeline=parts.pipeline,
        where=parts.log.describe(),
        windows=names_text("window", decision.concerned),
        sinks=names_text("sink", decision.concerned),
        inputs=names_text("input", decision.concerned),
        log_ends=log_end_text(parts, facts),
        oldest=facts.log.oldest,
        newest=facts.log.newest,
        beyond=facts.log.newest + 1,
        positions="; ".join(position_text(facts, sink) for sink in concerned),
        targets=", ".join(place_of(parts, sink.name).target for sink in concerned),
        memories=" and ".join(place_of(parts, sink.name).memory for sink in concerned),
        others=", ".join(name for sink in concerned for name in facts.heirs(sink)),
        arrivals="; ".join(map(arrival_text, concerned)),
        changes="; ".join(changes_text(facts, decision)),
        checkpoints=checkpoints_text(facts),
    )


def command_line(parts: Parts, verb: str, *words: str) -> str:
    """A command line for this pipeline, quoted for a shell."""
    return shlex.join(["python", "-m", "windowed", verb, parts.locator, *words])


LOST_FOR_GOOD = "this log is lost for good: begin a new one behind what the sinks hold"


def _new_log(parts: Parts, facts: Facts, *more: str, why: str = LOST_FOR_GOOD) -> list[Choice]:
    positions, elsewhere = furthest({sink.name: sink.held for sink in facts.sinks})
    unsaid = [s.name for s in facts.inputs if s.remembers or s.name not in positions]
    known = positions or any(hides_positions(sink.held, sink.target.exists) for sink in facts.sinks)
    accept = [*(word for name in elsewhere for word in ("--accept-loss", name)), *more]
    if elsewhere:
        why += f" ({', '.join(elsewhere)} will lack for ever what others hold)"
    if not known or not unsaid:
        return [(why, command_line(parts, "adopt", "--log", *accept))]
    names = ", ".join(unsaid)
    costs = {"end": f"pass over what is now in {names}", "beginning": f"read all again of {names}"}
    choices = []
    for place, cost in costs.items():
        starts = [word for name in unsaid for word in ("--from", f"{name}={place}")]
        choices.append((f"{why}; {cost}", command_line(parts, "adopt", "--log", *starts, *accept)))
    return choices


def _log_corrupted(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
    return [("restore the folder from a backup", ""), *_new_log(parts, facts)]


def _log_mismatch(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
    right = f"this is the wrong folder: give pipeline {parts.pipeline!r} its own log"
    choices = [(right, ""), ("restore the newest backup of the log", "")]
    for sink in (sink for sink in facts.sinks if sink.name in decision.concerned):
        choices += [
            (
                f"{sink.name} was renamed to {other}, and is to have its name back",
                command_line(parts, "adopt", sink.name, "--renamed-from", other),
            )
            for other in facts.gone_at(sink)
            if facts.renamed_to(sink, other)
        ]
    return [*choices, *_new_log(parts, facts)]


def _again(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
    """Start these sinks at the oldest kept plan, or after the newest one."""
    choices: list[Choice] = []
    for name in decision.concerned:
        oldest, newest = facts.oldest_begin, facts.log.newest
        whole = f"{name} is to hold everything from window {oldest} on, and holds none of it yet"
        if oldest > facts.header.first:
            whole += f"; the windows before {oldest} are gone"
        choices += _behind_readers(parts, facts, name) or [
            (whole, command_line(parts, "adopt", name, "--from", "oldest")),
            (
                f"{name} is to go on after window {newest}",
                command_line(parts, "adopt", name, "--from", "now"),
            ),
        ]
    return choices


def _behind_readers(parts: Parts, facts: Facts, name: str) -> list[Choice]:
    """What is left where readers have windows already that are never written again; nothing if any
    window may be."""
    free, oldest, after = free_from(parts, name), facts.oldest_begin, facts.log.newest + 1
    if free <= oldest:
        return []
    target = place_of(parts, name).target
    if free > after:
        why = f"{target} has windows up to {free - 1}, and the log ends at window {after - 1}"
        return [(f"{why}: name another place for {name}, or move away what is there", "")]
    why = f"{name} is to go on after window {free - 1}, the newest that is in {target}"
    return [(why, go_on_command(parts, facts, name, free))]


def go_on_command(parts: Parts, facts: Facts, name: str, window_id: int) -> str:
    """The command that lets sink `name` go on with a window, up to the one after the log's end."""
    word = "now" if window_id == facts.log.newest + 1 else str(window_id)
    return command_line(parts, "adopt", name, "--from", word)


def _outside_first(
    outside: Callable[[SinkPlace], str],
) -> Callable[[Parts, Facts, Decision], list[Choice]]:
    def choices(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
        texts = [outside(place_of(parts, name)) for name in decision.concerned]
        return [*((text, "") for text in texts), *_again(parts, facts, decision)]

    return choices


def _ledger_lost_choices(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
    concerned = [sink for sink in facts.sinks if sink.name in decision.concerned]
    memories = [place_of(parts, sink.name).memory for sink in concerned]
    back = "put back, moved or from a backup,"
    choices: list[Choice] = [(f"{back} {memory}", "") for memory in dict.fromkeys(memories)]
    for sink in concerned:
        if behind := _behind_readers(parts, facts, sink.name):
            choices += behind
            continue
        now = (
            f"the target of {sink.name} holds everything up to window {facts.log.newest}",
            command_line(parts, "adopt", sink.name, "--from", "now"),
        )
        oldest = (
            f"the target of {sink.name} is gone or empty: replay from window {facts.oldest_begin}",
            command_line(parts, "adopt", sink.name, "--from", "oldest"),
        )
        choices += [now, oldest] if sink.target.exists else [oldest, now]
    return choices


def _renamed_choices(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
    renames = [
        (
            f"{sink.name} goes on where {other} stands",
            command_line(parts, "adopt", sink.name, "--renamed-from", other),
        )
        for sink in facts.sinks
        if sink.name in decision.concerned
        for other in facts.heirs(sink)
    ]
    return [*renames, *_again(parts, facts, decision)]


def _input_changed_choices(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
    recorded = facts.recorded_inputs()
    configured = {source.name for source in facts.inputs}
    back = "put the inputs back as they were"
    unheld = [name for name in decision.concerned if name in facts.unheld]
    if unheld:
        back += f", and run: windows are to be replayed with rows of {', '.join(unheld)}"
    choices: list[Choice] = [(back, "")]
    for name in decision.concerned:
        if name not in configured:
            if name not in unheld:
                choices.append(
                    (f"go on without {name}", command_line(parts, "adopt", name, "--gone"))
                )
            continue
        if name in recorded:
            why = f"{name} is the same data in another place: keep its position"
            choices.append((why, command_line(parts, "adopt", name, "--from", "same")))
        if name not in unheld:
            choices += _starts(parts, name)
    return choices


def _starts(parts: Parts, name: str) -> list[Choice]:
    whys = {"beginning": "read all of", "end": "read only what is yet to come in"}
    return [
        (f"{why} {name}", command_line(parts, "adopt", name, "--from", to))
        for to, why in whys.items()
    ]


def _memory_lost_choices(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
    choices: list[Choice] = [("restore the folder inputs/ of the log from a backup", "")]
    for source in (each for each in facts.inputs if each.name in decision.concerned):
        name, since = source.name, facts.header.first - 1
        if source.intact is not None:
            since = source.intact
        if source.torn and since >= facts.log.oldest - 1:
            records = " and ".join(f"inputs/{name}/{record}" for record in source.torn)
            why = "the plans since are all kept, and make it anew; nothing is read twice or lost"
            choices.insert(0, (f"remove {records} of the log: {why}", ""))
        for to, why in (("beginning", "read all again of"), ("end", "pass over what is now in")):
            choices.append((f"{why} {name}", command_line(parts, "reset", name, "--to", to)))
    return choices


def _state_lost_choices(parts: Parts, facts: Facts, decision: Decision) -> list[Choice]:
    assert facts.state is not None, "it is lost"
    where, problems = facts.state.where, [one.problem for one in facts.state.checkpoints]
    back = [(f"put {where} back, moved or from a backup, or correct the path in state=", "")]
    if any("has other columns" in each or "has another key" in each for each in problems):
        back.insert(0, ("put schema= and key= of state= back as they were", ""))
    why = (
        f"the state is to be empty after window {facts.held_min}, and to grow anew from there: what"
        " sinks have stays, and rows that are made from the new state take its place"
    )
    if facts.held_min >= facts.log.oldest:
        return [*back, (why, command_line(parts, "adopt", "--empty-state"))]
    # That would be noted beside its plan.
    return [*back, *_new_log(parts, facts, "--empty-state", why=f"{why}, in a new log")]


CHOICES: dict[str, Callable[[Parts, Facts, Decision], list[Choice]]] = {
    "A": _log_corrupted,
    "B": _log_corrupted,
    "C": _log_mismatch,
    "T": _outside_first(lambda place: f"restore {place.target} from a backup"),
    "U": _outside_first(lambda place: "put the target and mode back as they were"),
    "V": _ledger_lost_choices,
    "S": _renamed_choices,
    "W": _again,
    "X": _input_changed_choices,
    "Y": _memory_lost_choices,
    "D": _outside_first(
        lambda place: f"restore a newer backup of {place.target}, and of {place.memory} with it"
    ),
    "Z": _state_lost_choices,
}
