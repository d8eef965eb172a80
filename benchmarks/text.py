"""Real text: the Python standard library's own .py files, repeated in a seeded order."""

from __future__ import annotations

import os
import random
import sysconfig
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path

SEED = 1
_LEFT_OUT = {"site-packages", "dist-packages", "__pycache__"}


def _pieces() -> Iterator[bytes]:
    """The files' contents without end, each time in another order; each ends with a line's end."""
    choose = random.Random(SEED)
    contents = [path.read_bytes() for path in _sources()]
    while True:
        choose.shuffle(contents)
        yield from (c if c.endswith(b"\n") else c + b"\n" for c in contents)


def _sources() -> list[Path]:
    found = []
    for folder, folders, files in os.walk(sysconfig.get_path("stdlib")):
        folders[:] = sorted(set(folders) - _LEFT_OUT)
        found += [Path(folder, name) for name in sorted(files) if name.endswith(".py")]
    return found


def lines() -> Iterator[bytes]:
    """Yield real lines endlessly, including their line endings."""
    for piece in _pieces():
        yield from BytesIO(piece)
