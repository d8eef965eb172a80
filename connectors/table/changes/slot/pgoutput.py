"""Parses the messages of PostgreSQL's plugin pgoutput, in version 1 of its protocol."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import pyarrow
import pyarrow.compute as compute

from windowlog.rows.row_numbers import positions

# Stands for a large value that an update has left alone. The log does not repeat it.
UNCHANGED: Any = object()
Values = list[str | None]

# PostgreSQL counts its microseconds from the year 2000.
EPOCH_US = 946_684_800 * 10**6
_BEGIN, _COMMIT = struct.Struct(">QqI"), struct.Struct(">BQQ")
_COUNT, _NUMBER = struct.Struct(">H").unpack_from, struct.Struct(">I").unpack_from
_TYPE = struct.Struct(">Ii").unpack_from
_TEXT, _NULL, _NEW, _FULL = b"tnNf"
_OPERATIONS = {b"I": "insert", b"U": "update", b"D": "delete"}
# A change begins with its kind, its table, the kind of its first row, and that row's length.
_ROW_AT, _VALUES_AT = 5, 8
_RUN_BYTES = 2**16
# Below this, the calls of Arrow for each column cost more than a loop over the rows.
_BY_COLUMNS_FROM = 200
_OFFSET = pyarrow.int32()
_IS_TEXT, _IS_UNCHANGED = (pyarrow.scalar(kind, pyarrow.uint8()) for kind in b"tu")
_0, _1, _5, _8 = (pyarrow.scalar(number, _OFFSET) for number in (0, 1, 5, 8))


class Begin(NamedTuple):
    """The start of a transaction, with the place and the time of its commit."""

    commit_lsn: int
    committed_us: int
    xid: int


class Commit(NamedTuple):
    """The end of a transaction, and of its commit record."""

    end_lsn: int


class Relation(NamedTuple):
    """The columns that the following changes of a table have.

    Attributes:
        types: The id and the modifier of each column's type.
        key: Whether each column is part of the replica identity, as all are if it `is_full`.
    """

    oid: int
    columns: list[str]
    types: list[tuple[int, int]]
    key: list[bool]
    is_full: bool


class Change(NamedTuple):
    """An insert, update, delete or truncation. `old` has at least the key, if it is needed."""

    oid: int
    operation: str
    old: Values | None = None
    new: Values | None = None


class Run(NamedTuple):
    """Consecutive changes of one kind and table, each with one row, which is not parsed yet."""

    oid: int
    operation: str
    messages: list[bytes]

    def changes(self) -> Iterator[Change]:
        """Parse them one by one."""
        return map(_change, self.messages)


class Columns(NamedTuple):
    """Each column's texts, and for some columns' numbers the rows in which they are unchanged."""

    texts: list[pyarrow.Array]
    unchanged: dict[int, list[int]]


def parsed(messages: Iterable[bytes]) -> Iterator[Begin | Commit | Relation | Change | Run]:
    """Yield what the messages of whole transactions say, apart from types and origins."""
    run: list[bytes] = []
    head, room = b"", 0
    for data in messages:
        if run:
            if room > 0 and data.startswith(head):
                run.append(data)
                room -= len(data)
                continue
            yield Run(_NUMBER(head, 1)[0], _OPERATIONS[head[:1]], run)
            run = []
        kind = data[:1]
        if kind in _OPERATIONS:
            if kind == b"U" and data[_ROW_AT] != _NEW:
                yield _change(data)
            else:
                run, head, room = [data], data[:_VALUES_AT], _RUN_BYTES - len(data)
        elif kind == b"B":
            commit_lsn, time_us, xid = _BEGIN.unpack_from(data, 1)
            yield Begin(commit_lsn, time_us + EPOCH_US, xid)
        elif kind == b"C":
            yield Commit(_COMMIT.unpack_from(data, 1)[2])
        elif kind == b"R":
            yield _relation(data)
        elif kind == b"T":
            yield from (Change(oid, "truncate") for (oid,) in struct.iter_unpack(">I", data[6:]))


def _change(data: bytes) -> Change:
    old, new, at = None, None, _ROW_AT
    if data[at] != _NEW:
        old, at = _values(data, at + 1)
    if at < len(data):
        new, _ = _values(data, at + 1)
    return Change(_NUMBER(data, 1)[0], _OPERATIONS[data[:1]], old, new)


def _values(data: bytes, at: int) -> tuple[Values, int]:
    values: Values = []
    count, at = _COUNT(data, at)[0], at + 2
    for _ in range(count):
        kind = data[at]
        if kind == _TEXT:
            start = at + 5
            at = start + _NUMBER(data, at + 1)[0]
            values.append(data[start:at].decode(errors="surrogateescape"))
        else:
            values.append(None if kind == _NULL else UNCHANGED)
            at += 1
    return values, at


def _relation(data: bytes) -> Relation:
    # The schema's and the table's names are followed by one byte for the replica identity.
    at = data.index(0, data.index(0, 5) + 1) + 2
    found = Relation(_NUMBER(data, 1)[0], [], [], [], data[at - 1] == _FULL)
    count, at = _COUNT(data, at)[0], at + 2
    for _ in range(count):
        # A name has one byte of flags before it, and its type's id and modifier after it.
        end = data.index(0, at + 1)
        found.columns.append(data[at + 1 : end].decode())
        found.types.append(_TYPE(data, end + 1))
        found.key.append(bool(data[at] & 1))
        at = end + 9
    return found


def packed(values: Values) -> bytes:
    """Return a message with this row, for `by_columns`."""
    parts = [bytes(_ROW_AT + 1), len(values).to_bytes(2)]
    for value in values:
        if isinstance(value, str):
            text = value.encode(errors="surrogateescape")
            parts += b"t", len(text).to_bytes(4), text
        else:
            parts.append(b"u" if value is UNCHANGED else b"n")
    return b"".join(parts)


def by_columns(messages: Sequence[bytes]) -> Columns:
    """Parse the messages of runs, which all have the same columns. The texts are bytes."""
    return (_at_once if len(messages) >= _BY_COLUMNS_FROM else _one_by_one)(messages)


def _one_by_one(messages: Sequence[bytes]) -> Columns:
    found = Columns([], {})
    rows = (_values(data, _ROW_AT + 1)[0] for data in messages)
    for number, values in enumerate(zip(*rows, strict=True)):
        texts = [v.encode(errors="surrogateescape") if isinstance(v, str) else None for v in values]
        found.texts.append(pyarrow.array(texts, pyarrow.binary()))
        if UNCHANGED in values:
            found.unchanged[number] = [row for row, each in enumerate(values) if each is UNCHANGED]
    return found


def _at_once(messages: Sequence[bytes]) -> Columns:
    """Move through all messages together, a column at a time."""
    found, size = Columns([], {}), len(messages)
    # The padding allows reading a length after every kind, even after the last null.
    _, offsets, data = pyarrow.array([*messages, bytes(4)], pyarrow.binary()).buffers()
    octets = pyarrow.Array.from_buffers(pyarrow.uint8(), data.size, [None, data])
    bounds = pyarrow.Array.from_buffers(_OFFSET, size + 1, [None, offsets])
    # Only the last bytes of a length can be other than zero.
    width = (max(map(len, messages)).bit_length() + 7) // 8
    digits = [octets[at:] for at in range(5 - width, 5)]
    numbers = positions(2 * size)
    evens = compute.multiply(numbers[:size], 2)
    halves, odds = compute.shift_right(numbers, 1), compute.bit_wise_and(numbers, 1)
    in_turns = compute.add(halves, compute.multiply(odds, size))
    at = compute.add(bounds[:-1], pyarrow.scalar(_VALUES_AT, _OFFSET))
    for number in range(_COUNT(messages[0], _ROW_AT + 1)[0]):
        kinds, length = octets.take(at), digits[0].take(at).cast(_OFFSET)
        for each in digits[1:]:
            length = compute.add(compute.shift_left(length, _8), each.take(at))
        is_text = compute.equal(kinds, _IS_TEXT)
        starts = compute.add(at, compute.if_else(is_text, _5, _1))
        at = compute.add(starts, compute.if_else(is_text, length, _0))
        # Every other entry of `spans` is a value, and the rest is what lies between two.
        edges = pyarrow.concat_arrays([starts, at]).take(in_turns).buffers()[1]
        spans = pyarrow.Array.from_buffers(pyarrow.binary(), 2 * size - 1, [None, edges, data])
        found.texts.append(spans.take(compute.if_else(is_text, evens, None)))
        if rows := compute.indices_nonzero(compute.equal(kinds, _IS_UNCHANGED)).to_pylist():
            found.unchanged[number] = rows
    if not at.equals(bounds[1:]):
        raise ValueError("the changes of a table differ in their number of columns")
    return found
