"""Roll-up: joins the files of many small windows into few large ones, in a copy of the folder."""

from __future__ import annotations

import logging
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

from file_sink import rollup_files
from file_sink.errors import NotRolledUp, RollUpRefused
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
from file_sink.rollup_files import TWIN, LeftAlone, Sweeping, Switching
from file_sink.tree import walk
from windowlog.errors import KitError, RecordExists, RecordNotFound, warn
from windowlog.records import staged_name

if TYPE_CHECKING:
    from file_sink.layout import Places
    from file_sink.manifests import Manifest
    from file_sink.settings import Settings
    from file_sink.tree import ExchangingTree
    from windowlog.contracts import SinkContext

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# Which published files a roll-up joins, and into which. Pure functions, no I/O.
#
# Windows that follow each other and are small are joined, newest first, until a file is large
# enough. A file that was joined before is joined again only with as many bytes as it has itself: so
# each row is written again only as often as the whole doubles.

# A manifest names them, some 60 bytes each, and readers wait for no more than so many links.
REPLACED_MAX = 10_000


@dataclass(frozen=True, slots=True)
class Unit:
    """What is joined whole or not at all: the files of one window, or of windows joined before,
    in one place (layout `files`: in one folder)."""

    first: int
    last: int
    files: tuple[PublishedFile, ...]

    @property
    def bytes(self) -> int:
        """Of all its files."""
        return sum(file.bytes for file in self.files)


@dataclass(frozen=True, slots=True)
class Join:
    """These files become the file `target`; paths below the published folder."""

    target: str
    sources: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Limits:
    """Files of so many bytes are large enough; none gets more rows than `rows`."""

    bytes: int
    rows: int | None = None


def sort_published(
    layout: str, found: Iterable[tuple[str, int]]
) -> tuple[list[PublishedFile], list[str]]:
    """The files of a published folder that are ours, and the paths of those that are not."""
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
    """Units to be joined with each other, oldest first; and are there more than are joined at once?
    `key` tells what kind a unit's files are: only equal ones are joined, and none for which it
    is None."""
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
    """From the newest unit back; a new run begins where the next one does not go with it."""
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
    there: Iterable[PublishedFile],
) -> list[Join]:
    """The files that a group becomes; none if they would be no fewer. `there` are all published
    files: none of their names is given again."""
    first, last = min(unit.first for unit in group), group[-1].last
    numbers: Counter[str] = Counter()
    for file in there:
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
    """Files in order, cut where one more would make too many rows."""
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
# A roll-up's slow part: which files are joined, and the twin of the published folder beside it.
#
# The twin has every published file under a second name (a hard link), but for those that are
# joined. Nothing here touches the published folder, and nothing needs a lock: what is not whole in
# the end, is not used.

# As large as a block of HDFS and a split of Spark: larger files are read no faster.
TARGET_BYTES = 128 * 2**20


@dataclass(frozen=True)
class Look:
    """What is to be joined. `windows` were never joined before; `left` says why how many files stay
    as they are; `more`: there are more small files than are joined at once."""

    joins: tuple[Join, ...]
    rows: dict[str, int]
    windows: int
    left: dict[str, int]
    more: bool

    def lines(self) -> list[str]:
        """In words."""
        sources = sum(len(join.sources) for join in self.joins)
        rows = sum(self.rows[source] for join in self.joins for source in join.sources)
        more = (
            ["more small files remain: run `rollup --apply` again afterwards"] if self.more else []
        )
        said = f"{sources} files become {len(self.joins)} ({rows} rows)"
        return [said, *more, *self.left_lines()]

    def left_lines(self) -> list[str]:
        """In words, what stays as it is."""
        return [f"{count} files are skipped: {why}" for why, count in self.left.items()]


@dataclass(frozen=True, slots=True)
class Built:
    """A twin in `folder`, not yet complete: what is published meanwhile is missing. `failure` says
    why some files were not joined."""

    folder: str
    replaced: tuple[str, ...]
    files: tuple[StagedFile, ...]
    failure: RollUpRefused | None = None


class RollUp:
    """Looks and builds for one run of one sink. Each method may be called in any thread, one at a
    time."""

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

    def look(self, up_to: int, check: Callable[[], None]) -> Look:
        """What can be joined of windows up to this one. Only reads. `check` is called now and then,
        and may raise. RollUpRefused."""
        layout = self._settings.layout
        ours, foreign = sort_published(layout, walk(self._tree, self._places.path))
        if foreign:
            more = f" and {len(foreign) - 1} more" if foreign[1:] else ""
            raise self.refused(
                f"it contains {foreign[0]}{more}, which this sink did not write",
                "Move such files out of the folder, then run `rollup --apply` again.",
            )
        joiner = rollup_files.joiner(self._settings, self._tree.open)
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
        return Look(joined, kinds.rows, len(fresh), kinds.left, are_more)

    def name(self, up_to: int) -> str:
        """For a new one."""
        return staged_name(up_to, self._run_id, uuid4().hex)

    def build(self, look: Look, folder: str, check: Callable[[], None]) -> Built:
        """The twin, durable. `check` as in `look`. RollUpRefused where no file can be joined: parts
        that cannot be read, or a joined file with other rows than its parts."""
        twin = join_path(self._places.rolled(folder), TWIN)
        self._tree.make(self._places.rolled())
        files, replaced, failure = self._join_all(twin, look, check)
        # A foreign file gets no second name: it would come back when its owner moves it away.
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
        self, twin: str, look: Look, check: Callable[[], None]
    ) -> tuple[list[StagedFile], dict[str, None], RollUpRefused | None]:
        """The joined files, what they replace, and why some were not joined."""
        self._make(twin, [join.target for join in look.joins])
        files: list[StagedFile] = []
        replaced: dict[str, None] = {}
        failure: RollUpRefused | None = None
        for join in look.joins:
            try:
                files.append(self._join(twin, join, look, check))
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
        """Short: add to the twin what was published since, durably. To be called where nothing is
        published in between. None if it can no longer be used: files came or went."""
        place = self._places.rolled(built.folder)
        twin, replaced = join_path(place, TWIN), set(built.replaced)
        joined = {file.name: file.bytes for file in built.files}
        ours, foreign = sort_published(self._settings.layout, walk(self._tree, self._places.path))
        there = {file.path: file.bytes for file in ours}
        if foreign or not replaced <= there.keys():
            return None
        kept = {name: size for name, size in there.items() if name not in replaced}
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
            return None  # swept by another driver, which took it for a dead one's
        return Rolled(built.folder, built.replaced, built.files)

    def refused(self, reason: str, remedy: str) -> RollUpRefused:
        """The error for a roll-up that cannot be."""
        return RollUpRefused(sink=self._sink, path=self._places.path, reason=reason, remedy=remedy)

    def _path(self, name: str) -> str:
        return join_path(self._places.path, name)

    def _make(self, twin: str, names: Iterable[str]) -> None:
        """The folders of these files, for the same users as those that readers have."""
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

    def _join(self, twin: str, join: Join, look: Look, check: Callable[[], None]) -> StagedFile:
        path = join_path(twin, join.target)
        joiner = rollup_files.joiner(self._settings, self._tree.open)
        unreadable: tuple[type[Exception], ...] = (LeftAlone, *_unreadable())
        try:
            with self._tree.create(path) as stream:
                joiner.join([self._path(source) for source in join.sources], stream, check)
            self._tree.like(self._path(join.sources[0]), path)
            self._tree.sync(path)
            rows = joiner.inspect(path).rows
        except KitError:
            raise  # of the file system, and not of these files
        except unreadable as error:
            raise self.refused(
                f"{join.target} cannot be written, or its source files cannot be read ({error})",
                "Check the source files, and restore or move away any that are damaged.",
            ) from error
        expected = sum(look.rows[source] for source in join.sources)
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

    # ValueError: codecs that pyarrow cannot even name.
    return pyarrow.ArrowException, zlib.error, EOFError, OSError, ValueError


class _Kinds:
    """What kind of files units have, and how many rows each; why some are left as they are."""

    def __init__(
        self,
        joiner: rollup_files.Joiner,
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
        """None for a unit that is left as it is."""
        try:
            kinds = {self._kind(file) for file in unit.files}
        except LeftAlone as left:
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
            raise LeftAlone("they have a different format")
        try:
            inspected = self._joiner.inspect(self._path_of(file.path))
        except RecordNotFound:
            raise LeftAlone("they were removed during the roll-up") from None
        except _unreadable() as error:
            raise LeftAlone(f"they cannot be read ({error})") from error
        self.rows[file.path] = inspected.rows
        return file.ending, inspected.kind


# ----------------------------------------------------------------------------
# When files are rolled up: by a person's command, or in a run, once there are many small ones.
#
# In a run the slow part is done by a thread beside it. What is left for the run itself, once all
# that is held is published: to add what was published since, the manifest, and the switch.

_AGAIN = "Run `rollup --apply` again."


class Stopped(Exception):
    """The run is over; what was begun is debris."""


class Rolling:
    """Roll-ups of one run of one sink. `is_past` as in Switching."""

    def __init__(
        self,
        tree: ExchangingTree,
        places: Places,
        settings: Settings,
        who: SinkContext,
        is_past: Callable[[int], bool],
    ) -> None:
        self._tree = tree
        self._places = places
        self._every = settings.rollup
        self._run_id = who.run_id
        # For what the thread does: its failures end no window, not even a failed sync.
        self._apart = tree.apart()
        self._rollup = RollUp(self._apart, places, settings, who.sink, who.run_id)
        self._sweeping = Sweeping(tree, places, settings.layout)
        self._sweeping_apart = Sweeping(self._apart, places, settings.layout)
        self._switching = Switching(tree, places, self._sweeping.bring_over, is_past)
        # Windows published since the last look. What a run before has left counts as well: the
        # first look is at once.
        self.since = settings.rollup or 0
        self._stop = threading.Event()
        self._thread: threading.Thread | None = None
        self._built: Built | None = None
        self._own = ""
        self._failure: Exception | None = None
        self._sink = who.sink
        self._told = False

    def look(self, up_to: int) -> Look:
        """What there is to join, up to this window. RollUpRefused."""
        return self._rollup.look(up_to, self._check)

    def begin(self, look: Look, up_to: int, unsettled: Iterable[Manifest] = ()) -> Built:
        """Sweep, but for what an unsettled manifest names, and build the twin; in this thread.
        RollUpRefused where the file system cannot."""
        self._own = ""
        sweeping = self._sweeping_apart
        sweeping.sweep(sorted(set(sweeping.there()) - _named(unsettled)))
        if sweeping.rest_s():
            raise self.refused("readers may still be listing the previous folder", _AGAIN)
        self._own = self._rollup.name(up_to)
        try:
            self._probe(self._apart, up_to)
            return self._rollup.build(look, self._own, self._check)
        except (RecordNotFound, RecordExists) as changed:
            raise self.refused(
                "files were added or removed during the roll-up", _AGAIN
            ) from changed

    def rest_s(self) -> float:
        """How long a roll-up has to wait for readers that may still list the folder before."""
        return self._sweeping_apart.rest_s()

    def rest(self) -> None:
        """Wait for them."""
        while rest_s := self.rest_s():
            time.sleep(rest_s)

    def complete(self, built: Built) -> Rolled | None:
        """As RollUp does: only while everything that is held is published."""
        try:
            rolled = self._rollup.complete(built)
        except (RecordNotFound, RecordExists):
            return None
        if rolled is not None:
            self._switching.own.add(rolled.folder)
        return rolled

    def take_built(self) -> Rolled | None:
        """What the thread has built, complete; None if there is nothing yet."""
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
            # It hinders no window: the twin is debris. (After a failed sync the next step says so.)
            failure = error
        if failure is not None:
            self.tell(failure)
        return rolled

    def tell(self, failure: Exception) -> None:
        """Why files are not joined, once in a run: for ever, perhaps."""
        if self._told or isinstance(failure.__cause__, RecordNotFound | RecordExists):
            return  # the latter pass
        self._told = True
        reason = str(failure).partition("\n")[0] or "no reason given"
        text = (
            f"Small files of sink {self._sink} were not rolled up. No rows are missing, and"
            f" the next roll-up tries again. {type(failure).__name__}: {reason}"
        )
        logger.warning("%s", text)
        warn(NotRolledUp(text))

    def settle(self, manifest: Manifest) -> None:
        """Switch, or make sure that nobody ever does."""
        self._switching.settle(manifest)

    def go_on(self, up_to: int) -> None:
        """In a run, where all windows up to `up_to` are published: begin a roll-up beside it, when
        it is time."""
        if self._every is None or self._thread is not None or self.since < self._every:
            return
        self.since = 0
        self._thread = threading.Thread(
            target=self._work, args=(up_to,), name="roll-up", daemon=True
        )
        self._thread.start()

    def _work(self, up_to: int) -> None:
        try:
            if self.rest_s():
                return  # asked first: a look reads the footer of every small file
            look = self.look(up_to)
            if look.windows >= (self._every or 0) and look.joins:
                self._built = self.begin(look, up_to)
        except Stopped:
            return
        except Exception as error:  # noqa: BLE001 (of pyarrow, or no memory)
            # It hinders no window: what was begun is debris, and it is tried again after as many
            # windows.
            self._failure = error

    def _check(self) -> None:
        if self._stop.is_set():
            raise Stopped

    def probe(self, up_to: int) -> None:
        """RollUpRefused where the published folder cannot be exchanged."""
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
        """The error for a roll-up that cannot be."""
        return self._rollup.refused(reason, remedy)

    def tell_unswitched(self) -> None:
        """Why the switch just settled did not come to be, if it was a fault."""
        if self._switching.failure is not None:
            self.tell(self._switching.failure)

    def unswitched(self) -> RollUpRefused:
        """The error for a roll-up that was begun, and that readers do not have."""
        failure = self._switching.failure
        if failure is None:
            return self.refused("files were added or removed during the roll-up", _AGAIN)
        reason = str(failure).partition("\n")[0]
        return self.refused(
            f"its folder could not be exchanged ({reason})", f"Fix the cause. {_AGAIN}"
        )

    def is_switched(self, rolled: Rolled) -> bool:
        """Do readers have the twin?"""
        return self._tree.kind(join_path(self._places.path, rolled.files[0].name)) is not None

    def there(self) -> list[str]:
        """The roll-ups of which something is there."""
        return self._sweeping.there()

    def sweep(self, names: Iterable[str], unsettled: Iterable[Manifest] = ()) -> None:
        """Remove these, but for what an unsettled manifest names."""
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
