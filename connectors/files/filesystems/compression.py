"""Reads gzip, bzip2, xz, zstd and ZIP files by the offsets of their uncompressed bytes.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import io
import re
import zipfile
import zlib
from typing import TYPE_CHECKING, Any

import pyarrow

if TYPE_CHECKING:
    from .file_readers import Read

SUFFIXES = {".gz": "gzip", ".bz2": "bzip2", ".xz": "xz", ".zst": "zstd", ".zip": "zip"}
_MAGIC = {
    "gzip": rb"\x1f\x8b",
    "bzip2": rb"BZh[1-9](1AY&SY|\x17rE8P\x90)",
    "xz": rb"\xfd7zXZ\x00",
    "zstd": rb"\x28\xb5\x2f\xfd|\x50\x2a\x4d\x18",  # pzstd begins with a skippable frame
    "zip": rb"PK\x03\x04|PK\x05\x06",  # the second begins an empty archive
}
_MAGIC_BYTES = 10
_FIRST_BYTES = (b"\x1f", b"B", b"\xfd", b"\x28", b"P")
_STEP_BYTES = 2**20
# Formats look for the end of a block before they read it.
_LOOK_BACK_BYTES = 2**22
# Office documents are ZIP archives too, and have one of these suffixes or members.
_OFFICE_SUFFIX = re.compile(r"\.(xls[xmb]|docx|pptx|od[stp])")
_OFFICE_MEMBERS = {"[Content_Types].xml", "xl/workbook.xml", "mimetype"}
# What macOS and Windows add to a folder by themselves.
_NOT_DATA = re.compile(r"(^|[/\\])(__MACOSX[/\\]|(\.DS_Store|\._[^/]*|Thumbs\.db|desktop\.ini)$)")
_ENCRYPTED_FLAG = 1


class Undecodable(Exception):
    """A compressed file is damaged, or a file is `incomplete`: it ends too early."""

    def __init__(self, reason: str, incomplete: bool = False) -> None:
        super().__init__(reason)
        self.incomplete = incomplete


class UnsuitableArchive(Undecodable):
    """A ZIP archive is intact, but must be unpacked before it can be read."""


class OfficeDocument(UnsuitableArchive):
    """A ZIP archive is a document, and not a compressed file."""


def codec_of(read: Read, path: str) -> str | None:
    """Name a file's compression. The suffix counts only while the magic number is incomplete."""
    first, suffix = read(_MAGIC_BYTES, 0), path[path.rfind(".") :].lower()
    if len(first) < _MAGIC_BYTES and first.startswith(_FIRST_BYTES):
        return SUFFIXES.get(suffix)
    found = next((codec for codec, magic in _MAGIC.items() if re.match(magic, first)), None)
    return None if found == "zip" and _OFFICE_SUFFIX.fullmatch(suffix) else found


def with_size(codec: str, size: int) -> str:
    """Return the codec for `Decompressed`. ZIP needs the size on disk to find its directory."""
    return f"{codec}:{size}" if codec == "zip" else codec


class _Source(io.RawIOBase):
    """A `Read` as a file object. `failure` tells I/O errors from those of the decompressor."""

    def __init__(self, read: Read, size: int | None) -> None:
        self._read = read
        self._size = size
        self._at = 0
        self.failure: Exception | None = None

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return self._size is not None

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        at = offset + (0, self._at, self._size or 0)[whence]
        if at < 0:
            raise OSError("an offset lies before the beginning of the file")
        self._at = at
        return at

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
    """The content of a compressed file, in bounded memory. Reading far backwards starts over.

    Attributes:
        keep_from: If set, all bytes from this offset on stay in memory once they were read.
    """

    def __init__(self, read: Read, codec: str, step_bytes: int | None = None) -> None:
        self._read = read
        self._step_bytes = step_bytes or _STEP_BYTES
        self._codec, _, size = codec.partition(":")
        self._size = int(size) if size else None
        self.keep_from: int | None = None
        self._rewind()

    def read(self, length: int, offset: int) -> bytes:
        """Return `length` bytes, or fewer at the end. Raises Undecodable."""
        if offset < self._low:
            self._rewind()
        while self._low + len(self._kept) < offset + length and (more := self._next()):
            needed = offset if self.keep_from is None else min(offset, self.keep_from)
            dropped = max(0, min(needed - self._low, len(self._kept)) - _LOOK_BACK_BYTES)
            del self._kept[:dropped]
            self._low += dropped
            self._kept += more
        return bytes(self._kept[offset - self._low : offset - self._low + length])

    def measure(self) -> tuple[int, int]:
        """Return the size and the CRC-32 of the content, or raise Undecodable if it is damaged."""
        size = checksum = 0
        while data := self.read(_STEP_BYTES, size):
            size += len(data)
            checksum = zlib.crc32(data, checksum)
        return size, checksum

    def _rewind(self) -> None:
        self._low, self._kept = 0, bytearray()
        self._source = _Source(self._read, self._size)
        self._stream: Any = None
        self._error: type[Exception] = zlib.error

    def _next(self) -> bytes:
        try:
            if self._stream is None:
                self._stream, self._error = _open(self._source, self._codec, self._step_bytes)
            return bytes(self._stream.read(self._step_bytes))
        except (EOFError, OSError, zipfile.BadZipFile, self._error) as error:
            if self._source.failure is not None:
                raise self._source.failure from None
            short = len(self._read(_MAGIC_BYTES, 0)) < _MAGIC_BYTES
            incomplete = short or isinstance(error, EOFError) or "Truncated" in str(error)
            raise Undecodable(f"{self._codec}: {error}", incomplete) from None


def _open(raw: _Source, codec: str, step_bytes: int) -> tuple[Any, type[Exception]]:
    """Return the stream and its error class. Imports are late: Python may be built without lzma."""
    if codec == "zip":
        return _open_zip(raw), zlib.error
    source = io.BufferedReader(raw, step_bytes)
    if codec == "gzip":
        import gzip

        return gzip.GzipFile(fileobj=source, mode="rb"), zlib.error
    if codec == "xz":
        import lzma

        return lzma.LZMAFile(source), lzma.LZMAError
    name = "bz2" if codec == "bzip2" else codec
    return pyarrow.CompressedInputStream(source, name), pyarrow.ArrowInvalid


def _open_zip(source: _Source) -> Any:
    """Open the only data file of an archive. One without any is read like an empty file."""
    try:
        # The directory is written last, so an archive that is being copied has none.
        if not zipfile.is_zipfile(source):
            raise EOFError("the archive has no directory")
        archive = zipfile.ZipFile(source)
        if min((each.header_offset for each in archive.infolist()), default=0) > 0:
            raise EOFError("the directory is that of an archive inside this one")
        member = _data_file(archive.infolist())
        return io.BytesIO() if member is None else archive.open(member)
    except (ValueError, OverflowError, NotImplementedError) as error:
        raise zipfile.BadZipFile(error) from None


def _data_file(members: list[zipfile.ZipInfo]) -> zipfile.ZipInfo | None:
    if any(each.filename in _OFFICE_MEMBERS for each in members):
        raise OfficeDocument("it is an Office document")
    files = [each for each in members if each.file_size and not _NOT_DATA.search(each.filename)]
    if len(files) > 1:
        names = ", ".join(repr(each.filename) for each in files[:3]) + ", …" * (len(files) > 3)
        raise UnsuitableArchive(f"it is a ZIP archive with {len(files):,} files ({names})")
    for file in files:
        if file.flag_bits & _ENCRYPTED_FLAG:
            raise UnsuitableArchive("it is an encrypted ZIP archive")
        # Python lacks Deflate64, and does not limit the memory of the other methods.
        if file.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            raise UnsuitableArchive(
                f"it is a ZIP archive with compression method {file.compress_type}, and only"
                " stored and deflated files are supported"
            )
    return files[0] if files else None
