"""Steps through Avro's binary encoding in many records at once, with one cursor in each.

The native readers of Avro files take joined records, and cannot be trusted with a damaged one:
Polars panics, cuts a large int and takes any index of a union, and polars-avro never returns from a
byte too many. Here, each step is one operation of NumPy on all cursors, and none leaves its record.

This also runs in Spark's tasks, which may lack NumPy, so it is imported where it is used.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, TypeAlias

import pyarrow

from ..registry.avro_schemas import AvroSchema
from .avro_logical import has_foreign_reader

# A NumPy array with one element for each cursor.
Vector: TypeAlias = Any
# A step takes as long as decoding about this many values one by one.
_CURSORS_MIN = 32
# What is read at once may reach this far beyond the last record.
_PADDING = bytes(16)
_WIDTHS = {"null": 0, "float": 4, "double": 8}


class Unproved(Exception):
    """Values of this part of the schema are left to the decoder of single records."""


@dataclass(slots=True)
class Cursors:
    """Positions in records of one schema, in ascending order.

    Attributes:
        data: The bytes of all records.
        is_left: For each record, whether it is left to the decoder of single records. What is read
            from such a record has no meaning.
        rows: The record of each cursor. Several cursors are in one if they read an array's items.
        at: Where each cursor is in `data`. It never passes `end`, where its record ends.
    """

    schema: AvroSchema
    data: Vector
    is_left: Vector
    rows: Vector
    at: Vector
    end: Vector

    @classmethod
    def at_start(cls, schema: AvroSchema, records: pyarrow.Array) -> Cursors:
        """Return a cursor at the start of each record. None of them may be null."""
        import numpy

        records = records.cast(pyarrow.large_binary())
        _, offsets, content = records.buffers()
        count = len(records)
        bounds = numpy.frombuffer(offsets, "int64")[records.offset :][: count + 1]
        data = numpy.frombuffer(b"".join((content[bounds[0] : bounds[-1]], _PADDING)), "uint8")
        at, end = bounds[:-1] - bounds[0], bounds[1:] - bounds[0]
        return cls(schema, data, numpy.zeros(count, bool), numpy.arange(count), at, end)

    def __len__(self) -> int:
        return len(self.at)

    def only(self, which: Vector, at: Vector | None = None) -> Cursors:
        """Return copies of the cursors with these indexes, optionally at other positions."""
        at = self.at[which] if at is None else at
        return Cursors(self.schema, self.data, self.is_left, self.rows[which], at, self.end[which])

    def leave(self, which: Vector) -> None:
        """Leave the records of these cursors to the decoder of single records."""
        self.is_left[self.rows[which]] = True

    def are_good(self) -> Vector:
        """Tell for each cursor whether its record is still read here."""
        return ~self.is_left[self.rows]

    def advance(self, count: Vector | int) -> Vector:
        """Pass this many bytes, and return where they start."""
        start, self.at = self.at, self.at + count
        if (is_beyond := self.at > self.end).any():
            self.leave(is_beyond)
            self.at[is_beyond] = self.end[is_beyond]
        return start

    def longs(self) -> Vector:
        """Read an int or a long, which have seven bits in each byte and the sign in the lowest."""
        byte = self.data.take(self.at)
        bits, last = (byte & 127).astype("int64"), self.at
        for shift in range(7, 64, 7):
            if not (has_more := byte > 127).any():
                break
            last = last + has_more
            byte = self.data.take(last) * has_more
            bits |= (byte & 127).astype("int64") << shift
        else:
            self.leave(byte > 1)  # It has more than 64 bits.
        self.advance(last - self.at + 1)
        return (bits.view("uint64") >> 1).view("int64") ^ -(bits & 1)

    def below(self, limit: Vector | int) -> Vector:
        """Read a length or an index, which must be less than `limit`."""
        found = self.longs()
        if (is_outside := (found < 0) | (found >= limit)).any():
            self.leave(is_outside)
            found[is_outside] = 0
        return found

    def numbers(self, form: str, at: Vector) -> Vector:
        """Return the numbers of this type of NumPy that start at these positions."""
        import numpy

        return numpy.ndarray(len(self.data) - 7, form, self.data, strides=(1,))[at]

    def booleans(self) -> Vector:
        """Read a boolean."""
        byte = self.data.take(self.advance(1))
        self.leave(byte > 1)
        return byte == 1

    def sized(self, avro: Any) -> Vector:
        """Pass a string, bytes or a fixed, and return where its content starts."""
        if avro["type"] != "fixed":
            return self.advance(self.below(len(self.data)))
        if type(avro["size"]) is not int or not 0 <= avro["size"] < 2**31:
            raise Unproved
        return self.advance(avro["size"])

    def since(self, start: Vector) -> pyarrow.Array:
        """Return the bytes between `start` and each cursor."""
        import numpy

        # Every second element of this array is the gap between two of those that are wanted.
        bounds = numpy.zeros(2 * len(self) + 1, "int64")
        bounds[1::2], bounds[2::2] = start, self.at
        buffers = [None, pyarrow.py_buffer(bounds), pyarrow.py_buffer(self.data)]
        both = pyarrow.Array.from_buffers(pyarrow.large_binary(), 2 * len(self), buffers)
        return both.take(numpy.arange(1, len(both), 2)).cast(pyarrow.binary())

    def branches(self, union: list[Any]) -> Iterator[tuple[Any, Vector, Cursors]]:
        """Yield each branch that occurs, with the indexes and cursors that must then pass it."""
        chosen = self.below(len(union))
        are_good = self.are_good()
        for number, member in enumerate(union):
            if len(which := ((chosen == number) & are_good).nonzero()[0]):
                yield member, which, (inner := self.only(which))
                self.at[which] = inner.at

    def items(self, avro: Any, within: tuple[str, ...]) -> tuple[Vector, Vector]:
        """Pass an array or a map. Return the index of the cursor and the start of each item."""
        import numpy

        parts = [avro["items"]] if avro["type"] == "array" else ["string", avro["values"]]
        which, due = numpy.arange(len(self)), numpy.zeros(len(self), "int64")
        owners, starts = [which[:0]], [which[:0]]
        self.at = self.at.copy()
        while True:
            ended = which[due[which] == 0]
            inner = self.only(ended)
            due[ended], self.at[ended] = inner._block_counts(), inner.at
            which = which[(due[which] > 0) & ~self.is_left[self.rows[which]]]
            # The last few long arrays are quicker one by one.
            if len(which) <= min(len(owners) // 8, _CURSORS_MIN):
                self.leave(which)
                return numpy.concatenate(owners), numpy.concatenate(starts)
            owners.append(which)
            starts.append(self.at[which])
            inner = self.only(which)
            try:
                for part in parts:
                    inner.skip(part, within)
            except Unproved:
                self.leave(which)
            self.at[which] = inner.at
            due[which] -= 1

    def _block_counts(self) -> Vector:
        """Read how many items follow. After a negative count comes their size in bytes."""
        counts = self.longs()
        if len(which := (counts < 0).nonzero()[0]):
            inner = self.only(which)
            inner.longs()
            self.at[which], counts = inner.at, abs(counts)
        self.leave((counts < 0) | (counts > self.end - self.at))
        return counts

    def definition(self, avro: Any, within: tuple[str, ...]) -> Any:
        """Return a type as a dict or list. `within` has the names of the records around it."""
        avro = self.schema.definition(avro)
        if isinstance(avro, dict) and (avro.get("name") in within or has_foreign_reader(avro)):
            raise Unproved
        return avro

    def skip(self, avro: Any, within: tuple[str, ...]) -> None:
        """Pass a value, and leave each record in which fastavro might not."""
        avro = self.definition(avro, within)
        if isinstance(avro, list):
            for member, which, inner in self.branches(avro):
                try:
                    inner.skip(member, within)
                except Unproved:
                    self.leave(which)
        elif (base := avro["type"]) == "record":
            for field in avro["fields"]:
                self.skip(field["type"], (*within, avro["name"]))
        elif base in ("array", "map"):
            self.items(avro, within)
        else:
            self._skip_scalar(avro)

    def _skip_scalar(self, avro: Any) -> None:
        if (base := avro["type"]) in ("string", "bytes", "fixed"):
            self.sized(avro)
        elif base in ("int", "long"):
            self.longs()
        elif base == "enum":
            self.below(len(avro["symbols"]))
        elif base == "boolean":
            self.booleans()
        elif base in _WIDTHS:
            self.advance(_WIDTHS[base])
        else:
            raise Unproved
