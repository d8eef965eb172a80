"""Finds the wider types that a window's ranges need in an inferred schema."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from dataclasses import field as dataclass_field
from itertools import islice

import pyarrow
from pyarrow import types

from connectors.decoding.inference import may_widen, name_key, wider_declared
from connectors.decoding.reasons import Flaw, Reason
from connectors.decoding.text.converter import DECIMAL, merge_types
from connectors.decoding.text.numbers import with_scale
from connectors.files.filesystems.file_readers import Read
from connectors.files.formats._binary import BinaryFormat
from connectors.files.formats._rows import with_folder_columns
from connectors.files.formats._typed import Bad, FileFault, TypedFormat
from connectors.files.planning.index import FileRange
from connectors.files.reading.inference import settled_type
from connectors.files.reading.samples import range_with_header
from connectors.files.reading.scans import AnyRange, Question, Scanner

# Of the values of bad records, only a fraction, a long number or a time can widen a type.
_MAY_WIDEN = re.compile(r"\d[.,:eE][-+]?\d|\d{19}|NaN|Inf")
# Beyond bigint, but within an inferred decimal.
_LONG_INTEGER = re.compile(r"[-+]?[1-9]\d{18,28}")
_RECORDS_TRIED = 100
# One change is often followed by another, so after it, tasks try few ranges and then ever more.
RANGES_AFTER_CHANGE = 64
_GROWTH = 8

# The schema, the untyped columns and the new ones.
_State = tuple[pyarrow.Schema, set[str], set[str]]


@dataclass
class Widening:
    """Widens the columns in `format.guesses`. The result depends only on the attributes and ranges.

    Attributes:
        format: The format with the logged schema, which `run` replaces.
        untyped: The columns that have had no value. They take the type of their first ones.
        sampled: As `Inferred.cut`. The rest of these files counts as sample too.
    """

    format: TypedFormat
    untyped: set[str]
    sampled: Collection[str]
    # The columns that get their first values in these ranges.
    _new: set[str] = dataclass_field(default_factory=set)

    def run(self, scanner: Scanner, pieces: Sequence[FileRange]) -> pyarrow.Schema:
        """Return the schema that holds these ranges, as far as a wider type can.

        Tasks try many ranges at once. What a range needs depends on the changes before it, so the
        answers count only up to the first change, and the later ranges are tried again.
        """
        questions = [Question(piece, (self._is_in_sample(piece),)) for piece in pieces]
        done = 0
        count = len(questions)
        while done < len(questions):
            answers = scanner.ask(self._try_range, questions[done : done + count])
            count *= _GROWTH
            for changed in answers:
                done += 1
                if changed:
                    schema, self.untyped, self._new = changed
                    self.format = self.format.replace(schema=schema)
                    count = RANGES_AFTER_CHANGE
                    break
        return self.format.schema

    def _is_in_sample(self, piece: FileRange) -> bool:
        files = (each.rpartition("@") for each in self.sampled)
        return any(file == str(piece.file) and piece.start < int(size) for file, _, size in files)

    def _state(self) -> _State:
        return self.format.schema, self.untyped, self._new

    def _copy(self) -> Widening:
        return replace(self, untyped=set(self.untyped), _new=set(self._new))

    def _try_range(self, read: Read, piece: AnyRange, in_sample: bool) -> _State | tuple[()]:
        """Return the state after this range, or () if it changes nothing."""
        trial = self._copy()
        trial._widen_for(read, piece, in_sample)
        return () if trial._state() == self._state() else trial._state()

    def _declares_nothing_wider(self, read: Read, piece: AnyRange, in_sample: bool) -> bool:
        """Tell by a file's footer or header that its rows need not be read."""
        if not isinstance(self.format, BinaryFormat):
            return False
        trial = self._copy()
        with suppress(FileFault):
            trial._merge(self.format.infer(read, piece.end), any_type=in_sample)
        return trial._state() == self._state()

    def _widen_for(self, read: Read, piece: AnyRange, in_sample: bool) -> None:
        self._merge(
            with_folder_columns(self.format, pyarrow.schema([]), piece.path), any_type=False
        )
        if self._declares_nothing_wider(read, piece, in_sample):
            return
        if self._misfits(read, piece, most=0) is None:
            return
        file_format = self.format.with_encoding(piece.encoding)
        with suppress(FileFault):
            whole = range_with_header(file_format, read, piece.start, piece.end)
            self._merge(file_format.infer(*whole), any_type=in_sample)
        # One word in a column hides its fractions from the inference of the whole range.
        while self.format.is_text and (bad := self._misfits(read, piece, _RECORDS_TRIED)):
            if not [
                found
                for found in self._alone(file_format, read, piece, bad)
                if self._merge(found, any_type=False)
            ]:
                return

    def _misfits(self, read: Read, piece: AnyRange, most: int) -> list[Bad] | None:
        """Return None if the range fits, or else some records that a wider type may help."""
        names = frozenset(self.format.schema.names)
        reader = self.format.replace(evolve="any", optional=names).with_encoding(piece.encoding)
        found: list[Bad] = []
        fits = True
        try:
            for decoded in reader.records(read, piece.start, piece.end):
                rows = decoded.rows
                fits &= not decoded.bad and all(
                    rows[n].null_count == len(rows) for n in self.untyped
                )
                hopeful = (bad for bad in decoded.bad if _may_widen(Reason.of(bad.reason)))
                found += islice(hopeful, most - len(found))
                if not fits and len(found) == most:
                    break
        except FileFault:
            return found
        return None if fits else found

    def _alone(
        self, file_format: TypedFormat, read: Read, piece: AnyRange, bad: Sequence[Bad]
    ) -> Iterator[pyarrow.Schema]:
        head_read, head_end = range_with_header(file_format, read, piece.end, piece.end)
        head = head_read(head_end, 0)
        for record in bad:
            reason = record.reason
            if reason.kind is Flaw.INTEGER_RANGE and _LONG_INTEGER.fullmatch(reason.value):
                # Alone, it would be taken for an id.
                kind = with_scale(0) if self.format.keeps_scale else DECIMAL
                yield pyarrow.schema({reason.column: kind})
            data = head + f"{record.text}\n".encode(piece.encoding or "utf-8", "replace")
            with suppress(FileFault):
                yield file_format.infer(_reader_of(data), len(data))

    def _merge(self, found: pyarrow.Schema, *, any_type: bool) -> bool:
        """Widen the schema to hold these columns. Return whether it changed."""
        before, by_key = self.format.schema, {name_key(field.name): field.type for field in found}
        fields = []
        for field in before:
            kind, other = field.type, by_key.get(name_key(field.name), pyarrow.null())
            if field.name in self.format.guesses and not types.is_null(other):
                if field.name in self.untyped:
                    kind = settled_type(other)
                    self.untyped.remove(field.name)
                    self._new.add(field.name)
                kind = self._wider(kind, other, any_type or field.name in self._new)
            fields.append(field if kind == field.type else pyarrow.field(field.name, kind))
        self.format = self.format.replace(schema=pyarrow.schema(fields))
        return bool(self.format.schema != before)

    def _wider(
        self, known: pyarrow.DataType, found: pyarrow.DataType, any_type: bool
    ) -> pyarrow.DataType:
        if types.is_struct(known) and types.is_struct(found):
            others = {name_key(field.name): field.type for field in found}
            return pyarrow.struct(
                field.with_type(
                    self._wider(field.type, others.get(name_key(field.name), field.type), any_type)
                )
                for field in known
            )
        if types.is_list(known) and types.is_list(found):
            return pyarrow.list_(self._wider(known.value_type, found.value_type, any_type))
        if types.is_map(known) and types.is_map(found):
            item = self._wider(known.item_type, found.item_type, any_type)
            return pyarrow.map_(known.key_type, item)
        if types.is_null(found) or not (any_type or may_widen(known, found)):
            return known
        wider = merge_types(known, found) if self.format.is_text else wider_declared(known, found)
        return wider if any_type or may_widen(known, wider) else known


def _may_widen(reason: Reason) -> bool:
    return reason.kind is Flaw.INTEGER_RANGE or bool(_MAY_WIDEN.search(reason.value))


def _reader_of(data: bytes) -> Read:
    return lambda size, at: data[at : at + size]
