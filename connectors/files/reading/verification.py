"""Checks by their checksums that no byte of a window's ranges has changed since it was planned."""

from __future__ import annotations

from collections.abc import Sequence

from windowed_base.messages.errors import SourceChanged

from ..filesystems.base import OpenFile
from ..planning.edits import checksum_of
from ..planning.index import FileRange, printable
from .checker import Checker, is_untouched, leaving_out


def verify_ranges(
    input_name: str, pieces: Sequence[FileRange], checker: Checker, *, whole_files: bool
) -> None:
    """Raise SourceChanged if any byte of a range has changed, or with `whole_files` a size."""
    for piece in pieces:
        with checker.open(piece) as file:
            difference = _describe_difference(piece, file, whole_file=whole_files)
        if difference:
            file_pieces = [other for other in pieces if other.file == piece.file]
            raise SourceChanged(
                input=input_name,
                part=f"part {piece.id}",
                path=printable(piece.path),
                window_id=checker.window,
                expected=f"bytes {piece.start} to {piece.end} of {piece.path!r}, file {piece.file}",
                found=difference,
                remedy="",
                choices=[
                    ("undo the edit", ""),
                    *leaving_out(input_name, checker.window, file_pieces),
                ],
            )


def _describe_difference(piece: FileRange, file: OpenFile, *, whole_file: bool) -> str:
    """Say how the file differs from the planned range, or return "" if it does not."""
    status = file.status
    if whole_file and status.size != piece.size:
        return f"a file of {status.size} bytes"
    if piece.checksums is None or is_untouched(piece, file):
        return ""
    checksum_at_start, checksum_at_end = piece.checksums
    if checksum_of(file, piece.end, piece.start, checksum_at_start) == checksum_at_end:
        return ""
    return "different content between them (edited?)"
