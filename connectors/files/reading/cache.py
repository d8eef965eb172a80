"""Decodes the next files of a backlog in a thread, while the sinks commit the present window.

The thread only guesses which ranges the next plan will have. It has its own descriptors, changes
nothing outside the cache, and reports nothing. Planning takes a range from the cache only if it
has chosen the same range, with the same format and the same bytes. Otherwise it decodes the range.
"""

from __future__ import annotations

import threading
import zlib
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import NamedTuple

import pyarrow

from windowed_base.messages.caller import with_caller
from windowed_base.rows.spill import Spill

from ..filesystems.base import OpenFile
from ..filesystems.compression import codec_of
from ..filesystems.file_readers import Read
from ..filesystems.local import LocalFileSystem
from ..formats import Format
from ..formats._rows import Rows
from ..formats._typed import LeftOut, read_exactly
from ..planning.edits import join_checksums
from ..planning.index import FileRange
from ..planning.planner import (
    MISFITS_MAX,
    Candidate,
    Limits,
    choose_end,
    encoding_of,
    part_ends,
)
from ..settings import Settings
from .left_out import Lines, summarised

# After a smaller window, a thread and a temporary file would cost more than they save.
WINDOW_BYTES_MIN = 2**20
# The thread holds one range's text in memory. Only files that cannot be cut have longer ranges.
RANGE_BYTES_MAX = 8 * 2**20
# This limits the temporary file, if the rows are much larger than their text.
DECODED_BYTES_MAX = 256 * 2**20


class _Key(NamedTuple):
    """A range, and the encoding in which it is read."""

    path: str
    start: int
    end: int
    encoding: str | None


class _Decoded(NamedTuple):
    """What the thread has found in a range, and from which bytes.

    Attributes:
        checksum: The CRC-32 of the range.
        other_reads: The length, offset and CRC-32 of each read outside it, such as of the header.
    """

    left_out: list[Lines]
    checksum: int
    other_reads: set[tuple[int, int, int]]


@dataclass(frozen=True, slots=True)
class CachedRanges:
    """The ranges that a thread has decoded. Any number of threads may look them up."""

    _ranges: dict[_Key, _Decoded] = field(default_factory=dict)
    _batches: Mapping[Hashable, list[pyarrow.RecordBatch]] = field(default_factory=dict)

    def find(
        self, piece: FileRange, file: OpenFile, encoding: str | None
    ) -> tuple[list[pyarrow.RecordBatch], list[Lines]] | None:
        """Return the rows and the lines left out, if decoding would read the same bytes again.

        A file's size and time prove nothing, because an edit can keep both.
        """
        key = _Key(piece.path, piece.start, piece.end, encoding)
        decoded = self._ranges.get(key)
        if decoded is None or piece.checksums is None:
            return None
        checksum_at_start, checksum_at_end = piece.checksums
        if join_checksums(checksum_at_start, decoded.checksum, piece.length) != checksum_at_end:
            return None
        for length, offset, checksum in decoded.other_reads:
            if zlib.crc32(file.read(length, offset)) != checksum:
                return None
        return self._batches.get(key, []), decoded.left_out


class Cache:
    """Has the ranges of at most one window. Only the run's own thread calls its methods."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._filler: _Filler | None = None

    def fill(self, file_format: Format, files: Sequence[Candidate]) -> None:
        """Begin to decode the first of these files, as far as they would fit into a window."""
        self.clear()
        if not (files and isinstance(file_format, Rows)):
            return
        # There may be no temporary folder, and a process that is ending gets no new thread.
        with suppress(OSError, RuntimeError):
            self._filler = _Filler(self._settings, file_format, files)
            self._filler.thread.start()

    def take(self, file_format: Format) -> CachedRanges:
        """End the thread, and hand over its ranges if they were decoded with this very format."""
        filler = self._filler
        self.clear()
        if filler is not None and filler.ranges and filler.format_name == file_format.name:
            # If no range has a row, the file is empty and cannot be mapped.
            with suppress(OSError, ValueError):
                return CachedRanges(filler.ranges, filler.spill.batches_by_group())
        return CachedRanges()

    def clear(self) -> None:
        """End the thread at its next read, and forget its ranges."""
        if self._filler is not None:
            self._filler.stop()
            self._filler = None


class _Cancelled(Exception):
    """The thread is to end."""


class _Filler:
    """The thread and its results, which others may read only after `stop`."""

    def __init__(self, settings: Settings, file_format: Rows, files: Sequence[Candidate]) -> None:
        self._settings = settings
        self._format = file_format
        self._cancelled = threading.Event()
        self.format_name = file_format.name
        self.ranges: dict[_Key, _Decoded] = {}
        # The window in flight may need the whole budget for rows in memory.
        self.spill = Spill.on_disk()
        self.thread = threading.Thread(
            target=with_caller(self._run), args=(files,), name="windowed-decode-ahead"
        )

    def stop(self) -> None:
        self._cancelled.set()
        if self.thread.is_alive():
            self.thread.join()

    def _run(self, files: Iterable[Candidate]) -> None:
        # Planning meets the same fault, and raises it at the usual time.
        with suppress(Exception):
            self._decode_window(files)

    def _decode_window(self, files: Iterable[Candidate]) -> None:
        """Fill a window as `Planner` does."""
        folder = LocalFileSystem(self._settings.folder.location)
        limits = self._settings.limits
        file_count = size_bytes = misfits = 0
        for candidate in files:
            is_full = file_count >= limits.count or size_bytes >= limits.size_bytes
            if is_full or misfits >= MISFITS_MAX:
                return
            file = folder.open(candidate.seen.path, self._format.input_name)
            if file is None:
                return
            try:
                taken_bytes = self._decode_file(file, candidate, limits.size_bytes - size_bytes)
            finally:
                file.close()
            size_bytes += taken_bytes
            if taken_bytes:
                file_count += 1
            else:
                misfits += 1

    def _decode_file(self, file: OpenFile, candidate: Candidate, bytes_left: int) -> int:
        """Decode the file's ranges, and return how many bytes the window would take of it."""

        def read(length: int, offset: int) -> bytes:
            if self._cancelled.is_set():
                raise _Cancelled
            return file.read(length, offset)

        if codec_of(read, file.path) is not None:
            raise _Cancelled  # Only the planner knows how much room its content needs.
        encoding = encoding_of(self._format.inner, file, self._settings.encoding)
        file_format = self._format.with_encoding(encoding)
        limits = Limits(
            start=candidate.start,
            bound=min(candidate.seen.size, file.status.size),
            size=file.status.size,
            bytes_left=bytes_left,
            alone=bytes_left == self._settings.limits.size_bytes,
            record_bytes_max=RANGE_BYTES_MAX,
            take_tail=lambda: self._settings.last_line == "take",
        )
        last = choose_end(file_format.inner, read, limits) or candidate.start
        for start, end in _ranges_between(file_format, read, candidate.start, last):
            key = _Key(file.path, start, end, encoding)
            self.ranges[key] = self._decode_range(file_format, read, key)
        return last - candidate.start

    def _decode_range(self, file_format: Rows, read: Read, key: _Key) -> _Decoded:
        """Decode a copy of the range, so that its checksum is of the very bytes in the rows."""
        data = read_exactly(read, key.start, key.end)
        other_reads: set[tuple[int, int, int]] = set()

        def read_copy(length: int, offset: int) -> bytes:
            if self._cancelled.is_set():
                raise _Cancelled
            if key.start <= offset <= key.end - length:
                return data[offset - key.start : offset - key.start + length]
            found = read(length, offset)
            other_reads.add((length, offset, zlib.crc32(found)))
            return found

        lines: list[tuple[str, int, LeftOut]] = []
        decoder = replace(file_format, left_out=lines)
        for batch in decoder.decode(read_copy, key.path, key.start, key.end):
            self.spill.add(pyarrow.Table.from_batches([batch], file_format.schema), group=key)
            if self.spill.size_bytes > DECODED_BYTES_MAX:
                raise _Cancelled
        return _Decoded(summarised(lines), zlib.crc32(data), other_reads)


def _ranges_between(
    file_format: Rows, read: Read, first: int, last: int
) -> Iterator[tuple[int, int]]:
    """Yield the ranges into which a plan cuts these bytes, except those that are too long."""
    for start, end in pairwise([first, *part_ends(file_format.inner, read, first, last)]):
        if 0 < end - start <= RANGE_BYTES_MAX:
            yield start, end
