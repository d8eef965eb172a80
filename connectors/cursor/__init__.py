"""CursorInput, the base class for a source with a cursor. See docs/tasks/own_connectors.md."""

from .input import CursorInput

__all__ = ["CursorInput"]
