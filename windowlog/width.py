"""The limits of a window. windowed/engine/width.py widens them on a cluster."""

from __future__ import annotations

from dataclasses import dataclass

from windowlog.arguments import known_arguments
from windowlog.values import Plan

# The widest window whose rows pass through the driver. Its temporary folder holds a few copies.
DRIVER_WINDOW_BYTES = 2**30
# The driver holds a window's rejects in memory.
_WIDENED_REJECTS_MAX = 100_000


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


def allowed_rejects(max_rejects: int, *plans: Plan) -> int:
    """Let `max_rejects` grow with a widened window, so that a larger cluster stops no job."""
    usual_windows = max((plan.usual_windows for plan in plans), default=1)
    return max(max_rejects, min(max_rejects * usual_windows, _WIDENED_REJECTS_MAX))
