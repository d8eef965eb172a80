"""Deletes or moves a single file for `on_committed`, in a local folder or on HDFS."""

from __future__ import annotations

import errno
import filecmp
import glob
import itertools
import os
import posixpath
import shutil
import stat
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from windowed_base.clients.hdfs.paths import hdfs_path, inside, is_hdfs
from windowed_base.clients.hdfs.webhdfs import Refusal, Unanswered, Unavailable, WebHdfs
from windowed_base.clients.local_paths import HOME, check_local_path, is_file_url
from windowed_base.clients.urls import shown_place
from windowed_base.messages.errors import BadArgument
from windowlog.storage.hdfs import explain_hdfs_error
from windowlog.storage.local import Disk

from .base import ALL_FILES, FileSystem, OpenFile, compile_pattern
from .hdfs import HdfsFileSystem
from .local import has_local_writer, status_at

_MOVE = "move:"


class Remover(ABC):
    """Takes files out of an input's folder. `target` is where they go, or None to delete them."""

    target: str | None

    @abstractmethod
    def remove(self, file: OpenFile, window_id: int) -> None:
        """Delete or move the file, or raise OSError. It can be repeated after a kill."""

    def is_linked(self, file: OpenFile) -> bool:
        """Tell whether the file is in the folder only through a symbolic link."""
        return False

    def has_writer(self, file: OpenFile) -> bool | None:
        """Tell whether anyone has the file open for writing. Return None if that is not known."""
        return file.is_written()

    def open_for_writing(self) -> set[str]:
        """Return the relative paths whose writer can be seen where `has_writer` has no answer."""
        return set()


def remover_for(on_committed: Any, folder: FileSystem) -> Remover | None:
    """Return the remover that the argument asks for, None for "keep", or raise BadArgument."""
    if on_committed in ("keep", None):
        return None
    if folder.has_objects:
        allowed = (
            "Only 'keep' is supported in an object store, where a delete could remove a newer"
            " object with the same key unread. Expire old objects with a lifecycle rule"
        )
        raise BadArgument(argument="on_committed", value=shown_place(on_committed), allowed=allowed)
    target = None if on_committed == "delete" else _checked_target(on_committed, folder)
    if isinstance(folder, HdfsFileSystem):
        return HdfsRemover(folder.web, target)
    return LocalRemover(folder.location, target)


def _checked_target(value: Any, folder: FileSystem) -> str:
    def refusal(allowed: str) -> BadArgument:
        return BadArgument(argument="on_committed", value=shown_place(value), allowed=allowed)

    moves = isinstance(value, str) and value.startswith(_MOVE) and "\0" not in value
    target: str = value.removeprefix(_MOVE).strip() if moves else ""
    if not target:
        raise refusal("Supported values: 'keep', 'delete', 'move:FOLDER'")
    example = f"'{_MOVE}{folder.location}/_done'"
    local = f"Name a local folder by its path, such as {example}"
    if isinstance(folder, HdfsFileSystem):
        if not (is_hdfs(target) and folder.shares_cluster_with(hdfs_path(target))):
            raise refusal(f"Name a folder on the input's own cluster, such as {example}")
        target = hdfs_path(target)
    elif ":/" in target and not is_file_url(target):
        raise refusal(local)
    else:
        target = check_local_path("on_committed", target, local, once_literal=(HOME,))
        target = os.path.abspath(target)
    if folder.reads(compile_pattern(ALL_FILES), f"{target}/file"):
        raise refusal(
            "The moved files would still be in the input's folder. Name a folder outside it, or a"
            f" hidden one such as {example}"
        )
    return target


def _names(path: str, window_id: int) -> Iterator[str]:
    """Yield the path, then alternatives with the same extensions, such as `a.w41.csv.gz`."""
    folder, name = posixpath.split(path)
    stem, dot, extensions = name.partition(".")
    yield path
    yield f"{folder}/{stem}.w{window_id}{dot}{extensions}"
    for number in itertools.count(2):
        yield f"{folder}/{stem}.w{window_id}-{number}{dot}{extensions}"


class LocalRemover(Remover):
    """Removes files from a local or mounted folder."""

    def __init__(self, folder: str, target: str | None) -> None:
        self._folder = folder
        self.target = target

    def remove(self, file: OpenFile, window_id: int) -> None:
        """Rename the file. To another file system, copy it durably and then delete it."""
        if self.target is not None:
            names = _names(os.path.join(self.target, file.path), window_id)
            path = next(n for n in names if not os.path.lexists(n) or _is_copy(file, n))
            os.makedirs(os.path.dirname(path), exist_ok=True)
            if not os.path.lexists(path):
                try:
                    os.rename(file.address, path)
                    return
                except OSError as error:
                    if error.errno != errno.EXDEV:
                        raise
                _copy(file, path)
            Disk().settle(os.path.dirname(path))
        # A copy takes time, in which the file may have grown or been replaced.
        if status_at(os.fsencode(file.address)) == file.status:
            os.unlink(file.address)

    def is_linked(self, file: OpenFile) -> bool:
        """The input's folder itself may be a link."""
        direct = os.path.join(os.path.realpath(self._folder), file.path)
        return os.path.realpath(direct) != direct

    def has_writer(self, file: OpenFile) -> bool | None:
        """Ask the kernel."""
        return has_local_writer(file.address)

    def open_for_writing(self) -> set[str]:
        """Ask Linux, which shows the descriptors of this user's processes on this machine."""
        folder = os.path.join(os.path.realpath(self._folder), "")
        found = set()
        for link in glob.iglob("/proc/[0-9]*/fd/*"):
            with suppress(OSError):  # closed in the meantime
                path = os.readlink(link)
                if path.startswith(folder) and os.lstat(link).st_mode & stat.S_IWUSR:
                    found.add(path.removeprefix(folder))
        return found


def _is_copy(file: OpenFile, path: str) -> bool:
    """Tell whether an interrupted move has already copied the file to this path."""
    found = os.lstat(path)
    return (
        stat.S_ISREG(found.st_mode)
        and found.st_mtime_ns == file.status.mtime_ns
        and not os.path.samefile(file.address, path)
        and filecmp.cmp(file.address, path, shallow=False)
    )


def _copy(file: OpenFile, path: str) -> None:
    partial = os.path.join(os.path.dirname(path), f".{file.status.id}.partial")
    with suppress(FileNotFoundError):
        os.unlink(partial)  # left by a kill, and perhaps read-only
    shutil.copy2(file.address, partial)
    Disk().sync_file(partial)
    os.rename(partial, path)


class HdfsRemover(Remover):
    """Removes files on HDFS by their ids, so never another file that has taken the path."""

    def __init__(self, web: WebHdfs, target: str | None) -> None:
        self._web = web
        self.target = target

    def remove(self, file: OpenFile, window_id: int) -> None:
        """Delete or rename the file. An outage raises StorageFailed."""
        try:
            if self.target is None:
                self._web.ask("DELETE", file.address, recursive="false")
                return
            names = _names(f"{inside(self.target)}/{file.path}", window_id)
            path = next(name for name in names if self._web.status(name) is None)
            self._web.ask("MKDIRS", posixpath.dirname(path))
            self._web.move(file.address, path)
        except Refusal as refusal:
            raise OSError(refusal.reason) from None
        except (Unavailable, Unanswered) as outcome:
            raise explain_hdfs_error(outcome, file.path, "removing it") from None
