"""What databases share: table names, columns, checks of Arrow values, and these as plain Python
values.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from jdbc_sink.staging import pieces_of
from windowlog.access.urls import redacted

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.staging import Rows


# ----------------------------------------------------------------------------
# A table's name, and its columns as the database describes them.


@dataclass(frozen=True, slots=True)
class TableName:
    """A table's name; `schema` None is the connection's own."""

    name: str
    schema: str | None

    def __str__(self) -> str:
        return self.name if self.schema is None else f"{self.schema}.{self.name}"

    def quoted(self, connection: Connection) -> str:
        """The name as SQL, with everything in it inert."""
        return ".".join(quote(connection, part) for part in (self.schema, self.name) if part)


@dataclass(frozen=True, slots=True)
class Column:
    """A column of an existing table. `optional`: it need not be given a value. `generated`: it
    cannot be given one. `numbered`: NULL given to it becomes a number."""

    name: str
    type: str
    optional: bool
    generated: bool = False
    numbered: bool = False


def quote(connection: Connection, name: str) -> str:
    """A name as SQL."""
    return connection.dialect.identifier_preparer.quote_identifier(name)


# ----------------------------------------------------------------------------
# Arrow columns and their types, taken apart however deep. Pure.

# How Spark marks the structs that stand for types which Arrow does not have.
_MARKS = ("variant", "geometry", "geography")
_PER_SECOND = {"s": 1, "ms": 10**3, "us": 10**6, "ns": 10**9}


def opaque_type(kind: pyarrow.DataType) -> str:
    """The name of a Spark type that arrives as a struct of its insides; empty if there is none."""
    fields = [kind.field(number) for number in range(kind.num_fields)]
    if arrow.is_struct(kind):
        for field in fields:
            for mark in _MARKS:
                if (field.metadata or {}).get(mark.encode()) == b"true":
                    return mark
    return next(filter(None, (opaque_type(field.type) for field in fields)), "")


def leaves(column: pyarrow.ChunkedArray) -> Iterator[tuple[pyarrow.Array, bool]]:
    """The arrays that have no parts, and whether they are parts of others."""
    for chunk in column.chunks:
        for array, nested in _all(chunk, nested=False):
            if not arrow.is_nested(array.type):
                yield array, nested


def maps(column: pyarrow.ChunkedArray) -> Iterator[pyarrow.Array]:
    """The maps in a column, each as a list of its entries."""
    for chunk in column.chunks:
        for array, _ in _all(chunk, nested=False):
            if arrow.is_map(array.type):
                yield as_list(array)


def _all(array: pyarrow.Array, *, nested: bool) -> Iterator[tuple[pyarrow.Array, bool]]:
    kind = array.type
    if arrow.is_dictionary(kind):
        # What no row uses is not in the column.
        used = compute.drop_null(compute.unique(array.indices))
        yield from _all(array.dictionary.take(used), nested=nested)
        return
    yield array, nested
    if arrow.is_struct(kind):
        for part in array.flatten():
            yield from _all(part, nested=True)
    elif arrow.is_nested(kind):
        yield from _all(as_list(array).flatten(), nested=True)


def as_list(array: pyarrow.Array) -> pyarrow.Array:
    """A map as a list of its entries, which Arrow can take apart; a list as it is."""
    kind = array.type
    if not arrow.is_map(kind):
        return array
    entry = pyarrow.struct([kind.key_field, kind.item_field])
    return array.cast(pyarrow.list_(pyarrow.field("entries", entry, nullable=False)))


def is_text(kind: pyarrow.DataType) -> bool:
    """Text, however long."""
    return bool(arrow.is_string(kind) or arrow.is_large_string(kind) or arrow.is_string_view(kind))


def per_second(kind: pyarrow.DataType) -> int:
    """How many units of a timestamp or duration make a second."""
    return _PER_SECOND[kind.unit]


# ----------------------------------------------------------------------------
# Arrow columns as plain Python values, in one form for each type: as SQLite stores them, and as
# JSON where a value has parts. Pure.
#
# In JSON, texts, dates, timestamps and decimals are strings, bytes are hexadecimal digits as of
# SQLite's hex(), durations are microseconds. A struct is an object; a map with text for keys too,
# any other map an array of [key, value]. Everything stays in its order, without blanks.


def sqlite_values(column: pyarrow.Array) -> list[Any]:
    """A column as sqlite3 takes it."""
    kind = column.type
    if arrow.is_dictionary(kind):
        return sqlite_values(column.dictionary_decode())
    if arrow.is_nested(kind):
        return [
            None if value is None else to_json(value)
            for value in json_values(column, sqlite_values)
        ]
    if arrow.is_timestamp(kind):
        return _moments(column)
    if arrow.is_date(kind):
        return list(column.cast(pyarrow.string()).to_pylist())
    if arrow.is_duration(kind):
        return list(column.cast(pyarrow.duration("us")).view(pyarrow.int64()).to_pylist())
    if arrow.is_decimal(kind):
        return [None if value is None else format(value, "f") for value in column.to_pylist()]
    return list(column.to_pylist())


def _moments(column: pyarrow.Array) -> list[Any]:
    # Arrow keeps an instant in UTC, whatever its zone.
    texts = column.view(pyarrow.timestamp(column.type.unit))
    texts = texts.cast(pyarrow.timestamp("us")).cast(pyarrow.string())
    if column.type.tz is not None:
        texts = compute.binary_join_element_wise(texts, "+00:00", "")
    return list(texts.to_pylist())


def to_json(value: Any) -> str:
    """JSON, exact and short. ValueError for NaN and infinities."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), allow_nan=False)


def json_values(column: pyarrow.Array, leaf: Callable[[pyarrow.Array], list[Any]]) -> list[Any]:
    """A column as json takes it; `leaf` makes values of an array that has no parts."""
    kind = column.type
    if arrow.is_struct(kind):
        return _objects(column, leaf)
    if arrow.is_map(kind):
        return _maps(column, leaf)
    if arrow.is_nested(kind):
        return _lists(column, leaf)
    if arrow.is_dictionary(kind):
        return json_values(column.dictionary_decode(), leaf)
    if is_bytes(kind):
        return [None if value is None else value.hex().upper() for value in column.to_pylist()]
    return leaf(column)


def _objects(column: pyarrow.Array, leaf: Callable[[pyarrow.Array], list[Any]]) -> list[Any]:
    names = [field.name for field in column.type]
    if not names:
        return [{} if there else None for there in column.is_valid().to_pylist()]
    rows = zip(*(json_values(part, leaf) for part in column.flatten()), strict=True)
    return [
        dict(zip(names, row, strict=True)) if there else None
        for row, there in zip(rows, column.is_valid().to_pylist(), strict=True)
    ]


def _lists(column: pyarrow.Array, leaf: Callable[[pyarrow.Array], list[Any]]) -> list[Any]:
    inner = iter(json_values(column.flatten(), leaf))
    lengths = compute.list_value_length(column).to_pylist()
    return [None if length is None else list(islice(inner, length)) for length in lengths]


def _maps(column: pyarrow.Array, leaf: Callable[[pyarrow.Array], list[Any]]) -> list[Any]:
    lists = as_list(column)
    columns = lists.flatten().flatten()
    pairs = iter(zip(*(json_values(each, leaf) for each in columns), strict=True))
    lengths = compute.list_value_length(lists).to_pylist()
    maps = [None if length is None else list(islice(pairs, length)) for length in lengths]
    if is_name(column.type.key_type):
        return [None if entries is None else _object(entries) for entries in maps]
    return list(maps)


def _object(entries: list[Any]) -> Any:
    # A map with a key twice is refused, and shown whole among the dead letters.
    found = dict(entries)
    return found if len(found) == len(entries) else entries


def is_bytes(kind: pyarrow.DataType) -> bool:
    """Bytes, however many."""
    tests = (
        arrow.is_binary,
        arrow.is_large_binary,
        arrow.is_binary_view,
        arrow.is_fixed_size_binary,
    )
    return any(test(kind) for test in tests)


def is_name(key: pyarrow.DataType) -> bool:
    """Can a map with such keys be an object?"""
    return is_text(key.value_type if arrow.is_dictionary(key) else key)


# ----------------------------------------------------------------------------
# Values in Arrow columns that every database has to refuse. Pure.

_SHOWN_LETTERS = 80


def findings_by_column(
    rows: Rows,
    columns: Sequence[str],
    finding: Callable[[pyarrow.ChunkedArray], tuple[str, str] | None],
) -> list[tuple[str, str, str]]:
    """(column, value, reason) of the first finding of each of these columns that has one."""
    found: dict[str, tuple[str, str]] = {}
    for piece in pieces_of(rows, columns) if columns else ():
        for name in columns:
            fault = None if name in found else finding(piece.column(name))
            if fault is not None:
                found[name] = fault
    return [(name, *fault) for name, fault in found.items()]


def broken_text(array: pyarrow.Array) -> tuple[str, str] | None:
    """(value, reason) of the first text that is no UTF-8: Spark casts any bytes to a string."""
    if not is_text(array.type) or _is_utf8(array):
        return None
    row = first_failing(array, lambda part: not _is_utf8(part))
    return shown_value(_binary(row)[0].as_py()), "these bytes are not UTF-8 text"


def _binary(texts: pyarrow.Array) -> pyarrow.Array:
    return texts.cast(pyarrow.binary() if arrow.is_string(texts.type) else pyarrow.large_binary())


def _is_utf8(array: pyarrow.Array) -> bool:
    try:
        array.validate(full=True)
    except pyarrow.ArrowInvalid:
        return False
    return True


def first_beyond(array: pyarrow.Array, least: int, greatest: int) -> str | None:
    """The first date, timestamp or duration that is less than `least` or more than `greatest`, in
    its own units; None if there is none."""
    numbers = array.view(pyarrow.int32() if array.type.bit_width == 32 else pyarrow.int64())
    ends = compute.min_max(numbers).as_py()
    if ends["min"] is None or (ends["min"] >= least and ends["max"] <= greatest):
        return None
    outside = compute.or_(compute.less(numbers, least), compute.greater(numbers, greatest))
    value, number = array.filter(outside).slice(0, 1), numbers.filter(outside)[0]
    if arrow.is_duration(array.type):
        return f"{number} {array.type.unit}"
    if arrow.is_timestamp(array.type):
        value = value.view(pyarrow.timestamp(array.type.unit))
    text = str(value.cast(pyarrow.string())[0])
    # Arrow has no text for the ends of its range.
    return f"{number} units since 1970" if text.startswith("<") else text


def repeated_key(lists: pyarrow.Array) -> str | None:
    """A key that one map has twice; the maps are lists of their entries, their keys not nested."""
    keys = lists.flatten().flatten()[0]
    if arrow.is_dictionary(keys.type):
        keys = keys.dictionary_decode()
    if arrow.is_floating(keys.type):
        keys = compute.add(keys.cast(pyarrow.float64()), 0.0)  # which makes 0.0 of -0.0
    pairs = pyarrow.table({"map": compute.list_parent_indices(lists), "key": keys})
    counts = pairs.group_by(["map", "key"]).aggregate([([], "count_all")])
    twice = counts.filter(compute.greater(counts["count_all"], 1))
    return shown_value(twice["key"][0].as_py()) if twice.num_rows else None


def first_failing(rows: Any, fails: Callable[[Any], bool]) -> Any:
    """Of rows of which some part fails, the first one, as a slice of one row."""
    while len(rows) > 1:
        half = len(rows) // 2
        rows = rows.slice(0, half) if fails(rows.slice(0, half)) else rows.slice(half)
    return rows


def shown_value(value: object) -> str:
    """A value in a message."""
    text = repr(value)
    return text if len(text) <= _SHOWN_LETTERS else f"{text[:_SHOWN_LETTERS]}…"


# ----------------------------------------------------------------------------
# A process by its id, in words that a person recognises.


def process_name(pid: int, program: str = "") -> str:
    """`process 42 (python job.py)`: its command line, or what else is known of it."""
    try:
        words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except OSError:
        return f"process {pid} ({program})" if program else f"process {pid}"
    command = b" ".join(words).decode(errors="replace").strip()
    return f"process {pid} ({redacted(command[:200]) or program})"
