"""The limits of a window. windowed/engine/width.py widens them on a cluster."""

from __future__ import annotations

from dataclasses import dataclass

from windowlog.arguments import known_arguments

# The widest window whose rows pass through the driver. Its temporary folder holds a few copies.
DRIVER_WINDOW_BYTES = 2**30


@known_arguments
@dataclass(frozen=True, slots=True)
class WindowLimits:
    """The most that an input may plan for one window.

    Attributes:
        size_bytes: The limit of `Plan.bytes`.
        count: The limit of `Plan.records`, or of the parts if the input does not count records.
    """

    size_bytes: int
    count: int


def keep_usual(usual: WindowLimits, _widest: WindowLimits) -> WindowLimits:
    """Stand in for `InputContext.widen` outside a run."""
    return usual
