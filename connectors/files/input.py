"""FileInput: growing text files of a folder, each byte read once."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NoReturn

import pyarrow

from connectors.files.errors import NothingMatches
from connectors.files.filesystems import (
    ALL_FILES,
    FileSystem,
    Gone,
    HdfsFileSystem,
    LocalFileSystem,
    OpenFile,
    TaskRange,
    Tree,
    compile_pattern,
)
from connectors.files.formats.lines import SCHEMA, split_range, tail_digest
from connectors.files.index import FileRange, Index, Locator, ranges_of, to_part
from connectors.files.planning import Planner, Seeker, Tails
from connectors.tasks import as_dataframe, split_evenly
from windowlog.access.hdfs_path import (
    WITH_STORAGE,
    HdfsPlace,
    hdfs_path,
    is_hdfs,
    name_nodes,
    webhdfs_of,
)
from windowlog.access.urls import naming_argument, refuse_bare_address, shown_place
from windowlog.errors import BadArgument, SourceChanged, pipeline_command, warn
from windowlog.values import Bounds, Json, Plan, Seek, Skip
from windowlog.wiring import InputIdentity

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession

    from windowlog.contracts import Frame, InputContext


# ----------------------------------------------------------------------------
# What a FileInput was told, checked. BadArgument names the argument, its value and what is allowed.

FORMATS = ("lines",)
READERS = ("auto", "driver", "executors")
LAST_LINES = ("take", "wait")

# Some 4,000 parts: a plan of 1.5 MB, far below what the log takes.
MAX_BYTES_PER_WINDOW_MAX = 64 * 2**30
# A plan of 4 MB, and as many files opened to plan and to verify a window.
MAX_FILES_PER_WINDOW_MAX = 10_000
_QUIET_S_MAX = 86_400.0


@dataclass(frozen=True, slots=True)
class Settings:
    """The checked arguments. `pattern` is the expression that `glob` stands for."""

    folder: FileSystem
    format: str
    glob: str
    pattern: re.Pattern[str]
    max_bytes_per_window: int
    max_files_per_window: int
    quiet_s: float
    last_line: str
    reader: str
    clock: Callable[[], datetime]


def utc_now() -> datetime:
    """The machine's clock."""
    return datetime.now(UTC)


def check_folder(path: Any) -> str:
    """An absolute local path. It need not exist yet. BadArgument for other schemes."""
    allowed = f"Pass a local folder as a path or a file:// URL, or {WITH_STORAGE}"
    try:
        text = os.fsdecode(path)
    except TypeError:
        raise BadArgument(argument="path", value=path, allowed=allowed) from None
    if text.startswith("file:"):
        url = re.fullmatch(r"file:(?://(?:localhost)?)?(/(?!/).*)", text, re.DOTALL)
        if url is None:  # relative, or on another host
            raise BadArgument(argument="path", value=shown_place(path), allowed=allowed)
        text = url[1]
    if not text or "\0" in text or re.match(r"[a-zA-Z][a-zA-Z0-9+.-]*://", text):
        raise BadArgument(argument="path", value=shown_place(path), allowed=allowed)
    refuse_bare_address("path", path, "hdfs")
    return os.path.abspath(text)


def check_choice(argument: str, value: Any, choices: tuple[str, ...]) -> str:
    """One of a few words."""
    if not isinstance(value, str) or value not in choices:
        allowed = f"Supported values: {', '.join(map(repr, choices))}"
        raise BadArgument(argument=argument, value=value, allowed=allowed)
    return value


def check_count(argument: str, value: Any, highest: int) -> int:
    """A whole number from 1."""
    if isinstance(value, bool) or not isinstance(value, int) or not 1 <= value <= highest:
        allowed = f"Pass a whole number from 1 to {highest}"
        raise BadArgument(argument=argument, value=value, allowed=allowed)
    return value


def check_seconds(argument: str, value: Any) -> float:
    """Seconds, from 0 to a day."""
    number = isinstance(value, int | float) and not isinstance(value, bool)
    if not number or not 0 <= value <= _QUIET_S_MAX:
        allowed = f"Pass a number of seconds from 0 to {_QUIET_S_MAX:.0f}"
        raise BadArgument(argument=argument, value=value, allowed=allowed)
    return float(value)


# ----------------------------------------------------------------------------
# Which file system an input's path is on.


def filesystem_at(path: Any, storage: HdfsPlace | str | None) -> FileSystem:
    """FileInput's path, checked, and who reads there. BadArgument where they do not go together.
    Touches nothing."""
    if storage is None and not is_hdfs(path):
        return LocalFileSystem(check_folder(path))
    place = hdfs_path(path)
    with naming_argument(url="storage"):
        found = name_nodes(webhdfs_of(place) if storage is None else storage, {})
    return HdfsFileSystem(place, found)


def checked_reader(folder: FileSystem, reader: Any) -> str:
    """FileInput's reader, checked. BadArgument also for one that cannot read there."""
    checked = check_choice("reader", reader, READERS)
    if checked == "executors" and not folder.in_tasks:
        allowed = (
            "Executors have no Kerberos ticket. Pass reader='driver' or 'auto', or log in with a"
            " delegation token"
        )
        raise BadArgument(argument="reader", value=reader, allowed=allowed)
    return checked


# ----------------------------------------------------------------------------
# Is what was planned still what is there? Asked when a plan is read, and again after its rows were
# used.

_NO_FILE = "no such file (deleted or replaced?)"


class Checker:
    """Opens planned ranges. `window` names the window in messages; it is only known to those who
    have the log.
    """

    def __init__(self, name: str, window: str, locator: Locator) -> None:
        self._name = name
        self._window = window
        self._locator = locator

    @contextmanager
    def open(self, piece: FileRange) -> Iterator[OpenFile]:
        """The range's file, under whatever path it has now. SourceChanged unless its bytes are
        those planned: the same file, at least as long, with equal digests before the range's start
        and end."""
        # With a birth time, other first bytes are a change of this file, and not another file.
        head = piece.head if piece.file.born_ns == 0 else None
        try:
            with self._locator.open(piece.path, piece.file, head) as file:
                yield self._checked(piece, file)
        except Gone:
            self._refuse(piece, _NO_FILE)

    def _checked(self, piece: FileRange, file: OpenFile | None) -> OpenFile:
        if file is None:
            self._refuse(piece, _NO_FILE)
        if file.status.size < piece.end:
            self._refuse(piece, f"a file of {file.status.size} bytes (truncated?)")
        for place, digest in ((piece.start, piece.before_start), (piece.end, piece.before_end)):
            if tail_digest(file.read, place) != digest:
                self._refuse(piece, f"different content before byte {place} (rewritten?)")
        return file

    def _refuse(self, piece: FileRange, found: str) -> NoReturn:
        words = self._window, self._name, "--part", piece.id, "--reason", "WHY"
        raise SourceChanged(
            input=self._name,
            part=f"part {piece.id}",
            window_id=self._window,
            expected=f"bytes {piece.start} to {piece.end} of {piece.path!r}, file {piece.file}",
            found=found,
            remedy="",
            choices=[
                ("move the original file back (a copy will not work)", ""),
                (f"skip these {piece.length:,} bytes", pipeline_command("skip", *words)),
            ],
        )


# ----------------------------------------------------------------------------
# Two ways from ranges to rows, with the same rows and schema: in the driver, and in executors.

# Up to here the driver alone is faster than tasks with Python workers. CPU seconds of a word count,
# driver against executors: 0.54 and 0.66 with 30 kB, 1.10 and 0.99 with 1 MB, 2.04 and 1.42 with
# 8 MB (Spark makes a task of each 10,000 rows that the driver hands over).
DRIVER_BYTES_MAX = 2**20

# Ranges share a task up to about this size. A task costs 0.1 s of CPU: 64 MiB cost 1.0 s in two,
# 1.5 in four, 1.8 in eight, and a window should keep some cores busy.
TASK_BYTES = 16 * 2**20


def read_in_driver(pieces: Sequence[FileRange], checker: Checker) -> pyarrow.Table:
    """The lines of all ranges in order. SourceChanged if one is not what was planned."""
    return pyarrow.Table.from_batches(_chunks(pieces, checker), SCHEMA)


def _chunks(pieces: Sequence[FileRange], checker: Checker) -> Iterator[pyarrow.RecordBatch]:
    for piece in pieces:
        with checker.open(piece) as file:
            yield from split_range(file.read, piece.path, piece.start, piece.end)


def read_in_executors(
    spark: SparkSession, folder: FileSystem, pieces: Sequence[FileRange], checker: Checker
) -> DataFrame:
    """The same lines, read by tasks when they are needed. What has changed already is refused
    here.
    """
    tasks = []
    for group in group_for_tasks(pieces):
        task: list[TaskRange] = []
        for piece in group:
            with checker.open(piece) as file:
                address = file.address
            digests = piece.before_start, piece.before_end
            task.append((address, piece.path, piece.start, piece.end, *digests))
        tasks.append(task)
    return folder.load(spark, tasks)


def group_for_tasks(pieces: Sequence[FileRange]) -> list[list[FileRange]]:
    """Consecutive ranges, a group for each task: of about equal size, near TASK_BYTES or half of
    it, and as many as a power of two. Cores come so; with seven tasks two cores wait an eighth of
    the time for the last one."""
    total = sum(piece.length for piece in pieces)
    count = 1 << (-(-total // TASK_BYTES) - 1).bit_length() if total else 1
    return split_evenly(pieces, count)


# ----------------------------------------------------------------------------
# FileInput: growing text files of a folder, each byte read once.

# Plans are kept until they are folded, and a fold costs two syncs, or 0.5 s with 100,000 files.
FOLD_EVERY = 100


class FileInput:
    """The lines of all files in a folder and its sub-folders, as they grow. docs/file_input.md has
    all cases.

    Guarantee: replays exactly, as long as files only grow, are renamed inside the folder, or go
    away after they were read; anything else is noticed where a window touches it, and refused.
    Columns: `value` (the line without its end), `path` (relative to the folder), `offset` (of the
    line's first byte); none is ever null.

    `pattern` chooses files: without a slash by name, with one by the path inside the folder (`**`
    spans folders). A window reads at most `max_bytes_per_window` (more only for one longer line) of
    `max_files_per_window` files. An unterminated last line is taken once nobody has written for
    `quiet_s` seconds (`last_line="take"`), or never (`"wait"`). `reader`: in the `driver`, in
    `executors` (which see the same folder), or by the window's size (`auto`). `clock` gives the
    time as an aware datetime. On HDFS `path` is as Spark sees it, `hdfs://namenode:8020/in`, and
    `storage` where the driver lists, `webhdfs://namenode:9870`, or what
    `windowlog.access.hdfs_path.name_nodes` gives (docs/hdfs.md). BadArgument for anything else.
    """

    remembers = True

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        format: str = "lines",  # noqa: A002 (Spark's own word)
        pattern: str = ALL_FILES,
        max_bytes_per_window: int = 64 * 2**20,
        max_files_per_window: int = 1000,
        quiet_s: float = 2,
        last_line: str = "take",
        reader: str = "auto",
        clock: Callable[[], datetime] = utc_now,
        storage: HdfsPlace | str | None = None,
    ) -> None:
        folder = filesystem_at(path, storage)
        self._settings = Settings(
            folder=folder,
            format=check_choice("format", format, FORMATS),
            glob=pattern,
            pattern=compile_pattern(pattern),
            max_bytes_per_window=check_count(
                "max_bytes_per_window", max_bytes_per_window, MAX_BYTES_PER_WINDOW_MAX
            ),
            max_files_per_window=check_count(
                "max_files_per_window", max_files_per_window, MAX_FILES_PER_WINDOW_MAX
            ),
            quiet_s=check_seconds("quiet_s", quiet_s),
            last_line=check_choice("last_line", last_line, LAST_LINES),
            reader=checked_reader(folder, reader),
            clock=clock,
        )
        self._context: InputContext | None = None
        self._forget()

    def _forget(self) -> None:
        take = self._settings.last_line == "take"
        self._tails = Tails(self._settings.quiet_s, take=take, clock=self._settings.clock)
        self._index = Index()
        self._applied = 0
        self._told: int | None = None
        self._folded: int | None = None
        self._tree: Tree | None = None
        self._nothing_told = False

    @property
    def _name(self) -> str:
        return self._context.name if self._context is not None else "(not open)"

    def identity(self) -> InputIdentity:
        """The folder. Another pattern is the same input: it only adds or leaves out files."""
        return InputIdentity(f"files/{self._settings.format}", self._settings.folder.place)

    def reads(self, path: str) -> bool:
        """Is a file at this absolute path one of those that it reads? Touches only links."""
        return self._settings.folder.reads(self._settings.pattern, path)

    def folders(self) -> tuple[str, ...]:
        """Where it reads: an absolute path, or a URL as a log's."""
        return (self._settings.folder.url(),)

    def open(self, context: InputContext) -> None:
        """Rebuild the index: the memory's newest version, then all plans after it."""
        self._forget()
        if self._settings.reader == "executors" and context.spark is None:
            allowed = "This pipeline runs without Spark. Pass reader='driver' or 'auto'"
            raise BadArgument(argument="reader", value=self._settings.reader, allowed=allowed)
        self._context = context
        newest = context.memory.newest()
        if newest is not None:
            self._applied = self._folded = newest[0]
            self._index = Index.decode(newest[1], context.name)
        for window_id, plan in context.plans_after(self._applied):
            self._index.apply(plan)
            self._applied = max(self._applied, window_id)

    def bounds(self) -> Bounds:
        """All files that are there now, with their sizes: one walk, nothing is read."""
        self._tree = self._walk()
        return Bounds(self._tree)

    def _walk(self) -> Tree:
        return self._settings.folder.walk(self._settings.pattern, self._name)

    def _locator(self) -> Locator:
        return Locator(self._settings.folder, self._name, self._walk)

    def _planner(self, bounds: Bounds) -> Planner:
        assert isinstance(bounds.detail, Tree), "bounds come from bounds()"
        return Planner(self._name, self._index, bounds.detail, self._locator(), self._tails)

    def waiting(self, bounds: Bounds) -> list[str]:
        """Files whose last line is unterminated and not yet taken."""
        return self._planner(bounds).waiting()

    def plan(self, after: Json, bounds: Bounds) -> Plan:
        """The next ranges. Raises IndexLost, FileTruncated, FileRewritten, UnreadVanished,
        LineTooLong.
        """
        self._index.expect(after, self._name)
        limits = self._settings.max_bytes_per_window, self._settings.max_files_per_window
        planner = self._planner(bounds)
        pieces = planner.plan(*limits)
        begun = sum(piece.start == 0 for piece in pieces)
        size = sum(piece.length for piece in pieces)
        if after is None and not planner.tree.files:
            self._tell_nothing_matches()
        return Plan(tuple(map(to_part, pieces)), self._index.end(begun, size), bytes=size)

    def _tell_nothing_matches(self) -> None:
        """A pattern that was mistyped looks like a folder in which nothing is new. Once."""
        of = self._settings
        if of.glob != ALL_FILES and not self._nothing_told:
            self._nothing_told = True
            text = f"no file in {of.folder.place} matches pattern={of.glob!r} yet"
            warn(NothingMatches(f"Input {self._name}: {text}. If one should, correct the pattern."))

    def read(self, plan: Plan, skips: Sequence[Skip]) -> Frame:
        """The lines, in the driver or in executors. SourceChanged if a file is not what was
        planned.
        """
        pieces = self._pieces(plan, skips)
        spark = self._context.spark if self._context is not None else None
        checker = self._checker(plan)
        if spark is not None and self._in_executors(pieces):
            return read_in_executors(spark, self._settings.folder, pieces, checker)
        table = read_in_driver(pieces, checker)
        return table if spark is None else as_dataframe(spark, table)

    def _in_executors(self, pieces: Sequence[FileRange]) -> bool:
        if self._settings.reader == "auto" and self._settings.folder.in_tasks:
            return sum(piece.length for piece in pieces) > DRIVER_BYTES_MAX
        # Without ranges there is nothing to start tasks for.
        return self._settings.reader == "executors" and bool(pieces)

    def verify(self, plan: Plan, skips: Sequence[Skip]) -> None:
        """Look at every range again. SourceChanged names the part and the command that skips it."""
        checker = self._checker(plan)
        for piece in self._pieces(plan, skips):
            with checker.open(piece):
                pass

    def _pieces(self, plan: Plan, skips: Sequence[Skip]) -> list[FileRange]:
        skipped = {skip.part for skip in skips if skip.input == self._name}
        return [piece for piece in ranges_of(plan.parts) if piece.id not in skipped]

    def _checker(self, plan: Plan) -> Checker:
        return Checker(self._name, self._window_of(plan), self._locator())

    def _window_of(self, plan: Plan) -> str:
        """The window in flight: the one after the newest that was told. Only for messages."""
        return str(self._told + 1) if self._told is not None else "1"

    def committed(self, windows: Sequence[tuple[int, Plan]]) -> None:
        """Take the plans as read, unless `open` did; fold every FOLD_EVERY windows."""
        for window_id, plan in windows:
            if window_id > self._applied:
                self._index.apply(plan)
                self._applied = window_id
            self._told = max(window_id, self._told or 0)
        if self._told is not None and self._told - (self._folded or 0) >= FOLD_EVERY:
            self._fold()

    def _fold(self) -> None:
        """Save the index, if it is that of the newest committed window: plans not yet held may be
        in it else.
        """
        if self._context is None or self._told != self._applied or self._told == self._folded:
            return
        if self._index.gap is None:
            if self._tree is not None:
                self._index.forget(self._tree)
                self._tails.keep(set(self._tree.files))
            self._context.memory.save(self._applied, self._index.encode())
            self._folded = self._applied

    def folded(self) -> int | None:
        """The window of the newest saved index."""
        return self._folded

    def seek(self, to: str, after: Json) -> Seek:
        """ "beginning", "end", or PATH@OFFSET (PATH@beginning, PATH@end) for one file. Reads files
        to count lines.
        """
        return Seeker(self._index, self._walk(), self._locator()).seek(to)

    def recognised(self) -> tuple[int, int]:
        """How many of the files that the index knows are in the folder, and how many it knows. A
        copy is another file.
        """
        gone = self._index.gone(self._walk())
        return len(self._index.entries) - len(gone), len(self._index.entries)

    def close(self) -> None:
        """Fold. The instance may be opened again."""
        try:
            self._fold()
        finally:
            self._context = None
            self._forget()
            self._settings.folder.close()
