"""Tree: folders and files, as a driver makes, renames and syncs them; and LocalTree, those of
this machine.
"""

from __future__ import annotations

import ctypes
import errno
import hashlib
import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import BinaryIO, Literal, Protocol, TypeAlias, runtime_checkable

from windowlog.contracts import Storage
from windowlog.errors import (
    KitError,
    PreviousFailure,
    RecordExists,
    RecordNotFound,
    StorageFailed,
    StorageUnsuitable,
)
from windowlog.storage.local import Disk, LocalStorage, explain_os_error

# ----------------------------------------------------------------------------
# Tree: folders and files, as a driver makes, renames and syncs them. One class for each file
# system.

Kind: TypeAlias = Literal["file", "folder"]


@dataclass(frozen=True, slots=True)
class Entry:
    """What a folder has under one name; `bytes` is 0 for a folder."""

    name: str
    kind: Kind
    bytes: int


@runtime_checkable
class Tree(Protocol):
    """A file system whose rename is one step. Paths are absolute, with slashes, none at the end.

    Errors: RecordNotFound where a path is missing, RecordExists where one is taken; errors of the
    outside are KitErrors too, and never mean "not there". A verb that raises may have taken effect
    or not. After a failed sync an object refuses work until `close` (I7).
    """

    def place(self, path: str) -> str:
        """The absolute path of what a user wrote. Looks at links, and touches nothing."""

    def spark_path(self, path: str) -> str:
        """How Spark is told of this path, whatever its own default file system is."""

    def kind(self, path: str) -> Kind | None:
        """What stands there; None if nothing does."""

    def list(self, folder: str) -> list[Entry]:
        """What is in a folder, by name; empty if the folder is not there."""

    def make(self, folder: str, *, durable: bool = True) -> None:
        """Make a folder, and those above it. Nothing happens if it is there. RecordExists if a file
        is. Not durable: until the folders above it are synced."""

    def create(self, path: str) -> BinaryIO:
        """A new file to write to, in a folder that is there. RecordExists if the name is taken.
        Durable once it is closed and synced."""

    def open(self, path: str) -> BinaryIO:
        """A file to read from, at any place in it."""

    def rename(self, source: str, target: str) -> None:
        """Move a file or folder in one step, inside one file system. Never overwrites. Durable once
        both folders are synced."""

    def sync(self, path: str) -> None:
        """Make durable: a file's bytes, or which names a folder has."""

    def remove(self, path: str) -> None:
        """Remove a file, or a folder with all that is in it; nothing happens if it is not there.
        It may come back after a power cut."""

    def fingerprint(self, path: str) -> str:
        """What tells this file's bytes from any others."""

    def one_system(self, path: str, other: str) -> bool:
        """Are both, which are there, on one file system, so that a rename between them is one
        step?"""

    def records(self, folder: str) -> Storage:
        """Durable records in a folder of this tree."""

    def close(self) -> None:
        """Release connections. What is called next is a new start."""


@runtime_checkable
class ExchangingTree(Tree, Protocol):
    """A tree that can exchange two folders in one step, and give a file a second name."""

    def apart(self) -> ExchangingTree:
        """Another object on the same file system, for another thread: what fails there, a sync even
        (I7), ends no work here."""

    def cannot_exchange(self, folder: str, scratch: str) -> str | None:
        """Why `folder` cannot be exchanged with one in `scratch`, an empty folder of its file
        system, in which this is tried; None if it can. StorageFailed where that cannot be told
        now."""

    def exchange(self, folder: str, other: str) -> None:
        """Let two folders take each other's place, in one step. Durable once the folders that both
        are in are synced."""

    def age_s(self, folder: str) -> float | None:
        """How long ago something last came into a folder or left it, in seconds, by the clocks of
        this machine and of the file system; None if it is not there."""

    def link(self, source: str, target: str) -> None:
        """Give a file a second name. RecordExists if it is taken. Durable once its folder is
        synced."""

    def like(self, source: str, target: str) -> None:
        """Let the same users read and write `target` as `source`."""


def walk(tree: Tree, folder: str, below: str = "") -> list[tuple[str, int]]:
    """(relative path, bytes) of all files in a folder and its sub-folders, in order of their
    paths."""
    found: list[tuple[str, int]] = []
    for entry in tree.list(f"{folder}/{below}" if below else folder):
        path = f"{below}/{entry.name}" if below else entry.name
        if entry.kind == "folder":
            found += walk(tree, folder, path)
        else:
            found.append((path, entry.bytes))
    return found


# ----------------------------------------------------------------------------
# Renames of this machine: one that never overwrites, and one of two folders at once.

_HERE = -100  # AT_FDCWD: paths are as for any other call
_NO_REPLACE = 1  # RENAME_NOREPLACE
_EXCHANGE = 2  # RENAME_EXCHANGE
# The kernel, the C library or the file system does not know the call, or the flag.
_UNKNOWN = {errno.ENOSYS, errno.EINVAL, errno.EOPNOTSUPP}


def rename_exclusively(source: str, target: str) -> None:
    """Move a file or folder. FileExistsError if the target is there, FileNotFoundError if the
    source is not. OSError."""
    if _RENAMEAT2 is not None:
        number = _call(_RENAMEAT2, source, target, _NO_REPLACE)
        if number == 0:
            return
        if number not in _UNKNOWN:
            raise OSError(number, os.strerror(number), source, None, target)
    _rename_portably(source, target)


def exchange_folders(folder: str, other: str) -> None:
    """Let two folders of one file system take each other's place, in one step. FileNotFoundError if
    one is not there; OSError, also where system or file system cannot."""
    number = errno.ENOSYS
    if _RENAMEAT2 is not None:
        number = _call(_RENAMEAT2, folder, other, _EXCHANGE)
    if number:
        raise OSError(number, os.strerror(number), folder, None, other)


def _call(function: Callable[..., int], source: str, target: str, flags: int) -> int:
    """The error's number, 0 for none. The audit of Python's own os.rename knows nothing of it: no
    harm."""
    failed = function(_HERE, os.fsencode(source), _HERE, os.fsencode(target), flags)
    return ctypes.get_errno() if failed else 0


def _rename_portably(source: str, target: str) -> None:
    """Where the system has no such call. A file by link and unlink: a kill in between leaves both
    names. A folder by rename, which replaces an empty folder, and nothing else."""
    if not os.path.isdir(source):
        os.link(source, target)
        os.unlink(source)
        return
    if os.path.lexists(target):
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), target)
    try:
        os.rename(source, target)
    except OSError as error:
        if error.errno in (errno.ENOTEMPTY, errno.ENOTDIR):
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), target) from error
        raise


def _find() -> Callable[..., int] | None:
    try:
        function = ctypes.CDLL(None, use_errno=True).renameat2
    except (OSError, AttributeError):
        return None
    function.argtypes = [
        ctypes.c_int,
        ctypes.c_char_p,
        ctypes.c_int,
        ctypes.c_char_p,
        ctypes.c_uint,
    ]
    return function


_RENAMEAT2 = _find()


# ----------------------------------------------------------------------------
# Who may read and write what stands in the place of something else: the same as before.

# Access control lists, where a file system has them.
_LISTS = ("system.posix_acl_access", "system.posix_acl_default")


def copy_rights(source: str, target: str) -> None:
    """Give `target` the owner, mode and access lists of `source`. OSError, where this user may not:
    better no twin than one that others can no longer read."""
    wanted, found = os.stat(source), os.stat(target)
    if (wanted.st_uid, wanted.st_gid) != (found.st_uid, found.st_gid):
        os.chown(target, wanted.st_uid, wanted.st_gid)
    if wanted.st_mode != found.st_mode:
        os.chmod(target, wanted.st_mode & 0o7777)
    if hasattr(os, "getxattr"):
        for name in _LISTS:
            with suppress(OSError):  # most have none
                value = os.getxattr(source, name)
                os.setxattr(target, name, value)


# ----------------------------------------------------------------------------
# LocalTree: folders of this machine, or of a file system that driver and executors have mounted.
#
# A rename is one system call that refuses a name that is taken (renaming.py). What it takes from
# the world is what the log's storage takes: fsync of files and folders survives a power cut.

_NEW_FILE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
# What says nothing of what a file system can: there is no room now, or the disk is unwell.
_PASSING = {
    errno.EDQUOT,
    errno.EIO,
    errno.EMFILE,
    errno.ENFILE,
    errno.ENOMEM,
    errno.ENOSPC,
    errno.ESTALE,
}
# Read at once for a fingerprint: as fast as larger pieces, and little memory.
_PIECE_BYTES = 2**20


class LocalTree:
    """Obeys `ExchangingTree`. Use from one thread; `fingerprint` from several."""

    def __init__(self) -> None:
        self._disk = Disk()
        # A transform, or the user's own loop, may change it.
        self._working_folder = ""
        with suppress(OSError):  # it is gone: only absolute paths can be meant
            self._working_folder = os.getcwd()

    def apart(self) -> LocalTree:
        """Knows nothing yet."""
        return LocalTree()

    def place(self, path: str) -> str:
        """Absolute, from the working folder of when this object was made; `~` expanded, links
        followed: what is renamed must be on the links' side."""
        return os.path.realpath(os.path.join(self._working_folder, os.path.expanduser(path)))

    def spark_path(self, path: str) -> str:
        """With its scheme."""
        return f"file:{path}"

    def kind(self, path: str) -> Kind | None:
        """By stat, links followed."""
        with self._explaining(path, "reading its status"):
            try:
                mode_is_folder = os.path.isdir(path)
                if not mode_is_folder:
                    os.stat(path)
            except (FileNotFoundError, NotADirectoryError):
                return None
        return "folder" if mode_is_folder else "file"

    def list(self, folder: str) -> list[Entry]:
        """By scandir; a link is a file, wherever it leads."""
        with self._explaining(folder, "listing it"):
            try:
                with os.scandir(folder) as entries:
                    found = [entry for each in entries if (entry := _entry(each)) is not None]
            except FileNotFoundError:
                return []
        return sorted(found, key=lambda entry: entry.name)

    def make(self, folder: str, *, durable: bool = True) -> None:
        """By mkdir, and fsync of the folders above."""
        with self._explaining(folder, "creating it"):
            try:
                os.mkdir(folder)
            except FileNotFoundError:
                self._disk.make_folders(folder)
            except FileExistsError:
                if not os.path.isdir(folder):
                    raise RecordExists(
                        name=os.path.basename(folder), where=_above(folder)
                    ) from None
            if durable:
                # Also where it was there: who made it may have died before it was durable.
                self._disk.sync_folder(_above(folder))
                self._disk.settle(_above(folder))

    def create(self, path: str) -> BinaryIO:
        """With O_EXCL."""
        with self._explaining(path, "creating it"):
            try:
                return os.fdopen(os.open(path, _NEW_FILE, 0o666), "wb")
            except FileExistsError:
                raise RecordExists(name=os.path.basename(path), where=_above(path)) from None
            except FileNotFoundError:
                raise self._missing(_above(path)) from None

    def open(self, path: str) -> BinaryIO:
        """For reading."""
        with self._explaining(path, "reading it"):
            try:
                return open(path, "rb")
            except FileNotFoundError:
                raise self._missing(path) from None

    def rename(self, source: str, target: str) -> None:
        """One step, and never over anything."""
        with self._explaining(source, f"renaming it to {target}"):
            try:
                rename_exclusively(source, target)
            except FileExistsError:
                raise RecordExists(name=os.path.basename(target), where=_above(target)) from None
            except FileNotFoundError:
                missing = source if os.path.isdir(_above(target)) else _above(target)
                raise self._missing(missing) from None

    def sync(self, path: str) -> None:
        """By fsync."""
        with self._explaining(path, "syncing it"):
            try:
                if os.path.isdir(path):
                    self._disk.sync_folder(path)
                else:
                    self._disk.sync_file(path)
            except FileNotFoundError:
                raise self._missing(path) from None

    def remove(self, path: str) -> None:
        """All of it that can be removed: an executor that outlives its driver may write into a
        folder just now, and what stays is swept later."""
        if os.path.isdir(path) and not os.path.islink(path):
            shutil.rmtree(path, ignore_errors=True)
        else:
            with suppress(OSError):
                os.unlink(path)

    def fingerprint(self, path: str) -> str:
        """SHA-256 of all bytes."""
        digest = hashlib.sha256()
        with self._explaining(path, "reading it"):
            try:
                with open(path, "rb", buffering=0) as stream:
                    while piece := stream.read(_PIECE_BYTES):
                        digest.update(piece)
            except FileNotFoundError:
                raise self._missing(path) from None
        return digest.hexdigest()

    def cannot_exchange(self, folder: str, scratch: str) -> str | None:
        """Tried with two folders and a file."""
        above, (one, other) = _above(folder), (f"{scratch}/one", f"{scratch}/other")
        if not os.access(above, os.R_OK | os.W_OK | os.X_OK):
            return f"this user has no permission to write to {above}"
        try:
            for path in (one, other):
                self.make(path, durable=False)
            self.create(f"{one}/file").close()
            self.link(f"{one}/file", f"{other}/file")
            self.exchange(one, other)
        except (StorageUnsuitable, StorageFailed) as error:
            if isinstance(error.__cause__, OSError) and error.__cause__.errno in _PASSING:
                raise
            return str(error.values["reason"])
        finally:
            for path in (one, other):
                self.remove(path)
        return None

    def exchange(self, folder: str, other: str) -> None:
        """By renameat2, of Linux."""
        with self._explaining(folder, f"exchanging it with {other}"):
            try:
                exchange_folders(folder, other)
            except FileNotFoundError:
                raise self._missing(other if os.path.isdir(folder) else folder) from None

    def age_s(self, folder: str) -> float | None:
        """By stat."""
        with self._explaining(folder, "reading its status"):
            try:
                return time.time() - os.stat(folder).st_mtime
            except FileNotFoundError:
                return None

    def link(self, source: str, target: str) -> None:
        """A hard link."""
        with self._explaining(source, f"linking it to {target}"):
            try:
                os.link(source, target)
            except FileExistsError:
                raise RecordExists(name=os.path.basename(target), where=_above(target)) from None
            except FileNotFoundError:
                missing = source if os.path.isdir(_above(target)) else _above(target)
                raise self._missing(missing) from None

    def like(self, source: str, target: str) -> None:
        """Owner, mode and access lists."""
        with self._explaining(target, f"copying the permissions of {source} to it"):
            try:
                copy_rights(source, target)
            except FileNotFoundError:
                raise self._missing(source) from None

    def one_system(self, path: str, other: str) -> bool:
        """By device number."""
        with self._explaining(path, "reading its status"):
            return os.stat(path).st_dev == os.stat(other).st_dev

    def records(self, folder: str) -> LocalStorage:
        """As the log's."""
        return LocalStorage(folder)

    def close(self) -> None:
        """Know nothing: as in a new process."""
        self._disk.forget()

    def _missing(self, path: str) -> RecordNotFound:
        return RecordNotFound(name=os.path.basename(path), where=_above(path))

    @contextmanager
    def _explaining(self, path: str, doing: str) -> Iterator[None]:
        """Refuse work after a failed fsync (I7); give an OSError its path, meaning and remedy."""
        if self._disk.failure is not None:
            raise PreviousFailure(what=f"The folder {path}", reason=self._disk.failure)
        try:
            yield
        except KitError:
            raise
        except OSError as error:
            raise explain_os_error(error, path, doing) from error


def _entry(found: os.DirEntry[str]) -> Entry | None:
    """None for a file that went while its folder was listed: the others are there all the same."""
    if found.is_dir(follow_symlinks=False):
        return Entry(found.name, "folder", 0)
    with suppress(FileNotFoundError):
        return Entry(found.name, "file", found.stat(follow_symlinks=False).st_size)
    return None


def _above(path: str) -> str:
    return os.path.dirname(path)
