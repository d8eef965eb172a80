"""Finds what a job has reported of its health, without connecting to anything."""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from windowed.commands._common import resolve_copy_name
from windowed.copies.saved_copies import COPIES_FOLDER, JOB_FILE, list_saved_jobs, read_outline
from windowed.model.health import Health, JobState
from windowed.monitoring.health_file import HEALTH_FILE, ReportPlace, read_pipeline_name
from windowed.monitoring.json_lines import local_folder
from windowed_base.messages.errors import KitError
from windowlog.log import WindowLog

NOT_LOCAL = (
    "Its log is not in a local folder, so this command cannot know whether the job is running, or"
    " how its last run has ended."
)
ASK_THE_JOB = "To learn that, run the job with --http PORT, and ask it for /health."


def place_of(log: WindowLog, pipeline: str, locator: str) -> ReportPlace:
    """Return where the job reports its health. The log need not be open."""
    return ReportPlace(pipeline, local_folder(log), _find_copy_folder(locator))


def place_without_import(locator: str) -> ReportPlace | None:
    """Return where a job reports its health, if the text of its file says so.

    Importing the file may need passwords, or start Spark. If the file's text has a fault, return
    None, and leave the error to the import.
    """
    with suppress(KitError):
        path, colon, variable = resolve_copy_name(locator).partition(":")
        outline = read_outline(Path(path)) if path.endswith(".py") else None
        if outline is None or (colon and variable != outline.variable):
            return None
        if outline.log is not None:
            with closing(WindowLog(outline.log)) as log:
                return place_of(log, outline.pipeline, locator)
        # A user's file may compute a local folder. A copy computes only a URL that has a password.
        if copy_folder := _find_copy_folder(locator):
            return ReportPlace(outline.pipeline, None, copy_folder)
    return None


def reported_health(place: ReportPlace) -> Health:
    """Return what the job has reported. If that is nothing, say why."""
    health = place.read_health()
    if place.log_folder is None:
        # Such a job may run on any machine, so a good end on this one proves nothing.
        if health.is_running or not health.is_well:
            return health
        return Health(place.pipeline, JobState.UNKNOWN, reason=NOT_LOCAL, advice=ASK_THE_JOB)
    if health.state is JobState.UNKNOWN and not health.reason:
        reason = f"No run has left a report in {place.log_folder}."
        advice = "Run the job. If you have, read its output and check the working directory."
        return replace(health, reason=reason, advice=advice)
    return health


def health_without_import(locator: str) -> Health | None:
    """Return a job's health if the text of its file says where that is."""
    place = place_without_import(locator)
    if place is None:
        return None
    health = reported_health(place)
    # A user's file may change the working directory before it names its log.
    is_certain = health.state is not JobState.UNKNOWN or place.copy_folder is not None
    return health if is_certain else None


def find_unsaved_copies() -> dict[str, Health]:
    """Return, by name, the health of each copy that has waited or failed before it had a job."""
    healths = {}
    for report in sorted(COPIES_FOLDER.glob(f"*/{HEALTH_FILE}")):
        folder = report.parent
        pipeline = read_pipeline_name(folder)
        if pipeline is None or (folder / JOB_FILE).exists():
            continue
        health = ReportPlace(pipeline, None, folder).read_health()
        if not health.is_running:
            forget = f"It has not copied anything. If you do not want it, delete {folder}."
            health = replace(health, advice=f"{health.advice} {forget}")
        healths[folder.name] = health
    return healths


def _find_copy_folder(locator: str) -> Path | None:
    with suppress(KitError):
        path = Path(resolve_copy_name(locator).partition(":")[0])
        if path in list_saved_jobs():
            return path.parent.absolute()
    return None
