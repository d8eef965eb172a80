"""The warnings of a start: redos that are unfinished or lost, local paths, and existing rows.

No restart depends on anything here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from windowed.model.bare_paths import warn_of_bare_paths
from windowed.model.run_errors import RedoUnfinished, TargetNotEmpty
from windowed.progress import count_text
from windowed.recovery.naming import command_line, sink_location
from windowed.wiring.copying import overwrites_all
from windowed_base.contracts import ReplacesWindows, has_ability
from windowed_base.contracts.sink import modes_of
from windowed_base.messages.caller import words
from windowed_base.messages.errors import warn
from windowed_base.model.wiring import ROWS_COUNTED_MAX

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

    from windowed.model.components import Components
    from windowed.recovery.facts import Facts
    from windowlog.redos import Redo


def unfinished_text(components: Components, redo: Redo) -> str:
    """Tell the user of an unfinished redo, and what to do."""
    command = command_line(components.located(), "redo", redo.span, "--apply")
    return (
        f"the redo of windows {redo.span} is unfinished, so some of them may have their old rows."
        f" Unless it is still running, finish it with `{command}`, or add --abandon to give it up."
        " Until then, runs keep the plans and the input data from these windows on."
    )


def warn_of_redos(components: Components, number: int, unfinished: Redo | None) -> None:
    """Warn of redos that are unfinished or that a sink has lost, given the log's newest redo."""
    # The log was read first: what it calls finished has reached the sinks by now.
    if unfinished is not None:
        warn_of_redo(components, unfinished_text(components, unfinished))
        number -= 1
    for name, sink in components.sinks.items():
        if not number or not has_ability(sink, ReplacesWindows) or sink.cannot_replace():
            continue
        lost = components.log.redos.finished(range(sink.redo_number() + 1, number + 1))
        ids = [
            window.id
            for one in lost
            for window in one.windows
            if window.id >= components.log.header.first
            and one.reaches(window, name, sink.identity())
        ]
        if ids:
            # One command covers them all, since any later redo ends this warning.
            span = f"{min(ids)}..{max(ids)}"
            include = ("--include", name) if any(name in one.included for one in lost) else ()
            command = command_line(components.located(), "redo", span, *include, "--apply")
            text = (
                f"sink {name} has no record of the redo of windows {span}. If it was restored from"
                f" an earlier backup, they may have their old rows again. Repeat `{command}`."
            )
            warn_of_redo(components, text)


def warn_of_redo(components: Components, text: str) -> None:
    """Warn of a redo that is unfinished or lost."""
    warn(RedoUnfinished(f"Pipeline {components.pipeline!r}: {text}"))


def warn_of_local_paths(components: Components, facts: Facts, spark: SparkSession | None) -> None:
    """Warn on a first run of the paths that are local for the pipeline, but not for Spark."""
    if not facts.has_windows:
        warn_of_bare_paths(components.pipeline, components.name_driver_paths(), spark)


def warn_of_existing_rows(components: Components, facts: Facts) -> None:
    """Warn on a first run if another job may already have written the inputs' data to a target."""
    filled = [
        sink
        for sink in facts.sinks
        if sink.target.rows and not any(mode.by for mode in modes_of(components.sinks[sink.name]))
    ]
    shared = [name for name, source in components.inputs.items() if not source.is_consumed]
    if not filled or not shared or facts.log.newest > 0 or facts.header.positions:
        return
    components = components.located()
    found = " and ".join(
        f"{sink_location(components, sink.name).target} already has"
        f" {_rows_text(sink.target.rows or 0)}"
        for sink in filled
    )
    if all(overwrites_all(components.sinks[sink.name]) for sink in filled):
        if components.protection is None:  # Otherwise the guard has been asked.
            warn(
                TargetNotEmpty(
                    f"{found} that {components.pipeline} has not written. They are replaced."
                )
            )
        return
    modes = [mode for sink in filled for mode in modes_of(components.sinks[sink.name])]
    # A history needs no key only for changes.
    if all(
        mode.name == "apply_changes" or (mode.name == "history" and not mode.key) for mode in modes
    ):
        warn(TargetNotEmpty(f"{found}. Those with the key of a change are replaced or deleted."))
        return
    if words().has_flags and all(mode.name == "upsert" for mode in modes):
        warn(
            TargetNotEmpty(
                f"{found}. This first run overwrites those that have a key of the source."
            )
        )
        return
    if words().has_flags:
        advice = "If they came from the same source, they are repeated; see --start-over."
        warn(TargetNotEmpty(f"{found}, to which this first run adds the whole source. {advice}"))
        return
    commands = "".join(
        f"    {command_line(components, 'adopt', name, '--from', 'end', '--apply')}\n"
        for name in shared
    )
    text = (
        f"This is the first run of pipeline {components.pipeline!r}, but {found}. Each input is"
        " read from its beginning, unless its options set another start. If another job wrote those"
        " rows from the same data, this run writes them again: stop it and check for duplicates."
        f" To read only future data, run this before a first run:\n{commands}"
        "Once a window is logged, use `reset` with `--to end` instead."
    )
    warn(TargetNotEmpty(f"{text}\n{components.locator_note}".rstrip()))


def _rows_text(count: int) -> str:
    return f"{'at least ' if count >= ROWS_COUNTED_MAX else ''}{count_text(count, 'row')}"
