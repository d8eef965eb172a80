"""What the inputs need of a table's format.

A version of a table is a set of data files, each with its deleted rows. A format lists files and
reads them. It decides nothing about windows, and compares no rows.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

import pyarrow

from windowed_base.contracts import ExecutorNeeds

# In a field's metadata, at any depth: what the field keeps when it is renamed, and loses when it
# is dropped and added again. A field without this entry is known by its name.
FIELD_ID = b"windowed:field_id"
# In a field's metadata, with any value: rows from before the field was added do not have NULL.
HAS_DEFAULT = b"windowed:has_default"
# Tells whether a sought value lies between two bounds, which are integers or the bytes of texts.
RangeTest = Callable[[Any, Any], bool]


class VersionGone(Exception):
    """A version was cleaned up, or is no longer in the table's history. The text is a clause."""


class Version(NamedTuple):
    """One state of a table's rows. Plans store it, and only its `number` is compared.

    Attributes:
        number: Delta's version, or Iceberg's snapshot id, which has no order. It is -1 before the
            first commit, when a table has no files.
        committed_at_us: The time of its commit, in microseconds since 1970.
        mark: Any text by which the format can tell it from another commit with the same number.
    """

    number: int
    committed_at_us: int
    mark: str = ""


BEFORE_FIRST = Version(-1, 0)


@dataclass(frozen=True)
class Head:
    """A table as it is now.

    Attributes:
        table_id: It changes when the table is deleted and created again. Some writers of Delta
            also change it in a commit.
        version: The newest version.
        columns: The present columns. Their fields' metadata has all that a `Piece` needs to find
            them in a file, because plans store the columns. Spark must know their types.
        key: The columns that the table declares as its key, if any.
        hidden_history: A clause that says why only the newest version is shown, if that is so.
    """

    table_id: str
    version: Version
    columns: pyarrow.Schema
    key: tuple[str, ...] = ()
    hidden_history: str | None = None


@dataclass(frozen=True)
class Commit:
    """The step from one version to the next.

    Attributes:
        version: The version that it has made.
        kind: "none" leaves the rows as they are, like a compaction. "append" only adds files.
            "restore" goes back to an earlier version. "change" is anything else.
        operation: The format's word for it, such as MERGE, for messages.
        size_bytes: About the size of the files that must be read for it.
        row_count: About the rows of those files, or None if that is unknown.
        columns: The columns from this commit on, or None if they are those of the commit before.
        is_partial: It may be one transaction with the next commit, so that no reader has seen it.
    """

    version: Version
    kind: Literal["none", "append", "change", "restore"]
    operation: str
    size_bytes: int = 0
    row_count: int | None = None
    columns: pyarrow.Schema | None = None
    is_partial: bool = False


class Piece(ABC):
    """Some rows of one file. It can be pickled, and read in a task that lacks the kit.

    Attributes:
        path: The file, as the table names it.
        size_bytes: The file's size.
        row_count: The most rows that it yields, or None if that is unknown.
    """

    path: str
    size_bytes: int
    row_count: int | None

    @abstractmethod
    def read(self, columns: pyarrow.Schema) -> Iterator[tuple[int, pyarrow.Table]]:
        """Yield (1, added rows) and (-1, removed rows) in bounded slices, always in one order.

        `columns` are some of those of any version, and the rows have exactly these names and types.
        Raises FileNotFoundError if a clean-up has deleted a file.
        """


class Table(ABC):
    """A table in one format. Creating the object contacts nothing, and no method writes.

    Methods raise VersionGone for a version that cannot be read, and otherwise the errors of
    errors.py. The costs of `head`, `commits` and `difference` do not grow with the table's files.

    Attributes:
        place: Says for the input's identity which table this is. It has no secrets.
        name: The last part of the table's path or name, such as "orders".
    """

    place: str
    name: str

    @abstractmethod
    def open(self, input_name: str) -> None:
        """Begin a run, whose errors name this input. The table is contacted on first use."""

    @abstractmethod
    def head(self) -> Head:
        """Look at the table again. The other methods may answer from what the last call saw."""

    @abstractmethod
    def version(self, number: int) -> Version:
        """Return the version with this number among the head and its ancestors."""

    def has_commit(self, version: Version) -> bool:
        """Tell whether the commit that made this version is still there, and provably unchanged."""
        return False

    def parent(self, number: int) -> Version:
        """Return the version that the one with this number has followed."""
        version = self.version(number)
        earlier = self.version_before(version.committed_at_us)
        # Several commits can have the same time.
        for commit in self.commits(earlier, version):
            if commit.version.number == number:
                return earlier
            earlier = commit.version
        raise VersionGone(f"the version before {number} is not in its history")

    @abstractmethod
    def version_before(self, time_us: int) -> Version:
        """Return the last version committed before a time; BEFORE_FIRST if the table is younger."""

    @abstractmethod
    def columns(self, version: Version) -> pyarrow.Schema:
        """Return the columns that a version was committed with; for BEFORE_FIRST, the first."""

    @abstractmethod
    def commits(self, after: Version, until: Version) -> Iterator[Commit]:
        """Yield the commits that lead from one version to another, lazily and oldest first.

        Raises VersionGone if they do not, as after a rollback. `after` itself may have expired.
        """

    @abstractmethod
    def files(self, version: Version) -> Sequence[Piece]:
        """Return all rows of a version as added rows, in one piece for each file, in any order."""

    @abstractmethod
    def files_within(self, version: Version, tests: Mapping[str, RangeTest]) -> Sequence[Piece]:
        """Like `files`, without those whose statistics fail the test for a column's FIELD_ID."""

    @abstractmethod
    def difference(self, after: Version, until: Version) -> Sequence[Piece]:
        """Return the rows that these commits add and remove, always in one order.

        A row may be both removed and added. A change feed is used where a commit has one. The files
        of commits of the kind "none" are not read.
        """

    @abstractmethod
    def missing_file(self, pieces: Sequence[Piece]) -> str | None:
        """Name a file that these pieces need and that no longer exists, without reading any."""

    @abstractmethod
    def ledger_entries(self) -> Sequence[str | bytes]:
        """Return the newest entry of each of the kit's sinks, as lake_sink/ledger.py stores it."""

    @abstractmethod
    def executor_needs(self) -> ExecutorNeeds:
        """Return what a task needs to read a piece."""

    @abstractmethod
    def close(self) -> None:
        """Release everything, also without `open`. Pieces stay readable."""
