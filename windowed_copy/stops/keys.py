"""Looks for the column that identifies the rows of a copy's files, to offer it as --key."""

from __future__ import annotations

from typing import Any

from windowed.pipeline import Pipeline
from windowlog.caller import calling
from windowlog.errors import KitError
from windowlog.log import WindowLog


def likely_key(copy: Pipeline) -> str | None:
    """Return the column of the source's first window that looks like its key, if one does."""
    from windowed.lacking_rows import guess_key

    [name] = copy.inputs
    trial = Pipeline(
        copy.name,
        inputs=copy.inputs,
        transform=lambda **frames: frames[name],
        sinks={"rows": _nowhere()},
        log=WindowLog.in_memory(),
    )
    try:
        with calling(warned=None, collects=True):
            rows: Any = trial.preview()["rows"]
    except KitError:
        return None
    return guess_key(rows)


def _nowhere() -> Any:
    from jdbc_sink import JdbcSink

    return JdbcSink("sqlite:///:memory:", table="rows")
