"""Input formats. `FileInput(format="NAME")` uses the `FORMAT` of the module NAME in this package.

To add a format, add one module that subclasses `Format`. See design/reading.md.
"""

from ._base import Format, find_format

__all__ = ["Format", "find_format"]
