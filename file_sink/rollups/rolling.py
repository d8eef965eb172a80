"""Roll-up: joins the files of many small windows into few large ones, in a copy of the folder."""

from __future__ import annotations

import threading
import time
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from typing import TYPE_CHECKING
from uuid import uuid4

from file_sink.errors import NotRolledUp, RollUpRefused
from file_sink.filesystems.tree import walk
from file_sink.layout import (
    WINDOWS,
    PublishedFile,
    folders_of,
    join_path,
    joined_name,
    parent_of,
    published_file,
)
from file_sink.manifests import Rolled, StagedFile
from file_sink.rollups import joiners
from file_sink.rollups.joiners import TWIN, NotJoinable, Sweeping, Switching
from windowlog.caller import with_caller
from windowlog.errors import KitError, RecordExists, RecordNotFound, warn
from windowlog.records import staged_name

if TYPE_CHECKING:
    from file_sink.filesystems.tree import ExchangingTree
    from file_sink.layout import Places
    from file_sink.manifests import Manifest
    from file_sink.settings import Settings
    from windowlog.contracts import SinkContext


# ----------------------------------------------------------------------------
# Choosing the files to join (pure functions)
#
# Consecutive small windows are grouped, newest first, until a file is large enough. A joined file
# is joined again only with at least as many new bytes, so a row is rewritten only when the total
# doubles. Otherwise windows of 100 kB would rewrite a 128 MiB file a thousand times.

# The most files that one roll-up replaces. The manifest lists them, at about 60 bytes each.
REPLACED_MAX = 10_000


@dataclass(frozen=True, slots=True)
class Unit:
    """The files of one window or joined range of windows, which are joined together or not at all.

    In layout `files`, each folder has its own units.
    """

    first: int
    last: int
    files: tuple[PublishedFile, ...]

    @property
    def bytes(self) -> int:
        """The total size of the files."""
        return sum(file.bytes for file in self.files)


@dataclass(frozen=True, slots=True)
class Join:
    """One output file and its sources, as paths relative to the published folder."""

    target: str
    sources: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Limits:
    """The target size of a joined file, and its maximum number of rows."""

    bytes: int
    rows: int | None = None


def sort_published(
    layout: str, found: Iterable[tuple[str, int]]
) -> tuple[list[PublishedFile], list[str]]:
    """Split a listing into this sink's files and the paths of foreign files."""
    ours, foreign = [], []
    for path, size in found:
        file = published_file(layout, path, size)
        if file is None:
            foreign.append(path)
        else:
            ours.append(file)
    return ours, foreign


def group_units(
    layout: str,
    files: Sequence[PublishedFile],
    limits: Limits,
    key: Callable[[Unit], object | None],
) -> tuple[list[list[Unit]], bool]:
    """Return the groups to join, oldest first, and whether REPLACED_MAX left some out.

    Units are joined only if their `key` is equal and not None.
    """
    places: dict[str, list[PublishedFile]] = {}
    for file in files:
        place = "" if layout == WINDOWS else parent_of(file.path)
        places.setdefault(place, []).append(file)
    found = [run for place in sorted(places) for run in _runs(_units(places[place]), limits, key)]
    chosen: list[list[Unit]] = []
    count = 0
    for group in sorted(found, key=lambda group: group[0].first):
        count += sum(len(unit.files) for unit in group)
        if count > REPLACED_MAX:
            return chosen, True
        chosen.append(group)
    return chosen, False


def _units(files: Iterable[PublishedFile]) -> list[Unit]:
    def windows(file: PublishedFile) -> tuple[int, int]:
        return file.last, file.first

    ordered = sorted(files, key=lambda file: (*windows(file), file.path))
    return [Unit(key[1], key[0], tuple(some)) for key, some in groupby(ordered, windows)]


def _runs(
    units: list[Unit], limits: Limits, key: Callable[[Unit], object | None]
) -> Iterator[list[Unit]]:
    """Yield runs of consecutive units that fit together, starting from the newest."""
    run: list[Unit] = []
    size, kind = 0, None
    for unit in reversed(units):
        own = key(unit) if unit.bytes < limits.bytes else None
        fresh = unit.first == unit.last or unit.bytes <= size
        few = sum(len(each.files) for each in (*run, unit)) <= REPLACED_MAX
        if own is None or own != kind or size + unit.bytes > limits.bytes or not fresh or not few:
            if len(run) > 1:
                yield run[::-1]
            run, size = [], 0
        if own is not None:
            run.append(unit)
            size += unit.bytes
        kind = own
    if len(run) > 1:
        yield run[::-1]


def plan_joins(
    layout: str,
    group: Sequence[Unit],
    rows: Mapping[str, int],
    limits: Limits,
    existing: Iterable[PublishedFile],
) -> list[Join]:
    """Return the files that a group becomes, or [] if that would not reduce their number.

    `existing` lists all published files, whose names must not be reused.
    """
    first, last = min(unit.first for unit in group), group[-1].last
    numbers: Counter[str] = Counter()
    for file in existing:
        if (file.first, file.last) == (first, last):
            above = parent_of(file.path)
            numbers[above] = max(numbers[above], file.number + 1)
    root = group[-1].files[0].path.partition("/")[0] if layout == WINDOWS else ""
    inner: dict[str, list[PublishedFile]] = {}
    for unit in group:
        for file in unit.files:
            below = parent_of(file.path)
            if layout == WINDOWS:
                below = join_path(root, below.partition("/")[2])
            inner.setdefault(below, []).append(file)
    made = []
    for below in sorted(inner):
        for number, some in enumerate(_pieces(inner[below], rows, limits), numbers[below]):
            name = joined_name(first, last, number, some[0].ending)
            made.append(Join(join_path(below, name), tuple(file.path for file in some)))
    return made if len(made) < sum(len(unit.files) for unit in group) else []


def _pieces(
    files: Sequence[PublishedFile], rows: Mapping[str, int], limits: Limits
) -> Iterator[list[PublishedFile]]:
    """Split the files, in order, into batches within the row limit."""
    some: list[PublishedFile] = []
    count = 0
    for file in files:
        if some and limits.rows is not None and count + rows[file.path] > limits.rows:
            yield some
            some, count = [], 0
        some.append(file)
        count += rows[file.path]
    yield some


# ----------------------------------------------------------------------------
# Building the twin
#
# The twin is a copy of the published folder with the joined files and hard links to all others.
# Building it needs no lock: the published folder is only read, and an incomplete twin is not used.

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


# ----------------------------------------------------------------------------
# Running roll-ups
#
# The `rollup` command does all the work in its own thread. In a run, a background thread builds the
# twin, and the run itself only completes it, writes the manifest and switches the folders.

_AGAIN = "Run `rollup --apply` again."


class Stopped(Exception):
    """Cancels the background roll-up when the run ends."""


class Rolling:
    """Starts, finishes and cleans up the roll-ups of one run. See Switching for `is_past`."""

    def __init__(
        self,
        tree: ExchangingTree,
        places: Places,
        settings: Settings,
        context: SinkContext,
        is_past: Callable[[int], bool],
    ) -> None:
        self._tree = tree
        self._places = places
        self._every = settings.rollup
        self._run_id = context.run_id
        # The thread has its own tree, so that even a failed sync there cannot fail a window.
        self._apart = tree.apart()
        self._rollup = RollUp(self._apart, places, settings, context.sink, context.run_id)
        self._sweeping = Sweeping(tree, places, settings.layout)
        self._sweeping_apart = Sweeping(self._apart, places, settings.layout)
        self._switching = Switching(tree, places, self._sweeping.bring_over, is_past)
        # Windows published since the last plan. It starts at the threshold, so that the small files
        # of earlier runs are found at once.
        self.new_windows = settings.rollup or 0
        self._stop = threading.Event()
        self._thread: threading.Thread | None = None
        self._built: Built | None = None
        self._own = ""
        self._failure: Exception | None = None
        self._sink = context.sink
        self._warned = False

    def plan(self, up_to: int) -> RollUpPlan:
        """Plan a roll-up of the windows up to this one."""
        return self._rollup.plan(up_to, self._check)

    def begin(self, plan: RollUpPlan, up_to: int, unsettled: Iterable[Manifest] = ()) -> Built:
        """Sweep old roll-ups except the unsettled ones, then build the twin in this thread."""
        self._own = ""
        sweeping = self._sweeping_apart
        sweeping.sweep(sorted(set(sweeping.existing()) - _named(unsettled)))
        if sweeping.grace_s():
            raise self.refused("readers may still be listing the previous folder", _AGAIN)
        self._own = self._rollup.name(up_to)
        try:
            self._probe(self._apart, up_to)
            return self._rollup.build(plan, self._own, self._check)
        except (RecordNotFound, RecordExists) as changed:
            raise self.refused(
                "files were added or removed during the roll-up", _AGAIN
            ) from changed

    def grace_s(self) -> float:
        """Return the seconds for which readers may still be listing the previous folder."""
        return self._sweeping_apart.grace_s()

    def wait_for_readers(self) -> None:
        """Wait until no reader can still be listing the previous folder."""
        while grace_s := self.grace_s():
            time.sleep(grace_s)

    def complete(self, built: Built) -> Rolled | None:
        """Complete the twin as `RollUp.complete` does, and remember that it is our own."""
        try:
            rolled = self._rollup.complete(built)
        except (RecordNotFound, RecordExists):
            return None
        if rolled is not None:
            self._switching.own.add(rolled.folder)
        return rolled

    def take_built(self) -> Rolled | None:
        """Complete and return the thread's twin, or None if none is ready."""
        if self._thread is None or self._thread.is_alive():
            return None
        self._thread = None
        built, self._built = self._built, None
        failure, self._failure = self._failure, None
        rolled = None
        try:
            if built is not None:
                failure = failure or built.failure
                rolled = self.complete(built)
        except KitError as error:
            # Give up the twin, not the window. After a failed sync, the next step raises.
            failure = error
        if failure is not None:
            self.warn_once(failure)
        return rolled

    def warn_once(self, failure: Exception) -> None:
        """Warn of a failed roll-up, only once a run because the cause may be permanent."""
        if self._warned or isinstance(failure.__cause__, RecordNotFound | RecordExists):
            return  # a file that appeared or vanished is transient
        self._warned = True
        reason = str(failure).partition("\n")[0] or "no reason given"
        text = (
            f"Small files of sink {self._sink} were not rolled up. No rows are missing, and"
            f" the next roll-up tries again. {type(failure).__name__}: {reason}"
        )
        warn(NotRolledUp(text))

    def settle(self, manifest: Manifest) -> None:
        """Switch, or make sure that nobody ever does."""
        self._switching.settle(manifest)

    def start_if_due(self, up_to: int) -> None:
        """Start a background roll-up if one is due. Windows up to `up_to` must be published."""
        if self._every is None or self._thread is not None or self.new_windows < self._every:
            return
        self.new_windows = 0
        self._thread = threading.Thread(
            target=with_caller(self._work), args=(up_to,), name="roll-up", daemon=True
        )
        self._thread.start()

    def _work(self, up_to: int) -> None:
        try:
            if self.grace_s():
                return  # checked first, because planning reads every small file's footer
            plan = self.plan(up_to)
            if plan.windows >= (self._every or 0) and plan.joins:
                self._built = self.begin(plan, up_to)
        except Stopped:
            return
        except Exception as error:  # noqa: BLE001 (pyarrow errors, MemoryError)
            # No window depends on a roll-up. The next one sweeps the leftovers and tries again.
            self._failure = error

    def _check(self) -> None:
        if self._stop.is_set():
            raise Stopped

    def probe(self, up_to: int) -> None:
        """Raise RollUpRefused if the published folder cannot be exchanged."""
        self._probe(self._tree, up_to)

    def _probe(self, tree: ExchangingTree, up_to: int) -> None:
        scratch = self._places.staged(staged_name(up_to + 1, self._run_id, uuid4().hex))
        tree.make(scratch, durable=False)
        try:
            reason = tree.cannot_exchange(self._places.path, scratch)
        finally:
            tree.remove(scratch)
        if reason is not None:
            raise self.refused(
                f"the folder cannot be exchanged atomically with another one ({reason})",
                "Use a folder on ext4, XFS or Btrfs on Linux whose parent folder this user"
                " can write to, or do not use roll-ups (rollup=None).",
            )

    def refused(self, reason: str, remedy: str) -> RollUpRefused:
        """Build a RollUpRefused for this sink."""
        return self._rollup.refused(reason, remedy)

    def warn_if_unswitched(self) -> None:
        """Warn if an error prevented the last switch."""
        if self._switching.failure is not None:
            self.warn_once(self._switching.failure)

    def unswitched(self) -> RollUpRefused:
        """Build the error for a roll-up that was built but not switched to."""
        failure = self._switching.failure
        if failure is None:
            return self.refused("files were added or removed during the roll-up", _AGAIN)
        reason = str(failure).partition("\n")[0]
        return self.refused(
            f"its folder could not be exchanged ({reason})", f"Fix the cause. {_AGAIN}"
        )

    def is_switched(self, rolled: Rolled) -> bool:
        """Return whether the joined files are published."""
        return self._tree.kind(join_path(self._places.path, rolled.files[0].name)) is not None

    def existing(self) -> list[str]:
        """Return the names of all working folders."""
        return self._sweeping.existing()

    def sweep(self, names: Iterable[str], unsettled: Iterable[Manifest] = ()) -> None:
        """Delete these working folders, except our own and those of unsettled manifests."""
        self._sweeping.sweep(sorted(set(names) - _named(unsettled) - {self._own}))

    def close(self) -> None:
        """Abandon what is unfinished."""
        self._stop.set()
        if self._thread is not None:
            self._thread.join()
            self._thread = None
        if self._own and self._own not in self._switching.own:
            unfinished, self._own = self._own, ""
            with suppress(KitError):
                self.sweep([unfinished])
        self._built = None
        self._apart.close()


def _named(manifests: Iterable[Manifest]) -> set[str]:
    return {manifest.rolled.folder for manifest in manifests if manifest.rolled is not None}
