"""A pipeline without a transform, which copies each frame to the sink or table of its name."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from windowed.run_errors import RepeatsRows
from windowed.spark.frames import frame_names, rejects_of
from windowlog.errors import BadArgument
from windowlog.wiring import TargetColumns
from windowlog.words import Fix

if TYPE_CHECKING:
    from windowed.components import Parts
    from windowlog.contracts import Frame, Output, Sink

# The modes in a sink's identity, which ledgers store and which are therefore never reworded.
_KEEPS_ROWS = re.compile(r"\b(upsert|accumulate|history|apply_changes|overwrite) by\b")
_REPLACES = re.compile(r"(?:^|[:,] )(overwrite|upsert|history|apply_changes|own (sql|function))\b")


class Copy:
    """Stands in for the transform. With one input, any other sink or table gets its rows too.

    Raises:
        BadArgument: A sink or table would get no frame, or a frame would be written nowhere.
        RepeatsRows: A sink would repeat the rows of an input that `is_full`.
    """

    def __init__(self, parts: Parts) -> None:
        if parts.store is not None:
            allowed = "A copy has no state. Pass transform= to the Pipeline, or remove state="
            raise BadArgument(argument="transform", value=None, allowed=allowed)
        self._inputs, self._sinks = list(parts.inputs), parts.sinks
        self._frames = frame_names(parts.inputs)
        self._row_frames = [
            frame for name, each in parts.inputs.items() for frame in each.named_frames or [name]
        ]
        names = [one for name, sink in self._sinks.items() for one in sink.tables or [name]]
        self._routes = {name: self._frame_for(name) for name in names}
        for frame in self._frames:
            if frame not in self._routes.values():
                allowed = (
                    f"Without a transform, nothing would take the rows of {frame}. Add a sink, or"
                    f" a table in tables=, with the name {frame!r}, or pass transform="
                )
                raise BadArgument(argument="sinks", value=names, allowed=allowed)
        self._refuse_repeats(parts)

    def _refuse_repeats(self, parts: Parts) -> None:
        full = {
            frame
            for name, each in parts.inputs.items()
            for frame in each.named_frames or [name]
            if each.is_full
        }
        for name, sink in self._sinks.items():
            for table in (one for one in sink.tables or [name] if self._routes[one] in full):
                if not _REPLACES.search(mode := _mode_of(sink, table)):
                    raise RepeatsRows(target=sink.identity().target, mode=mode).fixed_by(
                        Fix("replace the target's rows", target={"mode": "overwrite"})
                    )

    def _frame_for(self, name: str) -> str:
        if (bare := _bare(name)) in self._frames:
            return bare
        if bare in map(rejects_of, self._inputs):
            allowed = (
                "Its input sets no records aside. Pass on_bad_record='set_aside' to the input, or"
                " remove or rename this sink or table"
            )
            raise BadArgument(argument="sinks", value=name, allowed=allowed)
        if len(self._row_frames) > 1:
            allowed = (
                "Without a transform, each sink or table gets the input of the same name. Call it"
                f" one of {', '.join(self._frames)}, or pass transform="
            )
            raise BadArgument(argument="sinks", value=name, allowed=allowed)
        return self._row_frames[0]

    def outputs(self, frames: Mapping[str, Frame]) -> dict[str, Output]:
        """Return each sink's output."""
        return {
            name: {table: frames[self._routes[table]] for table in sink.tables}
            if sink.tables
            else frames[self._routes[name]]
            for name, sink in self._sinks.items()
        }


def target_columns(parts: Parts, name: str) -> TargetColumns:
    """Return what the open sinks that get the rows of input `name` agree on."""
    own = parts.inputs[name].named_frames or [name]
    if not parts.is_copy or len(own) > 1:
        return TargetColumns()
    is_sole, rejects = len(parts.inputs) == 1, rejects_of(name)
    found = [
        sink.target_columns(table)
        for sink_name, sink in parts.sinks.items()
        for table in _tables(sink)
        if (bare := _bare(table or sink_name)) in own or (is_sole and bare != rejects)
    ]
    if not found:
        return TargetColumns()
    types = {
        column: kind
        for column, kind in found[0].types.items()
        if all(other.types.get(column) == kind for other in found)
    }
    return TargetColumns(
        types,
        follows=all(each.follows for each in found),
        adds=all(each.adds or each.follows for each in found),
        nests_as_json=all(each.nests_as_json for each in found),
    )


def is_full_load(parts: Parts) -> bool:
    """Tell whether each window with rows makes every target equal to its source."""
    is_whole = parts.is_copy and all(source.is_full for source in parts.inputs.values())
    return is_whole and all(map(overwrites_all, parts.sinks.values()))


def overwrites_all(sink: Sink) -> bool:
    """Tell whether a window replaces all rows of each of the sink's targets."""
    return all(
        mode.rpartition(" ")[2] == "overwrite" and not _KEEPS_ROWS.search(mode)
        for mode in sink.identity().mode.split("; ")
    )


def _mode_of(sink: Sink, table: str) -> str:
    """Return a table's part of a mode such as `a: append; b: overwrite`, or else all of it."""
    whole = sink.identity().mode
    for part in whole.split("; ") if sink.tables else ():
        label, _, mode = part.partition(": ")
        if _bare(label).strip('"`') == _bare(table).strip('"`'):
            return mode
    return whole


def _tables(sink: Sink) -> Sequence[str | None]:
    return sink.tables or (None,)


def _bare(name: str) -> str:
    """Return the name of a sink, or that of a table without its schema."""
    return name.rpartition(".")[2]
