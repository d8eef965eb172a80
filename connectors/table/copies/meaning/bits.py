"""Makes a boolean of BIT(1), and a number of MySQL's wider BITs, as MySQL itself does."""

from __future__ import annotations

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from .base import Column, Meaning


class Flag(Meaning):
    """A single bit, which PostgreSQL prints as a digit and MySQL sends as a byte."""

    goes_by_values = False

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept integers too, since MySQL's BOOLEAN is one."""
        return bool(arrow.is_boolean(stored) or arrow.is_integer(stored))

    def choose(self, column: Column) -> pyarrow.Field:
        """Give a column of integers 0 and 1."""
        is_integer = column.stored is not None and arrow.is_integer(column.stored)
        return column.field.with_type(pyarrow.int8() if is_integer else pyarrow.bool_())

    def convert(self, values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Take both forms, because MariaDB sends the digit for an expression such as max(flag)."""
        raw = values.cast(pyarrow.binary())
        return compute.or_(compute.equal(raw, b"\1"), compute.equal(raw, b"1")).cast(kind)


class BitField(Meaning):
    """An unsigned number of up to 64 bits, which is sent with its highest byte first."""

    goes_by_values = False

    def is_family(self, stored: pyarrow.DataType) -> bool:
        """Accept the exact numbers."""
        return bool(arrow.is_integer(stored) or arrow.is_decimal(stored))

    def choose(self, column: Column) -> pyarrow.Field:
        """Give 64 bits the type of a BIGINT UNSIGNED."""
        is_full = column.declared.type == "bit(64)"
        return column.field.with_type(pyarrow.decimal128(20, 0) if is_full else pyarrow.int64())

    def convert(self, values: pyarrow.Array, kind: pyarrow.DataType) -> pyarrow.Array:
        """Make eight bytes in Arrow's order, and read them as one number."""
        padded = compute.binary_join_element_wise(compute.binary_reverse(values), bytes(8), b"")
        eight = compute.binary_slice(padded, 0, 8).fill_null(bytes(8)).cast(pyarrow.binary(8))
        return compute.if_else(values.is_valid(), eight.view(pyarrow.uint64()), None).cast(kind)
