"""Infers the types of parsed JSON, for files and topics alike."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Iterable, Sequence
from functools import reduce
from itertools import chain, count
from typing import Any, NamedTuple

import pyarrow
from pyarrow import types

from windowed_base.rows.arrays import make_array
from windowed_base.rows.conversion import inner_types, is_number

from .json_values import NotFinite, OtherNumber, WholeNumber
from .learner import EMPTY_OBJECT, NO_VALUE, TEXT, merge_guesses, parts_of
from .text.converter import (
    DECIMAL,
    AmbiguousValue,
    Converter,
    Notation,
    can_convert,
)
from .text.numbers import rounded_rows, with_scale
from .text.times import TIMESTAMP, TIMESTAMP_NTZ

# An object with more keys has data as its keys, and is inferred as JSON text.
FIELDS_MAX = 1000
# Deeper values are inferred as JSON text, because Arrow cannot exchange more than 64 levels.
_LEVELS_MAX = 32
NUMBERS = (WholeNumber, OtherNumber, NotFinite)
# Column names ignore case, so the key E beside e has the column E__2.
_NUMBERED = re.compile(r"__\d+\Z")

_Objects = Sequence[dict[str, Any]]


# ----------------------------------------------------------------------------
# Names


def clean_name(name: str) -> str:
    """Remove the blanks around a name, and turn each run of them inside it into one space."""
    return " ".join(unicodedata.normalize("NFC", name).replace("\ufeff", "").split())


def name_key(name: str) -> str:
    """Return the form in which names are compared."""
    return clean_name(name).lower().replace(" ", "_")


def fields_by_key(names: Collection[str]) -> dict[str, str]:
    """Return the name of each field by the key that is spelled as it is, such as E for E__2."""
    folded = set(map(name_key, names))
    unnumbered = {_NUMBERED.sub("", name): name for name in names}
    numbered = {key: name for key, name in unnumbered.items() if name_key(key) in folded}
    return numbered | {name: name for name in names}


def count_numbered(kind: pyarrow.DataType) -> int:
    """Count the fields with a name such as E__2, at any depth."""
    names = (place[-1] for place, _ in parts_of(kind) if place)
    return sum(1 for name in names if name and _NUMBERED.search(name))


def _numbered(key: str, taken: dict[str, str]) -> str:
    """Take the first name such as E__2 that is free or the key's own. `taken` is by `name_key`."""
    names = (clean_name(f"{key}__{number}") for number in count(2))
    name = next(name for name in names if taken.get(name_key(name), name) == name)
    taken[name_key(name)] = name
    return name


def keys_in(objects: Iterable[dict[str, Any]]) -> dict[str, None]:
    """Return the keys of all objects, in the order of their first appearance."""
    return dict.fromkeys(chain.from_iterable(objects))


def spellings(objects: Iterable[dict[str, Any]]) -> dict[str, list[str]]:
    """Group the keys that name the same column."""
    found: dict[str, list[str]] = {}
    for key in keys_in(objects):
        found.setdefault(name_key(key), []).append(key)
    return found


def members(objects: _Objects, keys: Sequence[str]) -> list[Any]:
    """Return each object's value under the last of the keys that it has."""
    values: list[Any] = [None] * len(objects)
    for key in keys:
        values = [one.get(key, value) for one, value in zip(objects, values, strict=True)]
    return values


# ----------------------------------------------------------------------------
# Inference


class Inference:
    """Finds the types of values from `JsonParser`. Where there is no value, the type is null.

    Where earlier windows have `settled` a type, only the values that widen it count. A word among
    numbers therefore hides no fraction.

    Args:
        strings: Finds the times among quoted values.
        keeps_scale: Whether a column of fractions gets only the decimal places that were seen.
        is_typed: Whether the values are for the target of a copy that `is_typed`.
        knows_zone: As in `merge_guesses`.
    """

    # Whether keys that differ only in their spelling are one field.
    _folds_names = True

    def __init__(
        self, strings: Converter, *, keeps_scale: bool, is_typed: bool, knows_zone: bool
    ) -> None:
        self._strings = strings
        self._keeps_scale = keeps_scale
        self._is_typed = is_typed
        self._knows_zone = knows_zone
        self._numbers = Converter(Notation.from_options({"decimal": "."}))

    def fields(
        self,
        objects: _Objects,
        known: Collection[str] = (),
        settled: pyarrow.DataType = NO_VALUE,
        level: int = 0,
    ) -> pyarrow.StructType:
        """Return a field for each key, in the order of their first appearance."""
        exact = inner_types(settled)
        folded = {name_key(name): kind for name, kind in exact.items() if self._folds_names}
        found = {}
        for name, keys in self._columns(objects, known).items():
            # The key E beside e is a new field.
            respelled = folded.pop(name_key(name), NO_VALUE)
            inner = exact.get(name, respelled)
            found[name] = self.type_of(members(objects, keys), inner, level + 1, name)
        return pyarrow.struct(found)

    def _columns(self, objects: _Objects, known: Collection[str]) -> dict[str, list[str]]:
        """Return the keys of each column. Names ignore case, so E beside e becomes E__2."""
        found: dict[str, list[str]] = {}
        groups = spellings(objects)
        own_columns = fields_by_key(known)
        taken = dict.fromkeys(groups, "") | {name_key(name): name for name in known}
        for group in groups.values():
            # These keys have no numbered column, so they fill the same one.
            keys = [key for key in group if own_columns.get(key, key) == key]
            found |= {own_columns[key]: [key] for key in group if key not in keys}
            if all(key in own_columns for key in keys):
                found |= {key: [key] for key in keys}
            elif len(keys) > 1 and any(len(one.keys() & keys) > 1 for one in objects):
                first, *others = sorted(keys, key=lambda key: (key in known, key), reverse=True)
                found |= {first: [first]} | {_numbered(key, taken): [key] for key in others}
            else:
                found[keys[0]] = keys
        return found

    def type_of(
        self,
        values: Sequence[Any],
        settled: pyarrow.DataType = NO_VALUE,
        level: int = 0,
        name: str = "",
    ) -> pyarrow.DataType:
        """Return the type that holds all the values. A record's fields are at level 1."""
        shapes: dict[type, list[Any]] = {}
        for value in values:
            if value is not None:
                shape = type(value)
                shapes.setdefault(OtherNumber if shape in NUMBERS else shape, []).append(value)
        if types.is_null(settled):
            found = (self._uniform(own, shape, level, name) for shape, own in shapes.items())
            return reduce(merge_guesses, found, NO_VALUE)
        if types.is_struct(settled):
            names = set(inner_types(settled))
            objects = self._without_data_keys(shapes.get(dict, []), names)
            return self.fields(objects, names, settled, level)
        if types.is_list(settled):
            items = list(chain.from_iterable(shapes.get(list, [])))
            return pyarrow.list_(self.type_of(items, settled.value_type, level + 1))
        if is_number(settled) and can_convert(settled):
            return self._wider_number(shapes.get(OtherNumber, []), settled, level)
        if types.is_date(settled):
            return self._wider_date(shapes.get(str, []), level, name)
        return NO_VALUE

    def _without_data_keys(self, objects: _Objects, known: Collection[str]) -> _Objects:
        """Keep only the known keys if there are too many. The read then reports the others."""
        keys = keys_in(objects)
        if len(keys) <= FIELDS_MAX:
            return objects
        known_keys = set(map(name_key, known))
        kept = {key for key in keys if name_key(key) in known_keys}
        return [{key: value for key, value in one.items() if key in kept} for one in objects]

    def _uniform(
        self, values: Sequence[Any], shape: type, level: int, name: str
    ) -> pyarrow.DataType:
        if shape is bool:
            return pyarrow.bool_()
        if shape is str:
            return self._time_or_text(values, name if level == 1 else None)
        if shape in NUMBERS:
            return self._number(values, level, may_be_ids=not self._is_typed)
        if level > _LEVELS_MAX or (shape is dict and len(keys_in(values)) > FIELDS_MAX):
            return TEXT
        if shape is list:
            return pyarrow.list_(self.type_of(list(chain.from_iterable(values)), level=level + 1))
        if any(values):
            return self.fields(values, level=level)
        return EMPTY_OBJECT if self._is_typed else NO_VALUE

    def _time_or_text(self, values: Sequence[str], column: str | None) -> pyarrow.DataType:
        texts = make_array(values, TEXT)
        found = self._strings.infer_quoted(texts, column)
        if found == TIMESTAMP and not self._knows_zone:
            try:
                self._strings.convert(texts, TIMESTAMP, column or "")
            except AmbiguousValue:
                return TEXT  # There is a local time among the instants.
        return found

    def _number(self, values: Sequence[str], level: int, *, may_be_ids: bool) -> pyarrow.DataType:
        """Integers beyond bigint are text if they `may_be_ids`, and otherwise decimals."""
        # Few targets can widen a type inside another.
        keeps_scale = self._keeps_scale and level == 1
        found = self._numbers.infer_number(make_array(values, TEXT), keeps_scale=keeps_scale)
        if found != TEXT or may_be_ids or _split(values, DECIMAL, self._numbers).unfit:
            return found
        return with_scale(0) if keeps_scale else DECIMAL

    def _wider_number(
        self, values: Sequence[str], settled: pyarrow.DataType, level: int
    ) -> pyarrow.DataType:
        """Only text is wider than a double. It stands for numbers that the double would round."""
        if settled == pyarrow.float64():
            return TEXT if rounded_rows(make_array(values, TEXT)) else NO_VALUE
        unfit = _split(values, settled, self._numbers).unfit
        decimals, others = _split(unfit, DECIMAL, self._numbers)
        doubles = _split(others, pyarrow.float64(), self._numbers).fitting
        if len(doubles) > len(rounded_rows(pyarrow.array(doubles, TEXT))):
            return pyarrow.float64()
        return self._number(decimals, level, may_be_ids=False) if decimals else NO_VALUE

    def _wider_date(self, values: Sequence[str], level: int, name: str) -> pyarrow.DataType:
        try:
            unfit = _split(values, pyarrow.date32(), self._strings, name).unfit
            times = _split(unfit, TIMESTAMP_NTZ, self._strings, name).fitting
        except AmbiguousValue:
            return NO_VALUE  # The read reports it, with the option that decides.
        is_local = any(self._uniform([time], str, level, name) == TIMESTAMP_NTZ for time in times)
        return TIMESTAMP_NTZ if is_local else NO_VALUE


class _Split(NamedTuple):
    fitting: list[str]
    unfit: list[str]


def _split(
    values: Sequence[str], kind: pyarrow.DataType, converter: Converter, column: str = ""
) -> _Split:
    """Tell the distinct values that a type holds from the others."""
    texts = list(dict.fromkeys(values))
    _, bad = converter.convert(pyarrow.array(texts, TEXT), kind, column)
    fitting = [text for row, text in enumerate(texts) if row not in bad]
    return _Split(fitting, [texts[row] for row in bad])
