"""Reads gzip, bzip2, xz and zstd files by the offsets of their uncompressed bytes.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import io
import re
import zlib
from typing import TYPE_CHECKING, Any

import pyarrow

if TYPE_CHECKING:
    from connectors.files.filesystems.file_readers import Read

SUFFIXES = {".gz": "gzip", ".bz2": "bzip2", ".xz": "xz", ".zst": "zstd"}
_MAGIC = {
    "gzip": rb"\x1f\x8b",
    "bzip2": rb"BZh[1-9](1AY&SY|\x17rE8P\x90)",
    "xz": rb"\xfd7zXZ\x00",
    "zstd": rb"\x28\xb5\x2f\xfd|\x50\x2a\x4d\x18",  # pzstd begins with a skippable frame
}
_MAGIC_BYTES = 10
_FIRST_BYTES = (b"\x1f", b"B", b"\xfd", b"\x28")
_STEP_BYTES = 2**20
# Formats look for the end of a block before they read it.
_LOOK_BACK_BYTES = 2**22


class Undecodable(Exception):
    """A compressed file is damaged, or a file is `incomplete`: it ends too early."""

    def __init__(self, reason: str, incomplete: bool = False) -> None:
        super().__init__(reason)
        self.incomplete = incomplete


def codec_of(read: Read, path: str) -> str | None:
    """Name a file's compression. The suffix counts only while the magic number is incomplete."""
    first = read(_MAGIC_BYTES, 0)
    if len(first) < _MAGIC_BYTES and first.startswith(_FIRST_BYTES):
        return SUFFIXES.get(path[path.rfind(".") :])
    return next((codec for codec, magic in _MAGIC.items() if re.match(magic, first)), None)


class _Sequential(io.RawIOBase):
    """A `Read` as a file object. `failure` tells I/O errors from those of the decompressor."""

    def __init__(self, read: Read) -> None:
        self._read = read
        self._at = 0
        self.failure: Exception | None = None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        try:
            data = self._read(len(buffer), self._at)
        except Exception as error:
            self.failure = error
            raise
        buffer[: len(data)] = data
        self._at += len(data)
        return len(data)


class Decompressed:
    """The content of a compressed file, in bounded memory. Reading far backwards starts over."""

    def __init__(self, read: Read, codec: str) -> None:
        self._read = read
        self._codec = codec
        self._rewind()

    def read(self, length: int, offset: int) -> bytes:
        """Return `length` bytes, or fewer at the end. Raises Undecodable."""
        if offset < self._low:
            self._rewind()
        while self._low + len(self._kept) < offset + length and (more := self._next()):
            dropped = max(0, min(offset - self._low, len(self._kept)) - _LOOK_BACK_BYTES)
            del self._kept[:dropped]
            self._low += dropped
            self._kept += more
        return bytes(self._kept[offset - self._low : offset - self._low + length])

    def size(self) -> int:
        """Decompress to the end, which verifies the checksums. Raises Undecodable."""
        self.read(1, 2**62)
        return self._low + len(self._kept)

    def _rewind(self) -> None:
        self._low, self._kept = 0, bytearray()
        self._source = _Sequential(self._read)
        self._stream, self._error = _open(io.BufferedReader(self._source, _STEP_BYTES), self._codec)

    def _next(self) -> bytes:
        try:
            return bytes(self._stream.read(_STEP_BYTES))
        except (EOFError, OSError, self._error) as error:
            if self._source.failure is not None:
                raise self._source.failure from None
            short = len(self._read(_MAGIC_BYTES, 0)) < _MAGIC_BYTES
            incomplete = short or isinstance(error, EOFError) or "Truncated" in str(error)
            raise Undecodable(f"{self._codec}: {error}", incomplete) from None


def _open(source: Any, codec: str) -> tuple[Any, type[Exception]]:
    """Return the stream and its error class. Imports are late: Python may be built without lzma."""
    if codec == "gzip":
        import gzip

        return gzip.GzipFile(fileobj=source, mode="rb"), zlib.error
    if codec == "xz":
        import lzma

        return lzma.LZMAFile(source), lzma.LZMAError
    name = "bz2" if codec == "bzip2" else codec
    return pyarrow.CompressedInputStream(source, name), pyarrow.ArrowInvalid
