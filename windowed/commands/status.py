"""`status`: print one line for each job, from what the jobs have reported."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Mapping
from contextlib import chdir, contextmanager, redirect_stdout
from pathlib import Path
from typing import Annotated

import typer

from windowed.commands._common import locate
from windowed.commands._health import health_in_log, health_without_import
from windowed.commands._only_copy import no_copy_text
from windowed.components import error_name
from windowed.monitoring.health import Health, JobState
from windowed.monitoring.verdicts import Status, lag_text, list_figures
from windowed.saved_copies import copy_name, list_saved_jobs
from windowlog.redaction import in_message

UNWELL = 1
UNKNOWN = 3
_COLUMNS = ("NAME", "STATE", "LAST COMMIT", "ROWS", "LAG", "LAST ERROR")

_Jobs = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="PIPELINE",
        help="Copies' names or jobs' files. Default: every copy in this folder.",
        show_default=False,
    ),
]


def status(
    context: typer.Context,
    jobs: _Jobs = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print a JSON list.")] = False,
) -> None:
    """List each job's state, last commit, rows, lag and last error.

    It reads what the jobs have reported in their logs' folders, and connects to nothing. The exit
    status is 1 if a job is stalled, failing, failed or killed, and otherwise 3 if a state is
    unknown.
    """
    names = jobs or [copy_name(job) for job in list_saved_jobs()]
    if not names:
        context.fail(no_copy_text())
    healths = {str(in_message(name)): _find_health(name) for name in names}
    if as_json:
        entries = [{"name": name, **health.to_json()} for name, health in healths.items()]
        typer.echo(json.dumps(entries, indent=2))
    else:
        _print_table(healths)
        _print_reasons(healths)
    if not all(health.is_well for health in healths.values()):
        raise typer.Exit(UNWELL)
    if any(health.state is JobState.UNKNOWN for health in healths.values()):
        raise typer.Exit(UNKNOWN)


def _find_health(locator: str) -> Health:
    try:
        if health := health_without_import(locator):
            return health
        with _apart_from_other_jobs():
            pipeline = locate(locator)
            return health_in_log(pipeline.parts.log, pipeline.name)
    except Exception as error:  # noqa: BLE001 (one broken job must not hide the others)
        reason = str(in_message(str(error)))
        return Health("", JobState.UNKNOWN, reason=reason, last_error=error_name(error))


@contextmanager
def _apart_from_other_jobs() -> Iterator[None]:
    """Import a job, which may print, change the directory, or have its own `settings.py`."""
    known_folders = {*sys.path, str(Path.cwd())}
    known_modules = set(sys.modules)
    try:
        with chdir(Path.cwd()), redirect_stdout(sys.stderr):
            yield
    finally:
        for folder in set(sys.path) - known_folders:
            sys.path.remove(folder)
            for name in sys.modules.keys() - known_modules:
                file = getattr(sys.modules[name], "__file__", None) or ""
                if file.startswith(str(Path(folder, name.partition(".")[0]))):
                    del sys.modules[name]


def _print_table(healths: Mapping[str, Health]) -> None:
    """Pad the cells by hand, because Rich would fold or cut a line that is too wide."""
    rows = [_COLUMNS, *(_list_cells(name, health) for name, health in healths.items())]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        typer.echo("  ".join(map(str.ljust, row, widths)).rstrip())


def _list_cells(name: str, health: Health) -> tuple[str, ...]:
    figures = list_figures(Status(health))
    return (
        name,
        health.state.value,
        figures.get("Last commit", "-"),
        "-" if health.state is JobState.UNKNOWN else f"{health.rows:,}",
        lag_text(health.lag) or ("0 s" if health.state is JobState.UP_TO_DATE else "-"),
        figures.get("Last error", health.last_error or "-"),
    )


def _print_reasons(healths: Mapping[str, Health]) -> None:
    """Use standard error, so that standard output has one line for each job."""
    for name, health in healths.items():
        if health.reason:
            typer.echo(f"\n{name}: {health.reason} {health.advice}".rstrip(), err=True)
