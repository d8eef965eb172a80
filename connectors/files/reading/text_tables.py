"""Notices `.txt` files that hold CSV, when a copy loads them as lines."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Sequence
from contextlib import suppress

from windowed_base.messages.caller import words
from windowed_base.messages.errors import tell
from windowed_base.messages.words import Fix

from ..errors import logger
from ..filesystems.base import Gone
from ..filesystems.compression import Undecodable
from ..filesystems.locator import Locator
from ..formats._csv_layout import SEPARATORS
from ..planning.index import FileRange, printable
from ..planning.rotation import uncompressed

_SAMPLE_BYTES = 16 * 2**10
# In a bucket, each sample costs a request.
_FILES_MAX = 20
_NAME = re.compile(r"[^\W\d][\w ./()%#-]{0,40}")


def name_text_tables(name: str, pieces: Sequence[FileRange], locator: Locator) -> None:
    """Name the first `.txt` files of a new plan that look like CSV. `name` is the input's."""
    texts = [
        piece
        for piece in pieces
        if piece.start == 0 and uncompressed(piece.path).lower().endswith(".txt")
    ]
    paths = [
        printable(piece.path)
        for piece in texts[:_FILES_MAX]
        if looks_like_csv(_read_sample(piece, locator))
    ]
    if paths:
        as_csv = words().passing(Fix("", source={"format": "csv"}))
        text = (
            f"loaded as lines of text, but written like CSV: {', '.join(paths)}. To get a column"
            f" for each field, copy the files to a new target with {as_csv}."
        )
        tell(f"Input {name}: {text}", logger)


def _read_sample(piece: FileRange, locator: Locator) -> str:
    """Return a file's first whole lines. If it cannot be read, the reader reports that."""
    with suppress(Gone, Undecodable), locator.open(piece.path, piece.file, None) as file:
        if file is not None:
            data = file.read(min(piece.end, _SAMPLE_BYTES), 0)
            text = data.decode(piece.encoding or "utf-8", "replace").removeprefix("\ufeff")
            return text if piece.end <= _SAMPLE_BYTES else text.rpartition("\n")[0]
    return ""


def looks_like_csv(text: str) -> bool:
    """Tell whether some separator splits all lines into the same number of fields."""
    if text.startswith(("{", "[")):  # JSON, or a log with its timestamps in brackets
        return False
    for separator in SEPARATORS:
        with suppress(csv.Error):
            reader = csv.reader(io.StringIO(text, newline=""), delimiter=separator)
            if _is_table([row for row in reader if row]):
                return True
    return False


def _is_table(rows: list[list[str]]) -> bool:
    if len(rows) < 2 or len(rows[0]) < 2 or any(len(row) != len(rows[0]) for row in rows):
        return False
    # A sentence has a space after its commas, and a log's timestamp may have one comma.
    if len(rows[0]) == 2:
        return all(map(_NAME.fullmatch, rows[0]))
    return not any(field.startswith(" ") and " " in field.strip() for field in rows[0])
