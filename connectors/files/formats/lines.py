"""The format `lines`: where lines begin and end, and their bytes as Arrow. Sent to Spark's tasks
by value, so it imports nothing of ours.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator

import pyarrow.compute

# ----------------------------------------------------------------------------
# Where lines begin and end in an open file: reads of blocks at given places, without state.
# `read(length, offset)` gives fewer bytes than asked only at the file's end.
#
# A line ends with `\n`; a `\r` just before it belongs to the line's end. An end is always the first
# byte after.

# (length, offset) -> bytes.
Read = Callable[[int, int], bytes]

# Digests cover the last page before a place: one read, and no growing log has two equal ones by
# chance.
TAIL_BYTES = 4096
_BLOCK_BYTES = 64 * 2**10
_BIG_BLOCK_BYTES = 2**20


def tail_digest(read: Read, offset: int) -> str:
    """A digest of the last 4 KiB before `offset` ("" at the file's beginning). Shorter files give
    another one.
    """
    if offset == 0:
        return ""
    start = max(0, offset - TAIL_BYTES)
    return hashlib.sha256(read(offset - start, start)).hexdigest()[:32]


def last_line_end(read: Read, start: int, end: int) -> int | None:
    """The end of the last whole line inside [start, end), or None if no line ends there."""
    high = end
    while high > start:
        low = max(start, high - _BLOCK_BYTES)
        found = read(high - low, low).rfind(b"\n")
        if found >= 0:
            return low + found + 1
        high = low
    return None


def next_line_end(read: Read, start: int, end: int) -> int | None:
    """The end of the first line that ends inside [start, end), or None."""
    low = start
    while low < end:
        data = read(min(_BIG_BLOCK_BYTES, end - low), low)
        found = data.find(b"\n")
        if found >= 0:
            return low + found + 1
        if not data:
            break
        low += len(data)
    return None


def begins_a_line(read: Read, offset: int) -> bool:
    """True at the file's beginning and just after a line's end."""
    return offset == 0 or read(1, offset - 1) == b"\n"


def count_lines(read: Read, start: int, end: int) -> int:
    """How many lines reading [start, end) gives: an unterminated last one counts."""
    lines, at, last = 0, start, b"\n"
    while at < end:
        data = read(min(_BIG_BLOCK_BYTES, end - at), at)
        if not data:
            break
        lines += data.count(b"\n")
        at, last = at + len(data), data[-1:]
    return lines + (last != b"\n")


def cut_at_line_ends(read: Read, start: int, end: int, piece_bytes: int) -> list[int]:
    """Ends of pieces of about `piece_bytes` that together are [start, end), each cut at a line's
    end.
    """
    ends: list[int] = []
    at = start
    while end - at > piece_bytes + piece_bytes // 2:
        piece_end = last_line_end(read, at, at + piece_bytes)
        piece_end = piece_end or next_line_end(read, at + piece_bytes, end)
        if piece_end is None or piece_end == end:
            break
        ends.append(piece_end)
        at = piece_end
    return [*ends, end]


# ----------------------------------------------------------------------------
# Bytes of whole lines -> Arrow. Runs in the driver and in executors, which may lack this package:
# this module is sent to them by value, so it imports nothing of ours.
#
# A line ends with `\n`; one `\r` at the end of a line is not part of its value, and neither is a
# byte order mark at the beginning of a file. A lone `\r` inside a line is data. What is not UTF-8
# becomes U+FFFD, as in every UTF-8 decoder.

SCHEMA = pyarrow.schema(
    [
        pyarrow.field("value", pyarrow.string()),
        pyarrow.field("path", pyarrow.string()),
        pyarrow.field("offset", pyarrow.int64()),
    ]
)

# Blocks of 1 MiB split fastest: 550 MB/s a core; 240 at 256 KiB, 200 at 16 MiB (no longer in the
# cache).
BLOCK_BYTES = 2**20
_MARK = b"\xef\xbb\xbf"
_ONE = pyarrow.scalar(1, pyarrow.int64())
_BEGINNING = pyarrow.array([0], pyarrow.int64())


def split_range(
    read: Callable[[int, int], bytes], path: str, start: int, end: int
) -> Iterator[pyarrow.RecordBatch]:
    """The lines of bytes [start, end) of a file, in order. `read(length, offset)` may return less
    than asked.

    EOFError if the file ends before `end`."""
    shown = path.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")
    name = pyarrow.scalar(shown, pyarrow.string())
    at = begun = start
    pieces: list[bytes] = []
    while at < end:
        block = read(min(BLOCK_BYTES, end - at), at)
        if not block:
            raise EOFError(f"{shown} ends at byte {at}, before byte {end}")
        at += len(block)
        whole = len(block) if at == end else block.rfind(b"\n") + 1
        if whole:
            data = b"".join([*pieces, block[:whole]]) if pieces else block[:whole]
            yield _chunk(data, name, begun)
            begun, pieces = begun + len(data), []
        if whole < len(block):
            pieces.append(block[whole:])


def in_one_row(chunk: pyarrow.RecordBatch) -> pyarrow.RecordBatch:
    """The same lines, at least one, of one file as a row of arrays: values, path, offsets."""
    values, paths, offsets = chunk.columns
    ends = pyarrow.array([0, len(chunk)], pyarrow.int32())
    arrays = [pyarrow.ListArray.from_arrays(ends, each) for each in (values, offsets)]
    return pyarrow.RecordBatch.from_arrays(
        [arrays[0], paths.slice(0, 1), arrays[1]], ["values", "path", "offsets"]
    )


def _chunk(data: bytes, path: pyarrow.StringScalar, start: int) -> pyarrow.RecordBatch:
    marked = start == 0 and data.startswith(_MARK)
    if marked:
        data, start = data[len(_MARK) :], len(_MARK)
    raw = _lines(data)
    offsets = _offsets(raw, start)
    if marked:
        # The mark belongs to the first line, which therefore begins at 0.
        offsets = pyarrow.concat_arrays([_BEGINNING, offsets.slice(1)])
    values = _text(_without_returns(raw) if b"\r" in data else raw)
    paths = pyarrow.repeat(path, len(values))
    return pyarrow.RecordBatch.from_arrays([values, paths, offsets], schema=SCHEMA)


def _lines(data: bytes) -> pyarrow.BinaryArray:
    size = len(data) - data.endswith(b"\n")
    ends = pyarrow.py_buffer(b"\0\0\0\0" + size.to_bytes(4, "little"))
    one = pyarrow.Array.from_buffers(pyarrow.binary(), 1, [None, ends, pyarrow.py_buffer(data)])
    return pyarrow.compute.split_pattern(one, b"\n").flatten()


def _offsets(raw: pyarrow.BinaryArray, start: int) -> pyarrow.Int64Array:
    """Where each line begins in its file. Arrow keeps where it begins in the chunk's text, which
    lacks one line end for each line before it."""
    count = len(raw)
    kept = [None, raw.buffers()[1]]
    places = pyarrow.Array.from_buffers(pyarrow.int32(), count, kept, offset=raw.offset)
    numbers = pyarrow.compute.cumulative_sum(pyarrow.repeat(_ONE, count))  # 1, 2, 3 …
    before = pyarrow.scalar(start - 1, pyarrow.int64())
    in_chunk = pyarrow.compute.add(places.cast(pyarrow.int64()), numbers)
    return pyarrow.compute.add(in_chunk, before)


def _without_returns(raw: pyarrow.BinaryArray) -> pyarrow.BinaryArray:
    ending = pyarrow.compute.ends_with(raw, pattern=b"\r")
    shorter = pyarrow.compute.binary_slice(raw, 0, -1)
    return pyarrow.compute.if_else(ending, shorter, raw)


def _text(raw: pyarrow.BinaryArray) -> pyarrow.StringArray:
    try:
        return raw.cast(pyarrow.string())
    except pyarrow.ArrowInvalid:
        text = [line.decode("utf-8", "replace") for line in raw.to_pylist()]
        return pyarrow.array(text, pyarrow.string())
