"""The methods of Spark's `DataStreamWriter`, with the same arguments."""

from windowed.writers.settings import WriterBase


class OnceStreamWriter(WriterBase):
    """Writes a streaming frame."""
