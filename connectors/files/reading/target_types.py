"""Lets the columns of a copy's target overrule the types that were guessed for CSV and JSON.

Text stays text. A number keeps all its digits, because the sink decides whether to round it.
"""

from __future__ import annotations

from contextlib import suppress

import pyarrow
from pyarrow import types

from connectors.decoding.inference import has_objects, with_texts
from connectors.decoding.text.converter import DECIMAL, AmbiguousValue, Converter, Notation
from connectors.decoding.text.numbers import CURRENCY_SIGN, IDENTIFIER, rounded_rows
from connectors.decoding.text.parser import any_matches, matches
from connectors.decoding.text.times import TIMESTAMP, TIMESTAMP_NTZ
from connectors.files.formats._columns import JSON
from connectors.files.formats._typed import TypedFormat
from windowlog.caller import words
from windowlog.rows.conversion import is_number, is_text, shape_of
from windowlog.wiring import TargetColumns

# A database reads these itself, and has no doubt about 1.250.
_SQL_NUMBER = r"[-+]?\d+(?:\.\d+)?"


class TargetTypes:
    """Chooses the types of new columns.

    Attributes:
        taken: The columns whose types the target has decided. They are no guesses, and never widen.
        doubts: A warning for each column whose numbers the sink may misread.
    """

    def __init__(self, file_format: TypedFormat, target: TargetColumns) -> None:
        self._format = file_format
        self._target = target
        self._folded = {name.lower(): kind for name, kind in target.types.items()}
        self.taken: list[str] = []
        self.doubts: list[str] = []

    def of(self, name: str) -> pyarrow.DataType | None:
        """Return the type of the target's column, which sinks find by its name in any case."""
        return self._target.types.get(name, self._folded.get(name.lower()))

    def fitted(self, field: pyarrow.Field, texts: pyarrow.Array | None = None) -> pyarrow.Field:
        """Return the field to read for a guessed one. `texts` are its trimmed sample values."""
        found, wanted = field.type, self.of(field.name)
        if not self._format.is_text:
            return field  # The file declares its types, and the sink converts them.
        if wanted is None:
            is_json = self._target.nests_as_json and has_objects(found)
            return self._take(field, pyarrow.string(), JSON) if is_json else field
        if is_text(wanted):
            return self._take(field, pyarrow.string())
        if shape_of(wanted) or shape_of(found):
            return field.with_type(with_texts(found, wanted))
        if texts is None or not len(texts):
            return field
        if is_number(found) and types.is_floating(wanted) and not rounded_rows(texts):
            return field.with_type(pyarrow.float64())
        kind = None if _family(found) == _family(wanted) else self._parsed_as(wanted, texts)
        if kind is None and is_number(wanted) and is_text(found) and not self._format.sparse:
            self._note_doubt(field.name, texts)
        return field if kind is None else self._take(field, kind)

    def _note_doubt(self, name: str, texts: pyarrow.Array) -> None:
        converter = Converter(Notation.from_options(self._format.options))
        try:
            converter.convert(texts, DECIMAL)
        except AmbiguousValue as doubt:
            point, comma = map(words().passing, doubt.fixes)
            self.doubts.append(
                f"{doubt.value!r} in the column {name!r} {doubt.reason}. The target gets its text,"
                " and a database takes the point for the decimal mark. If it groups digits, pass"
                f" {comma} and load the rows again. Otherwise pass {point}."
            )

    def _take(
        self, field: pyarrow.Field, kind: pyarrow.DataType, mark: dict[bytes, bytes] | None = None
    ) -> pyarrow.Field:
        self.taken.append(field.name)
        return pyarrow.field(field.name, kind, metadata=mark)

    def _parsed_as(self, wanted: pyarrow.DataType, texts: pyarrow.Array) -> pyarrow.DataType | None:
        """Return a type that reads the texts, perhaps with an option, or leave it to the sink."""
        if is_number(wanted):
            if not matches(texts, _SQL_NUMBER).false_count or any_matches(texts, IDENTIFIER):
                return None
            kinds = [pyarrow.float64() if types.is_floating(wanted) else DECIMAL]
            if not matches(texts, f".*{CURRENCY_SIGN}.*").false_count:
                return kinds[0]
        elif _family(wanted) == "time":
            # The sink knows the zone of a time that has none.
            kinds = [*[pyarrow.date32()] * types.is_date(wanted), TIMESTAMP_NTZ, TIMESTAMP]
        else:
            kinds = [wanted] * types.is_boolean(wanted)
        converter = Converter(Notation.from_options(self._format.options))
        for kind in kinds:
            with suppress(AmbiguousValue):  # The window reports it, with the option that decides.
                if converter.convert(texts, kind)[1]:
                    continue
            return kind
        return None


def _family(kind: pyarrow.DataType) -> str:
    if types.is_date(kind) or types.is_timestamp(kind):
        return "time"
    return "number" if is_number(kind) else str(kind)
