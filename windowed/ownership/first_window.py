"""Reads what a first run would, to learn what comes back before anything is deleted."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from windowed.engine import lifecycle
from windowed.spark.frames import own_frames, read_all
from windowed.wiring.column_names import check_column_names
from windowed.wiring.copying import Copy
from windowed_base.contracts.asking import knows_columns
from windowed_base.messages.caller import calling
from windowed_base.messages.errors import BadArgument
from windowed_base.model.values import Bounds, Lag, Plan
from windowed_base.model.window import Window
from windowed_base.retries.waiting import pause
from windowlog.log import WindowLog

if TYPE_CHECKING:
    from windowed.model.components import Components
    from windowed_base.contracts import Input
    from windowed_base.model.findings import Findings

# A file that has just arrived settles within seconds, but an open transaction may last for hours.
_WAIT_S = 15.0
_POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class FirstWindow:
    """The first window of a new log. It was neither logged nor written.

    Attributes:
        outputs: What a copy gives each sink. It is empty with a transform, or without columns.
        expected_rows: By input, about how many rows a whole run reads. None if data is not ready.
        are_minimums: The inputs that may have any number of rows more.
    """

    window: Window
    outputs: Mapping[str, Any]
    expected_rows: Mapping[str, int | None]
    are_minimums: frozenset[str]


def as_first_run(components: Components) -> Components:
    """Return the components with an open, empty log in memory."""
    log = WindowLog.in_memory()
    log.open(components.pipeline, "")
    log.scan()
    return replace(components, log=log)


@contextmanager
def read_first_window(components: Components, findings: Findings) -> Iterator[FirstWindow]:
    """Open the inputs without their history, and close them after the block. Changes nothing.

    Warnings are dropped, since the run that follows gives them too.
    """
    fresh = as_first_run(components)
    try:
        with calling(warned=None, collects=True):
            lifecycle.open_inputs(fresh, None, read_only=True)
            yield _read(fresh, findings)
    finally:
        for source in components.inputs.values():
            source.close()


def _read(components: Components, findings: Findings) -> FirstWindow:
    inputs = components.inputs
    bounds = {name: source.bounds() for name, source in inputs.items()}
    ready = {
        name: _plan_when_ready(source, bounds[name], findings) for name, source in inputs.items()
    }
    window = Window(
        id=1,
        planned_at=datetime.now(UTC),
        plans={name: plan or Plan((), None) for name, plan in ready.items()},
        inputs={name: source.identity() for name, source in inputs.items()},
        sinks={name: sink.identity() for name, sink in components.sinks.items()},
        run_id="",
        log_id=components.log.header.log_id,
        previous="",
        digest="",
    )
    readable = {
        name: inputs[name]
        for name, plan in ready.items()
        if plan and knows_columns(inputs[name], plan)
    }
    for name in readable:
        check_column_names(components, name, None)
    frames = read_all(readable, window)
    expected: dict[str, int | None] = {name: 0 if plan else None for name, plan in ready.items()}
    are_minimums = set()
    for name, source in readable.items():
        tables: Mapping[str, Any] = own_frames(name, source, frames)
        count = sum(map(len, tables.values()))
        total = (
            count
            if source.is_full
            else _scale(count, window.plans[name], source.lag_behind(None, bounds[name]))
        )
        expected[name] = count if total is None else total
        if total is None:
            are_minimums.add(name)
    outputs = {}
    if components.policy.passes_rows_on and readable.keys() == inputs.keys():
        with suppress(BadArgument):  # A pipeline with a loop of the user's own is no copy.
            outputs = Copy(components).outputs(frames)
    return FirstWindow(window, outputs, expected, frozenset(are_minimums))


def _plan_when_ready(source: Input, bounds: Bounds, findings: Findings) -> Plan | None:
    if not source.preflight(findings, None, bounds):
        return None
    deadline_s = time.monotonic() + _WAIT_S
    while (plan := source.plan(None, bounds)).empty and source.waiting(bounds):
        if time.monotonic() > deadline_s:
            return None
        pause(_POLL_S)
    return plan


def _scale(count: int, plan: Plan, backlog: Lag | None) -> int | None:
    """Estimate the rows of the whole backlog from those of its first window."""
    if plan.empty:
        return 0
    if backlog is not None and backlog.records:
        return backlog.records
    if backlog is not None and backlog.bytes and plan.bytes:
        return max(count, count * backlog.bytes // plan.bytes)
    return None
