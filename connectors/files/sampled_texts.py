"""Checks inferred types against the texts of the whole sample, as each file was inferred alone."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

import pyarrow
import pyarrow.compute

from connectors.files.file_readers import Read
from connectors.files.formats._columns import name_key
from connectors.files.formats._parser import any_matches, matches, trimmed
from connectors.files.formats._typed import Bad, FileFault, TypedFormat
from connectors.files.formats._values import Converter, Notation
from connectors.files.index import printable

# A JSON document is sampled whole, and the texts of all files are in memory at once.
_BYTES_MAX = 4 * 2**20
_CHARACTERS_SHOWN = 40
_NUMBER_OR_DATE = r"[-+]?\d[-+\d.,:/TZ ]*"
_DATE = r"\d{4}-\d\d-\d\d|\d\d?[./]\d\d?[./](?:\d\d){1,2}"
# A double has room for 15 digits.
_LONG_INTEGER = r"[-+]?\d{15,}[1-9]0*"
_PART_FILE = re.compile(r"(?:^|/)part-\d{5}[^/]*$")


class Texts(NamedTuple):
    """The values of a file's head as text, by the key of their column, and its first bad record."""

    columns: Mapping[str, pyarrow.Array]
    bad: Bad | None


def read_texts(file_format: TypedFormat, schema: pyarrow.Schema, read: Read, end: int) -> Texts:
    """Read the columns that are not nested from bytes [0, end)."""
    flat = [field.name for field in schema if not pyarrow.types.is_nested(field.type)]
    strings = pyarrow.schema([(name, pyarrow.string()) for name in flat or ["_"]])
    # The folders' columns are not in the file, and a row of sums does not count for the types.
    reader = file_format.replace(
        schema=strings,
        evolve="ignore_extra",
        optional=frozenset(strings.names),
        options={"sumRow": True, **file_format.options},
    )
    batches, bad = [], None
    with suppress(FileFault):  # The file's window reports it.
        for decoded in reader.records(read, 0, end):
            batches.append(decoded.rows)
            bad = bad or next(iter(decoded.bad), None)
            if sum(batch.nbytes for batch in batches) > _BYTES_MAX:
                break
    table = pyarrow.Table.from_batches(batches, strings)
    columns = (trimmed(column.combine_chunks()).drop_null() for column in table.columns)
    return Texts(dict(zip(map(name_key, flat), columns, strict=False)), bad)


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
    if field.type == pyarrow.bool_() and Converter(Notation()).convert(texts, field.type)[1]:
        field = as_string
    if field.type == pyarrow.string():
        usual = matches(texts, _NUMBER_OR_DATE)
        if usual.true_count >= usual.false_count > 0:
            place = _first(columns, _NUMBER_OR_DATE, matching=False)
            return field, (
                f"{subject} of {place}, although {usual.true_count} of its {len(texts)} values look"
                " like numbers or dates; to change that, declare its type in schema=, and name"
                " words for a missing value in the option nullValue"
            )
        if len(texts) and not matches(texts, _DATE).false_count:
            return field, (
                f"{subject} a date in it is invalid or has a two-digit year; to change that,"
                " declare it as date in schema="
            )
    return field, ""


def _first(columns: Mapping[str, pyarrow.Array], pattern: str, *, matching: bool) -> str:
    """Name the first text that matches, or that does not, and its file."""
    for path, texts in columns.items():
        if (row := pyarrow.compute.index(matches(texts, pattern), matching).as_py()) >= 0:
            return f"{texts[row].as_py()[:_CHARACTERS_SHOWN]!r} in {printable(path)}"
    return ""
