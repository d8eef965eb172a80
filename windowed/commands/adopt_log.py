"""`adopt` for a lost log, its folder, its mirror, and the state."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING
from uuid import uuid4

from windowed import lifecycle
from windowed.commands.common import LOG_ROWS, NO_SESSION, Opened, Proposal, impossible
from windowed.facts import ReadOnlyMemory, furthest, hides_positions
from windowed.progress import count_text
from windowed.recovery import command_line
from windowlog import records
from windowlog.contracts import STATE, Checkpoint, InputContext, SinkContext, StateContext
from windowlog.errors import Fenced, LogUnusable
from windowlog.storage.mirror_sides import give_up_mirror, judge_sides, read_side
from windowlog.storage.mirrored import pair_of
from windowlog.wiring import Adoption, Header, Held, InputIdentity

if TYPE_CHECKING:
    from windowed.facts import StateFacts
    from windowed.lifecycle import Parts
    from windowlog.contracts import Storage
    from windowlog.storage.mirror_sides import Side
    from windowlog.values import Json, Seek


# ----------------------------------------------------------------------------
# What becomes of the state where it is lost, or the log is: it begins anew, without a row; or its
# checkpoint is handed on to the log that takes over.

REASON = "adopt --empty-state"
STAYS = (
    "what sinks have stays: a total that is made from now on counts from here, and takes the place"
    " of the one before where the sink writes over it"
)


def adopt_empty_state(look: Opened, words: list[str]) -> Proposal:
    """The state is empty after the window that every sink holds."""
    facts, standing = look.facts, look.standing()
    if facts.state is None:
        raise impossible(words, "the pipeline has no state=")
    if "Z" not in standing:
        if facts.start in facts.state.emptied:
            said = f"the state is empty after window {facts.start} already"
            return Proposal([said], None)
        reason = "a start finds the state, or can make it anew"
        raise impossible(words, reason, "See `show`.")
    if standing.keys() != {"Z"}:
        reason = "a start is refused for another reason too"
        raise impossible(words, reason, "`show` says which; decide that first.")
    window_id = facts.held_min
    if window_id < facts.log.oldest:
        remedy = "Begin a new log: `adopt --log --empty-state`."
        raise impossible(words, f"the plan of window {window_id} is purged", remedy)
    again = command_line(look.parts, "reset", "INPUT", "--to", "beginning")
    lines = [
        f"the state has no row after window {window_id}, and grows anew from there",
        _left(facts.state, window_id),
        STAYS,
        f"to build all anew, in sinks that write over: then, before a run, {again} for each input",
    ]
    return Proposal(lines, partial(_empty, look, facts.state, window_id))


def _empty(look: Opened, state: StateFacts, window_id: int) -> None:
    """Later checkpoints first: as soon as the sinks hold their windows again, they would be taken
    for those of the state that grows anew."""
    newest = max((one.window_id for one in state.checkpoints), default=0)
    if newest > window_id and look.parts.store is not None:
        look.parts.store.let_go(newest + 1)
    note = Adoption(window_id, STATE, InputIdentity(STATE, "empty"), None, REASON)
    look.parts.log.notes.adopt(note)


def _left(state: StateFacts, window_id: int) -> str:
    later = sorted({c.window_id for c in state.checkpoints if c.window_id > window_id})
    if not later:
        return f"what is left in {state.where} stays, and is not used"
    those = f"window{'s' * (len(later) > 1)} {', '.join(map(str, later))}"
    return f"the checkpoints in {state.where} go: those of {those} are of the state before"


def handed_on(
    parts: Parts, held: Mapping[str, Held | None], run_id: str, words: list[str]
) -> Checkpoint | None:
    """The state's checkpoint that belongs to what the sinks hold; None for a pipeline without
    state. Refused where there is none."""
    if parts.store is None:
        return None
    newest = max((h for h in held.values() if h), key=lambda h: h.window_id, default=None)
    if newest is not None:
        parts.store.close()
        parts.store.open(StateContext(None, parts.pipeline, newest.log_id, run_id))
        for one in reversed(parts.store.checkpoints()):
            ours = (one.window_id, one.digest) == (newest.window_id, newest.digest)
            if ours and not one.problem:
                return one
    window = f"window {newest.window_id}" if newest is not None else "any window"
    reason = f"there is no checkpoint of the state after {window}, which the sinks hold"
    remedy = (
        f"Put a copy of {parts.store.describe()} back that has it; or add --empty-state: the state"
        " grows anew from there, and what the sinks have stays."
    )
    raise impossible(words, reason, remedy)


def hand_on(parts: Parts, checkpoint: Checkpoint | None, header: Header) -> None:
    """Before the new log exists: its state does."""
    if checkpoint is not None:
        assert parts.store is not None, "it was found there"
        parts.store.hand_on(checkpoint, header.log_id, header.first - 1, header.digest)


# ----------------------------------------------------------------------------
# To begin a new log behind what the sinks hold, when the old one is lost.
#
#     1  with state, its checkpoint is saved as that of the new log's empty window H+1
#     2  every sink's memory moves to that window, by one compare-and-set
#     3  every sink's memory is read again
#     4  the new log's header is created, with first window H+2
#
# In this order: a driver of the old log that still runs is fenced by its next hold, before the new
# log exists. Interrupted between them, a start is refused as before, and the same command run again
# finishes: it begins yet another log behind what the sinks hold then. H is past every number that a
# sink or the folder has ever seen, so none is used twice.


@dataclass(frozen=True)
class NewLog:
    """What a new log is made of. `positions` are where the sinks stand, `starts` where inputs
    begin."""

    parts: Parts
    run_id: str
    held: Mapping[str, Held | None]
    window_id: int
    positions: Mapping[str, Json]
    starts: Mapping[str, Json]
    costs: tuple[str, ...] = ()
    checkpoint: Checkpoint | None = None

    def begin(self) -> None:
        """Do it. Fenced when another driver moved a sink meanwhile."""
        log, sinks = self.parts.log, self.parts.sinks
        # A state that is handed on is not empty: the header says so, and a start looks for it.
        kept: dict[str, Json] = {STATE: "kept"} if self.checkpoint is not None else {}
        starts = {**self.starts, **kept}
        header = log.renew(self.parts.pipeline, self.run_id, self.window_id + 1, starts)
        # Before a sink moves: interrupted after that, it is looked for where the sinks are.
        hand_on(self.parts, self.checkpoint, header)
        for name, held in self.held.items():
            # A target that is yet to be made has no rows to be missed: without positions.
            stands = (held is not None and held.positions) or sinks[name].target().exists
            after = Held(
                log_id=header.log_id,
                window_id=self.window_id,
                digest=header.digest,
                run_id=self.run_id,
                identity=held.identity if held is not None else sinks[name].identity(),
                positions=self.positions if stands else {},
            )
            sinks[name].adopt(held, after)
        for name, sink in sinks.items():
            found = sink.held()
            if found is None or found.digest != header.digest:
                evidence = f"it has moved sink {name}; if a start is still refused, adopt again"
                raise Fenced(pipeline=self.parts.pipeline, evidence=evidence)
        log.create()


def adopt_log(
    parts: Parts,
    starts: Mapping[str, str],
    losing: list[str],
    words: list[str],
    *,
    empty_state: bool,
) -> Proposal:
    """A new log for the sinks of `parts`. `starts`: input -> where it begins; `losing`: sinks that
    may lack rows which others have."""
    run_id = str(uuid4())
    _check_lost(parts, run_id, words)
    for name, sink in parts.sinks.items():
        sink.open(SinkContext(parts.pipeline, name, "", run_id))
    held = {name: sink.held() for name, sink in parts.sinks.items()}
    positions = _positions(held, losing, words)
    checkpoint = None if empty_state else handed_on(parts, held, run_id, words)
    window_id = _highest(parts, held) + 1
    seeks = _seeks(parts, positions, starts, words)
    new = NewLog(
        parts=parts,
        run_id=run_id,
        held=held,
        window_id=window_id,
        positions=positions,
        starts=_starts(parts, held, seeks, words),
        costs=tuple(line for name, seek in seeks.items() for line in _costs(parts, name, seek)),
        checkpoint=checkpoint,
    )
    return Proposal(_lines(new, starts, losing), new.begin)


def _check_lost(parts: Parts, run_id: str, words: list[str]) -> None:
    try:
        look = Opened(parts, lifecycle.open_and_read(parts, run_id), run_id)
    except LogUnusable:
        return
    if not {*LOG_ROWS, "Z"}.isdisjoint(look.standing()):
        return
    if not look.facts.header.exists and all(sink.held is None for sink in look.facts.sinks):
        raise impossible(words, "there is no log yet, and no sink holds a window", "Run once.")
    raise impossible(words, "the log is whole, and the sinks' own: nothing is lost")


def _positions(
    held: Mapping[str, Held | None], losing: list[str], words: list[str]
) -> Mapping[str, Json]:
    """The inputs' positions after the newest window that a sink holds. Every other sink must have
    the same, or be named."""
    unknown = set(losing) - held.keys()
    if unknown:
        raise impossible(words, f"there is no sink {', '.join(sorted(unknown))}")
    positions, elsewhere = furthest(held)
    unnamed = [name for name in elsewhere if name not in losing]
    if unnamed:
        options = " ".join(f"--accept-loss {name}" for name in unnamed)
        reason = f"sink {', '.join(unnamed)} does not hold the same as the others, and never will"
        raise impossible(words, reason, f"If that is acceptable, add {options}.")
    return positions


def _highest(parts: Parts, held: Mapping[str, Held | None]) -> int:
    """The highest number that a sink or the folder has ever seen."""
    storage = parts.log.storage
    folders = [storage.within(records.WINDOWS), storage.within(records.MARKS)]
    folders += [storage.within(records.INPUTS).within(name) for name in parts.inputs]
    seen = [number for folder in folders for number in records.attempts_by_record(folder.list())]
    seen += [
        first - 1 for first in records.attempts_by_record(storage.within(records.HEADERS).list())
    ]
    return max([0, *seen, *(memory.window_id for memory in held.values() if memory is not None)])


def _starts(
    parts: Parts, held: Mapping[str, Held | None], sought: Mapping[str, Seek], words: list[str]
) -> dict[str, Json]:
    starts: dict[str, Json] = {}
    positions, _ = furthest(held)
    known = positions or any(
        hides_positions(held[n], s.target().exists) for n, s in parts.sinks.items()
    )
    for name, source in parts.inputs.items():
        if name in sought:
            starts[name] = sought[name].end
        elif name in positions and not source.remembers:
            starts[name] = positions[name]
        elif known:
            reason = f"the sinks do not tell where input {name} stands"
            remedy = f"Add --from {name}=beginning, --from {name}=end or --from {name}=POSITION."
            raise impossible(words, reason, remedy)
    return starts


def _seeks(
    parts: Parts, positions: Mapping[str, Json], wanted: Mapping[str, str], words: list[str]
) -> dict[str, Seek]:
    """Where inputs are told to begin, and what that costs."""
    unknown = wanted.keys() - parts.inputs.keys()
    if unknown:
        raise impossible(words, f"there is no input {', '.join(sorted(unknown))}")
    seeks: dict[str, Seek] = {}
    for name, source in parts.inputs.items():
        if name in wanted:
            memory = ReadOnlyMemory(parts.log.memory(name))
            source.open(InputContext(NO_SESSION, name, memory, lambda window_id: iter(())))
            seeks[name] = source.seek(wanted[name], positions.get(name))
    return seeks


def _costs(parts: Parts, name: str, seek: Seek) -> list[str]:
    """What lies before where the input begins. The log that knew which of it was read is lost."""
    if seek.passed_over == 0:
        return []
    count = "what is there" if seek.passed_over is None else count_text(seek.passed_over, "record")
    said = "passed over, not known to what is left of the log: read before, or never"
    lines = [f"input {name}: {count} {said}"]
    if parts.inputs[name].remembers:
        again = command_line(parts, "reset", name, "--to", "PATH@beginning")
        lines.append(f"if a file among it was never read, say afterwards, for each: {again}")
    return lines


def _lines(new: NewLog, wanted: Mapping[str, str], losing: list[str]) -> list[str]:
    parts = new.parts
    lines = [f"a new log begins at window {new.window_id + 1}, in {parts.log.describe()}"]
    for name, held in new.held.items():
        before = "nothing remembered" if held is None else f"window {held.window_id}"
        lines.append(f"sink {name}: {before} becomes window {new.window_id}, of the new log")
        if name in losing:
            lines.append(f"sink {name} never gets what it lacks now and other sinks hold")
    for name in parts.inputs:
        place = f"at its {wanted[name]}" if name in wanted else "where the sinks stand"
        lines.append(f"input {name} goes on {place}")
    if parts.store is not None:
        kept = "empty"
        if new.checkpoint is not None:
            kept = f"what it was after window {new.checkpoint.window_id}, handed on"
            if any(place == "beginning" for place in wanted.values()):
                kept += "; what is read again comes to it once more (--empty-state: it begins anew)"
        lines.append(f"the state after window {new.window_id} is {kept}")
    lines += new.costs
    gone = sorted(new.positions.keys() - parts.inputs.keys())
    return lines + [f"input {name}, which the sinks know, is left out" for name in gone]


# ----------------------------------------------------------------------------
# To say which folder, or which mirror, belongs to a log from now on: `adopt --folder`, `adopt
# --mirror`. The log itself stays as it is.


def adopt_folder(parts: Parts, words: list[str]) -> Proposal:
    """The local folder, which must be empty, takes the place of the one that the mirror names."""
    pair = pair_of(parts.log.storage)
    if pair is None:
        raise impossible(words, "the pipeline's log has no mirror=, so nothing to go on from")
    local, mirror = pair.sides()
    theirs = mirror.pairing
    if theirs is not None and theirs.folder == local.folder:
        return Proposal([f"{local.where} is the log's folder already"], None)
    if theirs is None or theirs.required:
        raise impossible(words, "no folder counted alone: a start needs no leave", "Start the run.")
    if local.header is not None or local.pairing is not None:
        raise impossible(words, f"there is a log in {local.where}", "Move it away first.")
    end = _end(parts.log.storage.mirror)  # type: ignore[attr-defined]
    _know_inputs(parts)
    lines = [
        f"{local.where} becomes the log's folder, in the place of {theirs.place}",
        f"the log goes on from the mirror {mirror.where}, which ends at window {end}",
        "windows that the other folder counted alone, the mirror being away, are lost to the log",
        "a start refuses sinks that hold such windows, and says how to go on behind them",
        "a driver that still runs on the other folder is fenced when it sees the mirror",
    ]
    return Proposal(lines, pair.take_over)


def adopt_mirror(parts: Parts, words: list[str]) -> Proposal:
    """What `mirror=` names gets what the folder has; without it, the log has no mirror any more."""
    pair = pair_of(parts.log.storage)
    if pair is None:
        return _without(parts, words)
    local, mirror = pair.sides()
    if local.header is None:
        raise impossible(words, f"there is no log in {local.where} to fill a mirror from")
    _check_fillable(local, mirror, words)
    near, far = parts.log.storage.local, parts.log.storage.mirror  # type: ignore[attr-defined]
    if local.pairing == mirror.pairing and not _lacking(near, far):
        return Proposal([f"the mirror {mirror.where} has all of it already"], None)
    _know_inputs(parts)
    lines = [
        f"{local.where} has a log that ends at window {_end(near)}",
        f"the mirror {mirror.where} gets what it lacks of it",
    ]
    first = "do it from the folder of the machine that ran last: no other one has all that counted"
    return Proposal(lines, pair.refill, [first])


def _without(parts: Parts, words: list[str]) -> Proposal:
    storage = parts.log.storage
    side = read_side(storage)
    if side.pairing is None:
        raise impossible(words, "the log has no mirror, and the pipeline names none")
    lines = [
        f"the log goes on in {side.where} alone, which ends at window {_end(storage)}",
        f"{side.pairing.local} and {side.pairing.mirror} are a pair no more",
    ]
    return Proposal(lines, lambda: give_up_mirror(storage))


def _check_fillable(local: Side, mirror: Side, words: list[str]) -> None:
    if mirror.pairing is None and local.pairing is None:
        raise impossible(words, "a mirror that is new is filled by a run", "Start the run.")
    theirs = mirror.pairing
    if theirs is None:
        # An empty place, or one that was being filled: not one that another log has.
        judge_sides(replace(local, pairing=None), mirror)
        return
    if local.gave_up(theirs) and local.same_log(mirror):
        return
    ours = local.pairing
    if ours is None or ours.pair != theirs.pair or local.number < theirs.number:
        judge_sides(local, mirror)
        raise impossible(words, "the mirror is ahead of this folder", "Start the run.")


def _know_inputs(parts: Parts) -> None:
    for name in parts.inputs:
        parts.log.memory(name)  # so that its folder is brought level with the others


def _lacking(near: Storage, far: Storage) -> set[str]:
    folders = (records.HEADERS, records.WINDOWS)
    return {n for at in folders for n in {*near.within(at).list()} - {*far.within(at).list()}}


def _end(storage: Storage) -> int:
    return max(records.attempts_by_record(storage.within(records.WINDOWS).list()), default=0)
