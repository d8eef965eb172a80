"""The windows of a TableInput without a cursor, each of which has all rows.

A run's first window is a load, and another follows each pause. Where only one sink takes a window,
a replay may have other rows, so nothing is recorded: the replay reads the source as it is then, and
is the run's load. Otherwise the plan names a recording, and a new load follows its replay.
"""

from __future__ import annotations

import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing
from typing import TYPE_CHECKING

import pyarrow

from connectors.tasks import Handover, as_dataframe
from windowlog.contracts import NeedsWhole
from windowlog.errors import BadArgument
from windowlog.retry import check_seconds
from windowlog.rows.declared import declared_key
from windowlog.spark.versions import spark_schema
from windowlog.values import Bounds, Json, Part, Plan, Seek, Skip

if TYPE_CHECKING:
    from connectors.table.aside import Aside
    from connectors.table.databases.base import Source
    from windowlog.contracts import Batches, Frame, InputContext

# The part of a single table or query.
_ONLY = "rows"
# Each load rewrites the whole target, so a run that goes on must not load without a break.
_REFRESH_S = 60.0


def refuse_arguments(reason: str, **given: object) -> None:
    """Raise BadArgument for the first of these arguments that is not None."""
    for name, value in given.items():
        if value is not None:
            raise BadArgument(argument=name, value=value, allowed=f"{reason}. Remove this argument")


class FullLoads:
    """The loads of one input. `tables` has them by frame, or is empty for the source's own.

    Attributes:
        row_count: The rows of the last read.
    """

    def __init__(
        self, source: Source, tables: Mapping[str, str], refresh_s: float | None, aside: Aside
    ) -> None:
        from connectors.table.snapshot import Snapshot

        self._refresh_s = _REFRESH_S if refresh_s is None else refresh_s
        check_seconds("refresh_s", self._refresh_s)
        parts: Mapping[str, str | None] = tables or {_ONLY: source.settings.table}
        self._source, self._snapshot = source, Snapshot(source, parts)
        self._aside = aside
        # Each part's table and frame, as `Aside` takes them.
        self._names = {part: (table, part if tables else None) for part, table in parts.items()}
        self._handovers = {part: Handover() for part in parts}
        self._context: InputContext | None = None
        self._loaded_count = self.row_count = 0
        self._due_s = 0.0
        # Whether this run has fetched the rows of the window in flight.
        self._is_fresh = False

    @property
    def _opened(self) -> InputContext:
        assert self._context is not None, "open() comes first"
        return self._context

    def open(self, context: InputContext) -> None:
        """Begin a run, in which a load is due."""
        self._context = context
        self._loaded_count, self._due_s, self._is_fresh = 0, 0.0, False
        self._snapshot.warned.clear()

    def bounds(self) -> Bounds:
        """Return how many loads the run should have by now. A drained run asks only once."""
        return Bounds(self._loaded_count + (time.monotonic() >= self._due_s))

    def plan(self, after: Json, bounds: Bounds) -> Plan:
        """Plan a load if one is due. Even an empty table has a part, for the sink to judge."""
        assert isinstance(bounds.detail, int)
        if bounds.detail <= self._loaded_count:
            return Plan((), after, bytes=0, records=0)
        context = self._opened
        end: Json = {"full": True}
        self._is_fresh = True
        if not context.replays_exactly:
            # A misspelled table must fail before its window is logged.
            self._snapshot.schemas()
            return Plan(tuple(Part(part, {}) for part in self._handovers), end)
        tables = self._snapshot.tables()
        for part, rows in tables.items():
            self._aside.check(*self._names[part], rows)
        parts = [Part(name, {"rows": context.recorder.record(t)}) for name, t in tables.items()]
        size_bytes = sum(rows.nbytes for rows in tables.values())
        return Plan(tuple(parts), end, size_bytes, sum(map(len, tables.values())))

    def unrecorded(self, plan: Plan) -> str | None:
        """Say why another read of this plan may give other rows."""
        is_recorded = self._recordings(plan).keys() >= self._handovers.keys()
        return None if plan.empty or is_recorded else "its full load was not recorded"

    def _recordings(self, plan: Plan) -> dict[str, Json]:
        return {part.id: part.detail["rows"] for part in plan.parts if part.detail}

    def _skipped(self, skips: Sequence[Skip]) -> set[str]:
        return {skip.part for skip in skips if skip.input == self._opened.name}

    def read(self, plan: Plan, skips: Sequence[Skip]) -> dict[str, Frame]:
        """Return a frame for each table."""
        tables, spark = self._tables(plan, self._skipped(skips)), self._opened.spark
        self.row_count = sum(map(len, tables.values()))
        tables = {part: self._fitted(part, rows) for part, rows in tables.items()}
        if spark is None:
            return dict(tables)
        frames = {}
        for part, rows in tables.items():
            frame = as_dataframe(spark, rows, spark_schema(rows.schema))
            frames[part] = self._handovers[part].keep(frame, rows)
        return frames

    def _fitted(self, part: str, rows: pyarrow.Table) -> pyarrow.Table:
        return self._aside.fitted(*self._names[part], rows, declared_key(rows.schema))

    def _tables(self, plan: Plan, skipped: set[str]) -> dict[str, pyarrow.Table]:
        wanted = [part for part in self._handovers if plan.parts and part not in skipped]
        recorded = self._recordings(plan)
        found = {p: self._opened.recorder.rows(recorded[p]) for p in wanted if p in recorded}
        # A table that was added after the plan is loaded too, or its target would be cleared.
        if len(found) < len(wanted):
            fetched = self._snapshot.tables()
            self._is_fresh = not (found or skipped or self._opened.replays_exactly)
            found = {part: found.get(part, fetched[part]) for part in wanted}
        if len(found) < len(self._handovers):
            schemas = self._snapshot.schemas()
            found = {part: found.get(part, schemas[part].empty_table()) for part in schemas}
        return found

    def read_batches(self, plan: Plan, skips: Sequence[Skip]) -> Batches | None:
        """Offer the rows of one table that is not recorded, if its database streams them."""
        is_whole = self.unrecorded(plan) and not self._skipped(skips)
        if not (is_whole and self._source.fetcher.streams and len(self._handovers) == 1):
            return None
        (schema,) = self._snapshot.schemas().values()
        return schema, self._counted(schema)

    def _counted(self, schema: pyarrow.Schema) -> Generator[pyarrow.RecordBatch, None, None]:
        self.row_count = 0
        with closing(self._snapshot.batches(schema)) as batches:
            for batch in batches:
                if self._aside.may_object(pyarrow.table(batch)):
                    raise NeedsWhole
                self.row_count += len(batch)
                yield batch
        self._is_fresh = True

    def take_rows(self, frame: Frame) -> pyarrow.Table | None:
        """Hand over and forget the rows that this DataFrame of the last read was made from."""
        return next((one.take(frame) for one in self._handovers.values() if one.has(frame)), None)

    def committed(self) -> None:
        """Begin the pause, unless the window's rows were those of an earlier run."""
        self._forget_rows()
        if self._is_fresh:
            self._is_fresh = False
            self._loaded_count += 1
            self._due_s = time.monotonic() + self._refresh_s

    def seek(self, to: str, after: Json) -> Seek:
        """Accept only the beginning, where each load starts."""
        if to != "beginning":
            allowed = "Without a cursor, each run reads all rows, so there is no position to move"
            raise BadArgument(argument="to", value=to, allowed=allowed)
        return Seek(after, None, 0)

    def close(self) -> None:
        """End the run."""
        self._forget_rows()
        self._context = None

    def _forget_rows(self) -> None:
        for each in self._handovers.values():
            each.clear()
