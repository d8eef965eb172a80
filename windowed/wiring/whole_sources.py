"""The safeguards for an input of a whole source that has other inputs beside it.

Unless it is a dimension, such an input has rows only in the windows that load it anew.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from windowed.model.run_errors import DimensionNotChosen, WindowLacksSource
from windowed.wiring.copying import tables_of_frame
from windowed_base.contracts.sink import modes_of
from windowed_base.messages.errors import warn

if TYPE_CHECKING:
    from windowed.model.components import Components
    from windowed_base.model.values import Plan


def warn_of_whole_sources(components: Components) -> None:
    """Warn of each whole source that a transform gets beside another input, without a choice."""
    for name in () if components.policy.passes_rows_on else _unguarded_inputs(components):
        text = (
            f"Pipeline {components.pipeline!r}: input {name} has rows only in the windows that"
            " load it anew. It is empty in all other windows, so a join with it loses rows. Pass"
            f" dimension=True to input {name} to get all of its rows in every window, or"
            " dimension=False if the transform expects the empty frames."
        )
        warn(DimensionNotChosen(text))


def check_overwrites(
    components: Components, plans: Mapping[str, Plan], sinks: Iterable[str]
) -> None:
    """Raise WindowLacksSource if one of these sinks would be overwritten without a whole source."""
    loaded = [name for name, plan in plans.items() if plan.parts]
    lacking = [name for name in _unguarded_inputs(components) if loaded and name not in loaded]
    for sink in sinks:
        for name in lacking:
            if _overwrites_from(components, sink, name):
                target = components.sinks[sink].identity().target
                raise WindowLacksSource(
                    pipeline=components.pipeline,
                    target=target,
                    input=name,
                    remedy=_remedy(components),
                )


def _unguarded_inputs(components: Components) -> list[str]:
    """Name the whole sources whose empty frames nobody expects. A copy never expects them."""
    if len(components.inputs) == 1:
        return []
    return [
        name
        for name, source in components.inputs.items()
        if source.is_full and (components.policy.passes_rows_on or source.dimension is None)
    ]


def _overwrites_from(components: Components, sink_name: str, name: str) -> bool:
    """Tell whether the sink replaces a whole target with rows that may come from input `name`."""
    sink = components.sinks[sink_name]
    if not components.policy.passes_rows_on:
        return any(mode.replaces_all for mode in modes_of(sink))
    return any(
        sink.mode_of_table(table if sink.tables else None).replaces_all
        for frame in components.inputs[name].named_frames or [name]
        for table in tables_of_frame(components, name, frame, sink_name)
    )


def _remedy(components: Components) -> str:
    if components.policy.passes_rows_on:
        return "Copy that input in a pipeline of its own."
    inputs = " and ".join(f"input {name}" for name in _unguarded_inputs(components))
    return (
        f"Pass dimension=True to {inputs} to get all rows in every window, or dimension=False if"
        " the transform expects the empty frames."
    )
