"""Starts the sinks and tables that a job has got later, if they have missed nothing.

Those for rejects begin with the next window of the others, since none before has set anything
aside. That may be the unfinished window whose bad record has stopped the copy. mirrors.py says
which tables of a mirror can begin there too.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from windowed.copying import adds_only_rejects, takes_only_rejects
from windowed.recovery.mirrors import (
    follows_its_input,
    lacks_only_former_tables,
    takes_only_new_frames,
)
from windowed.recovery.refusals import NewSink, PlansPurged, TargetChanged, TargetLost
from windowed.recovery.table import TABLE
from windowlog.wiring import Held

if TYPE_CHECKING:
    from windowed.components import Parts
    from windowed.recovery.facts import Facts, SinkFacts
    from windowed.recovery.refusals import Refused


def late_entries(parts: Parts, facts: Facts, run_id: str = "") -> dict[str, Held]:
    """Return their new ledger entries, if nothing else keeps the copy from starting."""
    refused = [(row.refusal, name) for row in TABLE if row.refusal for name in row.condition(facts)]
    if not all(is_late(parts, facts, *each) for each in refused):
        return {}
    late = [sink for sink in facts.sinks if any(sink.name == name for _, name in refused)]
    others = [sink.held.window_id for sink in facts.sinks if sink.held and sink not in late]
    entries = {}
    for sink in late:
        if sink.held is not None and sink.held.identity != sink.identity:
            # Positions would demand the tables that are yet to be created.
            positions = sink.held.positions if sink.target.exists else {}
            entry = replace(sink.held, identity=sink.identity, run_id=run_id, positions=positions)
        elif sink.held is not None and (TargetLost, sink.name) in refused:
            entry = replace(sink.held, run_id=run_id)
        elif others:
            at = min(others)
            entry = Held(facts.header.log_id, at, facts.digests[at], run_id, sink.identity)
        else:
            return {}
        entries[sink.name] = entry
    return entries


def is_late(parts: Parts, facts: Facts, refusal: type[Refused], name: str) -> bool:
    """Tell whether this refusal of a sink only means that frames have come or gone."""
    sink: SinkFacts | None = next((each for each in facts.sinks if each.name == name), None)
    if sink is None or facts.log.window is None:
        return False
    if refusal is TargetChanged and sink.held is not None:
        adds_rejects = parts.is_copy and adds_only_rejects(parts, sink.held.identity, sink.identity)
        return adds_rejects or follows_its_input(parts, facts, sink)
    if refusal is TargetLost:
        return lacks_only_former_tables(parts, facts, sink)
    # One that is behind although it took part was restored from a backup, and lacks records.
    was_absent = refusal in (NewSink, PlansPurged) and name not in facts.log.window.sinks
    if not (was_absent and parts.is_copy):
        return False
    return takes_only_rejects(parts, name) or takes_only_new_frames(parts, facts, name)
