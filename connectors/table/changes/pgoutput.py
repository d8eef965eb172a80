"""Parses the messages of PostgreSQL's plugin pgoutput, in version 1 of its protocol."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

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


def parsed(messages: Iterable[bytes]) -> Iterator[Begin | Commit | Relation | Change]:
    """Yield what the messages say. Those about types and origins are left out."""
    for data in messages:
        kind = data[:1]
        if operation := _OPERATIONS.get(kind):
            old, new, at = None, None, 5
            if data[at] != _NEW:
                old, at = _values(data, at + 1)
            if at < len(data):
                new, _ = _values(data, at + 1)
            yield Change(_NUMBER(data, 1)[0], operation, old, new)
        elif kind == b"B":
            commit_lsn, time_us, xid = _BEGIN.unpack_from(data, 1)
            yield Begin(commit_lsn, time_us + EPOCH_US, xid)
        elif kind == b"C":
            yield Commit(_COMMIT.unpack_from(data, 1)[2])
        elif kind == b"R":
            yield _relation(data)
        elif kind == b"T":
            yield from (Change(oid, "truncate") for (oid,) in struct.iter_unpack(">I", data[6:]))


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
