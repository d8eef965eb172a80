"""Notices a transform that drops changes, which leaves old rows in a mirror or a history."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.compute as compute

from windowed.model.run_errors import ChangesDropped
from windowed_base.messages.errors import warn
from windowed_base.rows.change_columns import OPERATION, POSITION
from windowed_base.rows.pieces import by_key, map_slices
from windowed_base.rows.row_numbers import filtered
from windowed_base.rows.spill import Spill
from windowed_base.spark.batches import collected

if TYPE_CHECKING:
    from windowed_base.contracts import Frame, Output, Sink

_OF_STORED_ROWS = ("update", "upsert", "delete", "truncate")
# What a position takes in one of Arrow's hash tables.
_HASHED_BYTES = 32


class DroppedChanges:
    """Compares the positions before and after the transform, and warns once for each frame."""

    def __init__(self, sinks: Mapping[str, Sink]) -> None:
        self._targets = [
            (name, table)
            for name, sink in sinks.items()
            for table in sink.tables or (None,)
            if sink.applies_changes(table)
        ]
        self._routing = {name for name, sink in sinks.items() if sink.routes}
        self._warned: set[str] = set()

    def check(
        self,
        frames: Mapping[str, Output],
        outputs: Mapping[str, Output],
        known: dict[int, pyarrow.Table],
    ) -> None:
        """`known` has rows by their frame's `id`. Outputs are added, to compute them only once."""
        given = {
            name: frame
            for key, own in frames.items()
            for name, frame in (own.items() if isinstance(own, Mapping) else [(key, own)])
            if self._targets and _fits(frame)
        }
        names = {id(frame): name for name, frame in reversed(given.items())}
        unpaired, renamed = dict(given), {}
        for sink, table in self._tables_in(outputs) if given else ():
            made: Any = outputs[sink]
            if _fits(output := made if table is None else made[table]):
                target = f"table {table} of sink {sink}" if table else f"sink {sink}"
                name = (table or sink).rpartition(".")[2] if len(given) > 1 else next(iter(given))
                name = names.get(id(output), table if table and table in given else name)
                if name in given:
                    unpaired.pop(name, None)
                    self._compare(name, given[name], {target: output}, known)
                else:
                    renamed[target] = output
        for name, frame in unpaired.items() if renamed else ():
            self._compare(name, frame, renamed, known)

    def _tables_in(self, outputs: Mapping[str, Any]) -> Iterator[tuple[str, str | None]]:
        for sink, own in self._targets:
            for table in outputs[sink] if sink in self._routing else [own]:
                yield sink, table

    def _compare(
        self, name: str, frame: Frame, outputs: Mapping[str, Frame], known: dict[int, pyarrow.Table]
    ) -> None:
        if name in self._warned or any(frame is each for each in outputs.values()):
            return
        columns = known.get(id(frame), frame).select([OPERATION, POSITION])
        left = filtered(
            collected(columns), lambda _: compute.field(OPERATION).isin(_OF_STORED_ROWS)
        )
        for output in outputs.values() if len(left) else ():
            if id(output) not in known:
                known[id(output)] = collected(output)
            left = _without(left, known[id(output)])
        if len(left):
            self._warned.add(name)
            warn(_warning(name, list(outputs), left))


def _without(changes: pyarrow.Table, output: pyarrow.Table) -> pyarrow.Table:
    """Return the changes whose position the output lacks."""

    def distinct(some: pyarrow.Table) -> pyarrow.Table:
        return pyarrow.table({POSITION: some[0].cast(changes[POSITION].type).unique()})

    positions = map_slices(distinct, output.select([POSITION]), row_bytes=_HASHED_BYTES)
    return Spill(
        some.filter(compute.invert(compute.is_in(some[POSITION], kept[POSITION])))
        for some, kept in by_key([POSITION], changes, positions, row_bytes=_HASHED_BYTES)
    ).table()


def _fits(frame: Frame) -> bool:
    return {OPERATION, POSITION} <= set(frame.schema.names)


def _warning(name: str, targets: Sequence[str], left: pyarrow.Table) -> ChangesDropped:
    kinds = " or ".join(map(repr, sorted(compute.unique(left[OPERATION]).to_pylist())))
    return ChangesDropped(
        f"The transform dropped {len(left):,} change(s) of {name} whose {OPERATION} is {kinds}, so"
        f" {' or '.join(targets)} may keep rows that the source has changed or deleted. To leave a"
        f" row out, set its {OPERATION} to 'delete' instead of filtering it, and let truncations"
        " through. See docs/connectors/change_input.md#filtering."
    )
