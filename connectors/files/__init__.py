"""Files as an input, read by byte ranges as they grow. See docs/connectors/file_input.md."""

from .input import FileInput

__all__ = ["FileInput"]
