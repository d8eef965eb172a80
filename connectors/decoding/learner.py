"""Learns the columns of files and topics: merges their types, widens them, and fits a target.

The values of the first window in which a field has any decide its type together, and text holds
those that have nothing in common. Later windows only widen that type, by the rule of
`windowed_base.rows.widening`, so a word among numbers is then a bad record. Until its first value,
a field has Arrow's null type. This also runs in Spark's tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import pyarrow
from pyarrow import types

from windowed_base.rows.conversion import is_number, is_text, shape_of
from windowed_base.rows.widening import common_type, merge_nested

from .text.converter import DECIMAL, AmbiguousValue, Converter
from .text.numbers import CURRENCY_SIGN, IDENTIFIER, rounded_rows
from .text.parser import any_matches, matches
from .text.times import TIMESTAMP, TIMESTAMP_NTZ

TEXT = pyarrow.string()
NO_VALUE = pyarrow.null()
# Stands for texts such as "". They are NULL beside the values of another type, and text alone.
BLANK = pyarrow.large_string()
# Stands for {}. It takes the fields of other objects, and is text alone.
EMPTY_OBJECT = pyarrow.struct([])
# The metadata of a text field that keeps any JSON value.
JSON = {b"type": b"json"}
_TIMES = (pyarrow.date32(), TIMESTAMP_NTZ, TIMESTAMP)
# A database reads these itself, and has no doubt about 1.250.
_SQL_NUMBER = r"[-+]?\d+(?:\.\d+)?"

# The names that lead to a part of a type. None leads into a list, or to the values of a map.
Place = tuple[str | None, ...]
# Returns the form in which names are compared.
Fold = Callable[[str], str]


# ----------------------------------------------------------------------------
# The parts of a type


def parts_of(kind: pyarrow.DataType, place: Place = ()) -> Iterator[tuple[Place, pyarrow.DataType]]:
    """Yield a type and all types inside it, the outer ones first."""
    yield place, kind
    if types.is_struct(kind):
        for field in kind:
            yield from parts_of(field.type, (*place, field.name))
    elif shape_of(kind):
        inner = kind.item_type if types.is_map(kind) else kind.value_type
        yield from parts_of(inner, (*place, None))


def replace_parts(
    kind: pyarrow.DataType,
    choose: Callable[[Place, pyarrow.DataType], pyarrow.DataType | None],
    place: Place = (),
) -> pyarrow.DataType:
    """Replace each part for which `choose` returns a type, and look inside the others."""
    if (chosen := choose(place, kind)) is not None:
        return chosen

    def replaced(field: pyarrow.Field, step: str | None) -> pyarrow.Field:
        """Look inside one field."""
        return field.with_type(replace_parts(field.type, choose, (*place, step)))

    if types.is_struct(kind):
        return pyarrow.struct(replaced(field, field.name) for field in kind)
    if types.is_map(kind):
        return pyarrow.map_(kind.key_type, replaced(kind.item_field, None))
    return pyarrow.list_(replaced(kind.value_field, None)) if shape_of(kind) else kind


def part_finder(kind: pyarrow.DataType, fold: Fold = str) -> Callable[[Place], pyarrow.DataType]:
    """Return a function that gives the type at a place, or NO_VALUE if there is no such place."""

    def folded(place: Place) -> Place:
        """Return the form in which places are compared."""
        return tuple(step and fold(step) for step in place)

    parts = {folded(place): part for place, part in parts_of(kind)}
    return lambda place: parts.get(folded(place), NO_VALUE)


# ----------------------------------------------------------------------------
# No value yet. A log has text in such places, and lists them beside the schema.


def untyped_places(kind: pyarrow.DataType) -> list[Place]:
    """Return the places that have had no value."""
    return [place for place, part in parts_of(kind) if types.is_null(part)]


def untyped_as_text(kind: pyarrow.DataType) -> pyarrow.DataType:
    """Choose text wherever no value has given a type."""
    undecided = (NO_VALUE, BLANK, EMPTY_OBJECT)
    return replace_parts(kind, lambda _, part: TEXT if part in undecided else None)


def with_untyped(kind: pyarrow.DataType, places: Collection[Place]) -> pyarrow.DataType:
    """Undo `untyped_as_text` in these places."""
    untyped = set(places)
    return replace_parts(
        kind, lambda at, part: NO_VALUE if at in untyped and part == TEXT else None
    )


# ----------------------------------------------------------------------------
# Merging and widening


def merge_guesses(
    one: pyarrow.DataType, other: pyarrow.DataType, fold: Fold = str, *, knows_zone: bool = True
) -> pyarrow.DataType:
    """Return the type for the values of two guesses. Their order decides only that of the fields.

    If the reader `knows_zone`, it can read local times as instants.
    """
    return merge_nested(one, other, partial(_holding_type, knows_zone=knows_zone), fold)


def _holding_type(
    one: pyarrow.DataType, other: pyarrow.DataType, *, knows_zone: bool
) -> pyarrow.DataType:
    if BLANK in (one, other):
        return other if one == BLANK else one
    if (common := common_type(one, other)) is not None:
        return common
    return TIMESTAMP if knows_zone and one in _TIMES and other in _TIMES else TEXT


def merge_declared(
    one: pyarrow.DataType, other: pyarrow.DataType, fold: Fold = str
) -> pyarrow.DataType:
    """Return the type for files that declare these two. Where they conflict, the first stays."""

    def merge(first: pyarrow.DataType, second: pyarrow.DataType) -> pyarrow.DataType:
        """Older writers of Parquet declare text as bytes."""
        return second if (first, second) == (TEXT, pyarrow.binary()) else _wider(first, second)

    return merge_nested(one, other, merge, fold)


def widen(known: pyarrow.DataType, found: pyarrow.DataType, fold: Fold = str) -> pyarrow.DataType:
    """Widen each part of a type for the values that were found there. No struct gains a field."""
    found_at = part_finder(found, fold)
    return replace_parts(
        known, lambda place, part: None if shape_of(part) else _wider(part, found_at(place))
    )


def _wider(known: pyarrow.DataType, found: pyarrow.DataType) -> pyarrow.DataType:
    common = common_type(known, found)
    return known if common is None else common


def add_fields(
    known: pyarrow.DataType, found: pyarrow.DataType, fold: Fold = str
) -> pyarrow.DataType:
    """Add the fields that only `found` has, at any depth. No known type changes."""
    return merge_nested(known, found, lambda ours, _: ours, fold)


# ----------------------------------------------------------------------------
# What the target of a copy decides


class Fitted(NamedTuple):
    """The field to read. If it `is_taken` from the target, it is no guess any more."""

    field: pyarrow.Field
    is_taken: bool = False


class SampledTexts(NamedTuple):
    """Trimmed values of a column, and the converter for their notation."""

    texts: pyarrow.Array
    converter: Converter


def fit_to_target(
    guess: pyarrow.Field,
    wanted: pyarrow.DataType | None,
    *,
    nests_as_json: bool,
    counts_time: bool,
    sample: SampledTexts | None = None,
) -> Fitted:
    """Let the target's column overrule a guess.

    Text stays text. A number keeps all its digits, because the sink decides whether to round it.

    Args:
        guess: A column that is new, or has its first values.
        wanted: The type of the target's column, if it has one.
        nests_as_json: As in `TargetColumns`.
        counts_time: Whether a number for a column of times counts from 1970.
        sample: Shows whether the texts are the wanted values in a local notation.
    """
    found = guess.type
    if wanted is None:
        if nests_as_json and _has_objects(found):
            return Fitted(pyarrow.field(guess.name, TEXT, metadata=JSON), is_taken=True)
        return Fitted(guess)
    if is_text(wanted) or shape_of(wanted) or shape_of(found):
        wanted_at = part_finder(wanted, str.lower)
        kind = replace_parts(found, lambda place, _: TEXT if is_text(wanted_at(place)) else None)
        return Fitted(guess.with_type(kind), is_taken=is_text(wanted))
    if is_number(found) and counts_time and _family(wanted) == "time":
        is_instant = types.is_timestamp(wanted) and wanted.tz
        return Fitted(guess.with_type(TIMESTAMP if is_instant else TIMESTAMP_NTZ), is_taken=True)
    if sample is not None and not len(sample.texts):
        return Fitted(guess)
    if is_number(found) and types.is_floating(wanted):
        is_rounded = sample is not None and rounded_rows(sample.texts)
        return Fitted(guess if is_rounded else guess.with_type(pyarrow.float64()))
    if sample is None or _family(found) == _family(wanted):
        return Fitted(guess)
    kind = _parsed_as(wanted, *sample)
    return Fitted(guess) if kind is None else Fitted(guess.with_type(kind), is_taken=True)


def _has_objects(kind: pyarrow.DataType) -> bool:
    return types.is_struct(kind) or (types.is_list(kind) and _has_objects(kind.value_type))


def _family(kind: pyarrow.DataType) -> str:
    if types.is_date(kind) or types.is_timestamp(kind):
        return "time"
    return "number" if is_number(kind) else str(kind)


def _parsed_as(
    wanted: pyarrow.DataType, texts: pyarrow.Array, converter: Converter
) -> pyarrow.DataType | None:
    """Return a type that reads the texts, perhaps with an option, or leave it to the sink."""
    if is_number(wanted):
        if not matches(texts, _SQL_NUMBER).false_count or any_matches(texts, IDENTIFIER):
            return None
        kinds = [pyarrow.float64() if types.is_floating(wanted) else DECIMAL]
        if not matches(texts, f".*{CURRENCY_SIGN}.*").false_count:
            return kinds[0]
    elif _family(wanted) == "time":
        # The sink knows the zone of a time that has none.
        kinds = list(_TIMES if types.is_date(wanted) else _TIMES[1:])
    else:
        kinds = [wanted] if types.is_boolean(wanted) else []
    for kind in kinds:
        with suppress(AmbiguousValue):  # The window reports it, with the option that decides.
            if converter.convert(texts, kind)[1]:
                continue
        return kind
    return None
