"""Finds the tables from which a copy fills its targets, for the claims in their ledgers."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING

from windowed.wiring.copying import frame_named
from windowed_addons.ownership.abilities import ReadsTables, Trace, TracesTables
from windowed_base.contracts import has_ability
from windowed_base.contracts.claims import Claim, Writer, remaining_writers
from windowed_base.model.location import NO_DATABASE, ResolvedLocation
from windowed_base.model.templates import is_template

if TYPE_CHECKING:
    from windowed.model.components import Components
    from windowed_base.contracts import Input


class Sources:
    """Finds the table from which a copy fills each target. It asks the inputs once, on demand."""

    def __init__(self, components: Components) -> None:
        self._components = components

    @cached_property
    def _by_frame(self) -> dict[str, ResolvedLocation]:
        inputs = self._components.inputs if self._components.policy.passes_rows_on else {}
        return {
            frame or name: location
            for name, source in inputs.items()
            for frame, location in self._locate_tables(source).items()
        }

    def _locate_tables(self, source: Input) -> Mapping[str, ResolvedLocation]:
        """Only a job that the guard may keep from writing a table asks further questions."""
        if self._components.protection is not None and has_ability(source, TracesTables):
            return {frame: _with_originals(one) for frame, one in source.trace_tables().items()}
        return source.locate_tables() if has_ability(source, ReadsTables) else {}

    def find(self, sink: str, table: str | None) -> ResolvedLocation:
        """Implement `SinkContext.find_source` for this sink."""
        locations = self._by_frame
        if (frame := frame_named(table or sink, list(locations))) is not None:
            return locations[frame]
        if len(self._components.inputs) > 1 or not locations:
            return NO_DATABASE
        first, *others = locations.values()
        if others or self._has_lost_table(sink, table):
            return replace(first, schema="", table="", copied_from=())
        return first

    def _has_lost_table(self, sink: str, table: str | None) -> bool:
        """A template remembers the targets of dropped tables, which no other table fills."""
        [source] = self._components.inputs.values()
        if table is None or not (source.is_full and source.named_frames):
            return False
        return is_template(self._components.sinks[sink].identity().target)


def _with_originals(trace: Trace) -> ResolvedLocation:
    """Return a source's location with the tables from which other jobs have filled it."""
    writers = defaultdict(list)
    for stored in trace.claims:
        with suppress(KeyError, TypeError):  # The ledger may be damaged, or of a later version.
            claim = Claim.from_json(stored.body)
            writers[stored.table].append(Writer(stored.pipeline, stored.sink, stored.held, claim))
    originals = [
        # A job that adds rows leaves out the source's table if the target has the same name.
        source if source.tables else replace(source, table=table)
        for table in writers
        for writer in remaining_writers(writers[table])
        if (source := writer.claim.source) is not None
    ]
    return replace(trace.location, copied_from=tuple(originals))
