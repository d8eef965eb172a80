"""The table of a unit test, which has a lake table's columns and needs no format's library."""

from __future__ import annotations

import pickle
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pyarrow

from lake_sink.errors import TableUnsuitable
from lake_sink.ledger import Entry
from lake_sink.rows.columns import conform
from lake_sink.rows.evolving import has_more_digits
from lake_sink.rows.modes import Mode
from lake_sink.table import Change, Commit, Partition, Table
from windowed_base.contracts import SinkContext
from windowed_base.messages.errors import KitError
from windowed_base.model.wiring import Held

PartitionCheck = Callable[[Sequence[Partition], pyarrow.Schema], Iterator[str]]


class RehearsedTable(Table):
    """Keeps its state in one file of a private folder.

    Its rows only decide whether a column can get another type, so it adds them without merging.
    """

    def __init__(
        self,
        context: SinkContext,
        mode: Mode,
        partitions: Sequence[Partition],
        folder: Path,
        find_problems: PartitionCheck | None,
    ) -> None:
        super().__init__(context, mode, partitions)
        self._file = folder / "table.pickle"
        self._partitions = list(partitions)
        self._pieces: list[pyarrow.Table] = []
        self._find_problems = find_problems

    def load(self) -> None:
        """Read what the last write has left."""
        if self._file.exists():
            stored = pickle.loads(self._file.read_bytes())
            self.entry, self.columns, self._partitions, self._pieces = stored

    def _save(self) -> None:
        stored = self.entry, self.columns, self._partitions, self._pieces
        self._file.write_bytes(pickle.dumps(stored))

    def create(self, columns: pyarrow.Schema) -> None:
        """Store the first columns."""
        self._partitions = list(self.given_partitions)
        self.alter(columns)

    def alter(self, columns: pyarrow.Schema) -> None:
        """Store the columns."""
        self.columns = columns
        self._save()

    def commit(self, held: Held, change: Change) -> None:
        """Store the entry and the change."""
        self.entry = self.entry_for(held, version=0)
        if change.derive is not None:
            change = change.derive(self)
        if change.columns is not None:
            self.columns = change.columns
        if change.partitions is not None:
            self._partitions = list(change.partitions)
        if change.replaces_all:
            self._pieces = []
        if change.rows is not None:
            self._pieces.append(change.rows)
        self._save()

    def read(self, names: Sequence[str], keys: pyarrow.Table | None) -> Iterator[pyarrow.Table]:
        """Yield all rows, but none for a merge."""
        if keys is None and self.columns is not None:
            columns = pyarrow.schema(map(self.columns.field, names))
            yield from (conform(piece, columns) for piece in self._pieces)

    def can_alter(self, old: pyarrow.DataType, wider: pyarrow.DataType) -> bool:
        """Accept what both formats do."""
        return has_more_digits(old, wider)

    def can_retype(self, columns: pyarrow.Schema) -> bool:
        """Accept any columns, since no constraint refers to them."""
        return True

    def obstacle_to_widening(self, columns: pyarrow.Schema) -> None:
        """A new table has none."""

    def partitions(self) -> list[Partition]:
        """Return the partition fields."""
        return self._partitions

    def partition_findings(self, columns: pyarrow.Schema) -> Iterator[str]:
        """Also check the types, if a library would write the real table."""
        yield from super().partition_findings(columns)
        if self._find_problems is not None:
            yield from self._find_problems(self.given_partitions, columns)

    def findings(self, columns: pyarrow.Schema) -> Iterator[str]:
        """A new table has no rules of its own."""
        return iter(())

    def entries(self) -> Iterator[Entry]:
        """Yield the only sink's entry."""
        return filter(None, [self.entry])

    def commit_number(self) -> int:
        """Return 0, since no history is kept."""
        return 0

    def history(self) -> Iterator[Commit]:
        """Yield nothing."""
        return iter(())

    def row_count(self) -> None:
        """The number is unknown, since rows are not merged."""

    def file_writer(self) -> None:
        """Have `commit` get the rows."""

    def discard(self, files: Sequence[Any]) -> None:
        """There are no data files."""

    def compact(self) -> None:
        """There are no data files."""

    def explain(self, error: Exception) -> KitError:
        """Name the file."""
        remedy = "Name the sink in keep=, so that the test writes a real table."
        return TableUnsuitable(table=str(self._file), reason=repr(error), remedy=remedy)

    def close(self) -> None:
        """There is no connection."""
