"""Finds what a job has reported of its health, without connecting to anything."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path

from windowed.commands._common import resolve_copy_name
from windowed.monitoring.health import Health, JobState
from windowed.monitoring.health_file import read_health
from windowed.saved_copies import list_saved_jobs, read_outline
from windowlog.log import WindowLog


def health_in_log(log: WindowLog, pipeline: str) -> Health:
    """Return the health that the job keeps in its log's folder. The log need not be open."""
    folder = Path(log.storage.folder or "")
    if not folder.is_absolute():
        return _not_local(pipeline)
    health = read_health(folder, pipeline)
    if health.state is JobState.UNKNOWN and not health.reason:
        advice = "Run the job. If you have, read its output and check the working directory."
        return replace(health, reason=f"No run has left a report in {folder}.", advice=advice)
    return health


def health_without_import(locator: str) -> Health | None:
    """Return a job's health if the text of its file says where that is.

    Importing the file may need passwords, or start Spark.
    """
    place, colon, variable = resolve_copy_name(locator).partition(":")
    outline = read_outline(Path(place)) if place.endswith(".py") else None
    if outline is None or (colon and variable != outline.variable):
        return None
    if outline.log is None:
        health = _not_local(outline.pipeline)
    else:
        with closing(WindowLog(outline.log)) as log:
            health = health_in_log(log, outline.pipeline)
    # A user's file may compute a local folder. A copy computes only a URL that has a password.
    is_certain = health.state is not JobState.UNKNOWN or Path(place) in list_saved_jobs()
    return health if is_certain else None


def _not_local(pipeline: str) -> Health:
    return Health(
        pipeline,
        JobState.UNKNOWN,
        reason="Its log is not in a local folder, so only the running job knows its health.",
        advice="Run the job with --http PORT, and ask it for /health.",
    )
