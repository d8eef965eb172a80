"""What is known when a run starts: read from log, inputs, sinks and state, as frozen values."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from windowlog import codec
from windowlog.contracts import STATE, Checkpoint, Input, Sink, StateStore
from windowlog.errors import RecordNotFound, RecordTorn
from windowlog.log import LogState, WindowLog
from windowlog.values import Json
from windowlog.window import Window
from windowlog.wiring import Adoption, Header, Held, InputIdentity, SinkIdentity, TargetState

if TYPE_CHECKING:
    from windowlog.contracts import Memory


# ----------------------------------------------------------------------------
# What is known of a state when a run starts. Frozen values, part of `facts`.


@dataclass(frozen=True, slots=True)
class StateFacts:
    """The state's checkpoints of this log, and the kept windows after which a person said that it
    is empty, ascending."""

    where: str
    checkpoints: tuple[Checkpoint, ...]
    emptied: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Restart:
    """A window after which the state is known: by a checkpoint, or because it is empty (None)."""

    window_id: int
    checkpoint: Checkpoint | None


# ----------------------------------------------------------------------------
# What is known when a run starts. Frozen values: `gather` reads them, `decide` answers them.


@dataclass(frozen=True, slots=True)
class InputFacts:
    """An input as the pipeline names it. `memory` is the window of its newest memory, None if there
    is none; `torn` names it, and all damaged ones below, if it is damaged, and `intact` is then the
    window of the newest that is not."""

    name: str
    identity: InputIdentity
    remembers: bool
    memory: int | None
    torn: tuple[str, ...] = ()
    intact: int | None = None


@dataclass(frozen=True, slots=True)
class SinkFacts:
    """A sink as the pipeline names it, what its ledger says of it, and what stands at its
    target."""

    name: str
    identity: SinkIdentity
    held: Held | None
    target: TargetState


@dataclass(frozen=True, slots=True)
class Facts:
    """Everything that `decide` looks at.

    `digests` are those of all windows that could be known: the header's at first - 1, the kept
    plans' that were read, and the one that the oldest of them names as its previous. `adoptions`
    stand beside plan L. `resets` are the newest kept windows beside which a person said where an
    input goes on; `unheld` the oldest windows with rows of an input that some sink lacks. `state`
    is None for a pipeline without one.
    """

    header: Header
    log: LogState
    digests: Mapping[int, str]
    adoptions: tuple[Adoption, ...]
    inputs: tuple[InputFacts, ...]
    sinks: tuple[SinkFacts, ...]
    resets: Mapping[str, int] = field(default_factory=dict)
    unheld: Mapping[str, int] = field(default_factory=dict)
    state: StateFacts | None = None

    @property
    def held_min(self) -> int:
        """Hmin over the sinks that have a ledger row; first - 1 if none has."""
        return min((s.held.window_id for s in self.sinks if s.held), default=self.header.first - 1)

    @property
    def held_max(self) -> int:
        """Hmax over the sinks that have a ledger row; first - 1 if none has."""
        return max((s.held.window_id for s in self.sinks if s.held), default=self.header.first - 1)

    @property
    def needed_from(self) -> int:
        """The oldest plan that this start may want to read: max(F, min(start, what inputs have
        folded))."""
        return max(self.log.oldest, min([self.start, *self._folded()]))

    @property
    def looked_at_from(self) -> int:
        """The oldest plan that is to be read before it is known which checkpoint belongs to this
        log's windows: that of the oldest one that might."""
        checkpoints = self.state.checkpoints if self.state is not None else ()
        held = [one.window_id for one in checkpoints if one.window_id <= self.held_min]
        windows = [window_id for window_id in held if window_id >= self.log.mark]
        if self.state is not None and not windows:
            windows = [self.header.first - 1]
        return max(self.log.oldest, min([self.held_min, *windows, *self._folded()]))

    @property
    def start(self) -> int:
        """The window after which the state is known, and all sinks hold everything: the next one is
        to be run again, or is new. Hmin without state; first - 1 where nothing is known of it."""
        if self.state is None:
            return self.held_min
        points = self.restarts()
        return points[-1].window_id if points else self.header.first - 1

    @property
    def oldest_begin(self) -> int:
        """The oldest window that a sink may begin with: all plans from it on are kept, and with
        state that is known before it. The oldest plan's where the state is known nowhere."""
        oldest, newest = self.log.oldest, self.log.newest
        for first in range(oldest, newest + 2) if self.state is not None else ():
            if any(point.window_id >= oldest - 1 for point in self.restarts(first - 1)):
                return first
        return oldest

    def restarts(self, reach: int | None = None) -> tuple[Restart, ...]:
        """Where a pipeline with state may go on from, ascending: its empty state, where that is the
        state, and its checkpoints that can be used, up to `reach` (none: Hmin).

        One below the low-water mark is nobody's any more (I8); one whose window has another digest
        is another log's, or of a window that never came to be."""
        if self.state is None:
            return ()
        reach = self.held_min if reach is None else reach
        found: dict[int, Restart] = {}
        emptied = max([w for w in self.state.emptied if w <= reach], default=None)
        if emptied is not None:
            found[emptied] = Restart(emptied, None)
        elif STATE not in self.header.positions:
            found[self.header.first - 1] = Restart(self.header.first - 1, None)
        for one in self.state.checkpoints:
            if one.problem or self.digests.get(one.window_id) != one.digest:
                continue
            believed = self.log.mark <= one.window_id or one.window_id == self.header.first - 1
            later = emptied is None or one.window_id > emptied
            if believed and later and one.window_id <= reach:
                found[one.window_id] = Restart(one.window_id, one)
        return tuple(found[window_id] for window_id in sorted(found))

    def _folded(self) -> list[int]:
        return [i.memory if i.memory is not None else 0 for i in self.inputs if i.remembers]

    def held_windows(self) -> dict[str, int]:
        """Sink -> the window it holds, first - 1 for one that holds nothing yet."""
        nothing = self.header.first - 1
        return {s.name: s.held.window_id if s.held else nothing for s in self.sinks}

    def positions(self) -> dict[str, Json]:
        """Input -> where its next plan starts: its end in plan L, or what was adopted beside it."""
        found = dict(self.header.positions)
        if self.log.window is not None:
            found = self.log.window.positions
        for adoption in self.adoptions:
            found[adoption.input] = adoption.end
        return found

    def uneven(self, window: Window) -> list[str]:
        """Sinks that hold this window, and may have what is skipped in it now.

        A ledger says of its newest window only with how many skips that was read. Of an older one,
        which another sink lacks since a backup was put back, nobody knows: it is named."""

        def may_have(held: Held) -> bool:
            older = held.window_id > window.id and bool(window.skips)
            return older or (held.window_id == window.id and held.skips < len(window.skips))

        return [sink.name for sink in self.sinks if sink.held and may_have(sink.held)]

    def gone_at(self, sink: SinkFacts) -> tuple[str, ...]:
        """Sinks that have filled the target of `sink`, and are not in the pipeline any more."""
        configured = {other.name for other in self.sinks}
        return tuple(name for name in sink.target.other_sinks if name not in configured)

    def heirs(self, sink: SinkFacts) -> tuple[str, ...]:
        """Those of `gone_at` that hold the newest window: all that did before were renamed since.
        All of them where the sink does not tell their windows."""
        gone = self.gone_at(sink)
        windows = self._windows_at(sink)
        newest = max((windows.get(name, 0) for name in gone), default=0)
        return tuple(name for name in gone if windows.get(name, 0) == newest)

    def overtaken(self, sink: SinkFacts) -> bool:
        """Is the sink's row one that another name has left behind? Its own window is purged, and
        another sink went on from there at the same target."""
        held, windows = sink.held, self._windows_at(sink)
        if held is None or held.log_id != self.header.log_id:
            return False
        newer = any(windows.get(name, 0) > held.window_id for name in self.gone_at(sink))
        return newer and held.window_id < self.log.oldest - 1

    def _windows_at(self, sink: SinkFacts) -> dict[str, int]:
        # Not strict: they may be untold.
        return dict(zip(sink.target.other_sinks, sink.target.other_windows, strict=False))

    def renamed_to(self, sink: SinkFacts, other: str) -> bool:
        """Was `sink` renamed to `other`? Its row was then moved out of the way."""
        held = sink.held
        known = self.digests.get(held.window_id) if held is not None else None
        return (
            held is not None and known is not None and held.digest == retired_digest(known, other)
        )

    def recorded_inputs(self) -> dict[str, InputIdentity]:
        """The inputs of the newest window, as changed by the adoptions beside it."""
        window = self.log.window
        recorded = dict(window.inputs) if window is not None else {}
        for adoption in self.adoptions:
            if adoption.identity is None:
                recorded.pop(adoption.input, None)
            else:
                recorded[adoption.input] = adoption.identity
        return recorded


def furthest(held: Mapping[str, Held | None]) -> tuple[Mapping[str, Json], tuple[str, ...]]:
    """The inputs' positions after the newest window that a sink holds; and the sinks that stand
    elsewhere: they lack rows, or have what others lack."""
    found = [memory for memory in held.values() if memory is not None]
    newest = max(found, key=lambda memory: memory.window_id, default=None)
    positions = newest.positions if newest is not None else {}
    elsewhere = [n for n, h in held.items() if (h.positions if h is not None else {}) != positions]
    return positions, tuple(elsewhere)


def hides_positions(held: Held | None, target_exists: bool) -> bool:
    """Does this memory keep to itself where inputs stand, though its target may have rows? Only one
    that was adopted behind plans which are purged does."""
    return held is not None and held.window_id > 0 and not held.positions and target_exists


def retired_digest(digest: str, name: str) -> str:
    """The digest of a ledger row whose sink was renamed to `name`: no window has it, so a driver
    under the old name is fenced."""
    return codec.digest(f"renamed to {name}: {digest}".encode())


# ----------------------------------------------------------------------------
# An input's memory as a start or a command hands it to the input.


class JudgedMemory:
    """An input's memory after the decision. A damaged one counts as none: row Y has refused, unless
    a reset took its place."""

    def __init__(self, memory: Memory) -> None:
        self._memory = memory

    def newest(self) -> tuple[int, bytes] | None:
        """As it is, if it can be read."""
        try:
            return self._memory.newest()
        except RecordTorn:
            return None

    def save(self, window_id: int, data: bytes) -> None:
        """As it is."""
        self._memory.save(window_id, data)


class ReadOnlyMemory(JudgedMemory):
    """The same for a look that must leave nothing behind."""

    def save(self, window_id: int, data: bytes) -> None:
        """Nothing is saved."""


# ----------------------------------------------------------------------------
# The facts of a start: all its I/O, in the order that makes them believable.
#
# First the header (sinks need the log id), then every ledger, then the log's listing: a driver that
# is still alive can only make the log *newer* than the ledgers we saw, never older.


def read_facts(
    log: WindowLog,
    inputs: Mapping[str, Input],
    sinks: Mapping[str, Sink],
    store: StateStore | None = None,
) -> Facts:
    """Read the ledgers of open sinks, then the open log, and the state's checkpoints in the open
    store. Creates nothing."""
    sink_facts = tuple(
        SinkFacts(name, sink.identity(), sink.held(), sink.target()) for name, sink in sinks.items()
    )
    state = log.scan()
    input_facts = tuple(_remembered(log, name, source) for name, source in inputs.items())
    all_noted = log.notes.adoptions_from(state.oldest)
    noted = tuple(adoption for adoption in all_noted if adoption.input != STATE)
    facts = Facts(
        header=log.header,
        log=state,
        digests={},
        adoptions=tuple(adoption for adoption in noted if adoption.window_id == state.newest),
        inputs=input_facts,
        sinks=sink_facts,
        resets={adoption.input: adoption.window_id for adoption in noted if adoption.identity},
        state=_state(store, all_noted),
    )
    return _chained(log, facts)


def _state(store: StateStore | None, noted: tuple[Adoption, ...]) -> StateFacts | None:
    if store is None:
        return None
    emptied = sorted({adoption.window_id for adoption in noted if adoption.input == STATE})
    return StateFacts(store.describe(), store.checkpoints(), tuple(emptied))


def _remembered(log: WindowLog, name: str, source: Input) -> InputFacts:
    """An input, with the window of its newest memory, and whether that is damaged."""
    facts = InputFacts(name, source.identity(), source.remembers, memory=None)
    if not source.remembers:
        return facts
    memory = log.memory(name)
    try:
        newest = memory.newest()
    except RecordTorn:
        torn, intact = memory.damaged()
        return replace(facts, memory=memory.version(), torn=torn, intact=intact)
    return replace(facts, memory=newest[0] if newest is not None else None)


def _chained(log: WindowLog, facts: Facts) -> Facts:
    """With what the plans say that this start needs. Only with their digests is it known which
    checkpoint it goes on from; where none of those that were looked at can be used, that is further
    back."""
    oldest = facts.looked_at_from
    found = _read_down(log, facts, oldest)
    while found.needed_from < oldest:
        oldest = found.needed_from
        found = _read_down(log, facts, oldest)
    return found


def _read_down(log: WindowLog, facts: Facts, oldest: int) -> Facts:
    """With what is read from the newest plan down to the oldest: their digests and that of the one
    before them, which of them are damaged, and whose rows some sink lacks."""
    digests = {facts.header.first - 1: facts.header.digest}
    damaged: list[int] = []
    unheld: dict[str, int] = {}
    expected: str | None = None
    for window_id in range(facts.log.newest, oldest - 1, -1):
        try:
            window = log.read(window_id)
        except (RecordNotFound, RecordTorn):
            window = None
        if window is None or expected not in (None, window.digest):
            damaged.append(window_id)
            expected = None  # what a wrong record names as its previous is not believed either
            continue
        if window_id > facts.held_min:
            unheld |= {name: window_id for name, plan in window.plans.items() if not plan.empty}
        digests[window_id] = window.digest
        expected = window.previous
    if expected is not None and oldest > facts.header.first:
        digests.setdefault(oldest - 1, expected)
    if expected not in (None, facts.header.digest) and oldest == facts.header.first:
        damaged.append(facts.header.first)
    all_damaged = tuple(sorted({*facts.log.damaged, *damaged}))
    log_state = replace(facts.log, damaged=all_damaged)
    return replace(facts, log=log_state, digests=digests, unheld=unheld)
