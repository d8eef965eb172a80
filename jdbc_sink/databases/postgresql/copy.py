"""Sends Arrow rows to PostgreSQL by COPY, with psycopg 3 or psycopg2.

This also runs in Spark's tasks. pgpq sends bytes as they are, so the types that it lacks are
encoded here and passed as bytes.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Any

import pyarrow
import pyarrow.compute as compute
import pyarrow.csv as csv
import pyarrow.types as arrow

from jdbc_sink.casts.values import json_scalars, json_values, to_json
from windowed_base.clients.sql.databases.postgresql.types import is_json
from windowed_base.rows.conversion import is_bytes, is_text
from windowed_base.rows.special import DAY_US, infinity, signs_of, units, without_infinities

# About what a socket buffers, so the server stores one piece while the next is encoded.
_ROWS_PER_PIECE = 8192
_JSONB_VERSION = b"\x01"
_DATE_OID = 1082
_TIMESTAMP_OID = 1114
_TIMESTAMPTZ_OID = 1184
# Columns that have no type yet are varchar.
_VARCHAR_OID = 1043
_YEAR_2000_US = 946_684_800 * 10**6
_NULL = struct.pack("!i", -1)


def load_rows(
    driver: Any, table: str, schema: pyarrow.Schema, batches: Iterable[pyarrow.RecordBatch]
) -> int:
    """Copy the rows into the quoted table, without committing, and return how many it took.

    The table must have the types of `column_types(schema)`, since binary COPY converts nothing.
    """
    return _copy(driver, table, schema, "binary", _encoded(batches))


def load_texts(
    driver: Any, table: str, schema: pyarrow.Schema, batches: Iterable[pyarrow.RecordBatch]
) -> int:
    """Like `load_rows`, but the server parses each value. All types must pass `has_text`."""
    return _copy(driver, table, schema, "csv", map(_as_csv, batches))


def _copy(
    driver: Any, table: str, schema: pyarrow.Schema, form: str, pieces: Iterator[bytes]
) -> int:
    names = ", ".join('"' + name.replace('"', '""') + '"' for name in schema.names)
    statement = f"COPY {table} ({names}) FROM STDIN (FORMAT {form})"
    with driver.cursor() as cursor:
        if hasattr(cursor, "copy_expert"):
            _Psycopg2File(pieces).copy(cursor, statement)
        else:
            with cursor.copy(statement) as copy:
                for piece in pieces:
                    _drain(driver)
                    copy.write(piece)
        return int(cursor.rowcount)


def _drain(driver: Any) -> None:
    """Wait until all is sent. libpq would buffer whatever the server cannot take yet."""
    from psycopg import generators

    driver.wait(generators.send(driver.pgconn))


class _Psycopg2File:
    """The file that psycopg2 reads the rows from."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._error: BaseException | None = None

    def read(self, size: int) -> bytes:
        """Return the next piece, whatever its size."""
        try:
            return next(self._pieces, b"")
        except BaseException as error:
            self._error = error
            raise

    def copy(self, cursor: Any, statement: str) -> None:
        """Run COPY. psycopg2 would report any error of `read`, even Ctrl-C, as the server's."""
        try:
            cursor.copy_expert(statement, self)
        finally:
            if self._error is not None:
                raise self._error


# ----------------------------------------------------------------------------
# CSV


def has_text(kind: pyarrow.DataType) -> bool:
    """Return whether the server reads Arrow's text for this type as the same value."""
    if arrow.is_list(kind):
        item = kind.value_type
        return bool(arrow.is_string(item) or arrow.is_integer(item) or arrow.is_decimal(item))
    numbers = arrow.is_integer, arrow.is_float32, arrow.is_float64, arrow.is_decimal
    others = arrow.is_boolean, arrow.is_string, arrow.is_large_string
    return any(test(kind) for test in (*numbers, *others, arrow.is_date32, arrow.is_timestamp))


def _as_csv(batch: pyarrow.RecordBatch) -> bytes:
    """Arrow quotes every text, so only NULL is an empty field."""
    texts = pyarrow.record_batch([*map(_for_csv, batch.columns)], names=batch.schema.names)
    buffer = pyarrow.BufferOutputStream()
    csv.write_csv(texts, buffer, csv.WriteOptions(include_header=False))
    return bytes(buffer.getvalue())


def _for_csv(array: pyarrow.Array) -> pyarrow.Array:
    kind = array.type
    text = pyarrow.string()
    if arrow.is_timestamp(kind) and kind.tz is not None:
        # Printing a zone is much slower.
        local = array.view(pyarrow.timestamp(kind.unit)).cast(text)
        return compute.binary_join_element_wise(local, "+00", "")
    if not arrow.is_list(kind):
        return array
    items = compute.replace_substring_regex(array.flatten().cast(text), r'["\\]', r"\\\0")
    items = compute.binary_join_element_wise('"', items, '"', "").fill_null("NULL")
    return compute.binary_join_element_wise(
        "{", compute.binary_join(_like(array, items), ","), "}", ""
    )


def _like(lists: pyarrow.Array, items: pyarrow.Array) -> pyarrow.Array:
    """Return lists of the same lengths with other items."""
    lengths = compute.list_value_length(lists).cast(pyarrow.int64()).fill_null(0)
    offsets = pyarrow.concat_arrays([pyarrow.array([0]), compute.cumulative_sum(lengths)])
    return pyarrow.LargeListArray.from_arrays(offsets, items, mask=lists.is_null())


# ----------------------------------------------------------------------------
# The binary format


def _encoded(batches: Iterable[pyarrow.RecordBatch]) -> Iterator[bytes]:
    from pgpq import ArrowToPostgresBinaryEncoder

    yield b"PGCOPY\n\xff\r\n\0" + bytes(8)
    for batch in batches:
        for start in range(0, batch.num_rows, _ROWS_PER_PIECE):
            columns = batch.slice(start, _ROWS_PER_PIECE).columns
            piece = pyarrow.record_batch([*map(_for_pgpq, columns)], names=batch.schema.names)
            # An encoder holds rows back until it is finished, so each piece has its own.
            encoder = ArrowToPostgresBinaryEncoder(piece.schema)
            encoder.write_header()
            yield (encoder.write_batch(piece) + encoder.finish())[:-2]
    yield struct.pack("!h", -1)


def _for_pgpq(array: pyarrow.Array) -> pyarrow.Array:
    kind = array.type
    if arrow.is_dictionary(kind):
        return _for_pgpq(array.dictionary_decode())
    if is_json(kind):
        values = json_values(array, _json_scalars)
        encoded = [None if v is None else _JSONB_VERSION + to_json(v).encode() for v in values]
        return pyarrow.array(encoded, pyarrow.large_binary())
    if arrow.is_nested(kind):
        return _arrays(array)
    if without_infinities(array) is not array:
        return _counted(array)
    if arrow.is_null(kind) or is_bytes(kind):
        return array.cast(pyarrow.large_binary())
    if is_text(kind) and not arrow.is_string(kind):
        return array.cast(pyarrow.large_string())
    return array.cast(pyarrow.time64("us")) if arrow.is_time(kind) else array


def _json_scalars(array: pyarrow.Array) -> list[Any]:
    return json_scalars(array.cast(pyarrow.string()) if arrow.is_time(array.type) else array)


def _counted(times: pyarrow.Array) -> pyarrow.Array:
    """Return the days or microseconds since 2000. The ends of their range are the infinities."""
    finite = units(without_infinities(times))
    start = _YEAR_2000_US // (DAY_US if arrow.is_date(times.type) else 1)
    most = infinity(times.type)
    ends = pyarrow.array([-most - 1, None, most], finite.type).take(compute.add(signs_of(times), 1))
    return compute.coalesce(ends, compute.subtract(finite, pyarrow.scalar(start, finite.type)))


def _arrays(lists: pyarrow.Array) -> pyarrow.Array:
    items = lists.flatten()
    if arrow.is_dictionary(items.type):
        items = items.dictionary_decode()
    kind = items.type
    oid = None
    if arrow.is_null(kind):
        oid = _VARCHAR_OID
    elif arrow.is_timestamp(kind) and kind.tz is not None:
        # pgpq labels these items as timestamps without a zone, which the server rejects.
        oid = _TIMESTAMPTZ_OID
        items = items.cast(pyarrow.timestamp("us", "UTC"))
    elif without_infinities(items) is not items:
        oid = _DATE_OID if arrow.is_date(kind) else _TIMESTAMP_OID
    if oid is None:
        return _like(lists, _for_pgpq(items))
    lists = _like(lists, items if arrow.is_null(kind) else _counted(items))
    encoded = [None if each is None else _array(oid, each) for each in lists.to_pylist()]
    return pyarrow.array(encoded, pyarrow.large_binary())


def _array(oid: int, numbers: list[int | None]) -> bytes:
    # Dimensions, whether there are NULLs, the items' type, their number, the first index.
    head = struct.pack("!5i", 1, None in numbers, oid, len(numbers), 1)
    form, size = ("!ii", 4) if oid == _DATE_OID else ("!iq", 8)
    return head + b"".join(_NULL if n is None else struct.pack(form, size, n) for n in numbers)
