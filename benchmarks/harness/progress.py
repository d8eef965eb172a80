"""Prints each measurement at once, and lets a benchmark go on after one has failed."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager


def say(text: str) -> None:
    """Print a line of progress."""
    print(f"  {text}", file=sys.stderr, flush=True)


@contextmanager
def noting_failure(label: str, failures: list[str]) -> Iterator[None]:
    """Print an exception of the block, add its first line to `failures`, and go on."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - the other measurements are still of use
        say(f"{label} failed: {error}")
        reason = str(error).partition("\n")[0]
        failures.append(f"{label} failed: {reason}")
