"""The parser against messages that are built here, as PostgreSQL's manual describes them."""

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from connectors.table.changes.pgoutput import UNCHANGED, Change, Relation, parsed

OIDS = st.integers(0, 2**32 - 1)
NAMES = st.text(st.characters(codec="utf-8", exclude_characters="\0"))
ROWS = st.lists(st.none() | st.just(UNCHANGED) | st.text(st.characters(codec="utf-8")), max_size=9)


def packed(kind, row):
    def value(each):
        if isinstance(each, str):
            return b"t" + struct.pack(">I", len(each.encode())) + each.encode()
        return b"n" if each is None else b"u"

    return b"" if row is None else kind + struct.pack(">H", len(row)) + b"".join(map(value, row))


@pytest.mark.slow
@given(OIDS, st.sampled_from([b"K", b"O"]), ROWS, ROWS)
def test_changes(oid, kind, old, new):
    changes = [
        Change(oid, "insert", None, new),
        Change(oid, "update", None, new),
        Change(oid, "update", old, new),
        Change(oid, "delete", old, None),
    ]
    messages = [
        each.operation[0].upper().encode()
        + struct.pack(">I", oid)
        + packed(kind, each.old)
        + packed(b"N", each.new)
        for each in changes
    ]
    assert list(parsed(messages)) == changes


@given(OIDS, NAMES, NAMES, st.lists(st.tuples(st.booleans(), NAMES, OIDS), max_size=9))
def test_relations(oid, schema, table, columns):
    data = b"R" + struct.pack(">I", oid) + f"{schema}\0{table}\0d".encode()
    data += struct.pack(">H", len(columns))
    for is_key, name, kind in columns:
        data += bytes([is_key]) + f"{name}\0".encode() + struct.pack(">Ii", kind, -1)
    key, names, kinds = ([each[at] for each in columns] for at in range(3))
    assert list(parsed([data])) == [Relation(oid, names, [(k, -1) for k in kinds], key, False)]
