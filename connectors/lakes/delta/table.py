"""A Delta table as the core of the lake inputs sees it."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Literal

import pyarrow

from windowed_addons.lakes.delta import table_location
from windowed_base.contracts import ExecutorNeeds
from windowed_base.messages.errors import BadArgument, Outage, warn

from ..errors import ZoneAssumed
from ..table import (
    BEFORE_FIRST,
    Commit,
    Head,
    Piece,
    RangeTest,
    Table,
    Version,
    VersionGone,
)
from .actions import LOG, CommitFile, DataFile
from .catalog import NameInSpark
from .definition import Definition
from .effects import RESTORE, Effect, find_effect, is_same
from .failures import Failures
from .folder import Folder, open_folder
from .log import Log
from .pieces import ChangedVector, DeltaPiece, FeedFile, WholeFile
from .values import lacks_zone

_LEDGER = "_windowed"


class DeltaTable(Table):
    """The table at a path, or the one that has the name `table` in Spark's catalog."""

    def __init__(
        self,
        path: object,
        storage_options: Mapping[str, object] | None,
        patience_s: float,
        table: str | None = None,
    ) -> None:
        if table is not None and path is not None:
            raise BadArgument(argument="table", value=table, allowed="Pass either path or table=")
        self._named = None if table is None else NameInSpark(table)
        self.place = table or table_location(path, storage_options)
        self.name = (self._named.parts[-1] if self._named else self.place).rpartition("/")[2]
        self._options = {"patience_s": patience_s, **(storage_options or {})}
        self._folder: Folder | None = None
        self._loaded: Log | None = None
        self._has_warned = False
        self.open(self.name)

    def open(self, input_name: str) -> None:
        """Forget what an earlier run has seen."""
        self.close()
        self._failures = Failures(input_name, f"Delta table {self.place}")

    def close(self) -> None:
        """Drop the log's state and the connections."""
        self._folder = None
        self._loaded = None

    # ------------------------------------------------------------------------
    # Versions

    @property
    def _log(self) -> Log:
        return self._loaded or self._refresh()[0]

    def _refresh(self) -> tuple[Log, Version]:
        log = self._loaded
        self._loaded = None  # A log that fails while it advances cannot be trusted.
        url = self._named.find_folder(self._failures) if self._named else self.place
        if self._folder is None or self._folder.url != url:
            self._folder = open_folder(url, self._options)
        if log is None or log.folder is not self._folder or not log.advance():
            log = Log(self._folder)
        if log.newest is None:
            remedy = "Check the path, which must be the folder of one table, or create the table."
            refusal = self._failures.refusal(f"there is no commit in {url}/{LOG}", remedy)
            raise refusal.may_be(Outage.MISSING)
        self._loaded = log
        return log, log.newest

    def head(self) -> Head:
        """Read the commits since the last call."""
        with self._failures.explained():
            log, newest = self._refresh()
            try:
                definition = log.definition(newest.number)
            except VersionGone as error:
                remedy = f"Restore the folder {LOG} from a backup."
                # This is also what a table looks like while it is being deleted.
                raise self._failures.refusal(str(error), remedy).may_be(Outage.MISSING) from None
            return Head(definition.metadata["id"], newest, definition.columns)

    def version(self, number: int) -> Version:
        """Read the version's commit."""
        with self._failures.explained():
            return BEFORE_FIRST if number == BEFORE_FIRST.number else self._log.version(number)

    def has_commit(self, version: Version) -> bool:
        """Compare the checksums of the commit's file. A checkpoint has none, and proves nothing."""
        try:
            return bool(version.mark) and self.version(version.number).mark == version.mark
        except VersionGone:
            return False

    def version_before(self, time_us: int) -> Version:
        """Search the commits that the log still has."""
        with self._failures.explained():
            log = self._log
            assert log.newest is not None
            numbers = range(min(log.oldest, log.newest.number), log.newest.number + 1)
            count = bisect_left(numbers, time_us, key=lambda n: log.version(n).committed_at_us)
        if count == 0 and numbers.start > 0:
            raise VersionGone(
                f"its transaction log begins after that time, with version {numbers.start}"
            )
        return self.version(numbers.start + count - 1)

    def columns(self, version: Version) -> pyarrow.Schema:
        """Replay the log for the version's schema."""
        with self._failures.explained():
            return self._log.definition(max(0, version.number)).columns

    def commits(self, after: Version, until: Version) -> Iterator[Commit]:
        """Read one file of the log for each commit."""
        with self._failures.explained():
            for commit, effect in self._read_commits(after, until):
                pieces = self._pieces([effect])
                counts = [piece.row_count for piece in pieces]
                yield Commit(
                    version=commit.version,
                    kind=_kind_of(commit, effect),
                    operation=commit.operation,
                    size_bytes=sum(piece.size_bytes for piece in pieces),
                    row_count=None if None in counts else sum(filter(None, counts)),
                    columns=self.columns(commit.version) if commit.action("metaData") else None,
                )

    def _read_commits(self, after: Version, until: Version) -> Iterator[tuple[CommitFile, Effect]]:
        if after.number > until.number:
            raise VersionGone(f"it has gone back from version {after.number} to {until.number}")
        log = self._log
        log.check_mark(after)
        for number in range(after.number + 1, until.number + 1):
            commit = log.commit(number)
            definition = log.definition_after(commit)
            effect = find_effect(log, commit)
            self._warn_of_zone(definition, effect.added)
            yield commit, effect
        log.check_mark(until)

    # ------------------------------------------------------------------------
    # Files

    def files(self, version: Version) -> Sequence[Piece]:
        """Replay the log from its last checkpoint up to the version."""
        return self.files_within(version, {})

    def files_within(self, version: Version, tests: Mapping[str, RangeTest]) -> Sequence[Piece]:
        """Go by the statistics in the log. Later calls replay only the commits in between."""
        if version.number == BEFORE_FIRST.number:
            return []
        with self._failures.explained():
            log = self._log
            definition = log.definition(version.number)
            if tests:
                log.keep_ranges(tuple(tests))
            files = [
                file
                for file in log.files(version.number).values()
                if not tests or all(tests[name](lower, upper) for name, lower, upper in file.ranges)
            ]
            log.check_mark(version)
            self._warn_of_zone(definition, files)
            return [WholeFile(log.folder, self._failures, file, 1) for file in files]

    def difference(self, after: Version, until: Version) -> Sequence[Piece]:
        """Leave out the files that these commits both add and remove."""
        with self._failures.explained():
            return self._pieces(effect for _, effect in self._read_commits(after, until))

    def _pieces(self, effects: Iterable[Effect]) -> list[Piece]:
        folder = self._log.folder
        pieces: list[Piece] = []
        by_path: dict[str, list[tuple[int, DataFile]]] = defaultdict(list)
        for effect in effects:
            if effect.feed:
                pieces += [FeedFile(folder, self._failures, file) for file in effect.feed]
                continue
            for sign, files in ((-1, effect.removed), (1, effect.added)):
                for file in files:
                    _add_or_cancel(by_path[file.path], sign, file)
        for signed in by_path.values():
            match signed:
                case [(-1, old), (1, new)] if old.partition == new.partition:
                    pieces.append(ChangedVector(folder, self._failures, old, new))
                case _:
                    pieces += [WholeFile(folder, self._failures, f, sign) for sign, f in signed]
        return pieces

    def _warn_of_zone(self, definition: Definition, files: Collection[DataFile]) -> None:
        """The protocol means the writer's zone, but the log does not say which that was."""
        values = (
            f"{field.name}={file.partition[name]}"
            for name, field in definition.partition_columns.items()
            for file in files
            if lacks_zone(file.partition.get(name), field.type)
        )
        if not self._has_warned and (value := next(values, None)):
            message = (
                f"Input {self._failures.input_name}: the partition {value} of Delta table"
                f" {self.place} has no time zone, and is read as UTC. If Spark wrote it in another"
                " zone, convert the column with to_utc_timestamp in a transform."
            )
            warn(ZoneAssumed(message))
            self._has_warned = True

    def missing_file(self, pieces: Sequence[Piece]) -> str | None:
        """Look for each data file and each vector's file."""
        with self._failures.explained():
            for piece in pieces:
                assert isinstance(piece, DeltaPiece)
                for path, file in piece.files.items():
                    try:
                        file.status()
                    except FileNotFoundError:
                        return path
        return None

    def ledger_entries(self) -> Sequence[bytes]:
        """Read each sink's file with the highest number. Its name is SINK-NUMBER.json."""
        url = self._named.find_folder(self._failures) if self._named else self.place
        folder = open_folder(url, self._options)
        names = [name for name in folder.names(_LEDGER) if name.endswith(".json")]
        names.sort(key=lambda name: (len(name), name))
        newest = {name.partition("-")[0]: name for name in names}
        return [folder.file(f"{_LEDGER}/{name}").read()[0] for name in newest.values()]

    def executor_needs(self) -> ExecutorNeeds:
        """Return the folder or the bucket, and pyroaring if the table can have vectors."""
        with self._failures.explained():
            log = self._log
            assert log.newest is not None
            packages = ["pyarrow"]
            if "deletionVectors" in log.definition(log.newest.number).features:
                packages.append("pyroaring")
            return log.folder.executor_needs(packages)


def _kind_of(commit: CommitFile, effect: Effect) -> Literal["none", "append", "change", "restore"]:
    has_files = bool(effect.added or effect.removed)
    # Restoring a dropped column brings its values back without any file.
    if commit.operation == RESTORE and (has_files or commit.action("metaData")):
        return "restore"
    if not has_files:
        return "none"
    return "change" if effect.removed else "append"


def _add_or_cancel(signed: list[tuple[int, DataFile]], sign: int, file: DataFile) -> None:
    if signed and signed[-1][0] == -sign and is_same(signed[-1][1], file):
        signed.pop()
    else:
        signed.append((sign, file))
