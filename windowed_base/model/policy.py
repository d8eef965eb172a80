"""What a run may do by itself. It is decided once, by whether the pipeline has a transform."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class RunPolicy:
    """The decisions in which a pipeline without a transform differs from every other job.

    Attributes:
        passes_rows_on: The sinks get the inputs' frames as they were read. What an input knows of
            its rows, such as their number, therefore holds for the sinks too.
        infers_columns: Inputs choose columns and types from the data and from the target, since no
            code of the user's expects particular ones.
        follows_source_columns: A target that such a run has created gains the source's new columns
            and wider types.
        routes_by_name: Each frame goes to the table of its name.
        may_reload: The run may read its source again from the beginning, and replace what it has
            written, since the source alone determines the rows.
        manages_resources: The run looks after what a program of the user's would: it maintains the
            lake tables that it writes, and takes a consumer group over.
    """

    passes_rows_on: bool
    infers_columns: bool
    follows_source_columns: bool
    routes_by_name: bool
    may_reload: bool
    manages_resources: bool


WITHOUT_TRANSFORM = RunPolicy(
    passes_rows_on=True,
    infers_columns=True,
    follows_source_columns=True,
    routes_by_name=True,
    may_reload=True,
    manages_resources=True,
)
WITH_TRANSFORM = RunPolicy(
    passes_rows_on=False,
    infers_columns=False,
    follows_source_columns=False,
    routes_by_name=False,
    may_reload=False,
    manages_resources=False,
)


def choose_policy(*, is_copy: bool) -> RunPolicy:
    """Return the decisions for a run without a transform, or for any other."""
    return WITHOUT_TRANSFORM if is_copy else WITH_TRANSFORM
