"""Drivers that may begin anew, and a sink whose table can be created, emptied and dropped."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from tests.windowed.search.drivers import INPUT, PIPELINE, identified
from tests.windowed.search.numbers import Numbers
from tests.windowed.search.seams import LedgerSeam, Perform, SeamStorage
from windowed.copies import starting_over
from windowed.copies.starter import RenewingStarter
from windowed.engine.loop import Loop, opened_loop
from windowed.model.components import Components
from windowed.progress import Listener
from windowed.state import Made
from windowed.testing.fakes import ListSink, ListStore, ManualClock
from windowed_base.messages.errors import KitError
from windowed_base.model.policy import WITHOUT_TRANSFORM
from windowed_base.model.wiring import SinkIdentity, TargetState
from windowlog.log import WindowLog

# Kept beside the ledger: the type of the table's column, for as long as the table exists.
TABLE = ("table", "type")
DELETE_ROWS = "delete rows()"


@dataclass(frozen=True)
class Job:
    """A copy of the numbers below `count` into one table for each letter of `sinks`.

    Another `mode` is refused at the start, and another `column_type` fails at the first write.
    The mode "overwrite" makes it a full load. Without `plans_afresh`, logged plans must stay.
    """

    count: int = 1
    take: int = 1
    sinks: str = "a"
    mode: str = "append"
    column_type: str = "long"
    plans_afresh: bool = True
    folds_every: int | None = None

    @property
    def is_full_load(self) -> bool:
        return self.mode == "overwrite"


class TableUnfit(KitError):
    """The table is missing, or its column has another type."""


class AllNumbers(Numbers):
    """The source of a full load: if there is a new number, a window has all of them."""

    is_full = True

    def plan(self, after, bounds):
        return super().plan(after if after == self._count else None, bounds)


class TableSink(ListSink):
    """The transactions of a sink that creates its own table."""

    def __init__(self, job: Job, store: ListStore | None = None) -> None:
        super().__init__(store)
        self._job = job

    def identity(self):
        return SinkIdentity("table", self._job.mode)

    def target(self):
        return TargetState(exists=TABLE in self.store.memory)

    def create(self):
        if self.store.memory.setdefault(TABLE, self._job.column_type) != self._job.column_type:
            raise TableUnfit

    def hold(self, window):
        super().hold(window)  # The world rolls back a step that raises.
        if self.store.memory.get(TABLE) != self._job.column_type:
            raise TableUnfit
        if self._job.is_full_load:
            self.store.windows = {window.id: self.store.windows[window.id]}

    def has_empty_table(self):
        return TABLE in self.store.memory and not self.rows

    def delete_rows(self):
        self.store.windows.clear()

    def drop_if_empty(self):
        if not self.rows:
            self.store.memory.pop(TABLE, None)


class TableSeam(LedgerSeam):
    """Each transaction is one step. As in JdbcSink, clearing does not look at the ledger."""

    takes_arrow = True

    def __init__(self, perform: Perform, name: str, job: Job) -> None:
        super().__init__(perform, name, partial(TableSink, job))

    def target(self):
        return self._step("target()", TableSink.target)

    def prepare(self, schema):
        self._step("create table()", TableSink.create)

    def clearing(self, *, keeps_rows):
        if not keeps_rows:
            # The table stays, which is the harder case: a start would notice a missing table.
            return ["Delete all rows."], partial(self._step, DELETE_ROWS, TableSink.delete_rows)
        if not self._step("look for rows()", TableSink.has_empty_table):
            return [], None
        drop = partial(self._step, "drop if empty()", TableSink.drop_if_empty)
        return ["Drop the empty table."], drop


def run(job: Job, run_id: str, perform: Perform) -> None:
    """Run until nothing is new. Like `Pipeline.run`, try once to begin anew after a failure."""
    loop = Loop(
        _components(job, perform), None, run_id, ManualClock(), Listener(), RenewingStarter()
    )
    with identified(run_id), opened_loop(loop):
        try:
            _drain(loop)
        except KitError as error:
            if not loop.open_anew(error):
                raise
            _drain(loop)


def start_over(job: Job, run_id: str, perform: Perform) -> None:
    """Start over on request."""
    with identified(run_id):
        starting_over.start_over(_components(job, perform), run_id, None, apply=True)


def start_over_and_run(job: Job, run_id: str, perform: Perform) -> None:
    """Start over on request, and fill the tables again."""
    start_over(job, run_id, perform)
    run(job, f"run after {run_id}", perform)


def _components(job: Job, perform: Perform) -> Components:
    source = Numbers(job.count, job.take, folds_every=job.folds_every)
    if job.is_full_load:
        source = AllNumbers(job.count, job.count)
    source.plans_afresh = job.plans_afresh
    sinks = {name: TableSeam(perform, name, job) for name in job.sinks}
    log = WindowLog(SeamStorage(perform, "log"))
    return Components(PIPELINE, {INPUT: source}, sinks, log, "job.py", policy=WITHOUT_TRANSFORM)


def _drain(loop: Loop) -> None:
    def copy(window):
        return Made(dict.fromkeys(loop.components.sinks, loop.read(window)[INPUT]))

    while window := loop.next(loop.planner.bounds):
        loop.work(window, partial(copy, window))
