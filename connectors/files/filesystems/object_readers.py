"""Random access to one version of an object in a bucket, in the driver and in executors.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import json
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any

from windowed_base.clients.buckets.in_tasks import open_store, reason_of
from windowed_base.messages.task_errors import ErrorInTask

from .file_readers import AHEAD_BYTES, Read

# The key and the ETag, without its quotes.
Version = tuple[str, str]
# fetch(version, start, end) returns exactly these bytes.
Fetch = Callable[[Version, int, int], bytes]

# A header, a footer or a small column is rounded up to blocks of this size.
BLOCK_BYTES = 64 * 2**10
# Small reads that follow each other get this many blocks. A request costs money, and takes as long
# as their transfer.
_STEP_BLOCKS = 4
# Planning reads an object's first MiB and its end, so a smaller one is fetched whole.
WHOLE_BYTES = 2 * 2**20
# A read of this size is part of a sequential scan.
_SCAN_BYTES = 2**20
# The largest read for which neither a bucket nor HDFS is asked for the following megabytes.
EXACT_BYTES_MAX = _SCAN_BYTES - BLOCK_BYTES
# Enough for a window of the default size.
CACHE_BYTES = 80 * 2**20

# Spark passes only the text of a task's error to the driver, which looks for these words.
CHANGED = "was overwritten or deleted after its window was planned"


class ObjectNotRead(ErrorInTask, RuntimeError):
    """A task's request has failed. The arguments are the bucket, the key and the store's reason."""

    def __str__(self) -> str:
        bucket, key, _ = self.args
        return f"{key} in the bucket {bucket} could not be read by a task: {super().__str__()}"


def fetch_range(store: Any, version: Version, start: int, end: int) -> bytes | None:
    """Return bytes [start, end) of this version, or None if the key has another one now."""
    from obstore.exceptions import PreconditionError

    key, etag = version
    try:
        answer = store.get(key, options={"if_match": f'"{etag}"', "range": (start, end)})
    except PreconditionError:
        return None
    # Some servers ignore the condition.
    if (answer.meta["e_tag"] or "").strip('"') != etag:
        return None
    data = bytes(answer.bytes())
    return data if len(data) == end - start else None


def without_reading_ahead(read: Read) -> Read:
    """Return a `Read` that is never taken for a sequential scan, for files stored by column."""

    def read_in_steps(length: int, offset: int) -> bytes:
        """Split a read of a size that would be extended."""
        if not EXACT_BYTES_MAX < length < AHEAD_BYTES:
            return read(length, offset)
        end = offset + length
        starts = range(offset, end, EXACT_BYTES_MAX)
        return b"".join(read(min(EXACT_BYTES_MAX, end - start), start) for start in starts)

    return read_in_steps


class BlockCache:
    """Reads objects in blocks and keeps those used last. A version never changes."""

    def __init__(self, fetch: Fetch) -> None:
        self._fetch = fetch
        self._blocks: OrderedDict[tuple[Version, int], bytes] = OrderedDict()
        self._bytes = 0

    def read(self, version: Version, size: int, length: int, offset: int) -> bytes:
        """Read within the first `size` bytes of an object. No cached block is fetched again."""
        end = min(offset + length, size)
        if offset >= end:
            return b""
        found = []
        while offset < end:
            start = offset - offset % BLOCK_BYTES
            if self.has(version, start, end):
                self._blocks.move_to_end((version, start))
                data = self._blocks[version, start]
            else:
                start, high = self._request_for(
                    version, size, start, end, scans=length >= _SCAN_BYTES
                )
                data = self._fetch(version, start, high)
                self.add(version, start, data)
            found.append(memoryview(data)[offset - start : end - start])
            offset = start + len(data)
        return b"".join(found)

    def _request_for(
        self, version: Version, size: int, start: int, end: int, *, scans: bool
    ) -> tuple[int, int]:
        """Return the range to request when the block at `start` is needed, up to `end`."""
        if size <= WHOLE_BYTES:
            return 0, size
        if scans:
            end = max(end, start + AHEAD_BYTES)
        elif self._follows_run(version, start):
            end = max(end, start + _STEP_BLOCKS * BLOCK_BYTES)
        high = start + BLOCK_BYTES
        while high < min(end, size) and not self.has(version, high, size):
            high += BLOCK_BYTES
        return start, min(high, size)

    def _follows_run(self, version: Version, start: int) -> bool:
        before = range(start - _STEP_BLOCKS * BLOCK_BYTES, start, BLOCK_BYTES)
        return all((version, block) in self._blocks for block in before)

    def has(self, version: Version, start: int, end: int) -> bool:
        """Tell whether the block at `start` is cached, as far as it lies before `end`."""
        return len(self._blocks.get((version, start), b"")) >= min(BLOCK_BYTES, end - start)

    def add(self, version: Version, start: int, data: bytes) -> None:
        """Keep bytes that begin at the start of a block."""
        for at in range(0, len(data), BLOCK_BYTES):
            self._bytes -= len(self._blocks.pop((version, start + at), b""))
            self._blocks[version, start + at] = block = data[at : at + BLOCK_BYTES]
            self._bytes += len(block)
            while self._bytes > CACHE_BYTES:
                self._bytes -= len(self._blocks.popitem(last=False)[1])


class TaskObjects:
    """Opens objects in a task, with one client for all its ranges. `login` contains secrets."""

    def __init__(self, login: Mapping[str, Any]) -> None:
        self._login = login
        self._store: Any = None
        self._cache = BlockCache(self._fetch)

    @contextmanager
    def open(self, address: str, end: int) -> Iterator[Read]:
        """Open the first `end` bytes of the version that `address` holds as JSON."""
        yield partial(self._cache.read, tuple(json.loads(address)), end)

    def _fetch(self, version: Version, start: int, end: int) -> bytes:
        from obstore.exceptions import BaseError

        bucket = self._login["bucket"]
        failure: Exception = RuntimeError(f"{version[0]} in the bucket {bucket} {CHANGED}")
        try:
            if self._store is None:
                self._store = open_store(self._login)
            if (data := fetch_range(self._store, version, start, end)) is not None:
                return data
        except FileNotFoundError:
            pass
        except BaseError as error:
            failure = ObjectNotRead(bucket, version[0], reason_of(error, self._login))
        # Raised outside the handler, because Spark shows the original, which may hold a secret.
        raise failure
