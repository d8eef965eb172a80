"""Finds the type of a window's JSON keys or values from the records themselves.

The user's declaration comes first, and then what earlier windows have logged. A new field has the
type that its record declares, which the sink converts, or else the target's, or else a guess.
Types are in the form of `windowlog.rows.schema`, with None where there has been no value.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import pyarrow
from pyarrow import types

from connectors.decoding.connect_types import is_envelope, kind_of_schema, schema_below, struct_of
from connectors.decoding.flattening import IS_JSON
from connectors.decoding.inference import (
    FIELDS_MAX,
    Inference,
    has_objects,
    keys_in,
    may_widen,
    wider_declared,
    with_texts,
)
from connectors.decoding.json_values import (
    JsonOptions,
    JsonParser,
    Unfit,
    WholeNumber,
    as_utf8,
    scalar_of,
    unwrapped,
)
from connectors.decoding.shaping import Shape
from connectors.decoding.survey import Path, fields_in, paths_in
from connectors.decoding.text.converter import DECIMAL, Converter, Notation, merge_types
from connectors.decoding.text.times import TIMESTAMP
from windowlog.rows.conversion import is_number, is_text
from windowlog.rows.schema import arrow_type, parse_ddl, to_ddl
from windowlog.rows.widening import decimal_for_both
from windowlog.wiring import TargetColumns

# So many of a window's bad records are tried alone for a wider type. Each takes milliseconds.
_RECORDS_TRIED = 500
_JSON = {b"type": b"json"}
# The type that records have declared, the guessed one, and those that single bad records need.
Evidence = tuple[Any, Any, list[Any]]


def kind_to_ddl(kind: Any) -> str:
    """Write a struct's fields as DDL, or another type by itself."""
    if isinstance(kind, str) or kind["type"] != "struct":
        return kind_to_ddl(struct_of({"_": kind})).removeprefix("_ ")
    return to_ddl(map(_field, kind["fields"]))


def _field(one: dict[str, Any]) -> pyarrow.Field:
    kind = one["type"]
    if isinstance(kind, dict) and kind["type"] == "struct":
        return pyarrow.field(one["name"], pyarrow.struct(map(_field, kind["fields"])))
    return pyarrow.field(one["name"], arrow_type(kind), metadata=_JSON if kind == "json" else None)


def kind_from_ddl(ddl: str) -> Any:
    """Undo `kind_to_ddl`. Unlike in a user's schema, names may differ only in case."""
    try:
        return parse_ddl(ddl)
    except ValueError:
        return parse_ddl(f"_ {ddl}")["fields"][0]["type"]


def with_json_marks(kind: Any, given: Any) -> Any:
    """Mark the json fields that were not `given`, so that their columns get the target's JSON."""
    if isinstance(kind, str) or kind["type"] != "struct":
        return kind
    declared, fields = fields_in(given), []
    for one in kind["fields"]:
        is_ours = one["type"] == "json" and one["name"] not in declared
        inner = with_json_marks(one["type"], declared.get(one["name"]))
        fields.append(one | {"type": inner, "metadata": {IS_JSON: True} if is_ours else {}})
    return kind | {"fields": fields}


def _kind(found: pyarrow.DataType) -> Any:
    if types.is_struct(found):
        return struct_of({one.name: _kind(one.type) for one in found})
    if types.is_list(found):
        return {"type": "array", "elementType": _kind(found.value_type), "containsNull": True}
    if types.is_null(found):
        return None
    return parse_ddl(to_ddl([pyarrow.field("_", found)]))["fields"][0]["type"]


class _Guesses(Inference):
    """Guesses as for a file, but only what a message's decoder reads. It matches keys exactly."""

    def __init__(self, options: JsonOptions, *, keeps_scale: bool, widens: bool = False) -> None:
        stated = {"timeZone": options.time_zone, "truncateNanos": options.truncate_nanos}
        notation = Notation.from_options({name: one for name, one in stated.items() if one})
        super().__init__(Converter(notation), keeps_scale=keeps_scale)
        self._options, self._widens = options, widens

    def _columns(self, objects: Any, known: Collection[str]) -> dict[str, list[str]]:
        return {key: [key] for key in keys_in(objects)}

    def _uniform(self, values: Any, shape: type, level: int, name: str) -> pyarrow.DataType:
        found = super()._uniform(values, shape, level, "")
        if types.is_null(found):  # An empty object or a blank text is a value too.
            return pyarrow.struct([]) if shape is dict else pyarrow.string()
        if shape is str and types.is_temporal(found):
            return found if self._reads(_kind(found), values) else pyarrow.string()
        # Alone, an integer beyond bigint would be taken for an id.
        is_long = self._widens and is_text(found) and type(values[0]) is WholeNumber
        return DECIMAL if is_long and self._reads(_kind(DECIMAL), values) else found

    def _reads(self, kind: str, values: Iterable[Any]) -> bool:
        convert = scalar_of(kind, self._options)
        try:
            for value in set(values):
                convert(value)
        except Unfit:
            return False
        return True


_Leaf = Callable[[Any, Any, Path], Any]


def _merged(known: Any, found: Any, leaf: _Leaf, new: Callable[..., Any], path: Path = ()) -> Any:
    """Merge two types. `new` gives the fields to add to a struct, and `leaf` decides all else."""
    if known is None or found is None or known == found:
        return known or found
    if isinstance(known, str) or isinstance(found, str) or known["type"] != found["type"]:
        return leaf(known, found, path)
    if known["type"] != "struct":
        part = "elementType" if known["type"] == "array" else "valueType"
        return known | {part: _merged(known[part], found[part], leaf, new, path)}
    others = fields_in(found)
    fields = [
        one | {"type": _merged(one["type"], others.pop(name, None), leaf, new, (*path, name))}
        for one in known["fields"]
        for name in [one["name"]]
    ]
    return known | {"fields": fields + struct_of(new(others, path))["fields"]}


def _all(others: dict[str, Any], _: Path) -> dict[str, Any]:
    return others


def _none(*_: Any) -> dict[str, Any]:
    return {}


def _paths(kind: Any) -> set[Path]:
    return {path for path, _ in paths_in(kind)}


def _widened(fixed: set[Path], known: Any, found: Any, path: Path) -> Any:
    return known if path in fixed else wider_kind(known, found) or known


def extended(given: Any, logged: Any) -> Any:
    """Return a declared type with the fields that only the logged one has."""
    return _merged(given, logged, lambda ours, *_: ours, _all)


def wider_kind(known: Any, found: Any) -> Any:
    """Return a type of the same family that holds both, or None if there is none."""
    if isinstance(known, str) and isinstance(found, str):
        one, other = arrow_type(known), arrow_type(found)
        if types.is_decimal(one) and types.is_decimal(other):
            # Connect's decimals often have no precision. A value that is too large stays refused.
            return _kind(decimal_for_both(one, other))
        if may_widen(one, other) or may_widen(other, one):
            wider = merge_types(one, other)
            return _kind(wider_declared(one, other) if is_text(wider) else wider)
    return None


@dataclass
class MessageTypes:
    """Collects what one window shows of its keys or its values.

    Attributes:
        known: The declared and logged type, or None.
        given: The declared type, whose fields never change, or None.
        adds: Whether `known` gains fields.
    """

    known: Any
    given: Any
    options: JsonOptions
    adds: bool
    is_key: bool = False
    shape: Shape = field(default_factory=Shape)
    target: TargetColumns = field(default_factory=TargetColumns)
    _declared: Any = None
    _guessed: Any = None
    # What single bad records need. It only widens the fields of `known`.
    _needed: list[Any] = field(default_factory=list)
    _tried: int = 0

    @property
    def has_schemas(self) -> bool:
        """Whether a record has declared its own types, in Connect's envelope."""
        return self._declared is not None

    def see_schemas(self, schemas: Iterable[Any]) -> None:
        """Take the schemas of records in Connect's envelope."""
        keys = self.options.unwrap
        for schema in schemas:
            inner = schema_below(schema, keys[1:] if keys[:1] == ("payload",) else keys)
            kind = inner and kind_of_schema(inner)
            if kind and (self.is_key or "fields" in kind):
                self._declared = _merged(self._declared, kind, self._holding, _all)

    def see(self, records: pyarrow.Array, *, are_bad: bool = False) -> None:
        """Take the records of a batch. Those that are no JSON objects are passed over."""
        values = self._values(records)
        keeps_scale = self.target.follows
        found = _Guesses(self.options, keeps_scale=keeps_scale).type_of(values)
        if is_text(found) and not self.is_key:  # There are more keys than a table can have.
            found = pyarrow.struct(dict.fromkeys(keys_in(values), found))
        self._guessed = _merged(self._guessed, _kind(found), self._holding, _all)
        if are_bad and self.known is not None:
            # One word in a field hides its fractions from the inference of all records.
            alone = _Guesses(self.options, keeps_scale=keeps_scale, widens=True)
            for value in values[: _RECORDS_TRIED - self._tried]:
                self._tried += 1
                if (kind := _kind(alone.type_of([value]))) not in self._needed:
                    self._needed.append(kind)

    def evidence(self) -> Evidence:
        """Return what the records have shown, as plain values for `add_evidence`."""
        return self._declared, self._guessed, self._needed

    def add_evidence(self, evidence: Evidence) -> None:
        """Take what a copy of this object has seen in another part of the window."""
        declared, guessed, needed = evidence
        self._declared = _merged(self._declared, declared, self._holding, _all)
        self._guessed = _merged(self._guessed, guessed, self._holding, _all)
        self._needed += [kind for kind in needed if kind not in self._needed]

    def _values(self, records: pyarrow.Array) -> Sequence[Any]:
        """Return what the records without a schema have. The others' schemas are taken."""
        parse, keys, values, last = JsonParser(), self.options.unwrap, [], None
        for data in records.drop_null().to_pylist():
            with suppress(Unfit):
                document, schema = parse(as_utf8(data)), None
                if is_envelope(document):
                    schema = document["schema"]
                    document = document if keys[:1] == ("payload",) else document["payload"]
                if schema is not None and schema != last:
                    self.see_schemas([last := schema])
                if schema is None or self._declared is None:
                    value = unwrapped(document, keys, parse)
                    values += [value] * (self.is_key or type(value) is dict)
        return values

    def _holding(self, one: Any, other: Any, _: Path) -> Any:
        """Merge what this window has shown. Text holds everything."""
        if {str(one), str(other)} <= {"date", "timestamp_ntz", "timestamp"}:
            wider = merge_types(arrow_type(one), arrow_type(other))
            return "string" if wider == TIMESTAMP and not self.options.time_zone else _kind(wider)
        return wider_kind(one, other) or "string"

    def kind(self) -> Any:
        """Return the type that reads what was seen, or None if nothing has had a value."""
        kind, fixed = self.known, _paths(self.given)
        for found, is_guess in (self._declared, False), (self._guessed, True):
            if kind is None:
                kind = found and self._settled(found, (), is_guess=is_guess)
            else:
                adds = self.adds or self.known is None
                new = partial(self._fields, is_guess=is_guess) if adds else _none
                kind = _merged(kind, found, partial(_widened, fixed), new)
        fixed |= _paths(kind) - _paths(self.known)
        for found in self._needed:
            kind = _merged(kind, found, partial(_widened, fixed), _none)
        return kind

    def _fields(self, found: dict[str, Any], path: Path, *, is_guess: bool) -> dict[str, Any]:
        """Return the new fields of a struct that are to be read."""
        only = None if path else self.shape.sources
        kinds = {
            name: self._settled(kind, (*path, name), is_guess=is_guess)
            for name, kind in found.items()
            if name and (only is None or name.lower() in only)
        }
        return {name: kind for name, kind in kinds.items() if kind is not None}

    def _settled(self, found: Any, path: Path, *, is_guess: bool) -> Any:
        """Return the type for a new field, or None if it can wait for its first value."""
        is_column = len(path) == 1 or (self.shape.nested and bool(path) and "" not in path)
        is_struct = isinstance(found, dict) and found["type"] == "struct"
        wanted = self._in_target(path) if is_column and is_guess else None
        if found is None:
            if wanted is not None:
                return self._fitted("string", wanted, has_values=False)
            return None if self.adds and path[-1:] != ("",) else "string"
        kind = found
        if isinstance(found, dict) and not is_struct:
            part = "elementType" if found["type"] == "array" else "valueType"
            kind = found | {part: self._settled(found[part], (*path, ""), is_guess=is_guess)}
        elif is_struct:
            fields = self._fields(fields_in(found), path, is_guess=is_guess)
            if not path or (fields and is_column and self.shape.nested):
                return struct_of(fields) if fields else None
            kind = struct_of(fields) if 0 < len(fields) <= FIELDS_MAX else "string"
        if wanted is not None:
            return self._fitted(kind, wanted)
        nests = is_column and is_guess and self.target.nests_as_json
        return "json" if nests and (is_struct or has_objects(arrow_type(kind))) else kind

    def _in_target(self, path: Path) -> pyarrow.DataType | None:
        name, kinds = self.shape.renamed(*path), self.target.types
        folded = (kind for other, kind in kinds.items() if other.lower() == name.lower())
        return kinds.get(name, next(folded, None))

    def _fitted(self, kind: Any, wanted: pyarrow.DataType, *, has_values: bool = True) -> Any:
        """Text stays text, and a number keeps its digits, because the sink converts those."""
        found = arrow_type(kind)
        is_open = not has_values or is_number(found)
        if is_open and types.is_floating(wanted):
            return "double"
        if is_open and (types.is_date(wanted) or types.is_timestamp(wanted)):
            # For a number, the bad record then asks for epoch_unit.
            counts = has_values or self.options.epoch_unit
            return (
                ("timestamp" if getattr(wanted, "tz", None) else "timestamp_ntz")
                if counts
                else kind
            )
        if not has_values and is_number(wanted):
            return "long" if types.is_integer(wanted) else _kind(DECIMAL)
        if not has_values and (types.is_boolean(wanted) or types.is_nested(wanted)):
            with suppress(ValueError):
                return _kind(wanted)
        return _kind(with_texts(found, wanted))
