"""Compresses the lists that a batch job keeps in one ledger entry."""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Iterable, Iterator
from os.path import commonprefix


def pack_rows(rows: Iterable[tuple[str | int, ...]]) -> str:
    """Compress rows, so that years of scheduled runs fit an entry and none has to be forgotten.

    Each value is stored as the length that it shares with the one above it, and the rest. For times
    and counters these differences repeat, and compress to almost nothing.
    """
    columns = [list(_shorten_texts(map(str, column))) for column in zip(*sorted(rows), strict=True)]
    text = json.dumps(columns, separators=(",", ":"))
    return base64.b64encode(zlib.compress(text.encode())).decode()


def _shorten_texts(texts: Iterable[str]) -> Iterator[str]:
    previous = ""
    for text in texts:
        shared_length = len(commonprefix((previous, text)))  # noqa: RUF071 (these are no paths)
        yield f"{shared_length} {text[shared_length:]}"
        previous = text


def unpack_rows(packed: str) -> Iterator[tuple[str, ...]]:
    """Return the packed rows in sorted order, with each value as text."""
    columns = json.loads(zlib.decompress(base64.b64decode(packed)))
    return zip(*map(_restore_texts, columns), strict=True)


def unpack_pairs(packed: str) -> dict[str, str]:
    """Return packed rows of two values as a dict."""
    return {row[0]: row[1] for row in unpack_rows(packed)}


def _restore_texts(shortened: Iterable[str]) -> Iterator[str]:
    text = ""
    for difference in shortened:
        shared_length, _, rest = difference.partition(" ")
        text = text[: int(shared_length)] + rest
        yield text
