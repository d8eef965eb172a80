"""Warns of a stream that adds Spark's running totals to a sink's sums."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from windowed.model.run_errors import CountsTwice
from windowed_base.contracts.sink import modes_of
from windowed_base.messages.errors import warn

if TYPE_CHECKING:
    from windowed_base.contracts import Sink


def sinks_with_sums(sinks: Mapping[str, Sink]) -> list[str]:
    """Return the sinks that add a batch's values to stored sums.

    A sink that only keeps minimums or maximums is left out, because a repeated value is harmless.
    """
    return [name for name, sink in sinks.items() if any(mode.sums() for mode in modes_of(sink))]


def warn_of_totals(stream: str, sinks: Sequence[str], output_mode: str) -> None:
    """Say that these sinks count rows twice, and what to use instead."""
    text = (
        f"Stream {stream!r} aggregates in the output mode {output_mode}, so Spark delivers a key's"
        f" whole total again in later batches. The mode accumulate of sink {', '.join(sinks)} adds"
        " each total to the stored one, which counts rows twice. Use upsert with the same key. Or"
        " keep accumulate, and move the aggregation from the query into transform=, with a new"
        " checkpoint. Sums that earlier batches wrote may be too high."
    )
    warn(CountsTwice(text))
