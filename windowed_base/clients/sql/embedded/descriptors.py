"""Access to a database file that keeps this process's locks on it.

Closing any descriptor of a file releases all POSIX locks that the process has on that file,
including those of DuckDB and SQLite. Another process could then commit rows that this one
overwrites. Never open a database file except through this module.
"""

from __future__ import annotations

import fcntl
import os
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

# Held while a descriptor of ours is in use, and while a sink opens a DuckDB file.
one_at_a_time = threading.RLock()
# Where Linux and macOS list a process's descriptors.
_LISTINGS = ("/proc/self/fd", "/dev/fd")
# Without a listing, this many numbers are tried. The system hands out the lowest free one.
_PROBED = 4096
# Our descriptors that cannot be closed yet, because another thread opened the file meanwhile.
_ours: set[int] = set()


def borrow(path: Path, likely: int = -1) -> int | None:
    """Return a descriptor under which this process has the file open, or None. Never close it."""
    try:
        file = path.stat()
    except OSError:
        return None
    return likely if _is_foreign(likely, file) else _find(file)


@contextmanager
def opened(path: Path, flags: int) -> Iterator[int]:
    """Open a file. Closing is postponed for as long as it would release a lock of others."""
    with one_at_a_time:
        descriptor = os.open(path, flags)
        _ours.add(descriptor)
        try:
            yield descriptor
        finally:
            for each in list(_ours):
                if _find(os.fstat(each)) is None:
                    _ours.remove(each)
                    os.close(each)


def read_head(path: Path, size: int) -> bytes:
    """Return the first bytes of a file, or none if it cannot be read."""
    with one_at_a_time, suppress(OSError):
        borrowed = borrow(path)
        if borrowed is not None:
            return os.pread(borrowed, size, 0)
        with opened(path, os.O_RDONLY) as descriptor:
            return os.pread(descriptor, size, 0)
    return b""


def lock_again(path: Path) -> None:
    """Restore the lock that DuckDB takes on a file which it has open in this process."""
    descriptor = borrow(path)
    if descriptor is not None:
        reads = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY
        fcntl.lockf(descriptor, (fcntl.LOCK_SH if reads else fcntl.LOCK_EX) | fcntl.LOCK_NB)


def _find(file: os.stat_result) -> int | None:
    return next((each for each in _candidates() if _is_foreign(each, file)), None)


def _is_foreign(descriptor: int, file: os.stat_result) -> bool:
    try:
        return descriptor not in _ours and os.path.samestat(os.fstat(descriptor), file)
    except OSError:
        return False


def _candidates() -> Iterable[int]:
    for listing in _LISTINGS:
        with suppress(OSError):
            return map(int, os.listdir(listing))
    return range(_PROBED)
