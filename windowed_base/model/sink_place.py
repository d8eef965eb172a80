"""The location of a sink, for messages."""

from __future__ import annotations

from dataclasses import dataclass

from windowed_base.arguments import known_arguments


@known_arguments
@dataclass(frozen=True, slots=True)
class SinkPlace:
    """Where a user finds a sink's data, in full and without secrets.

    Attributes:
        target: Where the rows are, such as "folder /data/out".
        memory: Where the ledger is, such as "the ledger table window_ledger in counts.duckdb".
    """

    target: str
    memory: str
