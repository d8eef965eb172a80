"""An input's memory as a run or a command gets it, after recovery has checked it."""

from __future__ import annotations

from windowed_base.contracts import (
    Memory,
)
from windowed_base.messages.errors import RecordTorn

# This memory outlasts the plans, and says that the targets have rows which no input can give again.
REMOVED_INPUTS = "removed-inputs"


class JudgedMemory(Memory):
    """An input's memory after recovery has checked it.

    A damaged record counts as absent: `MemoryLost` was raised unless a reset replaces it.
    """

    def __init__(self, memory: Memory) -> None:
        self._memory = memory

    def newest(self) -> tuple[int, bytes] | None:
        """Return the newest version, or None if it is missing or damaged."""
        try:
            return self._memory.newest()
        except RecordTorn:
            return None

    def save(self, window_id: int, data: bytes) -> None:
        """Save the version of this window."""
        self._memory.save(window_id, data)


class ReadOnlyMemory(JudgedMemory):
    """A memory for commands and previews, which must not change anything."""

    def save(self, window_id: int, data: bytes) -> None:
        """Discard the data."""
