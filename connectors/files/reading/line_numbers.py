"""Finds the line in which a record begins, by counting the line ends before it."""

from __future__ import annotations

import codecs
import io
from bisect import bisect_right
from collections.abc import Collection, Iterable, Sequence
from itertools import islice, pairwise
from typing import NamedTuple

from ..filesystems.base import FileId, OpenFile
from ..filesystems.file_readers import Read, tail_digest
from ..planning.index import FileRange
from .scans import AnyRange, Question, Scanner

_SCAN_BYTES = 2**20
# Tasks count a file in stretches of this size. It must not cut a unit of UTF-16 or UTF-32.
STRETCH_BYTES = 16 * 2**20
_REMEMBERED_FILES_MAX = 1000

# The digest before a stretch, the line ends up to each of its stops, and the digest at its end.
_Counted = tuple[str, list[int], str]


class _Mark(NamedTuple):
    """Where counting has stopped in a file, with the digest of the bytes before that offset."""

    offset: int = 0
    digest: str = ""
    line: int = 1


class LineFinder:
    """Finds line numbers. It continues where it stopped, so a growing file is scanned only once."""

    def __init__(self) -> None:
        self._marks: dict[FileId, _Mark] = {}

    def line_at(self, file: OpenFile, encoding: str | None, offset: int) -> int:
        """Return the number, from 1, of the line in which a record begins at byte `offset`."""
        mark = self._mark_before(file.status.id, offset)
        if tail_digest(file.read, mark.offset) != mark.digest:
            mark = _Mark()
        line = mark.line + _count_line_ends(file.read, encoding, mark.offset, offset)
        self._remember(file.status.id, _Mark(offset, tail_digest(file.read, offset), line))
        return line

    def find_in_tasks(
        self, scanner: Scanner, records: Iterable[tuple[FileRange, int]]
    ) -> dict[tuple[FileId, int], int]:
        """Return the lines at these offsets of ranges, as far as tasks have counted them."""
        offsets: dict[FileId, set[int]] = {}
        last_pieces = {}
        for piece, offset in sorted(records, key=lambda record: record[0].end):
            offsets.setdefault(piece.file, set()).add(offset)
            last_pieces[piece.file] = piece
        marks = {file: self._mark_before(file, min(offsets[file])) for file in offsets}
        stretches = {
            file: _stretches(last_pieces[file], marks[file].offset, offsets[file])
            for file in offsets
        }
        questions = [question for of_file in stretches.values() for question in of_file]
        answers = iter(scanner.ask_tasks(_count_stretch, questions))
        found = {}
        for file, of_file in stretches.items():
            counted = list(islice(answers, len(of_file)))
            lines = self._add_up(marks[file], of_file, counted)
            found.update({(file, offset): line for offset, line in lines.items()})
        return found

    def _add_up(
        self, mark: _Mark, stretches: Sequence[Question], answers: Sequence[_Counted | None]
    ) -> dict[int, int]:
        """Return one file's lines by offset, up to the first stretch that does not follow on."""
        lines = {}
        for stretch, answer in zip(stretches, answers, strict=True):
            if answer is None or answer[0] != mark.digest:
                break
            _, counts, digest = answer
            line = mark.line
            for offset, count in zip(stretch.arguments[1:], counts, strict=True):
                line += count
                lines[offset] = line
            mark = _Mark(stretch.arguments[-1], digest, line)
            self._remember(stretch.piece.file, mark)
        return lines

    def _mark_before(self, file: FileId, offset: int) -> _Mark:
        mark = self._marks.get(file, _Mark())
        return mark if mark.offset <= offset else _Mark()

    def _remember(self, file: FileId, mark: _Mark) -> None:
        if len(self._marks) >= _REMEMBERED_FILES_MAX:
            self._marks.clear()
        self._marks[file] = mark


def _stretches(piece: FileRange, start: int, offsets: Collection[int]) -> list[Question]:
    """Cut the way to the last offset. The arguments of a stretch are its start and its stops."""
    stops = sorted(offsets)
    # Each task would have to unpack a compressed file from its start.
    cuts = () if piece.compressed_size else range(start + STRETCH_BYTES, stops[-1], STRETCH_BYTES)
    questions = []
    passed = 0
    for low, high in pairwise([start, *cuts, stops[-1]]):
        reached = bisect_right(stops, high)
        questions.append(Question(piece, (low, *stops[passed:reached], high), high - low + 1))
        passed = reached
    return questions


def _count_stretch(read: Read, piece: AnyRange, *stops: int) -> _Counted:
    before = tail_digest(read, stops[0])
    counts = [_count_line_ends(read, piece.encoding, low, high) for low, high in pairwise(stops)]
    return before, counts, tail_digest(read, stops[-1])


def _count_line_ends(read: Read, encoding: str | None, start: int, end: int) -> int:
    """Count the line ends that begin in bytes [start, end). CRLF is one, and so is a lone CR."""
    encoding = encoding or "latin-1"
    pair = "\r\n".encode(encoding)
    unit_bytes = len(pair) // 2
    begins_in_pair = unit_bytes <= start < end and read(len(pair), start - unit_bytes) == pair
    characters = codecs.getincrementaldecoder(encoding)("replace")
    decoder = io.IncrementalNewlineDecoder(characters, translate=True)
    count = -1 if begins_in_pair else 0
    for at in range(start, end, _SCAN_BYTES):
        length = min(_SCAN_BYTES, end - at)
        count += decoder.decode(read(length, at), at + length == end).count("\n")
    return count
