"""How many rows a statement may have, so that it ends within the server's time limit.

Statements have no limit until one times out. Its transaction is then repeated with a quarter of
that statement's rows in each, down to a single row.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING

from windowed_base.messages.caller import sink_title, words
from windowed_base.messages.errors import tell

if TYPE_CHECKING:
    from windowed_base.clients.sql.databases.names import TableName

logger = logging.getLogger(__name__)

# Each attempt costs a whole timeout, so halving would take too long.
_REDUCTION = 4
# The limit doubles if the statements took less than this share of the time that is allowed.
_QUICK_SHARE = 1 / 8


class Work(Enum):
    """What a statement does. A slow trigger on INSERT, for example, is no reason to read less."""

    WRITE = "write"
    CLEAR = "clear"
    READ = "read"


@dataclass(slots=True)
class StatementSize:
    """The limit for one kind of work on one table. `most_rows` is None if there is no limit."""

    most_rows: int | None = None
    _committed_rows: int | None = None
    _allowed_s: float = 0.0
    _slowest_s: float = 0.0
    _was_needed: bool = False

    def note_success(self, row_count: int, took_s: float) -> None:
        """Note a statement that has ended in time."""
        self._slowest_s = max(self._slowest_s, took_s)
        self._was_needed |= self.most_rows is not None and 2 * row_count > self.most_rows

    def reduce(self, row_count: int, took_s: float) -> bool:
        """Lower the limit after a timeout. Return False if the statement cannot be smaller."""
        # The rows of one key stay together, so they may exceed the limit.
        row_count = min(row_count, self.most_rows or row_count)
        if row_count <= 1:
            self.most_rows = self._committed_rows
            return False
        self.most_rows = max(1, row_count // _REDUCTION)
        self._allowed_s = took_s
        self._slowest_s = took_s
        return True

    def note_commit(self) -> None:
        """Keep the limit, or raise it if the timeout's cause has passed, as a lock does."""
        is_quick = self._slowest_s < self._allowed_s * _QUICK_SHARE
        if self.most_rows is not None and self._was_needed and is_quick:
            self.most_rows *= 2
        self._committed_rows = self.most_rows
        self._slowest_s = 0.0
        self._was_needed = False


class StatementSizes:
    """The limits of one sink. They outlast the restarts of its run."""

    def __init__(self) -> None:
        self._sizes: dict[tuple[TableName, Work], StatementSize] = defaultdict(StatementSize)
        self._has_told = False

    def size_of(self, table: TableName, work: Work) -> StatementSize:
        """Return the limit for this work on this table."""
        return self._sizes[table, work]

    def note_commit(self) -> None:
        """Note that a window was committed with the present limits."""
        for size in self._sizes.values():
            size.note_commit()

    def tell_once(self, sink: str, table: TableName) -> None:
        """Tell the user that statements are divided."""
        if not self._has_told:
            self._has_told = True
            text = (
                f"{sink_title(sink)}: a statement on table {table} exceeded the server's time"
                f" limit, so the sink now uses smaller statements. Each {words().window} is still"
                " one transaction."
            )
            tell(text, logger)
