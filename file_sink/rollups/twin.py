"""Plans one roll-up and builds its twin.

The twin is a copy of the published folder with the joined files and hard links to all others.
Building it needs no lock: the published folder is only read, and an incomplete twin is not used.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING
from uuid import uuid4

from file_sink.errors import RollUpRefused
from file_sink.filesystems.tree import walk
from file_sink.layout import (
    PublishedFile,
    folders_of,
    join_path,
)
from file_sink.manifests import Rolled, StagedFile
from file_sink.rollups import joiners
from file_sink.rollups.choosing import Join, Limits, Unit, group_units, plan_joins, sort_published
from file_sink.rollups.joiners import NotJoinable
from file_sink.rollups.switching import TWIN
from windowed_base.messages.errors import KitError, RecordNotFound
from windowlog.records import staged_name

if TYPE_CHECKING:
    from file_sink.filesystems.tree import ExchangingTree
    from file_sink.layout import Places
    from file_sink.settings import Settings

# The size of an HDFS block and of a Spark split. Larger files are not read any faster.
TARGET_BYTES = 128 * 2**20


@dataclass(frozen=True)
class RollUpPlan:
    """What a roll-up will join.

    Attributes:
        joins: The files to write.
        rows: The row count of each source file.
        windows: How many windows are joined for the first time.
        left: How many files are skipped, by reason.
        more: Whether small files remain for another roll-up.
    """

    joins: tuple[Join, ...]
    rows: dict[str, int]
    windows: int
    left: dict[str, int]
    more: bool

    def lines(self) -> list[str]:
        """Describe the plan for the `rollup` command."""
        sources = sum(len(join.sources) for join in self.joins)
        rows = sum(self.rows[source] for join in self.joins for source in join.sources)
        more = (
            ["more small files remain: run `rollup --apply` again afterwards"] if self.more else []
        )
        summary = f"{sources} files become {len(self.joins)} ({rows} rows)"
        return [summary, *more, *self.skipped_lines()]

    def skipped_lines(self) -> list[str]:
        """Describe the skipped files."""
        return [f"{count} files are skipped: {why}" for why, count in self.left.items()]


@dataclass(frozen=True, slots=True)
class Built:
    """A twin that lacks windows published since. `failure` says why some files were not joined."""

    folder: str
    replaced: tuple[str, ...]
    files: tuple[StagedFile, ...]
    failure: RollUpRefused | None = None


class RollUp:
    """Plans roll-ups and builds their twins. Any thread may use it, but only one at a time."""

    def __init__(
        self, tree: ExchangingTree, places: Places, settings: Settings, sink: str, run_id: str
    ) -> None:
        self._tree = tree
        self._places = places
        self._settings = settings
        self._sink = sink
        self._run_id = run_id
        self._limits = Limits(
            settings.target_file_bytes or TARGET_BYTES, settings.max_records_per_file
        )

    def plan(self, up_to: int, check: Callable[[], None]) -> RollUpPlan:
        """Plan a roll-up of the windows up to this one, without writing anything.

        `check` is called regularly and may raise to cancel. Raises RollUpRefused for foreign files.
        """
        layout = self._settings.layout
        ours, foreign = sort_published(layout, walk(self._tree, self._places.path))
        if foreign:
            more = f" and {len(foreign) - 1} more" if foreign[1:] else ""
            raise self.refused(
                f"it contains {foreign[0]}{more}, which this sink did not write",
                "Move such files out of the folder, then run `rollup --apply` again.",
            )
        joiner = joiners.joiner(self._settings, self._tree.open)
        kinds = _Kinds(joiner, self._settings, self._path, check)
        published = [file for file in ours if file.last <= up_to]
        chosen, are_more = group_units(layout, published, self._limits, kinds.of)
        found = [
            (group, plan_joins(layout, group, kinds.rows, self._limits, ours)) for group in chosen
        ]
        fresh = {
            unit.last for group, made in found for unit in group if made and unit.first == unit.last
        }
        joined = tuple(join for _, made in found for join in made)
        return RollUpPlan(joined, kinds.rows, len(fresh), kinds.left, are_more)

    def name(self, up_to: int) -> str:
        """Return a new, unique name for a working folder."""
        return staged_name(up_to, self._run_id, uuid4().hex)

    def build(self, plan: RollUpPlan, folder: str, check: Callable[[], None]) -> Built:
        """Build and sync the twin. Raises RollUpRefused if every join fails."""
        twin = join_path(self._places.rolled(folder), TWIN)
        self._tree.make(self._places.rolled())
        files, replaced, failure = self._join_all(twin, plan, check)
        # Do not link foreign files: they would come back after their owner moved them away.
        ours, _ = sort_published(self._settings.layout, walk(self._tree, self._places.path))
        kept = [file.path for file in ours if file.path not in replaced]
        self._make(twin, kept)
        for name in kept:
            check()
            self._tree.link(self._path(name), join_path(twin, name))
        self._sync(twin, [*kept, *(file.name for file in files)], check)
        self._tree.sync(self._places.rolled(folder))
        self._tree.sync(self._places.rolled())
        return Built(folder, tuple(replaced), tuple(files), failure)

    def _join_all(
        self, twin: str, plan: RollUpPlan, check: Callable[[], None]
    ) -> tuple[list[StagedFile], dict[str, None], RollUpRefused | None]:
        """The joined files, what they replace, and why some were not joined."""
        self._make(twin, [join.target for join in plan.joins])
        files: list[StagedFile] = []
        replaced: dict[str, None] = {}
        failure: RollUpRefused | None = None
        for join in plan.joins:
            try:
                files.append(self._join(twin, join, plan, check))
            except RollUpRefused as refused:
                # One damaged file is no reason to leave all others small.
                self._tree.remove(join_path(twin, join.target))
                failure = failure or refused
            else:
                replaced.update(dict.fromkeys(join.sources))
        if failure is not None and not files:
            raise failure
        return files, replaced, failure

    def complete(self, built: Built) -> Rolled | None:
        """Add newly published files to the twin. Return None if it no longer fits the folder.

        Call this only while all held windows are published.
        """
        place = self._places.rolled(built.folder)
        twin, replaced = join_path(place, TWIN), set(built.replaced)
        joined = {file.name: file.bytes for file in built.files}
        ours, foreign = sort_published(self._settings.layout, walk(self._tree, self._places.path))
        existing = {file.path: file.bytes for file in ours}
        if foreign or not replaced <= existing.keys():
            return None
        kept = {name: size for name, size in existing.items() if name not in replaced}
        linked = {name for name, _ in walk(self._tree, twin)} - joined.keys()
        if linked != kept.keys():
            for name in sorted(linked - kept.keys()):
                self._tree.remove(join_path(twin, name))
            added = sorted(kept.keys() - linked)
            self._make(twin, added)
            for name in added:
                self._tree.link(self._path(name), join_path(twin, name))
            self._sync(twin, [*added, *(linked - kept.keys())])
        if dict(walk(self._tree, twin)) != {**kept, **joined}:
            return None  # another driver took it for abandoned and swept it
        return Rolled(built.folder, built.replaced, built.files)

    def refused(self, reason: str, remedy: str) -> RollUpRefused:
        """Build a RollUpRefused for this sink."""
        return RollUpRefused(sink=self._sink, path=self._places.path, reason=reason, remedy=remedy)

    def _path(self, name: str) -> str:
        return join_path(self._places.path, name)

    def _make(self, twin: str, names: Iterable[str]) -> None:
        """Create these files' folders in the twin, with the published folders' permissions."""
        for below in reversed(folders_of(names)):
            folder, like = join_path(twin, below), self._path(below)
            self._tree.make(folder, durable=False)
            is_there = self._tree.kind(like) is not None
            self._tree.like(like if is_there else self._places.path, folder)

    def _sync(
        self, twin: str, names: Iterable[str], check: Callable[[], None] = lambda: None
    ) -> None:
        for below in folders_of(names):
            check()
            folder = join_path(twin, below)
            if self._tree.kind(folder) is not None:
                self._tree.sync(folder)

    def _join(
        self, twin: str, join: Join, plan: RollUpPlan, check: Callable[[], None]
    ) -> StagedFile:
        path = join_path(twin, join.target)
        joiner = joiners.joiner(self._settings, self._tree.open)
        unreadable: tuple[type[Exception], ...] = (NotJoinable, *_unreadable())
        try:
            with self._tree.create(path) as stream:
                joiner.join([self._path(source) for source in join.sources], stream, check)
            self._tree.like(self._path(join.sources[0]), path)
            self._tree.sync(path)
            rows = joiner.inspect(path).rows
        except KitError:
            raise  # a fault of the file system, not of these files
        except unreadable as error:
            raise self.refused(
                f"{join.target} cannot be written, or its source files cannot be read ({error})",
                "Check the source files, and restore or move away any that are damaged.",
            ) from error
        expected = sum(plan.rows[source] for source in join.sources)
        if rows != expected:
            raise self.refused(
                f"{join.target} has {rows} rows, but its source files have {expected}",
                "The published files are intact. Please report this as a bug.",
            )
        with self._tree.open(path) as stream:
            size = stream.seek(0, 2)
        return StagedFile(join.target, size, rows, self._tree.fingerprint(path))


def _unreadable() -> tuple[type[Exception], ...]:
    import pyarrow

    # pyarrow raises ValueError for codecs that it does not know.
    return pyarrow.ArrowException, zlib.error, EOFError, OSError, ValueError


class _Kinds:
    """Inspects units, and collects their row counts and the reasons for skipping some."""

    def __init__(
        self,
        joiner: joiners.Joiner,
        settings: Settings,
        path_of: Callable[[str], str],
        check: Callable[[], None],
    ) -> None:
        self._joiner = joiner
        self._ending = f".{'txt' if settings.format == 'text' else settings.format}"
        self._path_of = path_of
        self._check = check
        self.rows: dict[str, int] = {}
        self.left: dict[str, int] = {}

    def of(self, unit: Unit) -> object | None:
        """Return a key that is equal for units that can be joined, or None to skip the unit."""
        try:
            kinds = {self._kind(file) for file in unit.files}
        except NotJoinable as left:
            self._leave(unit, str(left))
            return None
        if len(kinds) > 1:
            self._leave(unit, "files of the same window differ in schema or compression")
            return None
        return next(iter(kinds))

    def _leave(self, unit: Unit, reason: str) -> None:
        self.left[reason] = self.left.get(reason, 0) + len(unit.files)

    def _kind(self, file: PublishedFile) -> object:
        self._check()
        if self._ending not in file.ending:
            raise NotJoinable("they have a different format")
        try:
            inspected = self._joiner.inspect(self._path_of(file.path))
        except RecordNotFound:
            raise NotJoinable("they were removed during the roll-up") from None
        except _unreadable() as error:
            raise NotJoinable(f"they cannot be read ({error})") from error
        self.rows[file.path] = inspected.rows
        return file.ending, inspected.kind
