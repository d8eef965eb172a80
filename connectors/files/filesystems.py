"""The file system interface of FileInput, and local folders: listing, patterns and file ids."""

from __future__ import annotations

import ctypes
import errno
import hashlib
import os
import re
import stat
import struct
import sys
import threading
import time
from collections import ChainMap
from collections.abc import Callable, Iterable, KeysView, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice, repeat
from typing import Any, NamedTuple, Protocol

import pyarrow
from pyarrow import compute

from connectors.files import file_table
from connectors.files.errors import FolderMissing, Unreadable
from connectors.files.file_readers import Read
from connectors.files.file_table import ID, LISTED, FileTable, numbers, rows_differ, table_of
from windowlog.errors import BadArgument

# ----------------------------------------------------------------------------
# File identity
#
# A file is identified by device, inode and birth time, because paths are reused and ext4 reuses
# inodes at once. Python has no birth time on Linux, so `statx` is called through the C library. If
# the file system has none either, a digest of the first bytes (`Head`) is used instead.

# A page: enough to tell two files apart, and one read.
HEAD_BYTES = 4096
# Used as the birth time on file systems that never reuse a file id.
NEVER_AGAIN = 1

_AT_FDCWD = -100
_AT_EMPTY_PATH = 0x1000
_BASIC_STATS_AND_BIRTH = 0x0FFF
_HAS_BIRTH = 0x0800
# An old kernel lacks the call; a container's filter that is older than the call forbids it.
_NO_STATX = (errno.ENOSYS, errno.EPERM)

# struct statx: mask, mode, inode, size, birth (s, ns), mtime (s, ns), device (major, minor).
_STATX = struct.Struct("=I24xHxxQQ8x8x16xqI4x16xqI4x8xII")
_STATX_BYTES = 256
_C_TYPES = {
    "H": pyarrow.uint16(),
    "I": pyarrow.uint32(),
    "Q": pyarrow.uint64(),
    "q": pyarrow.int64(),
}


class FileId(NamedTuple):
    """A file, whatever its path. `born_ns` is 0 where the file system keeps no birth time, and
    NEVER_AGAIN where it needs none."""

    device: int
    inode: int
    born_ns: int

    def __str__(self) -> str:
        return f"{self.device}-{self.inode}-{self.born_ns}"

    @classmethod
    def parse(cls, text: str) -> FileId:
        """The id that `str` wrote."""
        device, inode, born_ns = text.split("-")
        return cls(int(device), int(inode), int(born_ns))

    def could_be(self, other: FileId) -> bool:
        """The same file but for its device's number, which a reboot or a new mount may change."""
        return (self.inode, self.born_ns) == (other.inode, other.born_ns)


class Status(NamedTuple):
    """What the file system says of a file now."""

    id: FileId
    mode: int
    size: int
    mtime_ns: int


class Head(NamedTuple):
    """A digest of the first bytes, for a file without birth time. A growing file keeps it."""

    length: int
    digest: str


def status_at(path: bytes) -> Status:
    """The status of a path, links followed. Raises OSError."""
    return _statx_status(_AT_FDCWD, path, 0) or _plain_status(os.stat(path))


def status_of(descriptor: int) -> Status:
    """The status of an open file. Raises OSError."""
    return _statx_status(descriptor, b"", _AT_EMPTY_PATH) or _plain_status(os.fstat(descriptor))


def head_of(read: Callable[[int, int], bytes], size: int, length: int = HEAD_BYTES) -> Head:
    """The head of a file that has `size` bytes, over at most `length` bytes; `read(length, offset)`
    reads in it."""
    data = read(min(size, length), 0)
    return Head(len(data), hashlib.sha256(data).hexdigest()[:32])


def _plain_status(found: os.stat_result) -> Status:
    born_s = getattr(found, "st_birthtime", 0)  # macOS has it, and no statx
    file_id = FileId(found.st_dev, found.st_ino, int(born_s * 1_000_000_000))
    return Status(file_id, found.st_mode, found.st_size, found.st_mtime_ns)


def _statx_status(descriptor: int, path: bytes, flags: int) -> Status | None:
    if _statx is None:
        return None
    buffer, address = _thread_buffer.buffer, _thread_buffer.address
    if _statx(descriptor, path, flags, _BASIC_STATS_AND_BIRTH, address) != 0:
        code = ctypes.get_errno()
        if code in _NO_STATX:
            return None
        raise OSError(code, os.strerror(code), os.fsdecode(path))
    mask, mode, inode, size, born_s, born_ns, mtime_s, mtime_ns, major, minor = _unpack(buffer)
    born = born_s * 1_000_000_000 + born_ns if mask & _HAS_BIRTH else 0
    file_id = FileId(os.makedev(major, minor), inode, born)
    return Status(file_id, mode, size, mtime_s * 1_000_000_000 + mtime_ns)


def _statx_table(root: bytes, paths: list[bytes]) -> pyarrow.Table | None:
    """Return the status of many regular files, with no Python code run for each one.

    The result is None if anything is unusual. The caller then asks for one file at a time.
    """
    if _statx is None:
        return None
    buffer = ctypes.create_string_buffer(_STATX_BYTES * len(paths))
    slots = map(ctypes.byref, repeat(buffer), range(0, len(buffer), _STATX_BYTES))
    folder = os.open(root, os.O_RDONLY | os.O_DIRECTORY)
    try:
        wanted = repeat(_BASIC_STATS_AND_BIRTH)
        if any(map(_statx, repeat(folder), paths, repeat(0), wanted, slots)):
            return None
    finally:
        os.close(folder)

    def member(offset: int, code: Any) -> pyarrow.Array:
        view = memoryview(buffer).cast("B")[offset:].cast(code)
        return numbers(view[:: _STATX_BYTES // view.itemsize].tobytes(), _C_TYPES[code])

    def time_ns(offset: int) -> pyarrow.Array:
        whole = compute.multiply_checked(member(offset, "q"), 1_000_000_000)
        return compute.add_checked(whole, member(offset + 8, "I"))

    modes, majors, minors = (
        member(*place).unique().to_pylist() for place in ((28, "H"), (136, "I"), (140, "I"))
    )
    if len(majors + minors) != 2 or not all(map(stat.S_ISREG, modes)):
        return None
    device = pyarrow.scalar(os.makedev(majors[0], minors[0]), pyarrow.uint64())
    has_birth = compute.bit_wise_and(member(0, "I"), _HAS_BIRTH).cast(pyarrow.bool_())
    try:
        born_ns, mtime_ns = compute.if_else(has_birth, time_ns(80), 0), time_ns(112)
    except pyarrow.ArrowInvalid:
        return None
    ids = pyarrow.repeat(device, len(paths)), member(32, "Q"), born_ns
    return pyarrow.table([*ids, paths, member(40, "q"), mtime_ns], schema=LISTED)


def _load_statx() -> Callable[..., int] | None:
    if not sys.platform.startswith("linux"):
        return None
    # No `argtypes`: ints, bytes and references convert by default, and in half the time.
    return getattr(ctypes.CDLL(None, use_errno=True), "statx", None)


class _Buffer(threading.local):
    """Where statx writes: one for each thread, because the call lets other threads run."""

    def __init__(self) -> None:
        self.buffer = ctypes.create_string_buffer(_STATX_BYTES)
        self.address = ctypes.byref(self.buffer)


_statx = _load_statx()
_thread_buffer = _Buffer()
_unpack = _STATX.unpack_from


# ----------------------------------------------------------------------------
# Glob patterns: `*`, `?`, `[a-z]`, `{a,b}` and `**`
#
# A pattern without a slash matches file names in every subfolder. One with a slash matches the
# whole relative path, where `*` stays within one name and `**/` spans any number of folders.

ALL_FILES = "*"
_ONE_NAME = {"*": "[^/]*", "?": "[^/]"}


def compile_pattern(pattern: str) -> re.Pattern[str]:
    """Translate a glob to a regex that must match a whole relative path, or raise BadArgument."""
    value: object = pattern
    if not isinstance(value, str) or not pattern or pattern.startswith("/"):
        allowed = "Pass a glob relative to the folder, such as '*.log' or '2024/**/*.txt'"
        raise BadArgument(argument="pattern", value=pattern, allowed=allowed)
    anywhere = "" if "/" in pattern else "(?:.*/)?"
    try:
        return re.compile(anywhere + "".join(_translated(pattern)), re.DOTALL)
    except re.error as error:
        allowed = f"The glob is malformed ({error}). Check its brackets and braces"
        raise BadArgument(argument="pattern", value=pattern, allowed=allowed) from error


def _translated(pattern: str) -> list[str]:
    pieces: list[str] = []
    at, depth = 0, 0
    while at < len(pattern):
        character = pattern[at]
        piece, length = re.escape(character), 1
        if pattern.startswith("**/", at):
            piece, length = "(?:[^/]+/)*", 3
        elif pattern.startswith("**", at):
            piece, length = ".*", 2
        elif character in _ONE_NAME:
            piece = _ONE_NAME[character]
        elif character == "[":
            piece, length = _character_class(pattern, at)
        elif character in "{}":
            depth += 1 if character == "{" else -1
            piece = "(?:" if character == "{" else ")"
        elif character == "," and depth:
            piece = "|"
        pieces.append(piece)
        at += length
    return pieces


def _character_class(pattern: str, start: int) -> tuple[str, int]:
    """`[a-z]` or `[!a-z]` and its length. A `]` that comes first is one of the characters."""
    first = start + (2 if pattern.startswith("[!", start) else 1)
    end = pattern.find("]", first + 1)
    if end < 0:
        raise re.error("missing ]")
    inside = re.sub(r"([\\\[\]^&~|])", r"\\\1", pattern[first:end])
    return f"(?!/)[{'^' if first - start == 2 else ''}{inside}]", end + 1 - start


# ----------------------------------------------------------------------------
# Listing a local folder
#
# Hidden names and special files are ignored. Links are followed, but each folder and each file is
# listed once, however many names it has.

_HIDDEN = ("_", ".")
# `hdfs dfs -put` and `-get` rename a file when it is complete. An interrupted copy leaves a partial
# file with this suffix, and the next attempt writes the same data to a new file.
_COPYING = "._COPYING_"
_HIDDEN_BYTES, _COPYING_BYTES = "".join(_HIDDEN).encode(), _COPYING.encode()
# Retrying these does not help. Other disk errors may be transient.
_PERMANENT = (errno.EACCES, errno.EPERM, errno.ENAMETOOLONG)
# A listing that takes longer reports how far it is, and again after each such time.
PROGRESS_EVERY_S = 2.0
# A column holds the years 1678 to 2262. A file with another time is checked at each listing.
_TIME_NS_MAX = 2**63 - 1

Progress = Callable[[int], None]


class Seen(NamedTuple):
    """A file as a walk saw it. `path` is relative to the folder, with `/` between names."""

    path: str
    size: int
    mtime_ns: int


@dataclass(frozen=True, slots=True)
class Tree:
    """A folder at one moment.

    Attributes:
        files: The files that match the pattern. They are kept in columns if there are many.
        others: The remaining files. A file that was begun may have been rotated to such a name.
        links: The paths of the symbolic links to folders.
        folders: The paths of the folders that were listed, if they can be watched for changes.
        has_linked_files: Whether a symbolic link leads to a file, which may be in another folder.
    """

    files: dict[FileId, Seen] | FileTable[FileId, Seen]
    others: dict[FileId, Seen] = field(default_factory=dict)
    links: tuple[str, ...] = ()
    folders: tuple[bytes, ...] = field(default=(), compare=False)
    has_linked_files: bool = field(default=False, compare=False)

    def ids(self) -> KeysView[FileId]:
        """Return the ids of all listed files."""
        return ChainMap(self.others, self.files).keys()  # type: ignore[arg-type]

    def around(self, ids: Iterable[FileId]) -> Tree:
        """Return a part of the tree that has these files, even if their device number changed."""
        if isinstance(self.files, FileTable):
            return replace(self, files=self.files.with_inodes({i.inode for i in ids}))
        return self


class Listing:
    """Collects the files of a walk. `progress` is told their number now and then.

    Of a file's names it keeps the smallest, so that every walk chooses the same one. A symbolic
    link counts only if the file has no real path that matches.
    """

    def __init__(self, progress: Progress | None) -> None:
        self._rows: list[tuple[bool, Seen, FileId]] = []
        self._tables: list[pyarrow.Table] = []
        self._others: dict[FileId, Seen] = {}
        self._count = 0
        self._progress = progress
        self._reported_s = time.monotonic()

    def add(self, path: str, found: Status, *, selected: bool, linked: bool = False) -> None:
        """Add a file. It is `selected` if the pattern matches its path."""
        mtime_ns = max(-_TIME_NS_MAX, min(found.mtime_ns, _TIME_NS_MAX))
        seen = Seen(path, found.size, mtime_ns)
        if selected:
            self._rows.append((linked, seen, found.id))
            if len(self._rows) > file_table.FEW_FILES:
                self._pack_rows()
        else:
            self._others[found.id] = seen
        self.advance(1)

    def add_table(self, table: pyarrow.Table) -> None:
        """Add selected files under their real paths."""
        self._tables.append(table.append_column("linked", pyarrow.repeat(False, len(table))))
        self.advance(len(table))

    def advance(self, files: int = 0) -> None:
        """Count files, and report the total if that is due."""
        self._count += files
        if self._progress and time.monotonic() - self._reported_s >= PROGRESS_EVERY_S:
            self._progress(self._count)
            self._reported_s = time.monotonic()

    def tree(self, links: Iterable[str] = ()) -> Tree:
        """End the walk."""
        files: dict[FileId, Seen] | FileTable[FileId, Seen]
        if self._tables:
            self._pack_rows()
            order = [
                (name, "ascending") for name in ("inode", "device", "born_ns", "linked", "path")
            ]
            table = pyarrow.concat_tables(self._tables).combine_chunks()
            self._tables.clear()
            table = table.sort_by(order).select(LISTED.names)
            first = pyarrow.chunked_array([[True], *rows_differ(table[1:], table[:-1], ID).chunks])
            files = FileTable(table.filter(first), FileId, _seen_of)
        else:
            files = {i: seen for _, seen, i in sorted(self._rows, reverse=True)}
        others = {i: seen for i, seen in self._others.items() if i not in files}
        return Tree(files, others, tuple(links))

    def _pack_rows(self) -> None:
        rows = [(*i, os.fsencode(seen.path), *seen[1:], linked) for linked, seen, i in self._rows]
        self._tables.append(table_of(rows, LISTED.append(pyarrow.field("linked", "bool"))))
        self._rows.clear()


def _seen_of(path: bytes, size: int, mtime_ns: int) -> Seen:
    return Seen(os.fsdecode(path), size, mtime_ns)


def walk(
    folder: str, pattern: re.Pattern[str], name: str, progress: Progress | None = None
) -> Tree:
    """List the matching files below `folder`. `name` is the input's name, for messages.

    Raises FolderMissing or Unreadable. Files that are deleted during the walk are left out.
    """
    root = os.fsencode(folder)
    listing = Listing(progress)
    walker = _Walker(root, pattern, name, listing)
    try:
        walker.enter(b"")
    except FileNotFoundError as error:
        raise FolderMissing(input=name, path=folder, found="does not exist") from error
    except NotADirectoryError as error:
        raise FolderMissing(input=name, path=folder, found="is not a folder") from error
    while walker.folders or walker.links:
        walker.step()
    walker.add_files()
    tree, folders = listing.tree(walker.followed), tuple(walker.walked.values())
    return replace(tree, folders=folders, has_linked_files=walker.has_linked_files)


def is_hidden(name: str) -> bool:
    """Tell whether a file or folder of this name is ignored."""
    return name.startswith(_HIDDEN) or name.endswith(_COPYING)


def would_find(folder: str, pattern: re.Pattern[str], path: str) -> bool:
    """Would a walk find a file at this absolute path, if it were there? Links inside the folder are
    not followed."""
    inside = os.path.relpath(os.path.realpath(path), os.path.realpath(folder))
    names = inside.split(os.sep)
    hidden = any(map(is_hidden, names))
    return not hidden and pattern.fullmatch("/".join(names)) is not None


def link_to(folder: str, pattern: re.Pattern[str], tree: Tree, path: str) -> str | None:
    """Return the symbolic or hard link through which a file at this absolute path is read."""
    real = os.path.realpath(path) if tree.links else path
    for link in tree.links:
        names = os.path.relpath(real, os.path.realpath(os.path.join(folder, link))).split(os.sep)
        if not any(map(is_hidden, names)) and pattern.fullmatch("/".join([link, *names])):
            return link
    with suppress(OSError):
        if seen := tree.files.get(status_at(os.fsencode(path)).id):
            return seen.path
    return None


class _Walker:
    def __init__(self, root: bytes, pattern: re.Pattern[str], name: str, listing: Listing) -> None:
        self.followed: list[str] = []
        self.folders: list[bytes] = []
        self.links: list[bytes] = []
        self.walked: dict[tuple[int, int], bytes] = {}
        self.has_linked_files = False
        self._root = root
        self._pattern = pattern
        self._name = name
        self._listing = listing
        self._selects_all = pattern == compile_pattern(ALL_FILES)
        self._files: list[bytes] = []

    def step(self) -> None:
        """Visit real folders before links, so that files are listed under their real paths."""
        try:
            if self.folders:
                self.enter(self.folders.pop())
            else:
                self._follow(self.links.pop())
        except (FileNotFoundError, NotADirectoryError):
            pass  # deleted during the walk

    def enter(self, folder: bytes) -> None:
        """List one folder, unless it was listed already."""
        absolute = os.path.join(self._root, folder)
        inside = folder + b"/" if folder else b""
        try:
            found = os.stat(absolute)
            key = found.st_dev, found.st_ino
            if key in self.walked:
                return
            self.walked[key] = folder
            with os.scandir(absolute) as entries:
                while some := list(islice(entries, file_table.FEW_FILES + 1)):
                    self._sort_out(some, inside)
            self._listing.advance()
        except OSError as error:
            if error.errno not in _PERMANENT:
                raise
            raise self._unreadable(absolute, error) from error

    def _sort_out(self, entries: list[os.DirEntry[bytes]], inside: bytes) -> None:
        for entry in entries:
            name = entry.name
            if name[0] in _HIDDEN_BYTES or name.endswith(_COPYING_BYTES):
                continue
            if entry.is_symlink():
                self.links.append(inside + name)
            elif entry.is_file():
                self._files.append(inside + name)
            elif entry.is_dir():
                self.folders.append(inside + name)
        if len(self._files) > file_table.FEW_FILES:
            self.add_files()

    def add_files(self) -> None:
        """Get the status of the files that were found since the last call."""
        paths, self._files = self._files, []
        if not self._selects_all:
            selected = [path for path in paths if self._pattern.fullmatch(os.fsdecode(path))]
            for path in sorted(set(paths).difference(selected)):
                self._add_file(path, selected=False)
            paths = selected
        if len(paths) > file_table.FEW_FILES // 2 and (table := _statx_table(self._root, paths)):
            self._listing.add_table(table)
        else:
            for path in paths:
                self._add_file(path, selected=True)

    def _add_file(self, path: bytes, *, selected: bool) -> None:
        try:
            found = status_at(self._root + b"/" + path)
        except (FileNotFoundError, NotADirectoryError):
            pass  # deleted during the walk
        except OSError as error:
            if error.errno not in _PERMANENT:
                raise
            if selected:
                raise self._unreadable(os.path.dirname(path), error) from error
        else:
            self._listing.add(os.fsdecode(path), found, selected=selected)

    def _follow(self, link: bytes) -> None:
        try:
            found = status_at(os.path.join(self._root, link))
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
                return  # a dangling or circular link
            if error.errno not in _PERMANENT:
                raise
            raise self._unreadable(link, error) from error
        shown = os.fsdecode(link)
        if stat.S_ISDIR(found.mode):
            self.followed.append(shown)
            self.folders.append(link)
        elif stat.S_ISREG(found.mode) and self._pattern.fullmatch(shown) is not None:
            self._listing.add(shown, found, selected=True, linked=True)
            self.has_linked_files = True

    def _unreadable(self, path: bytes, error: OSError) -> Unreadable:
        shown = os.fsdecode(os.path.join(self._root, path))
        return Unreadable(input=self._name, path=shown, reason=error.strerror)


# ----------------------------------------------------------------------------
# The file system interface


class Gone(FileNotFoundError):
    """A file was deleted while it was being read."""


class Cut(Gone):
    """A file was truncated while it was being read."""


@dataclass(frozen=True, slots=True)
class OpenFile:
    """A file that is open for reading. The caller closes it.

    Attributes:
        address: Where a task finds the file.
        read: Returns this file's bytes even after a rename, or raises Gone.
        is_written: Tells whether a writer has the file open. False if that cannot be known.
        codec: The compression, if `read` and `status.size` refer to uncompressed bytes.
        compressed_size: The size on disk in that case.
    """

    path: str
    status: Status
    address: str
    read: Read
    close: Callable[[], None]
    is_written: Callable[[], bool]
    codec: str | None = None
    compressed_size: int | None = None


class FileSystem(Protocol):
    """A folder tree. Paths are relative to it and use `/`.

    Creating one does no I/O. Use it from one thread. `name` is the input's name, for messages. An
    I/O failure is raised and never reported as a missing file.

    Attributes:
        location: The folder as the log stores it, without secrets.
        in_tasks: Whether Spark tasks can read it.
        has_objects: Whether a file appears whole, and never changes or moves under its id.
        idle_pause_s: The least time between two listings of an idle run.
    """

    location: str
    in_tasks: bool
    has_objects: bool = False
    idle_pause_s: float = 0.0

    def walk(self, pattern: re.Pattern[str], name: str, progress: Progress | None = None) -> Tree:
        """The files whose path matches. Raises FolderMissing, Unreadable."""

    def url(self) -> str:
        """Return the absolute path, or the URL in the form that a window log uses."""

    def reads(self, pattern: re.Pattern[str], path: str) -> bool:
        """Would a walk find a file at this absolute path, if it were there?"""

    def status(self, path: str, name: str) -> Status | None:
        """Return the current status of a path, or None if it does not exist."""

    def open(self, path: str, name: str) -> OpenFile | None:
        """The file at a path; None if there is none. Raises Unreadable."""

    def prefetch(self, paths: Iterable[str], bytes_max: int) -> None:
        """Prepare for opening these files in turn, until they add up to `bytes_max`."""
        return

    def task_login(self) -> Mapping[str, Any] | None:
        """Return the login for tasks, or None if they open files by path."""

    def explain(self, error: Exception) -> Exception | None:
        """Return the storage error that stopped a task, if one did."""
        return None

    def close(self) -> None:
        """Release connections. The next call reconnects."""


# ----------------------------------------------------------------------------
# Local and mounted folders

# A path may have become a pipe since the walk: opening that would wait for a writer.
_FLAGS = os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK
# Closing any descriptor of a file drops all POSIX locks that the process holds on it. A file that
# turns out to be a database therefore stays open, and its descriptor is used again.
_DATABASE = re.compile(rb"SQLite format 3\x00|.{8}DUCK.\x00", re.DOTALL)
_kept_open: dict[FileId, int] = {}


def _open_descriptor(path: str) -> int:
    kept = _kept_open.get(status_at(os.fsencode(path)).id) if _kept_open else None
    return os.open(path, _FLAGS) if kept is None else kept


def _close_descriptor(descriptor: int, file_id: FileId, path: str) -> None:
    # SQLite also locks the -shm file beside a database.
    with suppress(OSError):
        if (
            file_id in _kept_open
            or path.endswith("-shm")
            or _DATABASE.match(os.pread(descriptor, 16, 0))
        ):
            _kept_open[file_id] = descriptor
            return
    os.close(descriptor)


class LocalFileSystem(FileSystem):
    """A folder on this machine, or on a file system that driver and executors have mounted."""

    in_tasks = True

    def __init__(self, location: str) -> None:
        self.location = location

    def walk(self, pattern: re.Pattern[str], name: str, progress: Progress | None = None) -> Tree:
        """Links are followed."""
        return walk(self.location, pattern, name, progress)

    def url(self) -> str:
        """Return the absolute path."""
        return self.location

    def reads(self, pattern: re.Pattern[str], path: str) -> bool:
        """Match an absolute path after resolving links. A URL never matches."""
        return os.path.isabs(path) and would_find(self.location, pattern, path)

    def status(self, path: str, name: str) -> Status | None:
        """Return the status, with the birth time if there is one."""
        try:
            return status_at(os.fsencode(os.path.join(self.location, path)))
        except (OSError, UnicodeEncodeError):
            return None

    def open(self, path: str, name: str) -> OpenFile | None:
        """A descriptor keeps the file, whatever becomes of its path."""
        absolute = os.path.join(self.location, path)
        try:
            descriptor = _open_descriptor(absolute)
        except (FileNotFoundError, NotADirectoryError, UnicodeEncodeError):
            # If this locale cannot encode the planned path, the file is found by its id.
            return None
        except PermissionError as error:
            raise Unreadable(input=name, path=absolute, reason=error.strerror) from error
        try:
            found = status_of(descriptor)
        except BaseException:
            os.close(descriptor)
            raise
        if not stat.S_ISREG(found.mode):
            os.close(descriptor)
            return None
        read = partial(os.pread, descriptor)
        close = partial(_close_descriptor, descriptor, found.id, path)
        return OpenFile(path, found, absolute, read, close, is_written=lambda: False)

    def task_login(self) -> None:
        """Tasks need no login: they see the same files under the same paths."""

    def close(self) -> None:
        """There is nothing to release."""
