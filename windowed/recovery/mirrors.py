"""Tells when a mirror's sink can take other tables without `adopt`.

An input copies a table in full when it joins. So a sink misses nothing if, at the window that it
holds, the input did not follow the frames of its new tables yet.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from windowed.copying import bare
from windowlog.stored_modes import modes_by_table
from windowlog.templates import filled, is_template

if TYPE_CHECKING:
    from windowed.components import Parts
    from windowed.recovery.facts import Facts, SinkFacts


def follows_its_input(parts: Parts, facts: Facts, sink: SinkFacts) -> bool:
    """Tell whether a sink's tables have changed only as those of its input have."""
    assert sink.held is not None
    if (followed := _followed(parts, facts, sink.held.window_id)) is None:
        return False
    old, new = modes_by_table(sink.held.identity), modes_by_table(sink.identity)
    # A table lacks its mode if the ledger remarks on a changed zone or schema.
    if any(map(is_template, old)) or not all(old.values()):
        return False
    if parts.sinks[sink.name].routes:
        [(template, mode)] = new.items()
        routed = {filled(template, frame): mode for frame in followed}
        return bool(routed) and routed.items() <= old.items()
    added, removed = ({*map(bare, a.keys() - b.keys())} for a, b in ((new, old), (old, new)))
    is_same = all(old[table] == new[table] for table in old.keys() & new.keys())
    named = _named(parts)
    # What a transform makes of a table that it no longer reads is not known.
    may_remove = parts.is_copy and bool(old.keys() & new.keys()) and removed.isdisjoint(named)
    return is_same and added <= named - followed and (may_remove if removed else bool(added))


def lacks_only_former_tables(parts: Parts, facts: Facts, sink: SinkFacts) -> bool:
    """Tell whether a template has lost only tables that a copy no longer follows."""
    assert sink.held is not None
    own, followed = parts.sinks[sink.name], _followed(parts, facts, sink.held.window_id)
    are_mirrors = all(source.frames_at(None) is not None for source in parts.inputs.values())
    if not (followed and own.routes and parts.is_copy and are_mirrors):
        return False
    return all(own.target_columns(frame).types for frame in followed)


def takes_only_new_frames(parts: Parts, facts: Facts, name: str) -> bool:
    """Tell whether a new sink, or each of its tables, is named after a table that joins now."""
    held = [sink.held.window_id for sink in facts.sinks if sink.held and sink.name != name]
    followed = _followed(parts, facts, min(held)) if held else None
    sink = parts.sinks[name]
    if followed is None or sink.routes:
        return False
    return {*map(bare, sink.tables or [name])} <= _named(parts) - followed


def _followed(parts: Parts, facts: Facts, window_id: int) -> set[str] | None:
    """Return the frames that mirrors followed at the end of a window, or None if unknown."""
    if not facts.log.oldest <= window_id <= facts.log.newest or window_id in facts.log.damaged:
        return None
    positions = parts.log.read(window_id).positions
    found = [source.frames_at(positions.get(name)) for name, source in parts.inputs.items()]
    known = [frames for frames in found if frames is not None]
    return {frame for frames in known for frame in frames} if known else None


def _named(parts: Parts) -> set[str]:
    mirrors = (source for source in parts.inputs.values() if source.frames_at(None) is not None)
    return {frame for source in mirrors for frame in source.named_frames}
