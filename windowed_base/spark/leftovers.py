"""Deletes the blocks of a window that a killed JVM has left in Spark's temporary folder.

While the driver needs the blocks of an RDD, it holds a lock on a file beside them. Spark's other
files stay, because a JVM can outlive its Python.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

_MARK = "windowed-rdd-"


@contextmanager
def kept(folders: list[Path], rdd_id: int, unpersist: Callable[[], None]) -> Iterator[None]:
    """Mark an RDD's blocks as in use in a JVM's `blockmgr` folders, and then unpersist them."""
    marks = [folder / f"{_MARK}{rdd_id}" for folder in folders]
    with ExitStack() as stack:
        for mark in marks:
            with suppress(OSError):  # The JVM may be another user's.
                fcntl.flock(stack.enter_context(mark.open("wb")), fcntl.LOCK_EX)
        try:
            yield
        finally:
            # If the JVM is gone, the marks stay for `sweep`, and the first error says more.
            with suppress(Exception):
                unpersist()
                for mark in marks:
                    mark.unlink()


def sweep(folders: list[Path]) -> None:
    """Delete this user's abandoned blocks from the folders of other JVMs beside these."""
    for folder in folders:
        with suppress(OSError):
            for mark in list(folder.parent.glob(f"blockmgr-*/{_MARK}*")):
                _sweep_one(mark)


def _sweep_one(mark: Path) -> None:
    with suppress(OSError):
        if mark.parent.lstat().st_uid == os.getuid():
            with mark.open("r+b") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                for block in mark.parent.glob(f"*/rdd_{mark.name.removeprefix(_MARK)}_*"):
                    block.unlink()
                mark.unlink()
