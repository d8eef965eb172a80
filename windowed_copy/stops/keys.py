"""Looks for the column that identifies the rows of a copy's files, to offer it as --key."""

from __future__ import annotations

from typing import Any

from windowed.pipeline import Pipeline
from windowed_base.messages.caller import calling
from windowed_base.messages.errors import KitError
from windowlog.log import WindowLog


def guess_key_column(pipeline: Pipeline) -> str | None:
    """Return the column of the source's first window that looks like its key, if one does."""
    from jdbc_sink import JdbcSink
    from windowed.ownership.lacking_rows import guess_key

    [input_name] = pipeline.inputs
    trial = Pipeline(
        pipeline.name,
        inputs=pipeline.inputs,
        transform=lambda **frames: frames[input_name],
        # A pipeline needs a sink, but a preview writes nothing to it.
        sinks={"rows": JdbcSink("sqlite:///:memory:", table="rows")},
        log=WindowLog.in_memory(),
    )
    try:
        with calling(warned=None, collects=True):
            rows: Any = trial.preview()["rows"]
    except KitError:
        return None
    return guess_key(rows)
