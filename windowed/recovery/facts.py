"""The facts that recovery decides on: a snapshot of the log, inputs, sinks and state."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from windowlog import codec, records
from windowlog.contracts import STATE, Checkpoint, Input, Memory, Sink, StateStore
from windowlog.errors import RecordNotFound, RecordTorn
from windowlog.log import LogState, WindowLog
from windowlog.values import Json
from windowlog.window import Window
from windowlog.wiring import Adoption, Header, Held, InputIdentity, SinkIdentity, TargetState


@dataclass(frozen=True, slots=True)
class StateFacts:
    """The state's checkpoints, and the kept windows after which a user emptied it, ascending."""

    where: str
    checkpoints: tuple[Checkpoint, ...]
    emptied: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Restart:
    """A window after which the state can be restored. Without a checkpoint it is empty there."""

    window_id: int
    checkpoint: Checkpoint | None


@dataclass(frozen=True, slots=True)
class InputFacts:
    """A configured input and the condition of its memory.

    Attributes:
        memory: The window of its newest memory record, or None if it has none.
        torn: If that record is damaged, its name and the names of the damaged ones before it.
        intact: In that case, the window of the newest undamaged record.
    """

    name: str
    identity: InputIdentity
    remembers: bool
    memory: int | None
    torn: tuple[str, ...] = ()
    intact: int | None = None


@dataclass(frozen=True, slots=True)
class SinkFacts:
    """A configured sink, its ledger row, and the condition of its target."""

    name: str
    identity: SinkIdentity
    held: Held | None
    target: TargetState


@dataclass(frozen=True, slots=True)
class Facts:
    """Everything that `decide` looks at.

    Attributes:
        digests: By window: the header's (at first - 1), those of the plans that were read, and
            that of the window before the oldest of them.
        adoptions: The adoptions of inputs stored beside the newest plan.
        resets: By input, the newest kept window in which a user set its position.
        unheld: By input, the oldest window with its rows that some sink lacks.
        state: None for a pipeline without state.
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
    def has_windows(self) -> bool:
        """Whether any window was ever logged."""
        return self.log.newest >= self.header.first

    @property
    def held_min(self) -> int:
        """The lowest window in any ledger row, or first - 1 if there is no row."""
        return min((s.held.window_id for s in self.sinks if s.held), default=self.header.first - 1)

    @property
    def held_max(self) -> int:
        """The highest window in any ledger row, or first - 1 if there is no row."""
        return max((s.held.window_id for s in self.sinks if s.held), default=self.header.first - 1)

    @property
    def needed_from(self) -> int:
        """The oldest kept plan that a replay or an input's memory may need."""
        return max(self.log.oldest, min([self.start, *self._folded()]))

    @property
    def looked_at_from(self) -> int:
        """The oldest plan that must be read to find out which checkpoints match this log."""
        checkpoints = self.state.checkpoints if self.state is not None else ()
        held = [one.window_id for one in checkpoints if one.window_id <= self.held_min]
        windows = [window_id for window_id in held if window_id >= self.log.mark]
        if self.state is not None and not windows:
            windows = [self.header.first - 1]
        return max(self.log.oldest, min([self.held_min, *windows, *self._folded()]))

    @property
    def start(self) -> int:
        """The window after which the run continues: all sinks hold it and its state is known.

        This is `held_min` without state, and first - 1 if the state cannot be restored.
        """
        if self.state is None:
            return self.held_min
        points = self.restarts()
        return points[-1].window_id if points else self.header.first - 1

    @property
    def oldest_begin(self) -> int:
        """The oldest window that can be replayed: its plan is kept and its state can be rebuilt.

        If the state cannot be restored at all, this is the oldest kept plan.
        """
        oldest, newest = self.log.oldest, self.log.newest
        for first in range(oldest, newest + 2) if self.state is not None else ():
            if any(point.window_id >= oldest - 1 for point in self.restarts(first - 1)):
                return first
        return oldest

    def restarts(self, reach: int | None = None) -> tuple[Restart, ...]:
        """Return the points up to `reach` (default: `held_min`) where the state can be restored.

        They are in ascending order. A checkpoint below the low-water mark counts as purged (I8).
        One with a different digest belongs to another log, or to a window that was never committed.
        """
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
            kept = self.log.mark <= one.window_id or one.window_id == self.header.first - 1
            later = emptied is None or one.window_id > emptied
            if kept and later and one.window_id <= reach:
                found[one.window_id] = Restart(one.window_id, one)
        return tuple(found[window_id] for window_id in sorted(found))

    def _folded(self) -> list[int]:
        return [i.memory if i.memory is not None else 0 for i in self.inputs if i.remembers]

    def held_windows(self) -> dict[str, int]:
        """Return the window that each sink holds, or first - 1 if it holds none."""
        nothing = self.header.first - 1
        return {s.name: s.held.window_id if s.held else nothing for s in self.sinks}

    def sinks_behind(self, window_id: int) -> tuple[str, ...]:
        """Return the sinks that do not hold this window yet."""
        return tuple(name for name, held in self.held_windows().items() if held < window_id)

    def positions(self) -> dict[str, Json]:
        """Return where each input's next plan starts, taking adoptions into account."""
        found = dict(self.header.positions)
        if self.log.window is not None:
            found = self.log.window.positions
        for adoption in self.adoptions:
            found[adoption.input] = adoption.end
        return found

    def uneven(self, window: Window) -> list[str]:
        """Return the sinks that hold this window and may have rows that are now skipped in it.

        A ledger records the number of skips only for its newest window, so a sink that is past
        this window is always included.
        """

        def may_have(held: Held) -> bool:
            older = held.window_id > window.id and bool(window.skips)
            return older or (held.window_id == window.id and held.skips < len(window.skips))

        return [sink.name for sink in self.sinks if sink.held and may_have(sink.held)]

    def former_sinks(self, sink: SinkFacts) -> tuple[str, ...]:
        """Return the sinks that wrote to this sink's target and are no longer configured."""
        configured = {other.name for other in self.sinks}
        return tuple(name for name in sink.target.other_sinks if name not in configured)

    def predecessors(self, sink: SinkFacts) -> tuple[str, ...]:
        """Return the former sinks that wrote last, or all of them if their windows are unknown."""
        gone = self.former_sinks(sink)
        windows = self._windows_at(sink)
        newest = max((windows.get(name, 0) for name in gone), default=0)
        return tuple(name for name in gone if windows.get(name, 0) == newest)

    def superseded(self, sink: SinkFacts) -> bool:
        """Whether this sink's window was purged while another name continued at its target."""
        held, windows = sink.held, self._windows_at(sink)
        if held is None or held.log_id != self.header.log_id:
            return False
        newer = any(windows.get(name, 0) > held.window_id for name in self.former_sinks(sink))
        return newer and held.window_id < self.log.oldest - 1

    def _windows_at(self, sink: SinkFacts) -> dict[str, int]:
        # Not strict: a sink need not report the windows.
        return dict(zip(sink.target.other_sinks, sink.target.other_windows, strict=False))

    def renamed_to(self, sink: SinkFacts, other: str) -> bool:
        """Whether this sink's ledger row was retired by a rename to `other`."""
        held = sink.held
        known = self.digests.get(held.window_id) if held is not None else None
        return (
            held is not None and known is not None and held.digest == retired_digest(known, other)
        )

    def configured_inputs(self) -> dict[str, InputIdentity]:
        """Return the inputs that the pipeline has now."""
        return {source.name: source.identity for source in self.inputs}

    def recorded_inputs(self) -> dict[str, InputIdentity]:
        """Return the inputs of the newest window, taking adoptions into account."""
        window = self.log.window
        recorded = dict(window.inputs) if window is not None else {}
        for adoption in self.adoptions:
            if adoption.identity is None:
                recorded.pop(adoption.input, None)
            else:
                recorded[adoption.input] = adoption.identity
        return recorded


def furthest(held: Mapping[str, Held | None]) -> tuple[Mapping[str, Json], tuple[str, ...]]:
    """Return the input positions of the most advanced sink, and the sinks that differ from it."""
    found = [row for row in held.values() if row is not None]
    newest = max(found, key=lambda row: row.window_id, default=None)
    positions = newest.positions if newest is not None else {}
    elsewhere = [n for n, h in held.items() if (h.positions if h is not None else {}) != positions]
    return positions, tuple(elsewhere)


def lacks_positions(held: Held | None, target_exists: bool) -> bool:
    """Whether a ledger row has no input positions although its target may have rows.

    This happens only when a sink was adopted at a window whose plan was purged.
    """
    return held is not None and held.window_id > 0 and not held.positions and target_exists


def retired_digest(digest: str, name: str) -> str:
    """Return the digest that marks a ledger row as renamed to `name`.

    No window has this digest, so a driver that still uses the old name is fenced.
    """
    return codec.digest(f"renamed to {name}: {digest}".encode())


# Why a ledger was fenced. Ledgers have these words in their digests, so never change them.
STARTS_OVER = "starts over"
HOLDS_NOTHING = "holds nothing"
LOADS_IN_FULL = "loads in full"
RELOADS = "reloads"


def fence_entry(entry: Held, purpose: str) -> Held:
    """Return the ledger row with a digest that no window has, and from which the purpose shows."""
    text = f"{purpose}: {entry.log_id} {entry.window_id}"
    return replace(entry, digest=codec.digest(text.encode()))


def fence_purpose(held: Held | None) -> str | None:
    """Return the purpose of a row that `fence_entry` has made, or None for any other."""
    purposes = (
        (STARTS_OVER, HOLDS_NOTHING, LOADS_IN_FULL, RELOADS) if held and not held.positions else ()
    )
    return next((one for one in purposes if held and fence_entry(held, one) == held), None)


def highest_window(log: WindowLog, inputs: Iterable[str], held: Mapping[str, Held | None]) -> int:
    """Return the highest window number in any ledger or in the log's storage."""
    storage = log.storage
    folders = [storage.within(records.WINDOWS), storage.within(records.MARKS)]
    folders += [storage.within(records.INPUTS).within(name) for name in inputs]
    seen = [number for folder in folders for number in records.attempts_by_record(folder.list())]
    seen += [
        first - 1 for first in records.attempts_by_record(storage.within(records.HEADERS).list())
    ]
    return max([0, *seen, *(row.window_id for row in held.values() if row is not None)])


# A local folder, or a database's file and what is read from it.
_LOCAL_PLACE = re.compile(r"((?:sqlite|duckdb):///)(.+?)(, .*)|()(/.*)()", re.DOTALL)


def resolved(identity: InputIdentity) -> InputIdentity:
    """Return the identity with the real path in its place, so that two spellings are equal."""
    if (match := _LOCAL_PLACE.fullmatch(identity.place)) is None:
        return identity
    start, path, rest = (group for group in match.groups() if group is not None)
    return replace(identity, place=f"{start}{os.path.realpath(path)}{rest}")


# ----------------------------------------------------------------------------
# Input memories


class JudgedMemory(Memory):
    """An input's memory after recovery has checked it.

    A damaged record counts as absent: `MemoryLost` was raised unless a reset replaces it.
    """

    def __init__(self, memory: Memory) -> None:
        self._memory = memory

    def newest(self) -> tuple[int, bytes] | None:
        """Return the newest version, or None if it is missing or damaged."""
        try:
            return self._memory.newest()
        except RecordTorn:
            return None

    def save(self, window_id: int, data: bytes) -> None:
        """Save the version of this window."""
        self._memory.save(window_id, data)


class ReadOnlyMemory(JudgedMemory):
    """A memory for commands and previews, which must not change anything."""

    def save(self, window_id: int, data: bytes) -> None:
        """Discard the data."""


# ----------------------------------------------------------------------------
# Reading the facts


def read_facts(
    log: WindowLog,
    inputs: Mapping[str, Input],
    sinks: Mapping[str, Sink],
    store: StateStore | None = None,
) -> Facts:
    """Read the facts from the open sinks, log and state store. Creates nothing.

    The ledgers are read before the log is listed. Another running driver can then only make the log
    look newer than the ledgers, which is valid, and never older.
    """
    sink_facts = tuple(
        SinkFacts(name, sink.identity(), sink.held(), sink.target()) for name, sink in sinks.items()
    )
    state = log.scan()
    input_facts = tuple(_input_facts(log, name, source) for name, source in inputs.items())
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
    return _with_plans(log, _as_logged(facts, inputs))


def _as_logged(facts: Facts, inputs: Mapping[str, Input]) -> Facts:
    """Give an input its logged identity if it only adds frames, or spells a path in another way."""

    def spelled(source: InputFacts) -> InputFacts:
        was = facts.recorded_inputs().get(source.name, source.identity)
        is_same = was == source.identity or resolved(was) == resolved(source.identity)
        goes_on = is_same or inputs[source.name].extends(was)
        return replace(source, identity=was) if goes_on else source

    return replace(facts, inputs=tuple(map(spelled, facts.inputs)))


def _state(store: StateStore | None, noted: tuple[Adoption, ...]) -> StateFacts | None:
    if store is None:
        return None
    emptied = sorted({adoption.window_id for adoption in noted if adoption.input == STATE})
    return StateFacts(store.describe(), store.checkpoints(), tuple(emptied))


def _input_facts(log: WindowLog, name: str, source: Input) -> InputFacts:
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


def _with_plans(log: WindowLog, facts: Facts) -> Facts:
    """Add what the needed plans say.

    Only their digests show which checkpoint is usable. If none is, older plans are needed too.
    """
    oldest = facts.looked_at_from
    found = _read_down(log, facts, oldest)
    while found.needed_from < oldest:
        oldest = found.needed_from
        found = _read_down(log, facts, oldest)
    return found


def _read_down(log: WindowLog, facts: Facts, oldest: int) -> Facts:
    """Read the plans from the newest to `oldest`, and add digests, damage and unheld rows."""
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
            expected = None  # A bad record's link to its predecessor cannot be trusted either.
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
