"""Random access to the bytes of local files and HDFS files, in the driver and in executors.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from windowed_base.clients.hdfs.in_tasks import marking_outages, task_client

# read(length, offset) returns fewer bytes than requested only at the end of the file.
Read = Callable[[int, int], bytes]

# One page: it costs a single read, and a growing log does not repeat one by chance.
TAIL_BYTES = 4096
# A round trip costs more than a page, so small remote reads are rounded up to this size.
BLOCK_BYTES = 64 * 2**10
# A large read is part of a sequential scan, so it is extended to this size.
AHEAD_BYTES = 4 * 2**20
_LARGE_READ_BYTES = 2**20
# Planning reads a file's first bytes, its last bytes, and those around the current offset.
_CACHED_BLOCKS = 4


def tail_digest(read: Read, offset: int) -> str:
    """Return a digest of the last 4 KiB before `offset`, or "" at the beginning of the file."""
    if offset == 0:
        return ""
    start = max(0, offset - TAIL_BYTES)
    return hashlib.sha256(read(offset - start, start)).hexdigest()[:32]


class Blocks:
    """Reads the first `size` bytes of a remote file and caches the last few blocks.

    `fetch(offset, length)` is never asked for bytes beyond `size`.
    """

    def __init__(self, fetch: Callable[[int, int], bytes], size: int) -> None:
        self._fetch = fetch
        self._size = size
        self._cache: list[tuple[int, bytes]] = []

    def read(self, length: int, offset: int) -> bytes:
        """Return `length` bytes, or fewer at the end of the file."""
        end = min(offset + length, self._size)
        if offset >= end:
            return b""
        for low, data in self._cache:
            if low <= offset and end <= low + len(data):
                return data[offset - low : end - low]
        low = offset - offset % BLOCK_BYTES
        high = (
            end + -end % BLOCK_BYTES
            if length < _LARGE_READ_BYTES
            else max(end, offset + AHEAD_BYTES)
        )
        data = self._fetch(low, min(high, self._size) - low)
        self._cache = [*self._cache[1 - _CACHED_BLOCKS :], (low, data)]
        return data[offset - low : end - low]


@contextmanager
def local_file(address: str, end: int) -> Iterator[Read]:
    """Open a file by its absolute path, in a task."""
    descriptor = os.open(address, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    try:
        yield partial(os.pread, descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def hdfs_file(login: Mapping[str, Any], address: str, end: int) -> Iterator[Read]:
    """Open the first `end` bytes of an HDFS file, in a task. See `task_client` for `login`."""
    with task_client(login) as client:

        def fetch(offset: int, length: int) -> bytes:
            with marking_outages(), client.read(address, offset=offset, length=length) as answer:
                data: bytes = answer.read()
            return data

        yield Blocks(fetch, end).read
