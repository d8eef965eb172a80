"""Infers the types of parsed JSON, and merges and widens types, for files and topics alike."""

from __future__ import annotations

import unicodedata
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial, reduce
from itertools import chain
from typing import Any

import pyarrow
from pyarrow import types

from connectors.decoding.json_values import NotFinite, OtherNumber, WholeNumber
from connectors.decoding.text.converter import Converter, Notation, merge_types
from windowlog.rows.conversion import inner_types, is_number, is_text, shape_of

# An object with more keys has data as its keys, and is inferred as JSON text.
FIELDS_MAX = 1000
# Deeper values are inferred as JSON text, because Arrow cannot exchange more than 64 levels.
_LEVELS_MAX = 32
NUMBERS = (WholeNumber, OtherNumber, NotFinite)
_TEXT = pyarrow.string()

_Merge = Callable[[pyarrow.DataType, pyarrow.DataType], pyarrow.DataType]
_Objects = Sequence[dict[str, Any]]


# ----------------------------------------------------------------------------
# Names


def clean_name(name: str) -> str:
    """Remove the blanks around a name, and turn each run of them inside it into one space."""
    return " ".join(unicodedata.normalize("NFC", name).replace("\ufeff", "").split())


def name_key(name: str) -> str:
    """Return the form in which names are compared."""
    return clean_name(name).lower().replace(" ", "_")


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

    Args:
        strings: Finds the times among quoted values.
        keeps_scale: Whether a column of fractions gets only the decimal places that were seen.
    """

    def __init__(self, strings: Converter, *, keeps_scale: bool) -> None:
        self._strings, self._keeps_scale = strings, keeps_scale
        self._numbers = Converter(Notation.from_options({"decimal": "."}))

    def fields(
        self, objects: _Objects, known: Collection[str] = (), level: int = 0
    ) -> pyarrow.StructType:
        """Return a field for each key, in the order of their first appearance."""
        found = {
            name: self.type_of(members(objects, keys), level + 1, name)
            for name, keys in self._columns(objects, known).items()
        }
        return pyarrow.struct(found)

    def _columns(self, objects: _Objects, known: Collection[str]) -> dict[str, list[str]]:
        """Return the keys of each column. Names ignore case, so E beside e becomes E__2."""
        found: dict[str, list[str]] = {}
        for keys in spellings(objects).values():
            if len(keys) > 1 and any(len(one.keys() & keys) > 1 for one in objects):
                first, *others = sorted(keys, key=lambda key: (key in known, key), reverse=True)
                found |= {first: [first]} | {f"{k}__{n}": [k] for n, k in enumerate(others, 2)}
            else:
                found[keys[0]] = keys
        return found

    def type_of(self, values: Sequence[Any], level: int = 0, name: str = "") -> pyarrow.DataType:
        """Return the type that holds all the values. A record's fields are at level 1."""
        shapes: dict[type, list[Any]] = {}
        for value in values:
            if value is not None:
                shape = type(value)
                shapes.setdefault(OtherNumber if shape in NUMBERS else shape, []).append(value)
        found = (self._uniform(own, shape, level, name) for shape, own in shapes.items())
        return reduce(partial(merged_type, merge=merge_types), found, pyarrow.null())

    def _uniform(
        self, values: Sequence[Any], shape: type, level: int, name: str
    ) -> pyarrow.DataType:
        if shape is bool:
            return pyarrow.bool_()
        if shape is str:
            texts = pyarrow.array(values, _TEXT)
            return self._strings.infer_quoted(texts, name if level == 1 else None)
        if shape in NUMBERS:
            # Few targets can widen a type inside another.
            keeps_scale = self._keeps_scale and level == 1
            return self._numbers.infer_number(pyarrow.array(values, _TEXT), keeps_scale=keeps_scale)
        if level > _LEVELS_MAX or (shape is dict and len(keys_in(values)) > FIELDS_MAX):
            return _TEXT
        if shape is list:
            return pyarrow.list_(self.type_of(list(chain.from_iterable(values)), level + 1))
        return self.fields(values, (), level) if any(values) else pyarrow.null()


# ----------------------------------------------------------------------------
# Merging and widening


def merged_fields(fields: Iterable[pyarrow.Field], merge: _Merge) -> list[pyarrow.Field]:
    """Merge the fields that have the same name. The first gives the spelling and the place."""
    merged: dict[str, pyarrow.Field] = {}
    for field in fields:
        key = name_key(field.name)
        known = merged.get(key)
        if known is None or types.is_null(known.type):
            merged[key] = field if known is None else field.with_name(known.name)
        else:
            merged[key] = known.with_type(merged_type(known.type, field.type, merge))
    return list(merged.values())


def merged_type(one: pyarrow.DataType, other: pyarrow.DataType, merge: _Merge) -> pyarrow.DataType:
    """Merge two types at every level. `merge` decides where they conflict."""
    if one == other or types.is_null(other):
        return one
    if types.is_null(one):
        return other
    if types.is_struct(one) and types.is_struct(other):
        return pyarrow.struct(merged_fields([*one, *other], merge))
    if types.is_list(one) and types.is_list(other):
        return pyarrow.list_(merged_type(one.value_type, other.value_type, merge))
    if types.is_map(one) and types.is_map(other):
        return pyarrow.map_(one.key_type, merged_type(one.item_type, other.item_type, merge))
    return merge(one, other)


def wider_declared(one: pyarrow.DataType, other: pyarrow.DataType) -> pyarrow.DataType:
    """Merge two declared types. If they conflict, the first stays."""
    schemas = [pyarrow.schema([("", kind)]) for kind in (one, other)]
    try:
        wider = pyarrow.unify_schemas(schemas, promote_options="permissive").types[0]
    except (pyarrow.ArrowTypeError, pyarrow.ArrowInvalid):
        return one
    return one if types.is_decimal256(wider) else wider


def may_widen(known: pyarrow.DataType, found: pyarrow.DataType) -> bool:
    """A word among numbers stays a bad record, and a local time never becomes an instant."""
    if types.is_date(known):
        return bool(types.is_timestamp(found) and found.tz is None)
    return is_number(known) and is_number(found)


# ----------------------------------------------------------------------------
# What the target of a copy decides


def has_objects(kind: pyarrow.DataType) -> bool:
    """Tell whether this is a struct, or a list of them."""
    return types.is_struct(kind) or (types.is_list(kind) and has_objects(kind.value_type))


def with_texts(found: pyarrow.DataType, wanted: pyarrow.DataType) -> pyarrow.DataType:
    """Use string wherever the target has it inside a struct or a list."""
    if is_text(wanted):
        return _TEXT
    if types.is_list(found) and shape_of(wanted) == "list":
        return pyarrow.list_(with_texts(found.value_type, wanted.value_type))
    if types.is_struct(found) and types.is_struct(wanted):
        inner = {name.lower(): kind for name, kind in inner_types(wanted).items()}
        return pyarrow.struct(
            one.with_type(with_texts(one.type, inner.get(one.name.lower(), one.type)))
            for one in found
        )
    return found
