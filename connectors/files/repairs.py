"""Finds the files that changed after their window was logged, and takes them out of it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from connectors.files.filesystems.base import FileId, OpenFile
from connectors.files.planning.edits import checksum_of
from connectors.files.planning.index import (
    Entry,
    FileRange,
    Index,
    entries_to_json,
    part_keys,
    printable,
    range_key,
    ranges_of,
)
from connectors.files.planning.scopes import named
from connectors.files.reading.checker import Checker, leaving_out
from windowlog.errors import SourceChanged
from windowlog.values import Plan, Seek


def verify(name: str, pieces: Sequence[FileRange], checker: Checker, *, whole: bool) -> None:
    """Raise SourceChanged if any byte of a range has changed, or a `whole` file has grown."""
    for piece in pieces:
        with checker.open(piece) as file:
            found = _difference(piece, file, whole=whole)
        if found:
            of_file = [other for other in pieces if other.file == piece.file]
            raise SourceChanged(
                input=name,
                part=f"part {piece.id}",
                path=printable(piece.path),
                window_id=checker.window,
                expected=f"bytes {piece.start} to {piece.end} of {piece.path!r}, file {piece.file}",
                found=found,
                remedy="",
                choices=[("undo the edit", ""), *leaving_out(name, checker.window, of_file)],
            )


def _difference(piece: FileRange, file: OpenFile, *, whole: bool) -> str:
    status = file.status
    if whole and status.size != piece.size:
        return f"a file of {status.size} bytes"
    planned = piece.file, piece.size, piece.mtime_ns
    if piece.checksums is None or (status.id, status.size, status.mtime_ns) == planned:
        return ""
    before, after = piece.checksums
    is_same = checksum_of(file, piece.end, piece.start, before) == after
    return "" if is_same else "different content between them (edited?)"


def changed(
    name: str, pieces: Sequence[FileRange], checker: Checker, *, whole: bool
) -> list[FileRange]:
    """Return all ranges of the files that `verify` would refuse."""
    found: list[FileRange] = []
    for of_file in _by_file(pieces):
        try:
            verify(name, of_file, checker, whole=whole)
        except SourceChanged:
            found += of_file
    return found


def _by_file(pieces: Sequence[FileRange]) -> list[list[FileRange]]:
    found: dict[FileId, list[FileRange]] = {}
    for piece in pieces:
        found.setdefault(piece.file, []).append(piece)
    return list(found.values())


def withdrawal(index: Index, plan: Plan, some: Sequence[FileRange] | None) -> Seek:
    """Return a position at which these ranges of a plan, or all of them, were never read."""
    pieces = ranges_of(plan.parts) if some is None else some
    firsts = [of_file[0] for of_file in _by_file(pieces)]
    reset: dict[str, Any] = {
        "to": "the files as they are now",
        "clear": False,
        "drop": [str(first.file) for first in firsts],
        "files": entries_to_json((each.file, _entry_before(each)) for each in firsts if each.start),
        "withdrawn": part_keys(plan) if some is None else [range_key(plan, each) for each in some],
    }
    what = "the files" if some is None else named([each.path for each in firsts])
    note = f"{what} changed after an unfinished load began, so the new content is read instead"
    return Seek({**index.end(), "reset": reset}, 0, 0, (note,))


def _entry_before(piece: FileRange) -> Entry:
    checksum = piece.checksums[0] if piece.checksums else None
    # Without a time, the file is compared with it.
    return Entry(piece.path, piece.start, piece.start, 0, piece.before_start, checksum=checksum)
