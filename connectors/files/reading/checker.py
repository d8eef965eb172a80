"""Opens the ranges of a plan and checks that their bytes are still those that were planned."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cached_property
from typing import NoReturn

from windowed_base.messages.errors import Choice, SourceChanged, pipeline_command

from ..errors import Unreadable
from ..filesystems.base import (
    Cut,
    FileId,
    Gone,
    OpenFile,
    head_of,
    listed_as,
)
from ..filesystems.compression import Undecodable
from ..filesystems.file_readers import tail_digest
from ..filesystems.local import LocalFileSystem
from ..filesystems.locator import Locator
from ..planning.index import FileRange, printable
from ..planning.rotation import earlier_names, name_of

_NO_FILE = "no such file (deleted or replaced?)"
_PUT_BACK = "put the file back, or a copy of it under the same name"
_UPLOAD_AGAIN = "restore the object with its ETag; on S3, uploading the same bytes usually does"


def _difference(piece: FileRange, file: OpenFile | None) -> str:
    """Describe how the file differs from the planned range, or return "" if it does not."""
    if file is None:
        return _NO_FILE
    if file.status.size < piece.end:
        return f"a file of {file.status.size} bytes (truncated?)"
    for offset, digest in ((piece.start, piece.before_start), (piece.end, piece.before_end)):
        if tail_digest(file.read, offset) != digest:
            return f"different content before byte {offset} (rewritten?)"
    return ""


def is_untouched(piece: FileRange, file: OpenFile) -> bool:
    """Tell whether the file has the id, size and time with which the range was planned."""
    status = file.status
    return (status.id, status.size, status.mtime_ns) == (piece.file, piece.size, piece.mtime_ns)


def _same_head(piece: FileRange, file: OpenFile) -> bool:
    head = piece.head
    return head is None or head_of(file.read, file.status.size, head.length) == head


def skip_command(name: str, window: str, parts: Sequence[str]) -> str:
    """Return the command that leaves these parts of input `name` out of a window."""
    words = [word for part in parts for word in ("--part", part)]
    return pipeline_command("skip", window, name, *words, "--reason", "WHY")


def leaving_out(name: str, window: str, pieces: Sequence[FileRange]) -> list[Choice]:
    """Say how to have a file of a logged window read once it is corrected, or to give it up."""
    path, start = printable(pieces[0].path), pieces[0].start
    unchanged = f", with its first {start:,} bytes unchanged" if start else ""
    reread = pipeline_command("reread", window, name, "--file", path)
    return [
        (f"correct or replace {path}{unchanged}, and then have the corrected file read", reread),
        (f"leave {path} out of this window", skip_command(name, window, [p.id for p in pieces])),
    ]


class Checker:
    """Opens planned ranges and checks them. `name` and `window` appear in error messages.

    `correctable` are the window's ranges if users are likely to correct its files. An error then
    offers to read the corrected file, or to skip all of its ranges.
    """

    def __init__(
        self, name: str, window: str, locator: Locator, correctable: Sequence[FileRange] = ()
    ) -> None:
        self._correctable = correctable
        self._name = name
        self.window = window
        self._locator = locator

    @property
    def locator(self) -> Locator:
        """Opens files without checking them."""
        return self._locator

    @contextmanager
    def open(self, piece: FileRange) -> Iterator[OpenFile]:
        """Open the range's file under its current path, or else a rotated or restored copy.

        Raises SourceChanged unless the file is long enough and has the planned digests before the
        start and the end of the range.
        """
        raw = piece.compressed_size is None
        # With a birth time, other first bytes are a change of this file, and not another file.
        head = piece.head if piece.file.born_ns == 0 and raw else None
        try:
            with ExitStack() as stack:
                file = stack.enter_context(
                    self._locator.open(piece.path, piece.file, head, raw=raw)
                )
                difference = "" if self._needs_no_digests(piece, file) else _difference(piece, file)
                if difference:
                    file = self._open_copy(piece, stack)
                if file is None:
                    self._refuse(piece, difference)
                yield file
        except (Cut, EOFError, Undecodable) as error:
            self._refuse(piece, f"a truncated or damaged file ({error})")
        except Gone:
            self._refuse(piece, _NO_FILE)

    def check(self, pieces: Sequence[FileRange]) -> None:
        """Raise SourceChanged for the first range that cannot be opened."""
        for piece in pieces:
            with self.open(piece):
                pass

    def _needs_no_digests(self, piece: FileRange, file: OpenFile | None) -> bool:
        """Leave the digests to tasks where the driver would have to fetch or unpack the file."""
        if file is None or not is_untouched(piece, file):
            return False
        if isinstance(self._locator.folder, LocalFileSystem) and file.codec is None:
            return False
        return (piece.file, listed_as(file)) in self._locator.decompressor.surveyed

    def _open_copy(self, piece: FileRange, stack: ExitStack) -> OpenFile | None:
        if self._locator.folder.has_objects:
            return None  # another ETag may mean other bytes between the digests
        named = self._by_earlier_name.get(name_of(piece.path), [])
        for path, file_id in sorted(named, key=lambda each: (each[0] != piece.path, each)):
            with suppress(Gone, Undecodable, Unreadable), ExitStack() as attempt:
                file = attempt.enter_context(self._locator.open(path, file_id, None))
                if file is not None and _same_head(piece, file) and not _difference(piece, file):
                    stack.push(attempt.pop_all())
                    return file
        return None

    @cached_property
    def _by_earlier_name(self) -> dict[str, list[tuple[str, FileId]]]:
        tree = self._locator.now()
        found: dict[str, list[tuple[str, FileId]]] = {}
        for file_id, seen in (tree.files | tree.others).items():
            for name in (name_of(seen.path), *earlier_names(seen.path)):
                found.setdefault(name, []).append((seen.path, file_id))
        return found

    def _refuse(self, piece: FileRange, found: str) -> NoReturn:
        skip = skip_command(self._name, self.window, [piece.id])
        choices = [(f"skip these {piece.length:,} bytes", skip)]
        if of_file := [other for other in self._correctable if other.path == piece.path]:
            choices = leaving_out(self._name, self.window, of_file)
        restore = _UPLOAD_AGAIN if self._locator.folder.has_objects else _PUT_BACK
        raise SourceChanged(
            input=self._name,
            part=f"part {piece.id}",
            path=printable(piece.path),
            window_id=self.window,
            expected=f"bytes {piece.start} to {piece.end} of {piece.path!r}, file {piece.file}",
            found=found,
            remedy="",
            choices=[(restore, ""), *choices],
        )
