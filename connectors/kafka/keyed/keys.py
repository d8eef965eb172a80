"""Reads the columns of a primary key from the keys of records.

A key does not say in which form it is written: the bytes of the text 1234 are also a binary
integer. Nor need it be the primary key at all, as when orders are sent by customer. So each form
is tried on some records, and is judged by the same columns in their values.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial, reduce
from typing import Any, TypeAlias

import pyarrow
import pyarrow.compute as arrow

from connectors.decoding.connect import MessageDecoder
from connectors.decoding.connect_types import kind_of_schema
from connectors.decoding.json_values import JsonOptions, Unfit, scalar_of
from connectors.decoding.messages import AVRO, JSON, UTF8, Parse, Values, as_structs, as_texts
from connectors.decoding.reason_arrays import add_reason, merge_reasons, no_reasons, reason_array
from connectors.kafka.keyed.settings import INT, Keyed
from connectors.kafka.reading.avro_columns import columns_of
from connectors.kafka.reading.avro_values import AvroDecoder, Columns, schema_id_of
from connectors.kafka.reading.decode import last_headers
from connectors.kafka.registry.avro_schemas import HEADER_BYTES, id_header
from connectors.kafka.registry.client import Registry
from windowlog.rows.schema import arrow_type

# The type of each field, in the form of `windowlog.rows.schema`.
Kinds: TypeAlias = Mapping[str, Any]
# Records, and what their values have in the fields of the key.
Sample: TypeAlias = tuple[pyarrow.RecordBatch, list[pyarrow.Array]]

_SAMPLE_RECORDS = 100
# At most so many consecutive binary integers look like digits.
_LOOKALIKES_MAX = 10
_CONTROL = r"[\x00-\x08\x0e-\x1f]"
_DIGITS = r"^(0|-?[1-9][0-9]{0,17})$"
_TEXT = pyarrow.string()


class Unclear(Exception):
    """The keys can be read in several ways. The arguments are the reason and these forms."""


@dataclass(frozen=True, slots=True)
class _Form:
    """`name` is a value of the argument `key`. With `has_fields`, a key is an object."""

    name: str
    has_fields: bool = False


# On a tie the first wins, since a key with quotes or a schema's id is hardly meant as it stands.
_FORMS = (
    *(_Form(name, has_fields) for name in (AVRO, JSON) for has_fields in (True, False)),
    _Form(UTF8),
    _Form(INT),
)


class RecordKeys:
    """The keys of one topic."""

    def __init__(self, keyed: Keyed, options: JsonOptions, registry: Registry | None) -> None:
        self._keyed = keyed
        self._options = replace(options, unwrap=())
        self._registry = registry
        self._chosen: dict[tuple[str, ...], _Form] = {}

    # ------------------------------------------------------------------------
    # Types

    def kind_in(self, records: pyarrow.RecordBatch) -> Any:
        """Return the type of these records' keys, or None if they have none. Raises Unclear."""
        form, records = self._keyed.form, _first(records, records["key"].is_valid())
        if declared := self._keyed.key_schema or {UTF8: "string", INT: "long"}.get(form or ""):
            return declared
        if not len(records):
            return None
        if texts := self._avro_schema(records):
            return columns_of(texts, ()).kind
        if form is None and _are_integers(records["key"].to_pylist()):
            return "long"
        with suppress(ValueError, LookupError, TypeError, RecursionError):
            return _json_kind(records["key"].to_pylist(), is_declared=form == JSON)
        if _printable(records["key"]).null_count:
            raise Unclear("the records' keys are neither text, JSON nor Avro", INT)
        return "string"

    def _avro_schema(self, records: pyarrow.RecordBatch) -> tuple[str, ...] | None:
        """Return the first key's schema. An unknown id is not waited for: it may be no id."""
        if self._registry is None or self._keyed.form not in (None, AVRO):
            return None
        header = last_headers(records[:1], id_header("key"))[0].as_py()
        schema_id = schema_id_of(header or records["key"][0].as_py()[:HEADER_BYTES])
        subject = f"{records['topic'][0]}-key"
        since_s = None if self._keyed.form else -math.inf
        found = None if schema_id is None else self._registry.schema(schema_id, subject, since_s)
        return found.texts if found and found.format == "AVRO" else None

    # ------------------------------------------------------------------------
    # Values

    def read(
        self, records: pyarrow.RecordBatch, kinds: Kinds, samples: Iterable[Sample]
    ) -> tuple[list[pyarrow.Array], pyarrow.Array]:
        """Return these fields of each record's key, and for each record why it lacks them, or null.

        `samples` are used only until the keys' form is known. Raises Unclear.
        """
        names, keys = tuple(kinds), records["key"]
        form = self._chosen.get(names)
        if form is None and keys.null_count < len(keys):
            form = self._choose(records, kinds, samples)
        if form is None:
            columns = [pyarrow.nulls(len(keys), arrow_type(kind)) for kind in kinds.values()]
            reasons = reason_array([f" is not the {', '.join(names)} of the rows"] * len(keys))
        else:
            self._chosen[names] = form
            columns, reasons = self._decoded(form, records, kinds)
        null_reasons = add_reason(no_reasons(len(keys)), " is null", where=keys.is_null())
        return columns, merge_reasons(null_reasons, reasons)

    def _choose(
        self, records: pyarrow.RecordBatch, kinds: Kinds, samples: Iterable[Sample]
    ) -> _Form | None:
        """Return the form in which most keys equal their values, or else in which most are read."""
        seen, values = _evidence(records, samples)
        scores = {}
        for form in self._forms(seen, kinds, has_values=bool(values)):
            columns, reasons = self._decoded(form, seen, kinds)
            equal = (arrow.equal(*pair) for pair in zip(columns, values, strict=bool(values)))
            is_right = reduce(arrow.and_, equal, reasons.is_null())
            scores[form] = is_right.true_count
        best = max(scores, key=scores.__getitem__, default=None)
        if best is None or scores[best] <= (len(seen) // 2 if values else 0):
            return None
        is_guess = not (values or self._keyed.form)
        if is_guess and best.name == INT and not _printable(seen["key"]).null_count:
            raise Unclear("the records' keys look like text, but not like numbers", INT)
        is_tied = is_guess and best.name == UTF8 and scores.get(_Form(INT)) == scores[best]
        if is_tied and len(seen["key"].unique()) <= _LOOKALIKES_MAX:
            raise Unclear("the records' keys can be digits or binary integers", UTF8, INT)
        return best

    def _forms(
        self, records: pyarrow.RecordBatch, kinds: Kinds, *, has_values: bool
    ) -> Iterator[_Form]:
        """`key` is given for all topics at once, so the values of one may prove another form."""
        asked = self._keyed.form
        is_possible = {
            AVRO: self._avro_schema(records) is not None,
            # A bare number is the same as text, which is quicker to read.
            JSON: arrow.match_substring_regex(records["key"], '["{]').true_count > 0,
            INT: all(pyarrow.types.is_integer(arrow_type(one)) for one in kinds.values()),
        }
        for form in sorted(_FORMS, key=lambda one: one.name != asked):
            may_be = (asked is None or has_values) and is_possible.get(form.name, True)
            if (form.name == asked or may_be) and (form.has_fields or len(kinds) == 1):
                yield form

    def _decoded(
        self, form: _Form, records: pyarrow.RecordBatch, kinds: Kinds
    ) -> tuple[list[pyarrow.Array], pyarrow.Array]:
        fields = [{"name": name, "type": one, "nullable": True} for name, one in kinds.items()]
        kind = {"type": "struct", "fields": fields} if form.has_fields else fields[0]["type"]
        values, reasons = self._parsed(form.name, records, kind)
        columns = values.flatten() if form.has_fields else [values]
        if kind == "string" and self._keyed.form != UTF8:
            # Any key can pass for a string, but these are meant otherwise.
            is_plain = arrow.invert(arrow.match_substring_regex(values, r"^\{|" + _CONTROL))
            columns = [arrow.if_else(is_plain, values, None)]
        for name, column in zip(kinds, columns, strict=True):
            reasons = add_reason(reasons, f" does not give {name}", where=column.is_null())
        return columns, reasons

    def _parsed(self, how: str, records: pyarrow.RecordBatch, kind: Any) -> Values:
        keys, wanted, options = records["key"], arrow_type(kind), self._options
        if how == UTF8 and kind == "string":
            return as_texts(keys)
        if how == AVRO:
            assert self._registry is not None, "checked on construction"
            columns = Columns(kind, "", is_declared=True)
            avro = AvroDecoder(self._registry, "key", columns, options, pairs=True)
            headers = last_headers(records, id_header("key"))
            return as_structs(keys, avro, wanted, records["topic"], headers)
        parse: Parse
        if how == JSON:
            parse = MessageDecoder(kind, pairs=True, options=options, is_key=True, is_inferred=True)
        else:
            parse = (_Text if how == UTF8 else _Integer)(kind, options)
        return as_structs(keys, parse, wanted)


class _Text:
    """Converts text as a string in JSON would be. See `Parse`."""

    def __init__(self, kind: Any, options: JsonOptions) -> None:
        self.notes: set[Any] = set()
        self._wanted = arrow_type(kind)
        self._convert: Callable[[Any], Any] = scalar_of(kind, options)

    def __call__(self, data: bytes | None) -> tuple[Any, str | None]:
        try:
            return None if data is None else self._convert(self._text(data)), None
        except Unfit as why:
            return None, why.reason

    def _text(self, data: bytes) -> str:
        try:
            return data.decode()
        except UnicodeDecodeError:
            raise Unfit("is not UTF-8") from None

    def natively(self, column: pyarrow.Array, *_: pyarrow.Array) -> pyarrow.Array | None:
        """Convert the integers of a batch."""
        if not pyarrow.types.is_integer(self._wanted):
            return pyarrow.nulls(len(column), self._wanted)
        with suppress(pyarrow.ArrowInvalid):
            return self._numbers(column).cast(self._wanted)
        return None

    def _numbers(self, column: pyarrow.Array) -> pyarrow.Array:
        return arrow.if_else(arrow.match_substring_regex(column, _DIGITS), column, None).cast(_TEXT)


class _Integer(_Text):
    """Converts what Kafka's IntegerSerializer and LongSerializer write."""

    def _text(self, data: bytes) -> str:
        if len(data) not in (4, 8):
            raise Unfit("is not an integer of 4 or 8 bytes")
        return str(int.from_bytes(data, signed=True))

    def _numbers(self, column: pyarrow.Array) -> pyarrow.Array:
        width = len(column[0].as_py() or b"")
        if width not in (4, 8):
            return pyarrow.nulls(len(column), self._wanted)
        fits = arrow.equal(arrow.binary_length(column), width)
        fixed = arrow.binary_reverse(arrow.if_else(fits, column, None)).cast(pyarrow.binary(width))
        return fixed.view(pyarrow.int32() if width == 4 else pyarrow.int64())


def _first(records: pyarrow.RecordBatch, mask: pyarrow.Array) -> pyarrow.RecordBatch:
    return records.take(arrow.indices_nonzero(mask)[:_SAMPLE_RECORDS])


def _evidence(records: pyarrow.RecordBatch, samples: Iterable[Sample]) -> Sample:
    """Return some records whose values have the key too. Without any, return only records."""
    others = [_first(records, records["key"].is_valid())]
    for some, values in samples:
        has_both = reduce(arrow.and_, (one.is_valid() for one in (some["key"], *values)))
        if has_both.true_count:
            at = arrow.indices_nonzero(has_both)[:_SAMPLE_RECORDS]
            return some.take(at), [one.take(at) for one in values]
        others.append(_first(some, some["key"].is_valid()))
    return pyarrow.Table.from_batches(others).combine_chunks().to_batches()[0], []


def _printable(keys: pyarrow.Array) -> pyarrow.Array:
    texts, _ = as_texts(keys)
    return arrow.if_else(arrow.match_substring_regex(texts, _CONTROL), None, texts)


def _are_integers(keys: list[bytes]) -> bool:
    """Tell whether these can only be binary integers: no text, float or Avro is this small."""
    has_one_width = {len(key) for key in keys} in ({4}, {8})
    return has_one_width and any(0 < int.from_bytes(key) < 2**24 for key in keys)


def _json_kind(keys: list[bytes], *, is_declared: bool) -> Any:
    """Return the type of keys in JSON. Only integers are not read as text, which keeps any value.

    Raises ValueError for other keys. A bare number may be text, unless JSON `is_declared`.
    """
    read = partial(json.loads, parse_float=str)
    first, *_ = found = [read(key[HEADER_BYTES:] if key[:1] == b"\0" else key) for key in keys]
    if not isinstance(first, dict):
        return _plain_kind(found) if is_declared else "string"
    if first.keys() == {"schema", "payload"} and first["schema"]:
        return kind_of_schema(first["schema"])
    kinds = {name: _plain_kind([one[name] for one in found]) for name in first}
    return {"type": "struct", "fields": [{"name": n, "type": one} for n, one in kinds.items()]}


def _plain_kind(values: list[Any]) -> str:
    is_long = all(type(one) is int and -(2**63) <= one < 2**63 for one in values)
    return "long" if is_long else "string"
