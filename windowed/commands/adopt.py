"""`adopt`: to say on purpose that a sink, an input or a log belongs to this pipeline."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from windowed.commands.adopt_log import adopt_empty_state, adopt_folder, adopt_log, adopt_mirror
from windowed.commands.common import (
    LOG_ROWS,
    MAY_STAND,
    Opened,
    Proposal,
    carry_out,
    cost_text,
    exclusive_parts,
    impossible,
    open_input,
    opened_pipeline,
    record_move,
    seek_position,
    windows_text,
    words_of,
)
from windowed.facts import retired_digest
from windowed.recovery import free_from, go_on_command, place_of
from windowlog.contracts import SinkContext
from windowlog.errors import RecordNotFound
from windowlog.wiring import Held

if TYPE_CHECKING:
    from windowed.facts import SinkFacts
    from windowlog.window import Window
    from windowlog.wiring import InputIdentity


# ----------------------------------------------------------------------------
# To say from which window on a sink belongs to this log. One compare-and-set of its memory: a
# driver that moves the sink meanwhile makes it fail, or is fenced by it.

# The rows that are answered by saying from where on.
SINK_ROWS = "TUVSWD"


def adopt_sink(look: Opened, name: str, where: str, words: list[str]) -> Proposal:
    """Sink `name` holds everything before window `where` (now, oldest or a number), and goes on
    with it."""
    sink = next(sink for sink in look.facts.sinks if sink.name == name)
    first = _first_window(look, where, words)
    after = _held_before(look, sink, first)
    if sink.held is not None and replace(sink.held, run_id=look.run_id) == after:
        return Proposal([f"sink {name} goes on with window {first} already"], None)
    _check_asked(look, name, words)
    _check_free(look, name, first, words)
    for window_id in range(first, look.facts.log.newest + 1):
        _check_inputs(look, look.window(window_id), words)
    lines = [f"sink {name}: {held_position_text(sink.held)} becomes {held_position_text(after)}"]
    lines += _consequences(look, sink, first)
    return Proposal(lines, lambda: look.parts.sinks[name].adopt(sink.held, after))


def _check_asked(look: Opened, name: str, words: list[str]) -> None:
    standing = look.standing()
    if not LOG_ROWS.isdisjoint(standing):
        remedy = "Restore it, or begin a new one with `adopt --log`."
        raise impossible(words, "the log is not whole, or not this sink's", remedy)
    if not any(name in standing.get(row, ()) for row in SINK_ROWS):
        reason = f"a start does not refuse sink {name}, and moving it would lose or double records"
        raise impossible(words, reason)


def _check_free(look: Opened, name: str, first: int, words: list[str]) -> None:
    """What readers have already is not written again."""
    free, newest = free_from(look.parts, name), look.facts.log.newest
    if first >= free:
        return
    target = place_of(look.parts, name).target
    remedy = "Name another place for the sink, or move away what is there."
    if free <= newest + 1:
        on = go_on_command(look.parts, look.facts, name, free)
        remedy = f"Let the sink go on after them (`{on}`), or move away what is to come again."
    raise impossible(words, f"windows up to {free - 1} are in {target}", remedy)


def _first_window(look: Opened, where: str, words: list[str]) -> int:
    oldest, after = look.facts.oldest_begin, look.facts.log.newest + 1
    named = {"now": after, "oldest": oldest}
    first = named.get(where, int(where) if where.isdecimal() else -1)
    if not oldest <= first <= after:
        allowed = f"now, oldest, or a window from {oldest} to {after}"
        if look.facts.log.oldest <= first < oldest:
            allowed += ": before those the state is not known any more"
        raise impossible(words, f"a sink cannot go on with window {where!r}", f"Say {allowed}.")
    return first


def _held_before(look: Opened, sink: SinkFacts, first: int) -> Held:
    """The memory of a sink whose next window is `first`. Without positions while its target is yet
    to be made: a target that has them and is gone is refused."""
    header, before = look.facts.header, first - 1
    window = look.window(before) if before >= look.facts.log.oldest else None
    known = window if window is not None and sink.target.exists else None
    return Held(
        log_id=header.log_id,
        window_id=before,
        digest=digest_of(look, before),
        run_id=look.run_id,
        identity=sink.identity,
        positions=known.positions if known else {},
        skips=len(known.skips) if known else 0,
    )


def digest_of(look: Opened, window_id: int) -> str:
    """The digest of a window that is kept, or is the one before the oldest."""
    if window_id < look.facts.header.first:
        return look.facts.header.digest
    if window_id >= look.facts.log.oldest:
        return look.window(window_id).digest
    return look.window(window_id + 1).previous


def held_position_text(held: Held | None) -> str:
    """Where a sink stands, in words."""
    if held is None:
        return "nothing remembered"
    return f"window {held.window_id} ({held.identity.target}, {held.identity.mode})"


def _consequences(look: Opened, sink: SinkFacts, first: int) -> Iterator[str]:
    log, held = look.facts.log, sink.held
    if held is not None and first > held.window_id + 1:
        yield f"never written to it: {windows_text(held.window_id + 1, first - 1)}"
    if first <= log.newest:
        again = ": what it has of them already will be there twice"
        twice = again if _may_have(sink, first) else ""
        yield f"the next run writes {windows_text(first, log.newest)} to it{twice}"
    if not sink.target.exists and first > look.facts.header.first:
        yield f"its target is not there: what was in the windows before {first} is not in it"


def _may_have(sink: SinkFacts, first: int) -> bool:
    """May the target have rows of window `first` and later? Not if its ledger row ends before."""
    held = sink.held
    behind = held is not None and held.window_id < first and held.identity == sink.identity
    return sink.target.exists and not behind


def _check_inputs(look: Opened, window: Window, words: list[str]) -> None:
    gone = sorted(n for n, p in window.plans.items() if p.parts and n not in look.parts.inputs)
    if gone:
        reason = f"window {window.id} has rows of input {', '.join(gone)}, which is gone"
        raise impossible(words, reason, "Put it back until the sink has caught up.")


# ----------------------------------------------------------------------------
# A sink under a new name goes on where the old one stands.


def rename_sink(look: Opened, name: str, old: str, words: list[str]) -> Proposal:
    """Sink `name` goes on where `old` stands. The old memory is moved out of the way first: a
    driver that still runs under the old name is fenced, and cannot write to the same target."""
    sink = next(sink for sink in look.facts.sinks if sink.name == name)
    if old in look.parts.sinks:
        raise impossible(words, f"sink {old} is still in the pipeline: both would write")
    found = _held_as(look, name, old) if old in sink.target.other_sinks else None
    if found is None:
        raise impossible(words, f"no sink {old} of this log has filled {sink.identity.target}")
    digest = _digest_of(look, found, words)
    moved = replace(found, digest=retired_digest(digest, name))
    if found.digest not in (digest, moved.digest):
        raise impossible(words, f"sink {old} was renamed to another one")
    after = replace(found, digest=digest, run_id=look.run_id)
    if sink.held is not None and replace(sink.held, run_id=look.run_id) == after:
        return Proposal([f"sink {name} stands where {old} stood already"], None)
    _check_new_name(look, name, old, sink.held, words)

    def apply() -> None:
        """The old row first: a driver that still uses it is fenced from then on."""
        _open_as(look, name, old)
        look.parts.sinks[name].adopt(found, moved)
        _open_as(look, name, name)
        look.parts.sinks[name].adopt(sink.held, after)

    return Proposal([f"sink {name} goes on where {old} stands: {held_position_text(after)}"], apply)


def _check_new_name(look: Opened, name: str, old: str, held: Held | None, words: list[str]) -> None:
    """The sink is new, or was itself renamed to `old` before: its row is then a retired one."""
    rows = {row: names for row, names in look.standing().items() if row in LOG_ROWS}
    sink = next(sink for sink in look.facts.sinks if sink.name == name)
    if look.facts.overtaken(sink) and not rows:
        return  # its row was left behind so long ago that the log does not know its window
    back = held is not None and held.digest == retired_digest(_digest_of(look, held, words), old)
    if rows not in ({}, {"C": (name,)} if back else {}):
        raise impossible(words, "the log is not whole, or not this sink's", "See `show`.")
    if held is not None and not back:
        raise impossible(words, f"sink {name} has a position of its own")


def _digest_of(look: Opened, held: Held, words: list[str]) -> str:
    try:
        return digest_of(look, held.window_id)
    except RecordNotFound:
        reason = f"the log does not keep window {held.window_id}"
        raise impossible(words, reason, "Say from where on with --from.") from None


def _held_as(look: Opened, name: str, old: str) -> Held | None:
    _open_as(look, name, old)
    try:
        return look.parts.sinks[name].held()
    finally:
        _open_as(look, name, name)


def _open_as(look: Opened, name: str, known_as: str) -> None:
    log_id = look.facts.header.log_id
    context = SinkContext(look.parts.pipeline, known_as, log_id, look.run_id)
    look.parts.sinks[name].open(context)


# ----------------------------------------------------------------------------
# To say that an input is new, reads another place, or is gone.

_COPIED = (
    "A copy is new to it, and would be read from its beginning. If all was read before it was"
    " copied, say --from end; to read all of it, --from beginning. Else put the input back, run"
    " until nothing is left, and then say --from end."
)


def adopt_input(look: Opened, name: str, where: str, words: list[str]) -> Proposal:
    """Input `name` reads what the pipeline says, from `where` on: same, beginning, end or a
    position in its own words."""
    identity = look.parts.inputs[name].identity()
    recorded = look.facts.recorded_inputs().get(name)
    if recorded == identity:
        if where != "same":
            seek_position(look, name, where)  # a place that is none is said to be none
        return Proposal([f"input {name} is what the log says; `reset` moves it"], None)
    _check(look, words)
    window_id = look.facts.log.newest + 1
    now = f"input {name} is {identity.kind} {identity.place} from window {window_id} on"
    if where == "same":
        if recorded is None:
            raise impossible(words, f"input {name} is new and has no position to keep")
        end = look.facts.positions().get(name)
        lines = [now, f"it keeps the position it had in {recorded.kind} {recorded.place}"]
        lines += _recognised(look, name, identity, words)
        # Not noted as a reset: what the input remembers must still reach up to the oldest plan.
        return Proposal(lines, lambda: record_move(look, name, identity, end, None))
    if recorded is not None:
        _check_held(look, name, words)
    seek = seek_position(look, name, where)
    reason = f"adopt --from {where}"
    return Proposal(
        [now, *cost_text(name, seek)], lambda: record_move(look, name, identity, seek.end, reason)
    )


def _recognised(look: Opened, name: str, identity: InputIdentity, words: list[str]) -> list[str]:
    """How much of what the input remembers is in the new place. To keep a position among things
    that are all strange to it would mean to read everything again."""
    count = getattr(open_input(look, name), "recognised", None)
    if count is None:
        return []
    found, known = count()
    what = f"the {known:,} {identity.kind.partition('/')[0]} that it remembers"
    if known and not found:
        raise impossible(words, f"none of {what} is in {identity.place}", _COPIED)
    lines = [f"{found:,} of {what} are there"]
    if found < known:
        lines.append("the others are gone, or copies, and the next run asks about those")
    return lines


def remove_input(look: Opened, name: str, words: list[str]) -> Proposal:
    """Input `name` is gone from the next window on."""
    if name in look.parts.inputs:
        raise impossible(words, f"input {name} is in the pipeline", "Take it out of it first.")
    recorded = look.facts.recorded_inputs().get(name)
    if recorded is None:
        return Proposal([f"the log has no input {name}"], None)
    _check(look, words)
    _check_held(look, name, words)
    lines = [f"input {name} ({recorded.kind} {recorded.place}) is gone: nothing more is read of it"]
    return Proposal(lines, lambda: record_move(look, name, None, None, "adopt --gone"))


def _check(look: Opened, words: list[str]) -> None:
    if not look.standing().keys() <= MAY_STAND:
        reason = "a start is refused for another reason"
        raise impossible(words, reason, "`show` says which; decide that first.")


def _check_held(look: Opened, name: str, words: list[str]) -> None:
    """What is logged and not held yet can only be read from where it was planned."""
    if name in look.facts.unheld:
        reason = f"window {look.facts.unheld[name]} has rows of {name} that some sink still lacks"
        remedy = "Put the input back as it was, and run until nothing is left to replay."
        raise impossible(words, reason, remedy)


# ----------------------------------------------------------------------------
# `adopt`: to say on purpose that a sink, an input or a log belongs to this pipeline.

_WHERE = (
    "A sink: now, oldest, or the first window it is to hold. An input: same, beginning, end or a"
    " position. With --log: INPUT=beginning, INPUT=end or INPUT=position, for each."
)

_AcceptLoss = Annotated[
    list[str] | None, typer.Option(help="With --log: a sink that may lack rows.")
]
_EmptyState = Annotated[
    bool, typer.Option("--empty-state", help="The state begins anew, without a row.")
]
_Folder = Annotated[bool, typer.Option("--folder", help="Go on from the mirror in this folder.")]
_Mirror = Annotated[bool, typer.Option("--mirror", help="What mirror= says is the log's mirror.")]


def adopt(
    pipeline: Annotated[str, typer.Argument(metavar="MODULE:PIPELINE")],
    name: Annotated[str | None, typer.Argument(metavar="SINK|INPUT")] = None,
    where: Annotated[list[str] | None, typer.Option("--from", help=_WHERE)] = None,
    renamed_from: Annotated[str | None, typer.Option(help="The sink's name before.")] = None,
    gone: Annotated[bool, typer.Option("--gone", help="The input is there no more.")] = False,
    log: Annotated[bool, typer.Option("--log", help="Begin a new log behind the sinks.")] = False,
    accept_loss: _AcceptLoss = None,
    empty_state: _EmptyState = False,
    folder: _Folder = False,
    mirror: _Mirror = False,
    apply: Annotated[bool, typer.Option("--apply", help="Do it.")] = False,
) -> None:
    """Say that a sink, an input or a log belongs to this pipeline from a stated window on.

    A sink is moved by one compare-and-set, an input by a window that is created exclusively: of
    two drivers one is fenced. Interrupted, the same command run again finishes.
    """
    words = words_of(
        "adopt",
        pipeline,
        *([name] if name else []),
        log=log,
        from_=where,
        renamed_from=renamed_from,
        gone=gone,
        accept_loss=accept_loss,
        empty_state=empty_state,
        folder=folder,
        mirror=mirror,
    )
    if folder or mirror:
        _adopt_side(pipeline, words, folder=folder, alone=len(words) == 3, apply=apply)
        return
    if log:
        _adopt_log(pipeline, where or [], accept_loss or [], words, apply=apply)
        return
    choices = [choice for choice in (*(where or []), renamed_from, gone) if choice]
    _check_words(words, choices, named=name is not None and not accept_loss)
    with opened_pipeline(pipeline) as look:
        proposal = _proposal(look, name, where, renamed_from, words)
        carry_out(proposal, words, apply=apply)


def _check_words(words: list[str], choices: Sequence[str | bool], *, named: bool) -> None:
    if "--empty-state" in words:
        if len(words) != 3:
            raise impossible(words, "--empty-state stands alone, or with --log")
        return
    if not named:
        raise impossible(words, "a sink or an input is wanted, or --log for the whole log")
    if len(choices) != 1:
        raise impossible(words, "exactly one of --from, --renamed-from and --gone is wanted")


def _adopt_log(
    locator: str, where: list[str], losing: list[str], words: list[str], *, apply: bool
) -> None:
    if words[2] != "--log" or {"--renamed-from", "--gone"}.intersection(words):
        raise impossible(words, "--log is for the whole log: no sink or input, and only --from")
    pairs = [text.partition("=") for text in where]
    if not all(name and equals and place for name, equals, place in pairs):
        raise impossible(words, "with --log, --from is INPUT=beginning, =end or =POSITION")
    starts = {name: place for name, _, place in pairs}
    with exclusive_parts(locator) as parts:
        empty = "--empty-state" in words
        proposal = adopt_log(parts, starts, losing, words, empty_state=empty)
        carry_out(proposal, words, apply=apply)


def _adopt_side(locator: str, words: list[str], *, folder: bool, alone: bool, apply: bool) -> None:
    if not alone:
        raise impossible(words, "--folder and --mirror stand alone")
    with exclusive_parts(locator) as parts:
        proposal = adopt_folder(parts, words) if folder else adopt_mirror(parts, words)
        carry_out(proposal, words, apply=apply)


def _proposal(
    look: Opened, name: str | None, where: list[str] | None, old: str | None, words: list[str]
) -> Proposal:
    if name is None:
        return adopt_empty_state(look, words)
    # A name may be a sink's and an input's.
    an_input = name in look.parts.inputs and (where or [""])[0] in ("same", "beginning", "end")
    if name in look.parts.sinks and (where or old) and not an_input:
        if old:
            return rename_sink(look, name, old, words)
        return adopt_sink(look, name, (where or [""])[0], words)
    if where and name in look.parts.inputs:
        return adopt_input(look, name, where[0], words)
    if not where and not old:
        return remove_input(look, name, words)
    known = ", ".join([*look.parts.sinks, *look.parts.inputs])
    raise impossible(words, f"that cannot be said of {name}", f"There are {known}.")
