"""Tells when a mirror's sink can take other tables without `adopt`.

An input copies a table in full when it joins. So a sink misses nothing if, at the window that it
holds, the input did not follow the frames of its new tables yet.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from windowed.wiring.copying import bare
from windowed_addons.mirrors.abilities import feeds_mirror, mirrored_frames
from windowed_base.contracts.asking import columns_of_target
from windowed_base.model.templates import filled, is_template
from windowed_base.rows.stored_modes import modes_by_table

if TYPE_CHECKING:
    from windowed.model.components import Components
    from windowed.recovery.facts import Facts, SinkFacts


def follows_its_input(components: Components, facts: Facts, sink: SinkFacts) -> bool:
    """Tell whether a sink's tables have changed only as those of its input have."""
    assert sink.held is not None
    followed_frames = _read_followed_frames(components, facts, sink.held.window_id)
    if followed_frames is None:
        return False
    old_modes = modes_by_table(sink.held.identity)
    new_modes = modes_by_table(sink.identity)
    # A table has no mode here if the stored identity notes a changed time zone or schema.
    if any(is_template(table) for table in old_modes) or not all(old_modes.values()):
        return False
    if components.sinks[sink.name].routes:
        # A template replaces a list of tables. It must lead to the same tables and modes.
        [(template, mode)] = new_modes.items()
        routed_modes = {filled(template, frame): mode for frame in followed_frames}
        return bool(routed_modes) and routed_modes.items() <= old_modes.items()

    added_tables = {bare(table) for table in new_modes.keys() - old_modes.keys()}
    removed_tables = {bare(table) for table in old_modes.keys() - new_modes.keys()}
    kept_tables = old_modes.keys() & new_modes.keys()
    configured_frames = _configured_frames(components)
    if any(old_modes[table] != new_modes[table] for table in kept_tables):
        return False
    if not added_tables.issubset(configured_frames - followed_frames):
        return False
    if not removed_tables:
        return bool(added_tables)
    # Only a copy may lose tables. With a transform, it is unknown which frames filled them.
    return (
        components.policy.routes_by_name
        and bool(kept_tables)
        and removed_tables.isdisjoint(configured_frames)
    )


def lacks_only_former_tables(components: Components, facts: Facts, sink: SinkFacts) -> bool:
    """Tell whether a sink with a template still has a table for each frame that a copy follows."""
    assert sink.held is not None
    connector = components.sinks[sink.name]
    followed_frames = _read_followed_frames(components, facts, sink.held.window_id)
    are_mirrors = all(feeds_mirror(source) for source in components.inputs.values())
    if not (
        followed_frames and connector.routes and components.policy.routes_by_name and are_mirrors
    ):
        return False
    return all(columns_of_target(connector, frame).types for frame in followed_frames)


def takes_only_new_frames(components: Components, facts: Facts, name: str) -> bool:
    """Tell whether a new sink, or each of its tables, is named after a table that joins now."""
    windows_of_others = [
        other.held.window_id for other in facts.sinks if other.held and other.name != name
    ]
    if not windows_of_others:
        return False
    followed_frames = _read_followed_frames(components, facts, min(windows_of_others))
    sink = components.sinks[name]
    if followed_frames is None or sink.routes:
        return False
    tables = {bare(table) for table in sink.tables or [name]}
    joining_frames = _configured_frames(components) - followed_frames
    return tables.issubset(joining_frames)


def _read_followed_frames(components: Components, facts: Facts, window_id: int) -> set[str] | None:
    """Return the frames that mirrors followed at the end of a window, or None if unknown."""
    if not facts.log.oldest <= window_id <= facts.log.newest or window_id in facts.log.damaged:
        return None
    positions = components.log.read(window_id).positions
    frames_of_mirrors = []
    for name, source in components.inputs.items():
        frames = mirrored_frames(source, positions.get(name))
        if frames is not None:
            frames_of_mirrors.append(frames)
    if not frames_of_mirrors:
        return None
    return {frame for frames in frames_of_mirrors for frame in frames}


def _configured_frames(components: Components) -> set[str]:
    """Return the frames that the arguments of the pipeline's mirroring inputs name."""
    mirrors = (source for source in components.inputs.values() if feeds_mirror(source))
    return {frame for source in mirrors for frame in source.named_frames}
