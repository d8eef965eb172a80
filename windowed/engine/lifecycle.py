"""Step 0: how a run opens the components of its pipeline and decides how to recover."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from windowed.engine.width import Width
from windowed.model.components import Parts
from windowed.model.container_paths import check_pipeline_paths
from windowed.model.dimensions import check_still_dimension
from windowed.recovery.evidence import Evidence
from windowed.recovery.facts import read_facts
from windowed.recovery.memories import JudgedMemory, ReadOnlyMemory
from windowed.recovery.table import Decision, decide, refusal_error
from windowed.wiring.copying import (
    needs_idle_frames,
    takes_only_rejects,
    target_columns,
)
from windowed.wiring.modes import keeps_history, last_window_wins, only_appends, only_upserts
from windowed_base.clients.folders import check_folders
from windowed_base.contracts import (
    InputContext,
    SinkContext,
    StateContext,
)
from windowed_base.messages.errors import Fenced
from windowed_base.model.policy import WITHOUT_TRANSFORM
from windowed_base.model.special_kinds import NOT_IN_PYTHON, Special
from windowed_base.model.width import keep_usual
from windowed_base.model.wiring import Held, TargetColumns
from windowed_base.spark.sessions import session_zone

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowed.recovery.facts import Facts
    from windowed_base.contracts import Recorder


def check_container(parts: Parts, spark: SparkSession | None) -> None:
    """Raise LostWithContainer, or warn, if YARN will delete the log, the state or a target."""
    check_pipeline_paths(
        parts.pipeline,
        inputs=parts.inputs,
        sinks=parts.sinks,
        store=parts.store,
        log=parts.log.storage,
        spark=spark,
    )


def decide_start(
    parts: Parts, run_id: str, spark: SparkSession | None = None
) -> tuple[Facts, Decision]:
    """Open the log and the sinks, and decide how to recover, or raise Refused or Fenced."""
    facts = open_and_read(parts, run_id, spark)
    return facts, accepted(parts, facts, decide(facts))


def accepted(
    parts: Parts, facts: Facts, decision: Decision, evidence: Evidence | None = None
) -> Decision:
    """Return the decision, or raise its refusal, whose offers are ranked by the evidence."""
    if not decision.refused:
        return decision
    check_unchanged(parts, facts)
    raise refusal_error(parts.located(), facts, decision, evidence or Evidence())


def check_unchanged(parts: Parts, facts: Facts) -> None:
    """Read everything again. If it has changed, another driver is at work: raise Fenced."""
    again = read_facts(parts.log, parts.inputs, parts.sinks, parts.store)
    if again != facts or parts.log.overtaken():
        evidence = "a sink's ledger or the log changed while this run was reading them"
        raise Fenced(pipeline=parts.pipeline, evidence=evidence)


def open_and_read(
    parts: Parts, run_id: str, spark: SparkSession | None = None, *, observes: bool = False
) -> Facts:
    """Open the log, the sinks and the state store, and read the facts. Creates nothing."""
    check_folders()
    header = parts.log.open(parts.pipeline, run_id)
    open_sinks(parts, run_id, spark, observes=observes)
    if parts.store is not None:
        parts.store.open(StateContext(spark, parts.pipeline, header.log_id, run_id))
    return read_facts(parts.log, parts.inputs, parts.sinks, parts.store)


def open_sinks(
    parts: Parts,
    run_id: str,
    spark: SparkSession | None,
    *,
    observes: bool = False,
    redo: int = 0,
    starts_over: bool = False,
) -> None:
    """Open each sink for the open log."""
    zone, is_sole = session_zone(spark), len(parts.sinks) == 1
    find_source = parts.guard.source_finder(parts)
    for name, sink in parts.sinks.items():
        names = parts.pipeline, name, parts.log.header.log_id, run_id
        sink.open(
            SinkContext(
                *names,
                observes,
                inputs=parts.inputs,
                time_zone=zone,
                is_sole=is_sole,
                is_copy=parts.policy == WITHOUT_TRANSFORM,
                spark=spark,
                redo=redo,
                log_storage=parts.log.storage,
                protection=parts.protection,
                find_source=partial(find_source, name),
                starts_over=starts_over,
            )
        )


def create_ledgers(parts: Parts, facts: Facts, run_id: str) -> None:
    """Create the log's header and each sink's ledger row, so that every window is an update.

    The header comes first: rows with a log id that no header has would be refused as another log's.
    """
    new = [sink for sink in facts.sinks if sink.held is None]
    if not new:
        return
    parts.log.create()
    for sink in new:
        first = parts.log.header.first
        row = Held(
            parts.log.header.log_id, first - 1, parts.log.header.digest, run_id, sink.identity
        )
        parts.sinks[sink.name].adopt(None, row)


def _lacks(parts: Parts, name: str) -> Special:
    """Return the special values that input `name` must keep out of its frames."""
    found = Special.NONE
    for sink_name, sink in parts.sinks.items():
        if sink.has_dead_letters and not parts.inputs[name].sets_aside:
            found |= sink.lacks & Special.UNFIT
        elif not takes_only_rejects(parts, sink_name):
            found |= sink.lacks
    # A transform may deal with a float's NaN itself. It must get each column in its own type.
    return found if parts.policy.passes_rows_on else found & NOT_IN_PYTHON | Special.UNFIT


def open_inputs(
    parts: Parts,
    spark: SparkSession | None,
    *,
    only: str | None = None,
    read_only: bool = False,
    waiting: Callable[[Sequence[str]], None] = lambda _: None,
    recorder: Recorder | None = None,
    width: Width | None = None,
) -> None:
    """Open every input, or `only` one, with its memory and the plans it may not have folded."""

    def target(name: str, frame: str | None = None) -> TargetColumns:
        """Ask the sinks."""
        found = target_columns(parts, name, frame)
        for sink in parts.sinks.values() if read_only else ():
            sink.idle()  # A running job needs its database file back.
        choice = parts.inputs[name].column_choice
        return choice.target_for_source(choice.table_of(frame or ""), found) if choice else found

    for name in parts.inputs if only is None else [only]:
        check_still_dimension(name, parts.inputs[name], parts.log.positions.get(name))
        memory = (ReadOnlyMemory if read_only else JudgedMemory)(parts.log.memory(name))
        parts.inputs[name].open(
            InputContext(
                spark,
                name,
                memory,
                partial(parts.log.plans_after, name),
                skips_of=lambda at: parts.log.read(at).skips,
                waiting=waiting,
                in_run=not read_only,
                recorder=recorder or parts.log.recorder(),
                pipeline=parts.pipeline,
                log_id=parts.log.header.log_id,
                is_copy=parts.policy == WITHOUT_TRANSFORM,
                target=partial(target, name),
                target_of=partial(target, name),
                follows_migrations=partial(parts.mirrors.follows_migrations, parts, name),
                keeps_history=keeps_history(parts),
                only_appends=only_appends(parts),
                last_window_wins=last_window_wins(parts),
                only_upserts=only_upserts(parts),
                needs_idle_frames=needs_idle_frames(parts),
                replays_exactly=len(parts.sinks) > 1 or parts.store is not None or parts.keep > 0,
                lacks=_lacks(parts, name),
                widen=keep_usual if width is None else partial(width.widen, name),
            )
        )
