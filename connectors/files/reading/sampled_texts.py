"""Checks inferred types against the texts of the whole sample, as each file was inferred alone."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import pyarrow
import pyarrow.compute

from windowed_base.messages.caller import words
from windowed_base.messages.words import Fix

from ...decoding.inference import name_key
from ...decoding.text.converter import Converter, Notation
from ...decoding.text.numbers import CURRENCY_SIGN, TWO_MEANINGS
from ...decoding.text.parser import any_matches, matches, trimmed
from ...decoding.text.times import date_orders
from ..filesystems.file_readers import Read
from ..formats._csv_non_records import SUM_LABEL
from ..formats._typed import Bad, FileFault, TypedFormat
from ..planning.index import printable

# A JSON document is sampled whole, and the texts of all files are in memory at once.
TEXT_BYTES_MAX = 4 * 2**20
_CHARACTERS_SHOWN = 40
_NUMBER_OR_DATE = r"[-+]?\d[-+\d.,:/TZ ]*"
# A leading zero, as in 00123, makes a text a code.
_PLAIN_NUMBER = r"[-+]?(?:0|[1-9]\d*)(?:[.,]\d+)?"
_AMOUNT = rf"[-+(]?{CURRENCY_SIGN}[^\pL]+|[^\pL]+{CURRENCY_SIGN}"
_DATE = r"\d{4}-\d\d-\d\d|\d\d?[./]\d\d?[./](?:\d\d){1,2}"
# A double has room for 15 digits.
_LONG_INTEGER = r"[-+]?\d{15,}[1-9]0*"
_PART_FILE = re.compile(r"(?:^|/)part-\d{5}[^/]*$")
_SUMS, _NAME, _FOOTER = "a row of sums", "a value", "a footer"
_AS_RECORD = "a record, and any column in which it has a word is a string"


class Texts(NamedTuple):
    """A file's head as text.

    Attributes:
        columns: The values, by the key of their column.
        bad: The first bad record.
        odd_rows: For each row that may not be a record, what it looks like and its values.
        footer_rows: How many rows at the end look like a footer.
    """

    columns: Mapping[str, pyarrow.Array]
    bad: Bad | None
    odd_rows: Sequence[tuple[str, str]] = ()
    footer_rows: int = 0


def read_texts(
    file_format: TypedFormat, schema: pyarrow.Schema, read: Read, end: int, start: int = 0
) -> Texts:
    """Read the columns that are not nested from the first megabytes of bytes [start, end)."""
    flat = [field.name for field in schema if not pyarrow.types.is_nested(field.type)]
    strings = pyarrow.schema([(name, pyarrow.string()) for name in flat or ["_"]])
    # The folders' columns are not in the file.
    reader = file_format.replace(
        schema=strings,
        evolve="ignore_extra",
        optional=frozenset(strings.names),
    )
    batches, bad = [], None
    with suppress(FileFault):  # The file's window reports it.
        for decoded in reader.records(read, start, end):
            batches.append(decoded.rows)
            bad = bad or next(iter(decoded.bad), None)
            if sum(batch.nbytes for batch in batches) > TEXT_BYTES_MAX:
                break
    table = pyarrow.Table.from_batches(batches, strings)
    columns = [trimmed(column.combine_chunks()) for column in table.columns]
    values = {name_key(name): one.drop_null() for name, one in zip(flat, columns, strict=False)}
    if file_format.sparse:
        return Texts(values, bad)
    below = _footer_rows(columns)
    odd = list(_odd_rows(columns, len(table) - below))
    if "sumRow" not in file_format.options:
        labels = columns[0].filter(matches(columns[0], f"(?i:{SUM_LABEL})"))
        odd += [(_SUMS, label) for label in labels[:1].to_pylist()]
    if "header" not in file_format.options:
        odd += [(_NAME, name) for name in flat if re.fullmatch(_NUMBER_OR_DATE, name)][:1]
    return Texts(values, bad, odd, below)


def sampled_values(name: str, files: Sequence[Texts]) -> pyarrow.Array | None:
    """Return a column's values in all files, unless none has it."""
    key = name_key(name)
    columns = [one.columns[key] for one in files if key in one.columns]
    return pyarrow.concat_arrays(columns) if columns else None


def _footer_rows(columns: Sequence[pyarrow.Array]) -> int:
    """Count the last rows that have only a first field, of words."""
    if len(columns) == 1:
        return 0
    others = pyarrow.compute.coalesce(*columns[1:])
    full = len(others) - others.null_count
    only_at_end = 0 < full < len(others) and not others[:full].null_count
    is_footer = only_at_end and any_matches(columns[0][full:][:1], r".*\pL.*")
    return int(others.null_count) if is_footer else 0


def _odd_rows(columns: Sequence[pyarrow.Array], end: int) -> Iterator[tuple[str, str]]:
    """Name the footer, which begins at row `end`, and a first row of words above numbers."""
    first = columns[0]
    if end < len(first):
        yield _FOOTER, first[end].as_py()
    # Compiling the pattern costs more than matching it, so all columns share one call.
    figures = matches(pyarrow.concat_arrays(columns), f"{_NUMBER_OR_DATE}|{_AMOUNT}")
    by_column = (figures.slice(at * len(first), end) for at in range(len(columns)))
    tops = [one[:1] for one in by_column if one[1:].true_count and not one[1:].false_count]
    if any(top.false_count for top in tops) and not any(top.true_count for top in tops):
        yield "a row of units", ", ".join(filter(None, (one[0].as_py() for one in columns)))


def row_warnings(files: Mapping[str, Texts]) -> tuple[str, ...]:
    """Point out one odd row of each kind. None is left out, as it can be real data."""
    found: dict[str, str] = {}
    for path, texts in files.items():
        for kind, text in texts.odd_rows:
            found.setdefault(kind, f"{text[:_CHARACTERS_SHOWN]!r} in {printable(path)}")
    below = max((texts.footer_rows for texts in files.values()), default=0)
    remedies = {
        _SUMS: f"a record. To leave such rows out, pass {_passing('options.sumRow', True)}",
        _NAME: "the name of a column. If the files have no header, pass"
        f" {_passing('options.header', False)}",
        _FOOTER: f"{_AS_RECORD}. To leave it out, pass {_passing('options.skipFooter', below)}",
    }
    other = (
        f"{_AS_RECORD}. To keep such rows out, remove them from the files, or pass"
        f" {_passing('on_bad_record', 'set_aside')} and a {words().schema} with a NOT NULL column"
        " of numbers or dates"
    )
    return tuple(
        f"{place} looks like {kind}, but is read as {remedies.get(kind, other)}"
        for kind, place in found.items()
    )


def _passing(argument: str, value: object) -> str:
    return words().passing(Fix("", {argument: value}))


def may_lack_header(file_format: TypedFormat, path: str, texts: Texts) -> bool:
    """Spark and FileSink write no header by default, and a record of words looks like one."""
    if "header" not in file_format.option_parsers or "header" in file_format.options:
        return False
    columns = texts.columns.values()
    has_only_words = not any(any_matches(column, _NUMBER_OR_DATE) for column in columns)
    return bool(_PART_FILE.search(path)) and any(map(len, columns)) and has_only_words


def checked(field: pyarrow.Field, files: Mapping[str, Texts]) -> tuple[pyarrow.Field, str]:
    """Return the field with a type that holds all its texts, and a note if that is surprising."""
    key = name_key(field.name)
    columns = {path: one.columns[key] for path, one in files.items() if key in one.columns}
    if not columns:
        return field, ""
    texts, as_string = pyarrow.concat_arrays(columns.values()), field.with_type(pyarrow.string())
    subject = f"{field.name!r} is a string because"
    if field.type == pyarrow.float64() and (place := _first(columns, _LONG_INTEGER, matching=True)):
        return as_string, f"{subject} a double would round {place}"
    # One file can show the order of day and month for the others.
    if field.type == pyarrow.string() and len(columns) > 1 and date_orders(texts):
        field = field.with_type(Converter(Notation()).infer_quoted(texts, key))
    if field.type == pyarrow.string() and any_matches(texts, r"(?s:.*\d.*)"):
        has_sign = any_matches(texts, f".*{CURRENCY_SIGN}.*")  # This is far faster than _AMOUNT.
        if has_sign and 2 * matches(texts, _AMOUNT).true_count > len(texts):
            amount = texts.filter(matches(texts, _AMOUNT))[0].as_py()
            sign = re.findall(CURRENCY_SIGN, amount)[0]
            fix = Fix("", {"options.currency": sign, f"types.{field.name}": "decimal(38,9)"})
            return field, (
                f"{subject} it has amounts such as {_first(columns, _AMOUNT, matching=True)}; if"
                f" all are in one currency, pass {words().passing(fix)}"
            )
        usual = matches(texts, _NUMBER_OR_DATE)
        if usual.true_count >= usual.false_count > 0:
            place = _first(columns, _NUMBER_OR_DATE, matching=False)
            word = texts.filter(pyarrow.compute.invert(usual))[0].as_py()[:_CHARACTERS_SHOWN]
            declaration = _passing(f"types.{field.name}", _suggest_type(texts.filter(usual)))
            return field, (
                f"{subject} of {place}, although {usual.true_count} of its {len(texts)} values look"
                " like numbers or dates; if that stands for a missing value, pass"
                f" {_passing('options.nullValue', word)}; if it is a mistake, declare the"
                f" column's type, as in {declaration}"
            )
        place = _first(columns, f"[-+]?{TWO_MEANINGS}", matching=True)
        if place and not matches(texts, _PLAIN_NUMBER).false_count:
            return field, (
                f"{subject} {place} can have a decimal mark or a thousands separator; to read"
                f" numbers, pass {_passing('options.decimal', '.')} for a decimal point, or"
                f" {_passing('options.decimal', ',')} for a decimal comma"
            )
        if len(texts) and not matches(texts, _DATE).false_count:
            return field, (
                f"{subject} a date in it is invalid or has a two-digit year, or the order of day"
                " and month is unclear; to change that, pass a pattern such as"
                f" {_passing('options.dateFormat', _date_pattern(texts))}"
            )
    return field, ""


def _suggest_type(texts: pyarrow.Array) -> str:
    """Name a likely type for texts that match _NUMBER_OR_DATE, as an example in a note."""
    if any_matches(texts, ".*:.*"):
        return "timestamp"
    if any_matches(texts, _DATE):
        return "date"
    return "decimal(38,9)" if any_matches(texts, ".*[.,].*") else "bigint"


def _date_pattern(dates: pyarrow.Array) -> str:
    """Describe texts that match _DATE. The day comes first unless one of them rules that out."""
    first = dates[0].as_py()
    if "-" in first:
        return "yyyy-MM-dd"
    month_first = any_matches(dates, r"\d+[./](?:1[3-9]|[23]\d)[./]\d+")
    year = "y" * len(re.split("[./]", first)[-1])
    return ("/" if "/" in first else ".").join([*("Md" if month_first else "dM"), year])


def _first(columns: Mapping[str, pyarrow.Array], pattern: str, *, matching: bool) -> str:
    """Name the first text that matches, or that does not, and its file."""
    for path, texts in columns.items():
        if (row := pyarrow.compute.index(matches(texts, pattern), matching).as_py()) >= 0:
            return f"{texts[row].as_py()[:_CHARACTERS_SHOWN]!r} in {printable(path)}"
    return ""
