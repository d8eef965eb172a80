"""File systems of a FileInput: this machine and HDFS behind one interface; listing, matching,
file ids.
"""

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
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from connectors.files.errors import FolderMissing, Unreadable
from connectors.files.file_readers import Blocks
from connectors.files.formats.lines import Read
from windowlog.access.hdfs_in_tasks import login_of
from windowlog.access.hdfs_path import HdfsPlace, hdfs_path, inside, is_hdfs, parse_place
from windowlog.access.webhdfs import Refusal, Unanswered, Unavailable, WebHdfs
from windowlog.errors import BadArgument, StorageUnsuitable
from windowlog.storage.hdfs import explain_hdfs_error

if TYPE_CHECKING:
    from pyspark.sql import DataFrame, SparkSession


# ----------------------------------------------------------------------------
# Which file is which: device, inode and birth time, because a path changes its file and ext4 reuses
# inodes at once. On HDFS a number alone: a name node gives none away twice.
#
# Python has no birth time on Linux, so `statx` is called through the C library. Where the file
# system has none either, a digest of the file's first bytes takes its place (`Head`).

# A page: enough to tell two files apart, and one read.
HEAD_BYTES = 4096
# Stands for a birth time where a number means one file for ever.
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
    buffer, address = _mine.buffer, _mine.address
    if _statx(descriptor, path, flags, _BASIC_STATS_AND_BIRTH, address) != 0:
        code = ctypes.get_errno()
        if code in _NO_STATX:
            return None
        raise OSError(code, os.strerror(code), os.fsdecode(path))
    mask, mode, inode, size, born_s, born_ns, mtime_s, mtime_ns, major, minor = _unpack(buffer)
    born = born_s * 1_000_000_000 + born_ns if mask & _HAS_BIRTH else 0
    file_id = FileId(os.makedev(major, minor), inode, born)
    return Status(file_id, mode, size, mtime_s * 1_000_000_000 + mtime_ns)


def _load_statx() -> Callable[..., int] | None:
    if not sys.platform.startswith("linux"):
        return None
    function = getattr(ctypes.CDLL(None, use_errno=True), "statx", None)
    if function is not None:
        number, text, pointer = ctypes.c_int, ctypes.c_char_p, ctypes.c_void_p
        function.argtypes = [number, text, number, ctypes.c_uint, pointer]
    return function


class _Buffer(threading.local):
    """Where statx writes: one for each thread, because the call lets other threads run."""

    def __init__(self) -> None:
        self.buffer = ctypes.create_string_buffer(_STATX_BYTES)
        self.address = ctypes.addressof(self.buffer)


_statx = _load_statx()
_mine = _Buffer()
_unpack = _STATX.unpack_from


# ----------------------------------------------------------------------------
# Glob patterns for paths inside a folder, as a regular expression: `*`, `?`, `[a-z]`, `{a,b}` and
# `**`.
#
# A pattern without a slash is matched with the file's name, in every sub-folder; one with a slash
# with the whole path relative to the input's folder, where `*` stays inside one name and `**/`
# stands for any number of folders.

ALL_FILES = "*"
_ONE_NAME = {"*": "[^/]*", "?": "[^/]"}


def compile_pattern(pattern: str) -> re.Pattern[str]:
    """The expression that a file's path (with `/` between names) must match in full. BadArgument if
    it is none.
    """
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
# One walk over a folder: which files are there, without reading any.
#
# Left alone: names that begin with `_` or `.` (files and folders), what Hadoop's shell is still
# copying (`NAME._COPYING_`), and all that is neither a file nor a folder. Links are followed, a
# folder is walked once however many links lead to it, and a file that has several names is one
# file.

_HIDDEN = ("_", ".")
# `hdfs dfs -put` and `-get` give a file its own name when it is whole. One that was interrupted
# leaves half of it, and the next one writes it again, as another file.
_COPYING = "._COPYING_"
# Trying again does not help; other errors of the disk may go by.
_FOR_GOOD = (errno.EACCES, errno.EPERM, errno.ENAMETOOLONG)


class Seen(NamedTuple):
    """A file as a walk saw it. `path` is relative to the folder, with `/` between names."""

    path: str
    size: int
    mtime_ns: int


@dataclass(frozen=True, slots=True)
class Tree:
    """All files of a folder at one moment. `devices` are those of its files and folders."""

    files: dict[FileId, Seen]
    devices: frozenset[int] = field(default=frozenset())


def walk(folder: str, pattern: re.Pattern[str], name: str) -> Tree:
    """The files below `folder` whose path matches. `name` is the input's, for messages.

    Raises FolderMissing, or Unreadable for a folder that may not be listed; what vanishes meanwhile
    is not there."""
    root = os.fsencode(folder)
    walker = _Walker(root, pattern, name)
    try:
        walker.enter(b"")
    except FileNotFoundError as error:
        raise FolderMissing(input=name, path=folder, found="does not exist") from error
    except NotADirectoryError as error:
        raise FolderMissing(input=name, path=folder, found="is not a folder") from error
    while walker.folders or walker.links:
        walker.step()
    return Tree(walker.files, frozenset(walker.devices))


def is_hidden(name: str) -> bool:
    """Is a file or folder of this name left alone?"""
    return name.startswith(_HIDDEN) or name.endswith(_COPYING)


def would_find(folder: str, pattern: re.Pattern[str], path: str) -> bool:
    """Would a walk find a file at this absolute path, if it were there? Links inside the folder are
    not followed."""
    inside = os.path.relpath(os.path.realpath(path), os.path.realpath(folder))
    names = inside.split(os.sep)
    hidden = any(map(is_hidden, names))
    return not hidden and pattern.fullmatch("/".join(names)) is not None


class _Walker:
    def __init__(self, root: bytes, pattern: re.Pattern[str], name: str) -> None:
        self.files: dict[FileId, Seen] = {}
        self.devices: set[int] = set()
        self.folders: list[bytes] = []
        self.links: list[bytes] = []
        self._root = root
        self._pattern = pattern
        self._name = name
        self._linked: set[FileId] = set()
        self._walked: set[tuple[int, int]] = set()

    def step(self) -> None:
        """Real folders first: what has a name of its own is known by it, and not by a link's."""
        try:
            if self.folders:
                self.enter(self.folders.pop())
            else:
                self._follow(self.links.pop())
        except (FileNotFoundError, NotADirectoryError):
            pass  # it was there a moment ago

    def enter(self, folder: bytes) -> None:
        """List one folder, unless it was listed already."""
        absolute = os.path.join(self._root, folder)
        inside = folder + b"/" if folder else b""
        try:
            found = os.stat(absolute)
            key = found.st_dev, found.st_ino
            if key in self._walked:
                return
            self._walked.add(key)
            self.devices.add(found.st_dev)
            with os.scandir(absolute) as entries:
                for entry in entries:
                    if not is_hidden(os.fsdecode(entry.name)):
                        self._entry(entry, inside + entry.name)
        except OSError as error:
            if error.errno not in _FOR_GOOD:
                raise
            raise self._unreadable(absolute, error) from error

    def _entry(self, entry: os.DirEntry[bytes], path: bytes) -> None:
        if entry.is_file(follow_symlinks=False):
            shown = os.fsdecode(path)
            if self._pattern.fullmatch(shown) is not None:
                with suppress(FileNotFoundError):
                    self._file(shown, status_at(entry.path))
        elif entry.is_symlink():
            self.links.append(path)
        elif entry.is_dir(follow_symlinks=False):
            self.folders.append(path)

    def _follow(self, link: bytes) -> None:
        try:
            found = status_at(os.path.join(self._root, link))
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
                return  # it leads nowhere, or in a circle
            if error.errno not in _FOR_GOOD:
                raise
            raise self._unreadable(link, error) from error
        shown = os.fsdecode(link)
        if stat.S_ISDIR(found.mode):
            self.folders.append(link)
        elif stat.S_ISREG(found.mode) and self._pattern.fullmatch(shown) is not None:
            self._linked_file(shown, found)

    def _linked_file(self, path: str, found: Status) -> None:
        """A file is known by its own name; by a link's only if it has none here."""
        if found.id in self._linked or found.id not in self.files:
            self._linked.add(found.id)
            self._file(path, found)

    def _file(self, path: str, found: Status) -> None:
        """Of several names the first in order: the same on every walk."""
        other = self.files.get(found.id)
        if other is None or path < other.path:
            self.files[found.id] = Seen(path, found.size, found.mtime_ns)
            self.devices.add(found.id.device)

    def _unreadable(self, path: bytes, error: OSError) -> Unreadable:
        shown = os.fsdecode(os.path.join(self._root, path))
        return Unreadable(input=self._name, path=shown, reason=error.strerror)


# ----------------------------------------------------------------------------
# The one seam between the input and a file system: what planning, index and ranges need of a
# folder, and nothing more. `LocalFolder` and `HdfsFolder` obey it.

# (address, path, start, end, digest before start, digest before end), for a task.
TaskRange = tuple[str, str, int, int, str, str]


class Gone(FileNotFoundError):
    """A file went away while it was read."""


@dataclass(frozen=True, slots=True)
class OpenFile:
    """A file that is open for reading: whatever becomes of its path, `read(length, offset)` gives
    its own bytes, or raises Gone. Closed by who opened it.

    `address` is where a task finds it. `is_written()`: has somebody opened it for writing, so that
    its last line may go on although nobody wrote for a while? False where that cannot be known.
    """

    path: str
    status: Status
    address: str
    read: Read
    close: Callable[[], None]
    is_written: Callable[[], bool]


class FileSystem(Protocol):
    """A folder with all that is below it. Paths are relative to it, with `/` between names.

    `place` is its name in the log, without secrets; `in_tasks` is False where tasks cannot read it.
    Making one touches nothing; use from one thread. `name` is the input's, for messages. What the
    outside does not answer is an error, and never "not there".
    """

    place: str
    in_tasks: bool

    def walk(self, pattern: re.Pattern[str], name: str) -> Tree:
        """The files whose path matches. Raises FolderMissing, Unreadable."""

    def url(self) -> str:
        """Its absolute path, or its URL as a log's."""

    def reads(self, pattern: re.Pattern[str], path: str) -> bool:
        """Would a walk find a file at this absolute path, if it were there?"""

    def status(self, path: str, name: str) -> Status | None:
        """What stands at a path now; None if nothing does."""

    def open(self, path: str, name: str) -> OpenFile | None:
        """The file at a path; None if there is none. Raises Unreadable."""

    def load(self, spark: SparkSession, tasks: Sequence[Sequence[TaskRange]]) -> DataFrame:
        """The lines of all ranges, read by tasks."""

    def close(self) -> None:
        """Let go of connections. May be used again."""


# ----------------------------------------------------------------------------
# LocalFolder: a folder of this machine, or of a file system that driver and executors have mounted.

# A path may have become a pipe since the walk: opening that would wait for a writer.
_FLAGS = os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK


class LocalFileSystem:
    """Obeys `Folder`. `place` is its absolute path."""

    in_tasks = True

    def __init__(self, place: str) -> None:
        self.place = place

    def walk(self, pattern: re.Pattern[str], name: str) -> Tree:
        """Links are followed."""
        return walk(self.place, pattern, name)

    def url(self) -> str:
        """The place itself."""
        return self.place

    def reads(self, pattern: re.Pattern[str], path: str) -> bool:
        """Touches only links. A URL is no path."""
        return os.path.isabs(path) and would_find(self.place, pattern, path)

    def status(self, path: str, name: str) -> Status | None:
        """By `statx`."""
        try:
            return status_at(os.fsencode(os.path.join(self.place, path)))
        except (OSError, UnicodeEncodeError):
            return None

    def open(self, path: str, name: str) -> OpenFile | None:
        """A descriptor keeps the file, whatever becomes of its path."""
        absolute = os.path.join(self.place, path)
        try:
            descriptor = os.open(absolute, _FLAGS)
        except (FileNotFoundError, NotADirectoryError, UnicodeEncodeError):
            # The last: planned under a locale that has more letters. Its id finds it.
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
        read, close = partial(os.pread, descriptor), partial(os.close, descriptor)
        return OpenFile(path, found, absolute, read, close, _not_known)

    def load(self, spark: SparkSession, tasks: Sequence[Sequence[TaskRange]]) -> DataFrame:
        """Tasks see the same files under the same paths."""
        from connectors.files.executors_source import LinesSource, load

        return load(spark, tasks, LinesSource)

    def close(self) -> None:
        """Nothing is kept."""


def _not_known() -> bool:
    """Who has a file open is not asked here."""
    return False


# ----------------------------------------------------------------------------
# HdfsFolder: a folder of an HDFS, listed and read through WebHDFS.
#
# A file is its number (`fileId`), which a name node gives away once and keeps through every rename.
# It is read by that number, too: what comes to stand at its path meanwhile is never read instead.
# Of a file that is open for writing there is as much as the name node knows of: it refuses to lead
# to bytes behind that, though data nodes may have them.

_MISSING = "FileNotFoundException"
_FORBIDDEN = "AccessControlException"
_BELOW_A_FILE = "is not a directory"
_BY_NUMBER = "/.reserved/.inodes"
_DEVICE = 0
_NS_IN_MS = 1_000_000
# HDFS numbers its files from 16386 on (INodeId.ROOT_INODE_ID is 16385).
_FIRST_NUMBER = 16_386


class HdfsFileSystem:
    """Obeys `Folder`. `place` is `hdfs://…/in`, as for Spark; the name nodes are reached by
    `name_nodes`. StorageUnsuitable where the package hdfs is not installed; what is asked raises
    StorageFailed and StorageUnsuitable as HdfsStorage does."""

    def __init__(self, place: str, name_nodes: HdfsPlace) -> None:
        self.place = place
        self.in_tasks = not name_nodes.kerberos
        self._root = inside(place)
        self._name_nodes = name_nodes
        self._web = WebHdfs(name_nodes)

    def walk(self, pattern: re.Pattern[str], name: str) -> Tree:
        """A listing for each folder. A link is left alone."""
        files: dict[FileId, Seen] = {}
        folders = [""]
        while folders:
            folder = folders.pop()
            for each in self._list(folder, name):
                if is_hidden(each["pathSuffix"]):
                    continue
                path = f"{folder}{each['pathSuffix']}"
                if each["type"] == "DIRECTORY":
                    folders.append(f"{path}/")
                elif each["type"] == "FILE" and pattern.fullmatch(path) is not None:
                    found = _status(each)
                    other = files.get(found.id)
                    # It may be moved during the walk, and be seen twice.
                    if other is None or path < other.path:
                        files[found.id] = Seen(path, found.size, found.mtime_ns)
        return Tree(files, frozenset({_DEVICE}))

    def _list(self, folder: str, name: str) -> list[Any]:
        where = f"{self.place}/{folder}".rstrip("/")
        try:
            with self._asking(where, "listing it", name):
                answer = self._web.ask("LISTSTATUS", f"{self._root}/{folder}".rstrip("/"))
            found: list[Any] = answer["FileStatuses"]["FileStatus"]
        except Gone:
            if folder:
                return []  # it was there a moment ago
            raise FolderMissing(input=name, path=where, found="does not exist") from None
        if any(not each["pathSuffix"] for each in found):
            if folder:
                return []
            raise FolderMissing(input=name, path=where, found="is not a folder")
        return found

    def url(self) -> str:
        """As the name nodes have it, without options."""
        return f"{self._name_nodes.text.rstrip('/')}{self._root}"

    def reads(self, pattern: re.Pattern[str], path: str) -> bool:
        """Of a sink's path, `hdfs://…`, and of a log's, `webhdfs://…`, where they are said to be
        on the same name nodes as this folder."""
        below = self._inside(path)
        if below is None or not below.startswith(f"{self._root}/"):
            return False
        relative = below.removeprefix(f"{self._root}/")
        hidden = any(map(is_hidden, relative.split("/")))
        return not hidden and pattern.fullmatch(relative) is not None

    def _inside(self, path: str) -> str | None:
        """A URL's path on these name nodes; None if it is elsewhere, or no such URL."""
        try:
            if is_hdfs(path):
                found = hdfs_path(path)
                here = found.split("/")[2].lower() == self.place.split("/")[2].lower()
                return inside(found) if here else None
            place = parse_place(path, {})
        except BadArgument:
            return None
        here = not set(place.name_nodes).isdisjoint(self._name_nodes.name_nodes)
        return place.path if here else None

    def status(self, path: str, name: str) -> Status | None:
        """As the name node says."""
        try:
            with self._asking(f"{self.place}/{path}", "getting its status", name):
                found = self._web.status(f"{self._root}/{path}")
        except Gone:
            return None
        return None if found is None else _status(found)

    def open(self, path: str, name: str) -> OpenFile | None:
        """Asks for its status; bytes come when they are read."""
        found = self.status(path, name)
        if found is None or not stat.S_ISREG(found.mode):
            return None
        address = f"{_BY_NUMBER}/{found.id.inode}"
        blocks = Blocks(partial(self._fetch, address, path, name), found.size)
        written = partial(self._is_written, address, path, name, found.size)
        return OpenFile(path, found, address, blocks.read, _nothing, written)

    def _fetch(self, address: str, path: str, name: str, offset: int, length: int) -> bytes:
        with self._asking(f"{self.place}/{path}", "reading it", name):
            return self._web.read(address, offset, length)

    def _is_written(self, address: str, path: str, name: str, size: int) -> bool:
        with self._asking(f"{self.place}/{path}", "getting its status", name):
            found = self._web.ask("GET_BLOCK_LOCATIONS", address)["LocatedBlocks"]
        # A writer may have ended since the size was asked for: then the last line is longer.
        return bool(found["isUnderConstruction"]) or found["fileLength"] != size

    def load(self, spark: SparkSession, tasks: Sequence[Sequence[TaskRange]]) -> DataFrame:
        """Tasks read by the package `hdfs`, as the same user."""
        from connectors.files.executors_source import load, source_on_hdfs

        return load(spark, tasks, source_on_hdfs(login_of(self._name_nodes)))

    def close(self) -> None:
        """The next call makes new connections."""
        self._web.close()

    @contextmanager
    def _asking(self, where: str, doing: str, name: str) -> Iterator[None]:
        """Outcomes get their place and meaning. Gone where there is nothing."""
        try:
            yield
        except (Refusal, Unavailable, Unanswered) as outcome:
            if isinstance(outcome, Refusal):
                if outcome.kind == _MISSING or _BELOW_A_FILE in outcome.reason:
                    raise Gone(f"{where} disappeared while {doing}") from None
                if outcome.kind == _FORBIDDEN:
                    reason = outcome.reason
                    raise Unreadable(input=name, path=where, reason=reason) from None
            raise explain_hdfs_error(outcome, where, doing) from None


def _status(found: Any) -> Status:
    """As of a disk, from a name node's words."""
    number = found.get("fileId", 0)
    if number < _FIRST_NUMBER:
        raise _without_numbers(number)
    file_id = FileId(_DEVICE, number, NEVER_AGAIN)
    kind = stat.S_IFREG if found["type"] == "FILE" else stat.S_IFDIR
    return Status(file_id, kind, found["length"], found["modificationTime"] * _NS_IN_MS)


def _without_numbers(number: object) -> StorageUnsuitable:
    return StorageUnsuitable(
        where="the name node",
        reason=f"it reports the invalid file id {number}, so it is probably a proxy",
        remedy="Pass the addresses of the name nodes themselves in storage=.",
    )


def _nothing() -> None:
    """A file that is read by its number is not held open."""
