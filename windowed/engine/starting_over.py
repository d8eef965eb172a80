"""Begins a pipeline anew: on request, after a failed first run, or for a full load.

    step      what happens                                      a start after a kill here
    1 fence   each ledger gets an entry that no window has      is refused, or begins anew again
    2 let go  on request, inputs drop their slots; old state    the same
    3 log     a new header, above every window that was seen    the same
    4 clear   each sink deletes what it was asked to            the same
    5 adopt   each ledger gets the new log's first entry        begins with the first window

Step 1 is a compare-and-set, so a driver that is alive has either committed before it, and nothing
is changed, or never commits again. No record is deleted from under that driver: what it still logs
lies below the new log's first window (I8), and is purged later.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from windowed.components import close_quietly
from windowed.copying import is_full_load
from windowed.engine import lifecycle
from windowed.progress import count_text
from windowed.recovery import anew
from windowed.recovery.anew import Way
from windowed.recovery.facts import (
    HOLDS_NOTHING,
    LOADS_IN_FULL,
    STARTS_OVER,
    fence_entry,
    furthest,
    highest_window,
    read_facts,
)
from windowed.recovery.refusals import sink_location
from windowed.recovery.rejects import late_entries
from windowed.recovery.table import Decision, decide
from windowed.run_errors import CannotStartOver
from windowlog.caller import calling
from windowlog.contracts import InputContext, StateContext
from windowlog.errors import Fenced, KitError, LogUnusable, tell
from windowlog.log import WindowLog
from windowlog.wiring import Held

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowed.components import Parts
    from windowed.recovery.facts import Facts
    from windowlog.contracts import RollUp, Sink
    from windowlog.values import Json
    from windowlog.window import Window

logger = logging.getLogger(__name__)

# A driver commits between our read and our compare-and-set only by chance.
RACES_MAX = 5

# A header with positions continues an earlier log, so it is never taken for that of a first run.
# No input can have this name.
_EARLIER_ROWS: Mapping[str, Json] = {"earlier rows": "kept"}

Ledgers = Mapping[str, Held | None]

# ----------------------------------------------------------------------------
# The steps


def _begin_log(
    parts: Parts,
    run_id: str,
    held: Ledgers,
    purpose: str,
    let_go: Callable[[], None] = lambda: None,
) -> None:
    """Take all steps. `held` lacks the sinks whose ledgers are damaged."""
    log, old = parts.log, parts.log.header
    parts.begin()
    published = (sink.free_from() - 1 for sink in parts.sinks.values())
    window_id = max(highest_window(parts.log, parts.inputs, held), *published) + 1
    has_rows = purpose == LOADS_IN_FULL and any(
        sink.target().may_have_rows for sink in parts.sinks.values()
    )
    header = log.renew(parts.pipeline, run_id, window_id + 1, _EARLIER_ROWS if has_rows else {})
    firsts = {
        name: Held(header.log_id, window_id, header.digest, run_id, sink.identity())
        for name, sink in parts.sinks.items()
    }
    fences = _fence(parts, held, firsts, purpose)  # 1
    let_go()  # 2
    if parts.store is not None:
        for log_id in {old.log_id, *(entry.log_id for entry in held.values() if entry)}:
            parts.store.close()
            parts.store.open(StateContext(None, parts.pipeline, log_id, run_id))
            parts.store.let_go(header.first)
    with suppress(LogUnusable):
        number, unfinished = log.redos.newest()
        if unfinished is not None:
            log.redos.end(number, "abandoned")
    log.create()  # 3
    log.mark(header.first)  # It tells a driver of the old log why its plans are gone.
    _finish(parts, fences, firsts, purpose)  # 4 and 5


def _keep_log(parts: Parts, run_id: str, facts: Facts) -> None:
    """Take steps 1, 4 and 5 for a log of which no row is committed."""
    held, entries = {sink.name: sink.held for sink in facts.sinks}, _kept_entries(facts, run_id)
    _finish(parts, _fence(parts, held, entries, HOLDS_NOTHING), entries, HOLDS_NOTHING)


def _kept_entries(facts: Facts, run_id: str) -> dict[str, Held]:
    """Return each sink's entry with its present identity. Positions would demand a target."""
    header, entries = facts.header, {}
    for sink in facts.sinks:
        at = header.first - 1
        if sink.held and sink.held.log_id == header.log_id and sink.held.window_id in facts.digests:
            at = sink.held.window_id
        entries[sink.name] = Held(header.log_id, at, facts.digests[at], run_id, sink.identity)
    return entries


def _fence(
    parts: Parts, held: Ledgers, entries: Mapping[str, Held], purpose: str
) -> dict[str, Held]:
    """Move the ledgers in the order in which drivers commit, so that the first one decides."""
    fences = {name: fence_entry(entry, purpose) for name, entry in entries.items()}
    for name, before in sorted(held.items()):
        # A folder takes another format only once it is cleared. If it will not be, it refuses now.
        if before is not None and purpose == STARTS_OVER:
            fences[name] = replace(fences[name], identity=before.identity)
        parts.sinks[name].adopt(before, fences[name])
    return fences


def _finish(
    parts: Parts, fences: Mapping[str, Held], entries: Mapping[str, Held], purpose: str
) -> None:
    """Clear each sink and give it its entry. A ledger may go together with its target."""
    evidence = "it has moved the ledger of sink {} while this pipeline was beginning anew"
    for name, sink in sorted(parts.sinks.items()):
        if _ledgers({name: sink}).get(name) not in (None, fences[name]):
            raise Fenced(pipeline=parts.pipeline, evidence=evidence.format(name))
        if purpose != LOADS_IN_FULL:
            _, clear = sink.clearing(keeps_rows=purpose != STARTS_OVER) or ((), None)
            if clear is not None:
                clear()
        if (before := sink.held()) not in (None, fences[name]):
            if purpose == STARTS_OVER:
                _fence_again(sink, fences[name])
            raise Fenced(pipeline=parts.pipeline, evidence=evidence.format(name))
        sink.adopt(before, entries[name])


def _fence_again(sink: Sink, fence: Held) -> None:
    """Stop a pipeline that another process has started over, since we may have cleared its rows."""
    for _ in range(RACES_MAX):
        with suppress(Fenced):
            sink.adopt(sink.held(), fence)
            return


def _ledgers(sinks: Mapping[str, Sink]) -> dict[str, Held | None]:
    """Return the entries, without those that are damaged."""
    found = {}
    for name, sink in sinks.items():
        try:
            found[name] = sink.held()
        except KitError as error:
            if error.passing or isinstance(error, Fenced):
                raise
    return found


# ----------------------------------------------------------------------------
# At the start of a run

_TOLD = {
    Way.SAME_LOG: "no row was committed yet, so the target is set up as it is configured now",
    Way.NEW_LOG: "no row was committed yet, so it begins afresh as it is configured now",
    Way.FULL_LOAD: "a full load does not depend on earlier runs, so it begins a new log",
    Way.REJECTS: "bad records are set aside from now on",
    Way.TABLES: "the sinks go on with the tables that are configured now",
}


def recover(parts: Parts, run_id: str, spark: SparkSession | None) -> tuple[Facts, Decision]:
    """Like `lifecycle.decide_start`, but begin anew where that loses nothing."""
    try:
        facts = lifecycle.open_and_read(parts, run_id, spark)
    except LogUnusable:
        if not is_full_load(parts):
            raise
        _open_without_log(parts, run_id, spark)
        held = {name: sink.held() for name, sink in parts.sinks.items()}
        _begin_log(parts, run_id, held, LOADS_IN_FULL)
        return _restart(parts, run_id, spark, Way.FULL_LOAD)
    decision = decide(facts)
    if (way := _way_at_start(parts, facts, decision, spark)) is None:
        return facts, lifecycle.accepted(parts, facts, decision)
    lifecycle.check_unchanged(parts, facts)
    return _take(parts, run_id, spark, facts, way)


def recover_from_failure(
    parts: Parts, run_id: str, spark: SparkSession | None
) -> tuple[Facts, Decision] | None:
    """Open everything again and begin anew, or return None if that cannot help or may harm."""
    close_quietly(parts)
    try:
        facts = lifecycle.open_and_read(parts, run_id, spark)
        way = None if decide(facts).refused else anew.after_failure(parts, facts)
    except KitError:
        return None  # The run's own error says more.
    return None if way is None else _take(parts, run_id, spark, facts, way)


def _way_at_start(
    parts: Parts, facts: Facts, decision: Decision, spark: SparkSession | None
) -> Way | None:
    """Return how a run would begin anew, or None if it takes the decision. Changes nothing."""
    if decision.refused:
        return anew.after_refusal(parts, facts)
    window = facts.log.window
    if window is None or facts.held_max >= window.id or not anew.may_be_unbound(facts):
        return None
    # To begin anew at every start would let overlapping runs fence each other for ever.
    asked = [name for name in parts.inputs if _is_worth_planning(parts, name, window)]
    found = anew.unbound(parts, facts) if asked else None
    if found is None or not found.may_drop_plans:
        return None
    fresh = _as_first_run(parts)
    return Way.NEW_LOG if any(_plans_differently(fresh, n, window, spark) for n in asked) else None


def as_it_would_start(
    parts: Parts, facts: Facts, spark: SparkSession | None
) -> tuple[Parts, Facts]:
    """Return the parts and facts that a run would have after beginning anew. Changes nothing."""
    way = _way_at_start(parts, facts, decide(facts), spark)
    if way is None:
        return parts, facts
    if way in (Way.REJECTS, Way.TABLES):
        late = late_entries(parts, facts)
        joined = (replace(sink, held=late.get(sink.name, sink.held)) for sink in facts.sinks)
        return parts, replace(facts, sinks=tuple(joined))
    entries: Ledgers = _kept_entries(facts, "") if way is Way.SAME_LOG else {}
    sinks = tuple(
        replace(sink, held=entries.get(sink.name), target=replace(sink.target, rows=None))
        for sink in facts.sinks
    )
    if way is not Way.SAME_LOG:
        parts = _as_first_run(parts)
        facts = read_facts(parts.log, parts.inputs, {}, parts.store)
    return parts, replace(facts, sinks=sinks)


def _as_first_run(parts: Parts) -> Parts:
    """Return the parts with an open, empty log in memory."""
    log = WindowLog.in_memory()
    log.open(parts.pipeline, "")
    log.scan()
    return replace(parts, log=log)


def _is_worth_planning(parts: Parts, name: str, window: Window) -> bool:
    source, plan = parts.inputs[name], window.plans.get(name)
    if plan is None or plan.empty or source.is_recorded or not source.plans_afresh:
        return False
    return parts.is_copy or source.schema_at(plan.end) is not None


def _plans_differently(fresh: Parts, name: str, window: Window, spark: SparkSession | None) -> bool:
    """Tell whether the input now infers another schema, or in a copy leaves out a logged part."""
    source, logged = fresh.inputs[name], window.plans[name]
    try:
        with calling(warned=None, collects=True):
            lifecycle.open_inputs(fresh, spark, only=name, read_only=True)
            plan = source.plan(None, source.bounds())
            if not source.knows_columns(plan):
                return False
            is_left_out = {part.id for part in logged.parts} - {part.id for part in plan.parts}
            has_other_schema = source.schema_at(plan.end) != source.schema_at(logged.end)
            return has_other_schema or (fresh.is_copy and bool(is_left_out))
    except KitError:
        return False  # The replay or the next plan reports it.
    finally:
        source.close()


def _take(
    parts: Parts, run_id: str, spark: SparkSession | None, facts: Facts, way: Way
) -> tuple[Facts, Decision]:
    held = {sink.name: sink.held for sink in facts.sinks}
    if way is Way.SAME_LOG:
        _keep_log(parts, run_id, facts)
    elif way in (Way.REJECTS, Way.TABLES):
        for name, entry in late_entries(parts, facts, run_id).items():
            parts.sinks[name].adopt(held[name], entry)
    else:
        _begin_log(parts, run_id, held, HOLDS_NOTHING if way is Way.NEW_LOG else LOADS_IN_FULL)
    return _restart(parts, run_id, spark, way)


def _restart(
    parts: Parts, run_id: str, spark: SparkSession | None, way: Way
) -> tuple[Facts, Decision]:
    tell(f"{parts.pipeline}: {_TOLD[way]}.", logger)
    close_quietly(parts)
    return lifecycle.decide_start(parts, run_id, spark)


def _open_without_log(parts: Parts, run_id: str, spark: SparkSession | None) -> None:
    close_quietly(parts)
    parts.log.renew(parts.pipeline, run_id, 1, {})
    lifecycle.open_sinks(parts, run_id, spark)


# ----------------------------------------------------------------------------
# On request


def start_over(parts: Parts, run_id: str, spark: SparkSession | None, *, apply: bool) -> list[str]:
    """Implement `Pipeline.start_over`."""
    for name, source in parts.inputs.items():
        if reason := source.cannot_repeat():
            reason = f"input {name} cannot deliver its records again, because {reason}"
            raise CannotStartOver(pipeline=parts.pipeline, reason=reason)
    try:
        parts.log.open(parts.pipeline, run_id)
        window = parts.log.scan().window
        lifecycle.open_sinks(parts, run_id, spark)
    except LogUnusable:
        window = None
        _open_without_log(parts, run_id, spark)
    lines = [line for name in parts.sinks for line in _clearing_lines(parts, name)]
    held = _ledgers(parts.sinks)
    removals = [_removal(parts, name, window, held) for name in parts.inputs]
    lines += [line for said, remove in removals if remove is not None for line in said]
    if parts.store is not None:
        lines.append(f"the state in {parts.store.describe()} is deleted")
    lines.append(f"the log in {parts.log.describe()} forgets what was read")
    lines += _source_lines(parts, window)
    lines += _left_lines(parts, window, held)

    def let_go() -> None:
        """Remove what the inputs keep at their sources."""
        for _, remove in removals:
            if remove is not None:
                remove()

    if apply:
        _begin_log(parts, run_id, held, STARTS_OVER, let_go)
        logger.info("%s: started over", parts.pipeline)
    return lines


def _clearing_lines(parts: Parts, name: str) -> list[str]:
    if (offer := parts.sinks[name].clearing(keeps_rows=False)) is None:
        reason = f"the rows in {sink_location(parts, name).target} cannot be deleted"
        raise CannotStartOver(pipeline=parts.pipeline, reason=reason)
    return [*offer[0]]


def _removal(parts: Parts, name: str, window: Window | None, held: Ledgers) -> RollUp:
    """Open the input without its history, which may be damaged, and ask what it keeps."""
    source, fresh = parts.inputs[name], _as_first_run(parts).log
    ids: dict[str, Any] = {"pipeline": parts.pipeline, "log_id": parts.log.header.log_id}
    position: Json = furthest(held)[0].get(name)
    if window is not None:
        is_same = name in window.inputs and window.inputs[name].kind == source.identity().kind
        position = window.positions.get(name) if is_same else None
    nothing = fresh.memory(name), lambda _: iter(())
    source.open(InputContext(lifecycle.NO_SESSION, name, *nothing, **ids))
    try:
        return source.removal(position)
    except (KeyError, TypeError):  # A ledger does not say which kind of input had the position.
        return source.removal(None)


def _source_lines(parts: Parts, window: Window | None) -> Iterator[str]:
    for name, source in parts.inputs.items():
        counts = None
        if source.remembers and window and window.inputs.get(name) == source.identity():
            with suppress(KitError):
                source.close()
                lifecycle.open_inputs(parts, lifecycle.NO_SESSION, only=name, read_only=True)
                counts = source.recognised()
        lost = "rows that it no longer has do not come back"
        if counts is not None and counts[0] < counts[1]:
            gone = count_text(counts[1] - counts[0], "file")
            lost = f"it lacks {gone} that it had, deleted or replaced, whose old rows do not return"
        yield f"the next run reads {source.identity().place} as a first run does; {lost}"


def _left_lines(parts: Parts, window: Window | None, held: Ledgers) -> Iterator[str]:
    """Name what an earlier configuration has left where this one cannot reach."""
    targets = [entry.identity.target for entry in held.values() if entry and entry.positions]
    targets += [one.target for one in window.sinks.values()] if window else []
    present = {sink.identity().target for sink in parts.sinks.values()}
    for target in sorted({*targets} - present):
        yield f"what only the earlier target ({target}) has is kept"
    for name, was in window.inputs.items() if window else ():
        now = parts.inputs[name].identity() if name in parts.inputs else None
        if now != was and was.kind == "changes":
            yield f"the replication slot in {was.place} is kept, and must be dropped by hand"
