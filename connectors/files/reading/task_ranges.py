"""Tells a task where a planned range is, and opens it there.

This also runs in Spark's tasks.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import NamedTuple

from ..filesystems.base import Gone, OpenFile
from ..filesystems.compression import Decompressed, codec_of, with_size
from ..filesystems.file_readers import Read, tail_digest
from ..filesystems.locator import Locator
from ..filesystems.task_openers import Opener
from ..planning.index import FileRange

# Spark passes only the text of a task's error to the driver, which looks for these words.
REWRITTEN = "have changed since the window was planned"


class TaskRange(NamedTuple):
    """A `FileRange` as a task gets it. It travels as a plain sequence.

    Attributes:
        before_start: The digest that the task checks before `start`, or "" for none.
        before_end: The same before `end`.
        stored_bytes: How much of the stored file may be read.
        groups: The first row group to read and the one after the last, or None for all.
    """

    address: str
    path: str
    start: int
    end: int
    before_start: str
    before_end: str
    encoding: str | None
    is_compressed: bool
    stored_bytes: int
    groups: tuple[int, int] | None = None


def range_in(file: OpenFile, piece: FileRange) -> TaskRange:
    """Describe a range in a file that the driver has opened. That may be a rotated copy."""
    return _range_at(file.address, piece, file.compressed_size)


def locate_ranges(locator: Locator, pieces: Sequence[FileRange]) -> list[TaskRange | None]:
    """Describe the ranges without reading a byte. None stands for a file that is gone."""
    addresses = {}
    for file_id, path in {piece.file: piece.path for piece in pieces}.items():
        with suppress(Gone), locator.open(path, file_id, None, raw=True) as file:
            if file is not None:
                addresses[file_id] = file.address

    def locate(piece: FileRange) -> TaskRange:
        """Describe a range whose file is present."""
        found = _range_at(addresses[piece.file], piece, piece.compressed_size)
        # Each request for an object requires the planned ETag, which covers all its bytes.
        if locator.folder.has_objects:
            return found._replace(before_start="", before_end="")
        return found

    return [locate(piece) if piece.file in addresses else None for piece in pieces]


def _range_at(address: str, piece: FileRange, compressed_size: int | None) -> TaskRange:
    return TaskRange(
        address=address,
        path=piece.path,
        start=piece.start,
        end=piece.end,
        before_start=piece.before_start,
        before_end=piece.before_end,
        encoding=piece.encoding,
        is_compressed=compressed_size is not None,
        stored_bytes=compressed_size or piece.end,
    )


@contextmanager
def open_range(opener: Opener, piece: TaskRange) -> Iterator[Read]:
    """Open the range's file, unpacked. Fail if the bytes are not those that were planned."""
    with opener(piece.address, piece.stored_bytes) as raw:
        read = raw
        if piece.is_compressed and (codec := codec_of(raw, piece.path)):
            read = Decompressed(raw, with_size(codec, piece.stored_bytes)).read
        for offset, digest in ((piece.start, piece.before_start), (piece.end, piece.before_end)):
            if digest and tail_digest(read, offset) != digest:
                raise RuntimeError(
                    f"{piece.address}: the bytes before byte {offset} {REWRITTEN}. Check that"
                    " executors see the same files as the driver, then run the pipeline again."
                )
        yield read
