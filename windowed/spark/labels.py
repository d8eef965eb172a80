"""Names the jobs that a thread starts, for Spark's UI and its event log."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from windowed_base.spark.sessions import is_connect

_DESCRIPTION = "spark.job.description"


@contextmanager
def labelling_jobs(spark: Any, label: str) -> Iterator[None]:
    """Label the jobs of this block. The user's job group stays, so it still cancels them."""
    undo = None
    # Some platforms refuse these calls, and a label must never fail a window.
    with suppress(Exception):
        undo = _add_tag(spark, label) if is_connect(spark) else _set_description(spark, label)
    try:
        yield
    finally:
        if undo is not None:
            with suppress(Exception):
                undo()


def _set_description(spark: Any, label: str) -> Callable[[], None]:
    context = spark.sparkContext
    earlier = context.getLocalProperty(_DESCRIPTION)
    context.setLocalProperty(_DESCRIPTION, f"{label} ({earlier})" if earlier else label)
    return partial(context.setLocalProperty, _DESCRIPTION, earlier)


def _add_tag(spark: Any, label: str) -> Callable[[], None]:
    """A client of Spark Connect cannot describe a job, and its tags cannot contain a comma."""
    tag = label.replace(",", "")
    spark.addTag(tag)
    return partial(spark.removeTag, tag)
