"""Rewrites the change log's messages, so that every table looks like an ordinary one.

A partition's changes get the id and the order of columns of its table. A table without a key gets
a delete and an insert for each update, and none of the transactions that its copy has seen.
"""

from __future__ import annotations

import struct
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from connectors.table.changes.position.coverage import seen_by
from connectors.table.changes.position.state import Followed

_BEGIN = struct.Struct(">QqI")
_COUNT, _NUMBER = struct.Struct(">H"), struct.Struct(">I")
_CHANGES = (b"I", b"U", b"D")
_TEXT, _UNCHANGED = ord("t"), b"u"
_WHOLE_OLD_ROW = b"O"


@dataclass(slots=True)
class _Route:
    """The way from a table or partition to one frame.

    Attributes:
        relation: The message about its columns, as the frame's table would have it.
        places: Where the table's columns are among its own, unless they have the same order.
        is_lost: That order was in doubt once, so its later changes may lack earlier ones.
    """

    name: str
    table: Followed
    oid: bytes
    is_reordered: bool
    is_in_snapshot: bool
    relation: bytes = b""
    places: Sequence[int] | None = None
    is_lost: bool = False


class Reshaping:
    """One reading of the change log, from `lsn` on.

    Attributes:
        outdated: Why a table must be copied again, by its name.
    """

    def __init__(self, tables: Mapping[str, Followed], lsn: int) -> None:
        self.outdated: dict[str, str] = {}
        self._lsn = lsn
        self._routes: dict[bytes, list[_Route]] = defaultdict(list)
        # The ordinary tables, each of which may also be a partition of another.
        self._plain: set[bytes] = set()
        # The message about each frame's columns that was passed on last.
        self._described: dict[str, bytes] = {}
        self._commit_lsn = self._xid = 0
        for name, table in tables.items():
            self._add(name, table)

    def _add(self, name: str, table: Followed) -> None:
        definition, shape = table.definition, table.shape
        if definition is None or not table.takes_changes:
            return
        oid = _NUMBER.pack(definition.oid)
        if shape.partitions is None and definition.key:
            self._plain.add(oid)
        elif shape.partitions is None:
            self._routes[oid].append(_Route(name, table, oid, False, True))
        else:
            copied = shape.copied
            for each in shape.joined:
                facts = shape.partitions[each].is_reordered, each in copied
                self._routes[_NUMBER.pack(each)].append(_Route(name, table, oid, *facts))

    def messages(self, given: Iterable[bytes]) -> Iterable[bytes]:
        """Return the messages, which are rewritten only as they are taken."""
        return self._rewritten(given) if self._routes else given

    def _rewritten(self, given: Iterable[bytes]) -> Iterator[bytes]:
        for data in given:
            kind, oid = data[:1], data[1:5]
            if kind == b"B":
                self._commit_lsn, _, self._xid = _BEGIN.unpack_from(data, 1)
            if kind == b"T":
                yield self._truncation(data)
            elif oid not in self._routes or not (kind == b"R" or kind in _CHANGES):
                yield data
            else:
                if oid in self._plain:
                    yield data
                for route in self._routes[oid]:
                    if kind == b"R":
                        _describe(route, data)
                    elif self._takes(route):
                        yield from self._change(route, data)

    def _takes(self, route: _Route) -> bool:
        """Tell whether this transaction's changes are news to the frame."""
        table = route.table
        assert table.definition is not None
        if self._commit_lsn < self._lsn:
            return False
        if table.definition.key:
            return True
        snapshot = table.shape.snapshot
        if snapshot is None or self._commit_lsn >= snapshot.end_lsn or not route.is_in_snapshot:
            return True
        return not seen_by(snapshot.text)(self._xid)

    def _change(self, route: _Route, data: bytes) -> Iterator[bytes]:
        assert route.table.definition is not None
        kind, has_key = data[:1], bool(route.table.definition.key)
        if not (has_key or kind == b"I" or data[5:6] == _WHOLE_OLD_ROW):
            self.outdated[route.name] = "it had changes while its replica identity was not FULL"
            return
        if route.is_lost:
            self.outdated[route.name] = "the columns of a partition's changes cannot be placed"
            return
        if self._described.get(route.name) != route.relation:
            self._described[route.name] = route.relation
            yield route.relation
        if route.places is None and (has_key or kind != b"U"):
            yield kind + route.oid + data[5:]
            return
        rows = [(mark, _in_order(values, route.places)) for mark, values in _rows(data)]
        if has_key or kind != b"U":
            yield kind + route.oid + b"".join(_row(*each) for each in rows)
            return
        (_, old), (_, new) = rows
        new = [was if now == _UNCHANGED else now for was, now in zip(old, new, strict=True)]
        yield b"D" + route.oid + _row(_WHOLE_OLD_ROW, old)
        yield b"I" + route.oid + _row(b"N", new)

    def _truncation(self, data: bytes) -> bytes:
        """Only if all partitions are truncated can a sink know which rows are gone."""
        oids = [data[at : at + 4] for at in range(6, len(data), 4)]
        kept = [oid for oid in oids if oid in self._plain]
        routes = defaultdict(list)
        for route in (route for oid in oids for route in self._routes.get(oid, ())):
            routes[route.name].append(route)
        for name, found in routes.items():
            taken = list(filter(self._takes, found))
            if len(taken) >= max(1, len(found[0].table.shape.joined)):
                kept.append(found[0].oid)
            elif taken:
                self.outdated[name] = "a partition was truncated"
        return b"T" + _NUMBER.pack(len(kept)) + data[5:6] + b"".join(kept)


def _describe(route: _Route, data: bytes) -> None:
    """Take a message about the columns: two names, one byte, a count, and then each column."""
    start = data.index(0, data.index(0, 5) + 1) + 2
    at, names, columns = start + 2, [], []
    while at < len(data):
        end = data.index(0, at + 1)
        names.append(data[at + 1 : end].decode())
        columns.append(data[at : end + 9])
        at = end + 9
    if route.is_reordered:
        numbers = [_numbers_of(name, route.table) for name in names]
        route.is_lost |= any(len(each) != 1 for each in numbers)
        route.places = sorted(range(len(names)), key=lambda at: sorted(numbers[at]))
    # Without the names, all partitions have the same message.
    head = b"R" + route.oid + b"\0\0" + data[start - 1 : start + 2]
    route.relation = head + b"".join(_in_order(columns, route.places))


def _numbers_of(name: str, table: Followed) -> set[int]:
    """Return those that the name has had, before or after the migrations of a backlog."""
    oldest = table.backlog.oldest if table.backlog else None
    definitions = [each for each in (table.definition, oldest) if each is not None]
    return {each.number for known in definitions for each in known.columns if each.name == name}


def _rows(data: bytes) -> Iterator[tuple[bytes, list[bytes]]]:
    """Yield the old row, the new row or both, each with its mark and its undecoded values."""
    at = 5
    while at < len(data):
        mark, (count,), values = data[at : at + 1], _COUNT.unpack_from(data, at + 1), []
        at += 3
        for _ in range(count):
            end = at + (5 + _NUMBER.unpack_from(data, at + 1)[0] if data[at] == _TEXT else 1)
            values.append(data[at:end])
            at = end
        yield mark, values


def _row(mark: bytes, values: Sequence[bytes]) -> bytes:
    return mark + _COUNT.pack(len(values)) + b"".join(values)


def _in_order(values: list[bytes], places: Sequence[int] | None) -> list[bytes]:
    return values if places is None else [values[at] for at in places]
