"""Finds the separator and the header of a CSV file in its first records."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from statistics import median_high
from typing import Any, NamedTuple

from connectors.files.filesystems.file_readers import Read
from connectors.files.formats._columns import name_key
from connectors.files.formats._csv_syntax import Encoding, Record, Syntax

# If two fit equally well, the earlier one wins, because it is less likely to be part of a value.
SEPARATORS = ("\t", "|", ";", ",")
# The header is one of this many first rows. Longer titles need the option skipRows.
HEAD_ROWS = 50
# Enough for most headers. More is read as needed.
_HEAD_BLOCK_BYTES = 16 * 2**10
_EXCEL_HINT = re.compile(r'"?sep=([^\r\n"])"?\1*(?:\r\n?|\n)', re.IGNORECASE)
_NUMBER_OR_DATE = re.compile(r"\s*[-+]?\d[-+\d.,:/TZ ]*")


@dataclass(frozen=True)
class Layout:
    """How one file is written.

    Attributes:
        syntax: How to split it.
        names: The header's fields, without empty ones at the end. An empty file has none.
        header_start: The offset of the header.
        data_start: The offset after the header.
        width: How many fields a record may have. Those beyond `names` must be empty.
        spaced: Whether the header has a space after each separator.
        known: Whether the schema or the options confirm that `names` are the columns.
        doubtful_title: Whether the lines above the header could as well be a header and records.
    """

    syntax: Syntax
    names: Sequence[str]
    header_start: int
    data_start: int
    width: int = 0
    spaced: bool = False
    known: bool = False
    doubtful_title: bool = False


class _Row(NamedTuple):
    record: Record
    fields: list[str]
    after_gap: bool

    @property
    def filled(self) -> int:
        return sum(bool(field.strip()) for field in self.fields)

    @property
    def used(self) -> int:
        """The number of fields without the empty ones at the end."""
        return max(at for at, field in enumerate(self.fields, 1) if field.strip())


def find_layout(
    read: Read, end: int, encoding: Encoding, options: Mapping[str, Any], columns: Sequence[str]
) -> Layout:
    """Return the layout of bytes [0, end). `columns` are the expected names, if they are known."""
    start, hint = _skip_marks(read, end, encoding)
    given = options.get("sep") or hint
    quote, escape = options.get("quote", '"'), options.get("escape", "")
    comment, multiline = options.get("comment", ""), options.get("multiLine", True)
    syntaxes = [
        Syntax(encoding, sep, quote, escape, comment, multiline)
        for sep in ([given] if given else SEPARATORS)
    ]
    if skipped := options.get("skipRows"):
        lines = _records(Syntax(encoding, ",", "", "", "", False), read, 0, end)
        start = max((line.end for line in islice(lines, skipped)), default=start)

    def heads(count: int) -> dict[Syntax, list[_Row]]:
        """Split the first rows with each separator."""
        found = {each: list(islice(_rows(each, read, start, end), count)) for each in syntaxes}
        return {syntax: rows for syntax, rows in found.items() if rows}

    keys = set(map(name_key, columns))
    has_header = options.get("header", True)
    for syntax, rows in heads(2).items():
        if has_header and _matches(rows[0], keys) == len(keys) > 1:
            return _with_header(syntax, rows, keys)
    if not (found := heads(HEAD_ROWS)):
        return Layout(syntaxes[-1], [], end, end)
    if not has_header:
        return _without_header(found, columns, start)
    at = {each: _header_index(rows, keys) if skipped is None else 0 for each, rows in found.items()}
    syntax = max(found, key=lambda each: _fit(each, found[each][at[each] :], keys))
    layout = _with_header(syntax, found[syntax][at[syntax] :], keys)
    return replace(layout, doubtful_title=_is_doubtful_title(found[syntax], at[syntax]))


def first_value(names: Sequence[str]) -> str | None:
    """Return a field that looks like data and not like the name of a column."""
    return next((name for name in names if _NUMBER_OR_DATE.fullmatch(name)), None)


def is_empty(fields: Sequence[str]) -> bool:
    """Tell whether a row has no values. DOS programs end a file with Ctrl-Z."""
    return "".join(fields).strip() in ("", "\x1a")


def _skip_marks(read: Read, end: int, encoding: Encoding) -> tuple[int, str | None]:
    """Return the offset after a byte order mark and Excel's `sep=` line, and that separator."""
    text = encoding.decode(read(min(end, 1024), 0))
    at = len(text) - len(text.lstrip("\ufeff"))
    hint = _EXCEL_HINT.match(text, at)
    return len(encoding.encode(text[: hint.end() if hint else at])), hint[1] if hint else None


def _records(syntax: Syntax, read: Read, start: int, end: int) -> Iterator[Record]:
    for block in syntax.blocks(read, start, end, with_tail=True, block_bytes=_HEAD_BLOCK_BYTES):
        yield from syntax.records(*block)


def _rows(syntax: Syntax, read: Read, start: int, end: int) -> Iterator[_Row]:
    after_gap = False
    for record in _records(syntax, read, start, end):
        fields = [record.text] if record.malformed else syntax.fields(record.text)
        if not (empty := is_empty(fields)):
            yield _Row(record, fields, after_gap)
        after_gap = empty


def _matches(row: _Row, keys: set[str]) -> int:
    return len(keys.intersection(map(name_key, row.fields))) if keys else 0


def _header_index(rows: list[_Row], keys: set[str]) -> int:
    """Choose the first row with expected names, or else the first as wide as the table."""
    # One name can be part of a title. Asking for more than two could skip a whole first table.
    matches = [min(_matches(row, keys), 2) for row in rows]
    if any(matches):
        return matches.index(max(matches))
    widths = [row.used for row in rows if row.used > 1]
    if not widths:
        return 0
    usual = median_high(widths)
    wide = [at for at, row in enumerate(rows) if row.used >= usual]
    first = rows[wide[0]]
    # Details such as "Exported,2026-12-24" can be as wide as a narrow table.
    if first.filled <= 2 and (first_value(first.fields) or first.fields[0].endswith(":")):
        apart = (at for at in wide[1:] if rows[at].after_gap and not first_value(rows[at].fields))
        return next(apart, wide[0])
    # In a file with one column, a few values may contain a separator.
    split = sum(len(row.fields) > 1 for row in rows[wide[0] + 1 :])
    return wide[0] if first.after_gap or 2 * split > len(rows) - wide[0] - 1 else 0


def _is_doubtful_title(rows: list[_Row], header_index: int) -> bool:
    """Tell whether only its width sets the header apart, as when the records become wider."""
    header, *below = rows[header_index:]
    if not header_index or header.after_gap:
        return False
    if first_value(header.fields):
        return True
    return header_index > 1 and not any(first_value(row.fields) for row in below)


def _fit(syntax: Syntax, rows: list[_Row], keys: set[str]) -> tuple[int, ...]:
    """Rate a separator by the table that it gives. The first row is the header."""
    header = rows[0]
    width = len(header.fields)
    alike = sum(header.used <= len(row.fields) and row.used <= width for row in rows)
    has_names = first_value(header.fields) is None
    # Decimal commas in a single column are no table below a title.
    decimals = syntax.sep == "," and width == 2 and all(map(_NUMBER_OR_DATE.match, header.fields))
    return _matches(header, keys), width > 1 and not decimals, has_names, alike, width


def _with_header(syntax: Syntax, rows: list[_Row], keys: set[str]) -> Layout:
    header = rows[0]
    record, names = header.record, [name.strip() for name in header.fields[: header.used]]
    # Some programs end each record with a separator, but not the header.
    width = max(len(row.fields) for row in rows[:2] if row.used <= len(names))
    spaced = record.text.count(syntax.sep + " ") >= len(names) - 1 > 0
    return Layout(
        syntax, names, record.start, record.end, width, spaced, _matches(header, keys) > 0
    )


def _without_header(heads: dict[Syntax, list[_Row]], columns: Sequence[str], start: int) -> Layout:
    def widths_with(syntax: Syntax) -> list[int]:
        return [len(row.fields) for row in heads[syntax] if not row.record.malformed] or [1]

    def fit(syntax: Syntax) -> tuple[int, ...]:
        widths = widths_with(syntax)
        if columns:
            return (-widths.index(len(columns)) if len(columns) in widths else -HEAD_ROWS,)
        # A quote that opens after a separator shows that separator, even if no record is good.
        opens = syntax.quote and syntax.sep + syntax.quote in heads[syntax][0].record.text
        return widths[0] > 1, bool(opens) and widths == [1], widths.count(widths[0])

    syntax = max(heads, key=fit)
    names = columns or [f"_c{at}" for at in range(widths_with(syntax)[0])]
    return Layout(syntax, names, start, start, len(names), known=True)
