"""Finds the lines below the table of a CSV file, such as a bank's balances."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import islice, takewhile

from ..filesystems.file_readers import Read
from ._csv_layout import HEAD_ROWS, Layout, is_empty, kind_of, records_of
from ._csv_syntax import Record


def footer(layout: Layout, read: Read, end: int, most: int) -> list[Record]:
    """Return up to `most` of the last lines that are not empty.

    A line that has a date or number where the first record has one ends the search, as does one
    with several values in a table of words. So a file with a shorter footer keeps its records.
    """
    syntax = layout.syntax
    blocks = deque(syntax.blocks(read, layout.data_start, end, with_tail=True), maxlen=2)
    last = deque(_filled(layout, (r for block in blocks for r in syntax.records(*block))), most)
    head = islice(_filled(layout, records_of(syntax, read, layout.data_start, end)), HEAD_ROWS)
    first: list[str] = next(filter(None, (_fields(layout, record) for record in head)), [])
    marks = _marks(first)

    def is_no_record(record: Record) -> bool:
        """Compare the line with the first record."""
        if not (fields := _fields(layout, record)):
            return True
        if marks:
            return not any(_is_figure(fields[at]) for at in marks)
        return _count(fields) == 1 < _count(first)

    return list(takewhile(is_no_record, reversed(last)))[::-1]


def likely_footer(layout: Layout, read: Read, end: int, bad_offset: int) -> list[Record]:
    """Return the footer that a bad record seems to be part of. Only a total fills most columns."""

    def is_full(record: Record) -> bool:
        """Tell whether the line has a value for most columns."""
        values = [] if record.malformed else layout.syntax.fields(record.text)
        return 2 * _count(values) > max(len(layout.names), 4)

    lines = footer(layout, read, end, HEAD_ROWS)
    full_above = [
        at + 1 for at, line in enumerate(lines) if line.start < bad_offset and is_full(line)
    ]
    lines = lines[max(full_above, default=0) :]
    # A record that was cut off, or has a field too many, still begins with its id or date.
    if any(_is_figure(layout.syntax.fields(line.text)[0]) for line in lines):
        return []
    return lines if lines and lines[0].start <= bad_offset and sum(map(is_full, lines)) < 2 else []


def _filled(layout: Layout, records: Iterator[Record]) -> Iterator[Record]:
    marks = layout.syntax.sep + layout.syntax.quote + " "
    return (record for record in records if not is_empty([record.text.strip(marks)]))


def _fields(layout: Layout, record: Record) -> list[str]:
    """Return the values of a line that is as wide as the table, and else none."""
    fields = [] if record.malformed else layout.syntax.fields(record.text)
    fits = layout.least <= len(fields) <= layout.width
    return fields + [""] * (layout.width - len(fields)) if fits else []


def _marks(first: list[str]) -> list[int]:
    """Return the columns in which the first record has a date, or else its first with a number."""
    kinds = list(map(kind_of, first))
    dates = [at for at, kind in enumerate(kinds) if kind == "date"]
    return dates or [at for at, kind in enumerate(kinds) if kind in ("number", "year")][:1]


def _count(fields: list[str]) -> int:
    return sum(bool(value.strip()) for value in fields)


def _is_figure(text: str) -> bool:
    return kind_of(text) in ("date", "number", "year")
