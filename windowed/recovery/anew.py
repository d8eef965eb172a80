"""When a start needs no repair although the recovery table refuses it, or its replay has failed.

    way         when                                           what happens
    SAME_LOG    no row is committed, and the plans must stay   the ledgers take the present sinks
    NEW_LOG     no row is committed                            a new log begins
    FULL_LOAD   each window replaces all rows                  a new log begins
    RELOAD      the user wants back what another job deleted   a new log begins
    REJECTS     a copy has begun to set records aside          their sink joins; see rejects.py
    TABLES      a mirror has got or lost tables                its sink follows; see mirrors.py

Nothing here changes anything. `windowed/engine/starting_over.py` asks the guard, and takes these
ways.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING
from uuid import uuid4

from windowed.copying import is_full_load
from windowed.recovery.facts import HOLDS_NOTHING, RELOADS, Facts, fence_purpose
from windowed.recovery.refusals import (
    InputChanged,
    LogMismatch,
    NewSink,
    TargetChanged,
    TargetLost,
)
from windowed.recovery.rejects import is_late, late_entries
from windowed.recovery.table import TABLE
from windowlog import records
from windowlog.errors import KitError

if TYPE_CHECKING:
    from windowed.components import Parts
    from windowlog.log import LogState, WindowLog
    from windowlog.window import Window
    from windowlog.wiring import InputIdentity


class Way(Enum):
    """How a start goes on; see the table above."""

    SAME_LOG = "same log"
    NEW_LOG = "new log"
    FULL_LOAD = "full load"
    RELOAD = "reload"
    REJECTS = "rejects"
    TABLES = "tables"


@dataclass(frozen=True, slots=True)
class Unbound:
    """A log of which no sink has committed a row.

    Attributes:
        may_drop_plans: Whether a new log would read all that this one has planned or pinned.
    """

    may_drop_plans: bool


def after_refusal(parts: Parts, facts: Facts) -> Way | None:
    """Return the way for a start that the table refuses, or None if the refusal stands."""
    if any(fence_purpose(sink.held) == RELOADS for sink in facts.sinks):
        return Way.RELOAD
    if late_entries(parts, facts):
        has_mirror = any(source.frames_at(None) is not None for source in parts.inputs.values())
        return Way.TABLES if has_mirror else Way.REJECTS
    kinds = {
        row.refusal
        for row in TABLE
        for name in (row.condition(facts) if row.refusal else ())
        if not (row.refusal is NewSink and is_late(parts, facts, NewSink, name))
    }
    mendable = {TargetChanged, TargetLost, InputChanged}
    if kinds <= {*mendable, LogMismatch} and (found := unbound(parts, facts)):
        # The run that has fenced a ledger for another log may still create that log's header.
        is_contested = any(s.held and s.held.log_id != facts.header.log_id for s in facts.sinks)
        if found.may_drop_plans and (facts.has_windows or not facts.header.exists or is_contested):
            return Way.NEW_LOG
        if InputChanged not in kinds:
            return Way.SAME_LOG
    return Way.FULL_LOAD if _needs_no_history(parts, facts) else None


def after_failure(parts: Parts, facts: Facts) -> Way | None:
    """Return the way for a run that has failed on what an earlier run has left, if there is one."""
    window = facts.log.window
    is_pending = window is not None and facts.held_min < window.id
    if (found := unbound(parts, facts)) is not None:
        if found.may_drop_plans and parts.is_copy and is_pending:
            return Way.NEW_LOG
        if any(_has_empty_target(parts, name) for name in parts.sinks):
            return Way.NEW_LOG if found.may_drop_plans else Way.SAME_LOG
        return None
    # A user who skips bad records one by one must not lose the earlier skips.
    is_stuck = window is not None and is_pending and not window.skips
    return Way.FULL_LOAD if is_stuck and _needs_no_history(parts, facts) else None


def may_be_unbound(facts: Facts) -> bool:
    """Tell from the facts alone whether `unbound` is worth its reads."""
    log, window = facts.log, facts.log.window
    if facts.header.positions or log.oldest > facts.header.first or log.damaged:
        return False
    held = [sink.held for sink in facts.sinks if sink.held and not fence_purpose(sink.held)]
    return window is None or _is_empty(window) or all(one.window_id < window.id for one in held)


def unbound(parts: Parts, facts: Facts) -> Unbound | None:
    """Return None unless it is certain that no sink has committed a row of this log."""
    if not may_be_unbound(facts) or (windows := _uncommitted(parts.log, facts.log)) is None:
        return None
    ledgers = {sink.name: sink.held for sink in facts.sinks}
    if any(ledgers.get(name) is None for window in windows for name in window.sinks):
        return None
    mismatched = LogMismatch.condition(facts)
    for sink in facts.sinks:
        if sink.held is None or fence_purpose(sink.held) == HOLDS_NOTHING:
            continue
        if sink.name in mismatched:
            return None
        # Before the first window, positions stand for the rows of an earlier log. And a transform
        # may make rows of an empty window.
        is_rowless = not sink.held.positions or (
            sink.held.window_id >= facts.header.first
            and (
                parts.is_copy
                or (
                    sink.held.identity.target == sink.identity.target
                    and _has_empty_target(parts, sink.name)
                )
            )
        )
        if not is_rowless:
            return None
    return Unbound(not windows or _may_drop(parts, facts, windows))


def bound_inputs(log: WindowLog, pipeline: str) -> dict[str, InputIdentity]:
    """Return the logged inputs, or none if the log alone shows no committed row."""
    header, state = log.open(pipeline, str(uuid4())), log.scan()
    is_young = not header.positions and state.oldest == header.first and not state.damaged
    if state.window is None or (is_young and _uncommitted(log, state) is not None):
        return {}
    return dict(state.window.inputs)


def _uncommitted(log: WindowLog, state: LogState) -> list[Window] | None:
    """Return all windows, unless a later one or an input's memory follows one that has rows."""
    if state.window is None:
        return []
    windows = []
    for window_id in range(state.first, state.newest):
        windows.append(log.read(window_id))
        if not _is_empty(windows[-1]):
            return None
    versions = (log.memory(name).version() or 0 for name in state.window.plans)
    if not _is_empty(state.window) and any(version >= state.newest for version in versions):
        return None
    return [*windows, state.window]


def _may_drop(parts: Parts, facts: Facts, windows: list[Window]) -> bool:
    """Tell whether the plans hold no decision of a user, no pinned start and no only copy."""
    if facts.resets or windows[-1].skips or not parts.deterministic:
        return False
    changed = InputChanged.condition(facts)
    for name, source in parts.inputs.items():
        if name in changed:
            continue
        if not (source.plans_afresh or source.is_full) or source.cannot_repeat():
            return False
        # An empty window has a schema only by the command `schema`.
        ends = (w.plans[name].end for w in windows if name in w.plans and _is_empty(w))
        if any(source.schema_at(end) for end in ends):
            return False
    return not any(_irreplaceable(parts, facts))


def _needs_no_history(parts: Parts, facts: Facts) -> bool:
    return is_full_load(parts) and not any(_irreplaceable(parts, facts))


def _irreplaceable(parts: Parts, facts: Facts) -> Iterator[str]:
    """Yield the former inputs that may have taken rows from their source, or keep a slot there."""
    recorded = facts.recorded_inputs()
    for name in InputChanged.condition(facts):
        if name not in recorded:
            continue
        source = parts.inputs.get(name)
        if source is not None and _family(source.identity()) == _family(recorded[name]):
            if source.is_consumed or source.limits_deliveries:
                yield name
        elif parts.log.storage.within(records.ROWS).list():
            yield name


def _family(identity: InputIdentity) -> str:
    return identity.kind.partition("/")[0]


def _has_empty_target(parts: Parts, name: str) -> bool:
    """Tell whether the sink has created a target that has no rows."""
    with suppress(KitError):
        offer = parts.sinks[name].clearing(keeps_rows=True)
        return offer is not None and offer[1] is not None
    return False


def _is_empty(window: Window) -> bool:
    return all(plan.empty for plan in window.plans.values())
