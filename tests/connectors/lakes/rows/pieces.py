"""Pieces that hold their rows, and a way to compare rows that shares nothing with the kit's."""

from collections import Counter

import pyarrow

from connectors.lakes.table import Piece


def piece(*signed, size_bytes=100, error=None):
    """Return a piece with these pairs of a sign and a table. It is pickled with its code."""

    class Held(Piece):
        path = "part-0.parquet"
        row_count = None

        def read(self, columns):
            if error is not None:
                raise error
            return ((sign, rows.select(columns.names)) for sign, rows in signed)

    Held.size_bytes = size_bytes
    return Held()


def rewrite(before, after, schema=None, **options):
    """Return the pieces that replace one list of rows with another."""
    schema = schema or pyarrow.Table.from_pylist(before + after).schema
    tables = (pyarrow.Table.from_pylist(rows, schema) for rows in (before, after))
    return [piece(signed, **options) for signed in zip((-1, 1), tables, strict=True)]


def text(value):
    """Python prints every NaN alike, and -0.0 with its sign. A map is a list of tuples."""
    if isinstance(value, dict):
        return repr({name: text(inner) for name, inner in value.items()})
    if isinstance(value, list | tuple):
        is_map = value and isinstance(value[0], tuple)
        return repr((sorted if is_map else list)(map(text, value)))
    return repr(value)


def counted(*tables):
    return Counter(text(row) for table in tables for row in table.to_pylist())
