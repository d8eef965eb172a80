"""windowed: the loop. It knows the other rooms only by windowlog.contracts."""

from windowed.errors import Refused
from windowed.pipeline import Pipeline
from windowed.progress import Listener, Summary
from windowed.run import Run, drained, every, forever, windows
from windowed.state import State

__all__ = [
    "Listener",
    "Pipeline",
    "Refused",
    "Run",
    "State",
    "Summary",
    "drained",
    "every",
    "forever",
    "windows",
]
