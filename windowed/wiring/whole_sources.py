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
    from windowed.model.components import Parts
    from windowed_base.model.values import Plan


def warn_of_whole_sources(parts: Parts) -> None:
    """Warn of each whole source that a transform gets beside another input, without a choice."""
    for name in () if parts.policy.passes_rows_on else _unguarded_inputs(parts):
        text = (
            f"Pipeline {parts.pipeline!r}: input {name} has rows only in the windows that load it"
            " anew. It is empty in all other windows, so a join with it loses rows. Pass"
            f" dimension=True to input {name} to get all of its rows in every window, or"
            " dimension=False if the transform expects the empty frames."
        )
        warn(DimensionNotChosen(text))


def check_overwrites(parts: Parts, plans: Mapping[str, Plan], sinks: Iterable[str]) -> None:
    """Raise WindowLacksSource if one of these sinks would be overwritten without a whole source."""
    loaded = [name for name, plan in plans.items() if plan.parts]
    lacking = [name for name in _unguarded_inputs(parts) if loaded and name not in loaded]
    for sink in sinks:
        for name in lacking:
            if _overwrites_from(parts, sink, name):
                target = parts.sinks[sink].identity().target
                raise WindowLacksSource(
                    pipeline=parts.pipeline, target=target, input=name, remedy=_remedy(parts)
                )


def _unguarded_inputs(parts: Parts) -> list[str]:
    """Name the whole sources whose empty frames nobody expects. A copy never expects them."""
    if len(parts.inputs) == 1:
        return []
    return [
        name
        for name, source in parts.inputs.items()
        if source.is_full and (parts.policy.passes_rows_on or source.dimension is None)
    ]


def _overwrites_from(parts: Parts, sink_name: str, name: str) -> bool:
    """Tell whether the sink replaces a whole target with rows that may come from input `name`."""
    sink = parts.sinks[sink_name]
    if not parts.policy.passes_rows_on:
        return any(mode.replaces_all for mode in modes_of(sink))
    return any(
        sink.mode_of_table(table if sink.tables else None).replaces_all
        for frame in parts.inputs[name].named_frames or [name]
        for table in tables_of_frame(parts, name, frame, sink_name)
    )


def _remedy(parts: Parts) -> str:
    if parts.policy.passes_rows_on:
        return "Copy that input in a pipeline of its own."
    inputs = " and ".join(f"input {name}" for name in _unguarded_inputs(parts))
    return (
        f"Pass dimension=True to {inputs} to get all rows in every window, or dimension=False if"
        " the transform expects the empty frames."
    )
