"""Publishes held windows by renames that never overwrite, and checks what is in their way."""

from __future__ import annotations

import logging
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, TypeAlias, TypeVar
from urllib.parse import unquote
from uuid import uuid4

from file_sink import layout
from file_sink.errors import FolderTaken, FolderUnsuitable, ReadersMayDiffer, RowsLost
from file_sink.filesystems.buckets import BucketTree
from file_sink.filesystems.tree import ExchangingTree, walk
from file_sink.layout import (
    FILES,
    WINDOW_COLUMN,
    WINDOWS,
    PublishedFile,
    join_path,
    newest_published,
    published_file,
)
from file_sink.manifests import Manifest
from file_sink.settings import LINES, row_counter
from windowlog.access.threads import ThreadPool
from windowlog.caller import words
from windowlog.errors import Fenced, KitError, RecordExists, RecordNotFound, pipeline_command, warn
from windowlog.retry import Backoff

if TYPE_CHECKING:
    from file_sink.filesystems.tree import Tree
    from file_sink.layout import Places
    from file_sink.manifests import Manifests, Rolled, StagedFile
    from file_sink.rollups.rolling import Rolling, RollUpPlan
    from file_sink.settings import Settings
    from file_sink.writing.staging import Staging
    from windowlog.contracts import SinkContext
    from windowlog.errors import Choice

logger = logging.getLogger(__name__)


# ----------------------------------------------------------------------------
# Checks of what the folder already contains

# Counting another job's rows only serves a warning, so it must not delay a start for long.
_COUNTED_FILES_MAX = 10_000


def refuse_file(tree: Tree, places: Places, sink: str) -> None:
    """Raise FolderUnsuitable if the published or staging path is a file."""
    for path in (places.path, places.staging):
        if tree.kind(path) == "file":
            raise FolderUnsuitable(
                sink=sink,
                path=places.path,
                reason=f"{path} is a file",
                remedy="Move the file away, or pass a path that is a folder or does not exist yet.",
            )


def refuse_mixed(tree: Tree, places: Places, settings: Settings, sink: str) -> None:
    """Raise FolderUnsuitable if existing top-level folders would hide this sink's rows.

    Readers turn `day=…` into a column and expect the same columns everywhere. Otherwise Spark
    raises CONFLICTING_PARTITION_COLUMN_NAMES or CONFLICTING_DIRECTORY_STRUCTURES, or silently skips
    the files next to such folders.
    """
    if settings.replaces_all:
        return
    ours = _first_column(settings)
    names = [e.name for e in tree.list(places.path) if e.kind == "folder"]
    others = [name for name in names if is_read(name) and _conflicts(name, ours)]
    # Empty folders are harmless.
    found = next((name for name in others if tree.list(join_path(places.path, name))), None)
    if found is None:
        return
    more = f" and {len(others) - 1} more" if len(others) > 1 else ""
    rows = f"the sink's {ours}=… folders" if ours else "the sink's files"
    raise FolderUnsuitable(
        sink=sink,
        path=places.path,
        reason=f"it contains the folder {found}{more}, which layout"
        f" {settings.layout!r}{_by(settings.partition_by)} does not use, and readers"
        f" cannot read that together with {rows}",
        remedy=_mixed_remedy(settings, {_column(name) for name in others}),
    )


_OWN_FOLDER = "or give the sink a folder of its own."
# The folders of logs that list a table's files: whose log each is, and how to take over.
_LOGS = {
    "_spark_metadata": (
        "Spark's file stream",
        (
            "To take the folder over, stop that query. Its failed batches may have left files:"
            " move away those that have a UUID in their name and that Spark's inputFiles() does not"
            " list. Keep the sink's files, which have none. Then move _spark_metadata out of the"
            " folder."
        ),
    ),
    "_delta_log": ("a Delta table", f"Write with lake_sink.DeltaSink, {_OWN_FOLDER}"),
    "metadata": ("an Iceberg table", f"Write with lake_sink.IcebergSink, {_OWN_FOLDER}"),
    ".hoodie": ("a Hudi table", f"Write with Hudi, {_OWN_FOLDER}"),
    "snapshot": ("a Paimon table", f"Write with Paimon, {_OWN_FOLDER}"),
}
# These names are ordinary words, so one of their files must confirm them.
_LOG_FILES = {"metadata": r".*\.metadata\.json(\.gz)?", "snapshot": r"snapshot-\d+"}


def check_logs(tree: Tree, places: Places, settings: Settings, sink: str) -> None:
    """Raise FolderUnsuitable if the folder's readers go by a log.

    An append outside a bucket only warns: it has always been accepted, and may have other readers.
    """
    folders = {entry.name for entry in tree.list(places.path) if entry.kind == "folder"}
    for name in sorted(_LOGS.keys() & folders):
        if pattern := _LOG_FILES.get(name):
            files = tree.list(join_path(places.path, name))
            if not any(re.fullmatch(pattern, file.name) for file in files):
                continue
        owner, remedy = _LOGS[name]
        reason = (
            f"it contains {name}, the log of {owner}. Readers that go by this log do not see the"
            " sink's files"
        )
        if settings.overwrites or isinstance(tree, BucketTree):
            raise FolderUnsuitable(sink=sink, path=places.path, reason=reason, remedy=remedy)
        warn(ReadersMayDiffer(f"Sink {sink}, folder {places.path}: {reason}. {remedy}"))


def warn_of_hidden_files(tree: Tree, places: Places, settings: Settings, sink: str) -> None:
    """Warn if the sink's folders will make Spark skip data files that lie next to them."""
    column = _first_column(settings)
    if column is None or settings.replaces_all:
        return
    files = (entry.name for entry in tree.list(places.path) if entry.kind == "file")
    if names := [name for name in files if is_data(name, settings)]:
        more = f" and {len(names) - 1:,} more" if names[1:] else ""
        warn(
            ReadersMayDiffer(
                f"Sink {sink}: {places.path} already contains the file {names[0]}{more}. Spark"
                f" silently leaves out the rows of files that lie next to the sink's {column}=…"
                f" folders. To add to such files, use layout={FILES!r} without partition_by."
                " Otherwise move them away, or choose another path."
            )
        )


def foreign_rows(tree: Tree, places: Places, settings: Settings) -> int | None:
    """Count the rows in another job's readable files. For CSV, JSON and text, count lines.

    None replaces 0 unless the folder has no data file, since not all can be counted.
    """
    import pyarrow

    rows, header = 0, settings.format == "csv" and settings.is_enabled("header")
    with suppress(KitError):  # a foreign folder may be closed to this user
        for name in islice(data_files(tree, places.path, settings), _COUNTED_FILES_MAX):
            count, path = row_counter(settings, name), join_path(places.path, name)
            if count is not None and published_file(settings.layout, name) is None:
                with suppress(pyarrow.ArrowException, OSError), tree.open(path) as stream:
                    rows += max(count(stream) - header, 0)
        if not rows and not any(data_files(tree, places.path, settings)):
            return 0
    return rows or None


def data_files(
    tree: Tree, folder: str, settings: Settings, *, reverse: bool = False
) -> Iterator[str]:
    """Yield the relative paths of anyone's visible files in the sink's format, listing lazily."""
    for entry in tree.list(folder)[:: -1 if reverse else 1]:
        if entry.kind == "file" and is_data(entry.name, settings):
            yield entry.name
        elif entry.kind == "folder" and is_read(entry.name):
            inner = data_files(tree, join_path(folder, entry.name), settings, reverse=reverse)
            yield from (join_path(entry.name, name) for name in inner)


def is_data(name: str, settings: Settings) -> bool:
    """Return whether this is the name of a visible file in the sink's format."""
    custom = settings.option("extension")
    ending = f".{custom}" if custom else LINES.get(settings.format, f".{settings.format}")
    packed = ("", ".gz", ".bz2", ".deflate", ".lz4", ".snappy", ".zst")
    return is_read(name) and name.endswith(tuple(ending + codec for codec in packed))


def _first_column(settings: Settings) -> str | None:
    """Return the column of this sink's top-level folders, or None if it creates none."""
    if settings.layout == WINDOWS:
        return WINDOW_COLUMN
    return settings.partition_by[0] if settings.partition_by else None


def is_read(name: str) -> bool:
    """Return False for names that Hadoop's readers skip."""
    return not name.startswith(".") and not (name.startswith("_") and "=" not in name)


def _column(name: str) -> str:
    """The column that readers take a folder's name for; "" for none."""
    return unquote(name.partition("=")[0]) if "=" in name else ""


def _conflicts(name: str, ours: str | None) -> bool:
    # Files beside folders without a column are read together with those.
    column = _column(name)
    return column != "" if ours is None else column.lower() != ours.lower()


def _by(columns: Sequence[str]) -> str:
    if columns and words().has_flags:
        return f" with a folder for each {' and '.join(columns)}"
    return f" with partition_by={list(columns)!r}" if columns else ""


def _mixed_remedy(settings: Settings, columns: set[str]) -> str:
    move = "Choose another path, or move those folders away"
    if {column.lower() for column in columns} == {WINDOW_COLUMN}:
        return f"{move}, or keep layout={WINDOWS!r}."
    if len(columns) > 1 or "" in columns:
        return f"{move}."
    [column] = columns
    same = settings.partition_by and settings.partition_by[0].lower() == column.lower()
    by = list(settings.partition_by) if same else [column]
    alternative = "If the existing data has no other partition columns, you can also use"
    return f"{move}. {alternative} layout={FILES!r} with partition_by={by!r}."


def newest_window(tree: Tree, places: Places, layout: str) -> int:
    """Return the newest published window, or 0."""
    if layout == WINDOWS:
        names = [e.name for e in tree.list(places.path) if e.kind == "folder"]
    else:
        names = [name.rpartition("/")[2] for name, _ in walk(tree, places.path)]
    return newest_published(layout, names)


def refuse_published(tree: Tree, places: Places, layout: str, sink: str, window_id: int) -> None:
    """Raise FolderTaken if continuing after `window_id` would publish a window twice."""
    newest = newest_window(tree, places, layout)
    if newest > window_id:
        raise FolderTaken(
            sink=sink,
            path=places.path,
            reason=f"it already contains windows up to {newest}, but the sink would continue"
            f" with window {window_id + 1} and duplicate rows",
            remedy=_remedy(joined_files(tree, places, layout, window_id + 1), window_id),
            choices=[_continue_choice(sink, newest)] if words().has_commands else [],
        )


def files_from(tree: Tree, places: Places, layout: str, window_id: int) -> list[PublishedFile]:
    """Return the published files with rows of this window or a later one."""
    if layout == WINDOWS:
        # Skip the folders of earlier windows, of which there may be many.
        folders = [e.name for e in tree.list(places.path) if e.kind == "folder"]
        late = [name for name in folders if newest_published(layout, [name]) >= window_id]
        found = [file for name in late for file in walk(tree, places.path, name)]
    else:
        found = walk(tree, places.path)
    files = [published_file(layout, path) for path, _ in found]
    return [f for f in files if f is not None and f.last >= window_id]


def joined_files(tree: Tree, places: Places, layout: str, window_id: int) -> list[PublishedFile]:
    """Like `files_from`, but only files that were joined from several windows."""
    return [f for f in files_from(tree, places, layout, window_id) if f.first < f.last]


def _continue_choice(sink: str, newest: int) -> Choice:
    why = f"if the log has these windows, let {sink} continue after them"
    return why, pipeline_command("adopt", sink, "--from", str(newest + 1))


def _remedy(joined: Sequence[PublishedFile], window_id: int) -> str:
    """Say what to move away, without losing earlier windows that share a joined file."""
    if not words().has_commands:
        return "Move them away, or choose another folder."
    before = window_id
    while cut := [file for file in joined if file.first <= before < file.last]:
        before = min(file.first for file in cut) - 1
    if before == window_id:
        return "Move away the windows that you want rewritten, or let the sink continue after them."
    file = next(file for file in joined if file.first <= window_id < file.last)
    return (
        f"Let the sink continue after them. The joined file {file.path} has the rows of"
        f" windows {file.first} to {file.last}, so moving it away also removes windows before"
        f" {window_id + 1}. To rewrite windows, either restore the unjoined files from a"
        f" backup, or move away all files from window {before + 1} on and run `adopt` with"
        f" `--from {before + 1}`, provided that the log still has that window's plan."
    )


# ----------------------------------------------------------------------------
# Publishing one window

_RESTORE = (
    "Restore the published folder and the staging folder from the same backup. Or"
    " {words.without_ledger}."
)
_OLDER = (
    "The staging folder is older than the published folder. Restore both from the same"
    " backup. Or {words.without_ledger}."
)
_MOVE = "Move it away and {words.start} again to publish the {words.window}."
# A listing can miss a folder that another driver is renaming, and that driver can win a claim.
CLAIM_TIMEOUT_S = 60.0
# Requests to a bucket mostly wait for the server.
_REQUESTS = 8
_Item = TypeVar("_Item")


class Publishing:
    """Publishes a sink's windows. Idempotent: a killed or paused driver's work can be resumed.

    `is_past(number)` returns whether any driver has published that manifest by now.
    """

    def __init__(
        self,
        tree: Tree,
        places: Places,
        kind: str,
        context: SinkContext,
        is_past: Callable[[int], bool],
    ) -> None:
        self._run_id = context.run_id
        self._tree = tree
        self._places = places
        self._kind = kind
        self._sink = context.sink
        self._is_past = is_past
        # The files of this run's first window and later ones that were already published. One
        # listing is enough, because everything published afterwards has a manifest.
        self._existing: list[PublishedFile] | None = None

    def publish(self, manifest: Manifest) -> None:
        """Publish a window durably. Raises RowsLost if its files are missing or different."""
        if not manifest.staged.folder:
            return
        with self.unless_past(manifest):
            if manifest.replaces:
                self._replace_folder(manifest)
            elif self._kind == layout.WINDOWS and not isinstance(self._tree, BucketTree):
                self._refuse_duplicates(manifest)
                self._publish_folder(manifest)
            else:
                self._refuse_duplicates(manifest)
                self.publish_files(manifest)

    @contextmanager
    def unless_past(self, manifest: Manifest) -> Iterator[None]:
        """Surround the publishing of a manifest, whose files may be missing once it is past."""
        try:
            yield
        except (RowsLost, RecordNotFound):
            # Another driver may have published it first, and a reader may have removed the files.
            if not self._is_past(manifest.number):
                raise
        else:
            logger.info(
                "Sink %s published %s to %s: rows=%d, files=%d",
                self._sink,
                words().numbered(manifest.window_id, self._sink),
                self._places.path,
                manifest.staged.rows,
                len(manifest.staged.files),
            )

    def source(self, manifest: Manifest) -> str:
        """Return the manifest's staged folder."""
        places = replace(self._places, batch_run=manifest.run.key) if manifest.run else self._places
        return places.staged(manifest.staged.folder)

    def for_each(self, step: Callable[[_Item], None], items: Iterable[_Item]) -> None:
        """Take a step for each item, in a bucket several at a time."""
        if isinstance(self._tree, BucketTree):
            with ThreadPool(_REQUESTS) as pool:
                list(pool.map_ahead(step, items, _REQUESTS))
        else:
            for item in items:
                step(item)

    def check_content(
        self, manifest: Manifest, folder: str, files: Mapping[str, StagedFile]
    ) -> None:
        """Raise RowsLost if a file that another run staged has changed, or RecordNotFound."""
        for name, file in files.items() if manifest.writer.run_id != self._run_id else ():
            if self._tree.fingerprint(path := join_path(folder, name)) != file.fingerprint:
                raise self._lost(manifest, f"{path} has different content", _RESTORE)

    def missing(self, manifest: Manifest, target: str) -> RowsLost:
        """Build the error for files that are neither staged nor published."""
        finding = f"they are neither in {self._places.staging} nor in {target}"
        return self._lost(manifest, finding, _RESTORE)

    def _refuse_duplicates(self, manifest: Manifest) -> None:
        """Raise RowsLost if this window is already published under other names.

        This happens with a restored ledger, after a roll-up or if a replay has other partitions.
        """
        window_id = manifest.held.window_id
        if self._existing is None:
            self._existing = []
            # Listing every folder would take too long on HDFS, which has no roll-ups.
            if isinstance(self._tree, BucketTree | ExchangingTree):
                self._existing = files_from(self._tree, self._places, self._kind, window_id)
        found = [file for file in self._existing if file.first <= window_id <= file.last]
        if not found:
            return
        names = {
            self._places.published(self._kind, window_id, f.name) for f in manifest.staged.files
        }
        for file in found:
            place = layout.join_path(self._places.path, file.path)
            if place not in names:
                finding = f"{place} already contains rows of this {words().window}"
                raise self._lost(manifest, finding, _OLDER)

    def _publish_folder(self, manifest: Manifest) -> None:
        source = self._places.staged(manifest.staged.folder)
        target = self._places.window(manifest.held.window_id)
        try:
            self._check_staged(manifest, source)
            self._tree.rename(source, target)
        except RecordExists:
            # Either a restored backup repeats a published window, or the folder is foreign.
            self._check(manifest, target, _MOVE)
            self._tree.remove(source)
        except (RecordNotFound, RowsLost):
            self._refuse_gone(manifest)
            if self._tree.kind(source) is not None:
                raise
            # An earlier or concurrent driver has already renamed it.
            self._check_published(manifest, target)
        self._tree.sync(self._places.path)
        self._tree.sync(self._places.staged())

    def _replace_folder(self, manifest: Manifest) -> None:
        """Exchange the window's folder with the staged one, unless that has been done."""
        target = self._places.window(manifest.window_id)
        places = replace(self._places, is_redo=manifest.past_window is not None)
        self._refuse_gone(manifest)
        backoff = Backoff(CLAIM_TIMEOUT_S, str(target), logger)
        while not self._has_files(manifest, target) and not self._is_past(manifest.number):
            with suppress(RecordNotFound):
                if self._claim_and_exchange(manifest, places, target):
                    break
            if not backoff.wait("another driver is replacing it"):
                raise self.missing(manifest, target)
        self._tree.sync(self._places.path)
        self._tree.sync(places.staged())

    def _claim_and_exchange(self, manifest: Manifest, places: Places, target: str) -> bool:
        """Return whether this call has published the staged folder.

        A second exchange would undo the first. So a driver first renames the folder, which makes
        the exchange of any paused driver fail, and only then looks at what is in it.
        """
        assert isinstance(self._tree, ExchangingTree), "the redo was staged here"
        number, _, token = manifest.staged.folder.split(".")
        names = [e.name for e in self._tree.list(places.staged()) if e.name.endswith(token)]
        if not names:
            return False
        mine = places.staged(f"{number}.{uuid4().hex}.{token}")
        self._tree.rename(places.staged(names[0]), mine)
        if not self._has_files(manifest, mine) or self._is_past(manifest.number):
            return False
        try:
            self._check_staged(manifest, mine)
            self._tree.rename(mine, target)
        except RecordExists:
            self.keep_permissions(target, mine)
            self._tree.exchange(mine, target)
        except RowsLost:
            if self._tree.kind(mine) is not None:
                raise
            return False
        return True

    def keep_permissions(self, target: str, mine: str) -> None:
        """Copy permissions if possible. Another user's folder must not hold up committed rows."""
        assert isinstance(self._tree, ExchangingTree), "the redo was staged here"
        try:
            self._tree.like(target, mine)
        except RecordNotFound:
            raise
        except KitError as error:
            logger.warning("The new %s has the default permissions: %s", target, error)

    def _has_files(self, manifest: Manifest, folder: str) -> bool:
        found = {name for name, _ in walk(self._tree, folder)}
        return found == {file.name for file in manifest.staged.files}

    def _check_staged(self, manifest: Manifest, source: str) -> None:
        # Files that this run staged were verified a moment ago.
        if manifest.held.run_id != self._run_id or manifest.past_window is not None:
            self._check(manifest, source, _RESTORE)

    def _check_published(self, manifest: Manifest, target: str) -> None:
        if self._tree.kind(target) is None:
            raise self.missing(manifest, self._places.path)
        self._check(manifest, target, _RESTORE)

    def _refuse_gone(self, manifest: Manifest) -> None:
        """Raise RowsLost if the folder is missing. Recreating it would hide the lost windows."""
        if self._tree.kind(self._places.path) != "folder":
            raise self._lost(manifest, f"{self._places.path} is missing", _RESTORE)

    def publish_files(self, manifest: Manifest) -> None:
        """Move the staged files into the published folder one by one, durably."""
        source = self.source(manifest)
        kind = FILES if manifest.staged.overwrite else self._kind

        def publish_one(file: StagedFile) -> None:
            target = self._places.published(kind, manifest.window_id, file.name)
            self._publish_file(manifest, file, join_path(source, file.source or file.name), target)

        if not isinstance(self._tree, BucketTree):
            self._refuse_gone(manifest)
            self._make_folders(manifest)
        self.for_each(publish_one, manifest.staged.files)
        for below in sorted({layout.parent_of(file.name) for file in manifest.staged.files}):
            self._tree.sync(layout.join_path(self._places.path, below))
        self._tree.remove(source)

    def _make_folders(self, manifest: Manifest) -> None:
        """Make partition folders durable first, or a power cut could lose files moved into them.

        Existing folders are synced too, because their creator may have died before syncing them.
        """
        folders = layout.folders_of(file.name for file in manifest.staged.files)
        inner = [below for below in folders if below]
        for below in inner:
            self._tree.make(layout.join_path(self._places.path, below), durable=False)
        for above in sorted({layout.parent_of(below) for below in inner}):
            self._tree.sync(layout.join_path(self._places.path, above))

    def _publish_file(self, manifest: Manifest, file: StagedFile, source: str, target: str) -> None:
        try:
            if manifest.writer.run_id != self._run_id:
                self._compare(manifest, file, source, _RESTORE)
            self._tree.rename(source, target)
        except RecordExists:
            self._compare(manifest, file, target, _MOVE)
            self._tree.remove(source)
        except (RecordNotFound, RowsLost):
            if self._tree.kind(source) is not None:
                raise
            self._compare(manifest, file, target, _RESTORE)

    def _check(self, manifest: Manifest, folder: str, remedy: str) -> None:
        """Raise RowsLost unless the folder has exactly the manifest's files."""
        expected = {file.name for file in manifest.staged.files}
        found = {name for name, _ in walk(self._tree, folder)}
        if expected != found:
            names = sorted(expected ^ found)
            finding = f"{folder} differs in {', '.join(names[:3])}{' …' if names[3:] else ''}"
            raise self._lost(manifest, finding, remedy)
        for file in manifest.staged.files:
            self._compare(manifest, file, layout.join_path(folder, file.name), remedy)

    def _compare(self, manifest: Manifest, file: StagedFile, path: str, remedy: str) -> None:
        try:
            same = self._tree.fingerprint(path) == file.fingerprint
        except RecordNotFound:
            raise self._lost(manifest, f"{path} is missing", remedy) from None
        if not same:
            raise self._lost(manifest, f"{path} has different content", remedy)

    def _lost(self, manifest: Manifest, finding: str, template: str) -> RowsLost:
        remedy = template.format(words=words())
        return RowsLost(
            sink=self._sink, window_id=manifest.window_id, finding=finding, remedy=remedy
        )


# ----------------------------------------------------------------------------
# Carrying out manifests in order

Moves: TypeAlias = "Callable[[], tuple[Manifest, list[Manifest]] | None]"
Proposed: TypeAlias = tuple[list[str], Callable[[], None] | None]

# The `rollup` command needs a moment at which every held window is published. With a busy driver
# such moments are short, so the command polls often, and may lose the race for the next manifest.
PUBLISH_TIMEOUT_S = 5.0
_POLL_S = 0.05
_MAX_LOST_RACES = 100


class Committing:
    """Publishes windows and roll-ups in manifest order, for one run of one sink.

    `moves` reads the manifests. `rolling` is None if the file system cannot exchange folders.
    """

    def __init__(
        self,
        sink: str,
        manifests: Manifests,
        moves: Moves,
        publish: Callable[[Manifest], None],
        staging: Staging,
        rolling: Rolling | None,
    ) -> None:
        self._sink = sink
        self._manifests = manifests
        self._moves = moves
        self._publish_one = publish
        self._staging = staging
        self._rolling = rolling
        self._swept = False

    def committed(self, window_id: int) -> None:
        """Publish every move up to this window; then join files, if a roll-up is ready."""
        newest = self._publish(window_id)
        if self._rolling is None or newest is None:
            return
        rolled = self._rolling.take_built()
        if rolled is not None:
            self._roll(newest, rolled)
            self._rolling.warn_if_unswitched()
        # A new roll-up sweeps old ones, so it may start only when all manifests are settled.
        self._rolling.start_if_due(window_id)

    def _publish(self, window_id: int) -> Manifest | None:
        """Publish up to this window. Return the newest manifest, or None if some still wait."""
        debris = [] if self._swept or self._rolling is None else self._rolling.existing()
        moves = self._moves()
        if moves is None:
            return None
        newest, unpublished = moves
        # On the first call, also delete the manifests that a dead driver left behind.
        published = 0 if self._swept else self._manifests.mark()
        waiting: list[Manifest] = []
        for manifest in unpublished:
            # A roll-up or redo waits only for the windows that were held before it.
            if waiting or (not manifest.keeps_ledgers and manifest.held.window_id > window_id):
                waiting.append(manifest)
                continue
            if manifest.staged.overwrite and manifest is not unpublished[0]:
                # Once its files are deleted, an earlier manifest could not be published again.
                self._manifests.published(published)
            self._apply(manifest)
            published = manifest.number
            if manifest.staged.overwrite and manifest is not unpublished[-1]:
                # Or a driver that is still at it would take the next one's files for old ones.
                self._manifests.published(published)
        if published:
            self._manifests.published(published)
        self._swept = True
        # Delete attempts that can no longer be held, but keep held windows that still wait.
        kept = {move.staged.folder for move in waiting}
        last = newest.held.window_id if self._staging.number is None else newest.number
        self._staging.sweep(last + 1, kept)
        if self._rolling is not None:
            self._rolling.sweep(debris, unpublished)
        return None if waiting else newest

    def _apply(self, manifest: Manifest) -> None:
        if manifest.rolled is None:
            self._publish_one(manifest)
            if self._rolling is not None and manifest.staged.folder:
                self._rolling.new_windows += 1
            return
        assert self._rolling is not None, "it was rolled up here"
        self._rolling.settle(manifest)

    def _roll(self, newest: Manifest, rolled: Rolled) -> bool:
        """Record a roll-up and switch to it. Return False if another driver was faster."""
        try:
            self._manifests.move(newest, replace(newest.follower(self._sink), rolled=rolled))
        except Fenced:
            return False
        self._publish(newest.held.window_id)
        return True

    def _unpublished(self) -> list[Manifest]:
        moves = self._moves()
        return moves[1] if moves is not None else []

    def propose(self) -> Proposed:
        """Implement `FileSink.roll_up`."""
        moves = self._moves()
        if moves is None or self._sink not in moves[0].ledgers:
            return ["nothing is published yet"], None
        assert self._rolling is not None, "the sink has refused"
        newest, unpublished = moves
        held = [move.held.window_id - 1 for move in unpublished if not move.keeps_ledgers]
        up_to = min([newest.held.window_id, *held])
        plan = self._rolling.plan(up_to)
        if not plan.joins:
            return ["there are no small files to join", *plan.skipped_lines()], None
        lines = plan.lines()
        if grace_s := self._rolling.grace_s():
            lines.append(
                "readers may still be listing the folder that the last roll-up replaced, so"
                f" this roll-up starts in {math.ceil(grace_s)} s"
            )
        return lines, partial(self._roll_up, self._rolling, plan, up_to)

    def _roll_up(self, rolling: Rolling, plan: RollUpPlan, up_to: int) -> None:
        if any(move.keeps_ledgers for move in self._unpublished()):
            # Settle a dead driver's roll-up or redo before anything is swept.
            self._publish(0)
            plan = rolling.plan(up_to)
            if not plan.joins:
                return
        rolling.wait_for_readers()
        built = rolling.begin(plan, up_to, self._unpublished())
        if built.failure is not None:
            rolling.warn_once(built.failure)
        for _ in range(_MAX_LOST_RACES):
            newest = self.wait_until_published()
            if newest is None:
                break
            rolled = rolling.complete(built)
            if rolled is None or (self._roll(newest, rolled) and not rolling.is_switched(rolled)):
                raise rolling.unswitched()
            if rolling.is_switched(rolled):
                return
        raise rolling.refused(
            "the sink holds windows that are not published yet",
            "Run the pipeline to publish them, then run `rollup --apply` again.",
        )

    def settle(self) -> None:
        """Carry out the roll-ups and redos that wait for no window."""
        self._publish(0)

    def is_stalled(self) -> bool:
        """Tell whether a held window waits, and no driver publishes it. Changes nothing."""
        waiting = [move.number for move in self._unpublished() if not move.keeps_ledgers]
        backoff = Backoff(PUBLISH_TIMEOUT_S, "the running pipeline", logger, max_pause_s=_POLL_S)
        while waiting and self._manifests.mark() < waiting[-1]:
            if not backoff.wait("it has windows to publish"):
                return True
        return False

    def wait_until_published(self) -> Manifest | None:
        """Return the newest manifest once all held windows are published, or None on a timeout."""
        backoff = Backoff(PUBLISH_TIMEOUT_S, "the running pipeline", logger, max_pause_s=_POLL_S)
        # Only a driver may publish windows, because only it knows whether every sink holds them.
        while (newest := self._publish(0)) is None:
            if not backoff.wait("it has windows to publish"):
                return None
        return newest
