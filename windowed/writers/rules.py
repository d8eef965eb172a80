"""Decides whether a batch write of `once` is new or a retry."""

from __future__ import annotations

from typing import TYPE_CHECKING

from windowed.jobs.batch import write_once

if TYPE_CHECKING:
    from pyspark.sql import DataFrame

    from windowed.writers.settings import OnceSettings
    from windowlog.declarations.writes import WriteRequest, WriteTarget


def write_batch(
    frame: DataFrame, request: WriteRequest, target: WriteTarget, settings: OnceSettings
) -> None:
    """Write the frame as a run of the target's job."""
    sinks = {target.find_sink_name(frame): target.build_sink()}
    run = f"{settings.name} {settings.run}"
    is_overwrite = request.mode == "overwrite"
    write_once(target.adapt_frame(frame), "once", run=run, sinks=sinks, redo=is_overwrite)
