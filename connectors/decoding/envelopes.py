"""Decodes a batch of records like {"schema": …, "payload": …} with Arrow's parser.

Most of such a record is its schema, which rarely changes. So each schema is parsed once, and is cut
off the records that begin with the same bytes. This also runs in Spark's tasks.
"""

from __future__ import annotations

import re
from binascii import a2b_base64
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import pyarrow
import pyarrow.compute as arrow

from windowed_base.rows.arrays import make_scalar
from windowed_base.rows.schema import DECIMAL_DIGITS_MAX, arrow_type

from .connect_types import (
    CLOCKS,
    DECIMAL,
    LOGICAL,
    TIME_KINDS,
    TIMES,
    described_fields,
    is_envelope,
    parameter,
    resolver,
    schema_below,
)
from .json_batches import (
    FIRST_US,
    LAST_US,
    STRING,
    BatchDecoder,
    Form,
    number_forms,
    one_by_one,
)
from .json_scalars import scalar_converter
from .json_values import (
    EPOCH_UNITS,
    JsonOptions,
    JsonParser,
    Unfit,
    WholeNumber,
)
from .survey import Path, Survey

_START = b'{"schema"'
_PAYLOAD = re.compile(rb',\s*"payload"\s*:')
# Each schema costs a pass over the batch. Records of further ones are left to Python.
_SCHEMAS_MAX = 16
_TEXT, _LONG = pyarrow.string(), pyarrow.int64()
_WHOLE = pyarrow.decimal128(DECIMAL_DIGITS_MAX, 0)
_DAY_S = 86_400
_COUNT = r"0|-?[1-9]\d{0,18}"
# Nine bytes have at most 22 digits, so they can gain 16 decimal places without an overflow.
_BASE64 = '"(?:{0}{{4}}){{0,2}}(?:{0}{{4}}|{0}{{3}}=|{0}{{2}}==)"'.format("[A-Za-z0-9+/]")
_PLACES_GAINED_MAX = 16


class Envelopes:
    """Decodes those records of a batch that Arrow provably reads as `MessageDecoder` does.

    Args:
        kind: The type of what `options.unwrap` leads to inside the payload.
        writes_text: As in `resolver`.
        survey: As in `BatchDecoder`.
        met: Is given the schema of each group of records.
    """

    def __init__(
        self,
        kind: Any,
        options: JsonOptions,
        survey: Survey | None,
        met: Callable[[Any], None],
        *,
        writes_text: bool,
    ) -> None:
        self._kind, self._options, self._survey, self._met = kind, options, survey, met
        self._writes_text = writes_text
        # By the bytes before the payload, the schema and its decoder.
        self._known: dict[bytes, tuple[Any, BatchDecoder | None]] = {}

    def __call__(self, column: pyarrow.Array) -> Iterator[tuple[pyarrow.Array, Any]]:
        """Yield a mask of each schema's records, and the result of `BatchDecoder` for them."""
        left = arrow.and_(arrow.starts_with(column, _START), arrow.ends_with(column, "}"))
        left = left.fill_null(make_scalar(False))
        for _ in range(_SCHEMAS_MAX):
            if not left.true_count:
                return
            first = column[left.index(True).as_py()].as_py()
            found = _PAYLOAD.search(first)
            head = first[: found.end()] if found else first
            own = arrow.and_kleene(left, arrow.starts_with(column, head))
            left = arrow.and_not(left, own)
            schema, decoder = self._for(head)
            if decoder is not None:
                self._met(schema)
                payloads = arrow.binary_slice(column, len(head), -1)
                if own.false_count > column.null_count:
                    payloads = arrow.if_else(own, payloads, None)
                yield own, decoder(payloads)

    def _for(self, head: bytes) -> tuple[Any, BatchDecoder | None]:
        if head not in self._known:
            if len(self._known) > 4 * _SCHEMAS_MAX:
                self._known.clear()
            self._known[head] = None, None
            with suppress(Unfit):
                if is_envelope(document := JsonParser()(head + b"null}")):
                    self._known[head] = document["schema"], self._decoder(document["schema"])
        return self._known[head]

    def _decoder(self, schema: Any) -> BatchDecoder:
        if _repeats_a_field(schema):
            raise Unfit("describes a field twice")
        forms = dict(self._forms(self._kind, schema_below(schema, self._options.unwrap), ()))
        return BatchDecoder(self._kind, self._options, survey=self._survey, forms=forms)

    def _forms(self, kind: Any, schema: Any, path: Path) -> Iterator[tuple[Path, list[Form]]]:
        """Yield the forms of each logical value whose meaning matters to its column."""
        if type(schema) is not dict:
            return
        if isinstance(kind, str):
            resolve = resolver(kind, writes_text=self._writes_text)
            if resolve is not None and str(schema.get("name")) in LOGICAL:
                convert = scalar_converter(kind, self._options.below(*path))

                def meant(given: Any) -> Any:
                    sent = given if type(given) is str else WholeNumber(given)
                    return convert(resolve(sent, schema))

                slow = partial(one_by_one, meant)
                quick = _quick_forms(kind, schema, self._options)
                yield path, [*quick, Form(_COUNT, _LONG, slow), Form(STRING, _TEXT, slow)]
        elif kind["type"] == "array":
            yield from self._forms(kind["elementType"], schema.get("items"), path)
        else:
            described = dict(described_fields(schema))
            for one in kind.get("fields", ()):
                yield from self._forms(
                    one["type"], described.get(one["name"]), (*path, one["name"])
                )


def _repeats_a_field(schema: Any) -> bool:
    fields = described_fields(schema)
    inner = [one for _, one in fields] + ([schema.get("items")] if type(schema) is dict else [])
    return len(dict(fields)) < len(fields) or any(map(_repeats_a_field, inner))


def _quick_forms(kind: str, schema: dict[str, Any], options: JsonOptions) -> Iterator[Form]:
    name, wanted = schema["name"], arrow_type(kind)
    if pyarrow.types.is_decimal(wanted):
        scale = str(parameter(schema, "scale"))
        if name == DECIMAL and re.fullmatch("[0-9]{1,2}", scale):
            gained = wanted.scale - int(scale)
            if 0 <= gained <= _PLACES_GAINED_MAX:
                yield Form(_BASE64, _TEXT, partial(_decimals, int(scale)))
        yield from (form for form in number_forms(wanted) if '"' not in form.pattern)
    elif pyarrow.types.is_integer(wanted):
        yield next(number_forms(wanted))
    elif kind in TIME_KINDS and name in TIMES:
        unit, is_local = TIMES[name]
        if kind == "timestamp" and is_local and options.time_zone is not None:
            return
        if kind != "date" or unit == "days":
            yield Form(_COUNT, _LONG, partial(_times, unit, options))
    elif kind == "string" and name in CLOCKS:
        yield Form(_COUNT, _LONG, partial(_clocks, CLOCKS[name]))


def _decimals(scale: int, texts: pyarrow.Array, wanted: pyarrow.DataType) -> pyarrow.Array:
    sent = texts.fill_null("AA==").cast(pyarrow.binary()).to_pylist()
    numbers = [int.from_bytes(data, signed=True) for data in map(a2b_base64, sent)]
    try:
        digits = pyarrow.array(numbers, _LONG).cast(_WHOLE)
    except OverflowError:
        digits = pyarrow.array(numbers, _WHOLE)
    wide = digits.view(pyarrow.decimal128(DECIMAL_DIGITS_MAX, scale))
    found = arrow.if_else(texts.is_valid(), wide, None).cast(wanted)
    found.validate(full=True)  # Some versions' casts do not check the precision.
    return found


def _within(counts: pyarrow.Array, least: int, most: int) -> pyarrow.Array:
    inside = arrow.and_(arrow.greater_equal(counts, least), arrow.less_equal(counts, most))
    return arrow.if_else(inside, counts, None) if inside.false_count else counts


def _times(
    unit: str, options: JsonOptions, counts: pyarrow.Array, wanted: pyarrow.DataType
) -> pyarrow.Array:
    if unit == "ns":
        micros = arrow.divide(counts, 1000)
        is_exact = arrow.equal(arrow.multiply(micros, 1000), counts)
        if options.truncate_nanos:  # Division would round a negative time up.
            is_exact = arrow.or_(is_exact, arrow.greater(counts, 0))
        return arrow.if_else(is_exact, micros, None).cast(wanted)
    factor = _DAY_S * 10**6 if unit == "days" else 10 ** EPOCH_UNITS[unit]
    counts = _within(counts, FIRST_US // factor, LAST_US // factor)
    if pyarrow.types.is_date(wanted):
        return counts.cast(pyarrow.int32()).cast(wanted)
    return arrow.multiply(counts, factor).cast(wanted)


def _clocks(places: int, counts: pyarrow.Array, wanted: pyarrow.DataType) -> pyarrow.Array:
    nanos = arrow.multiply(_within(counts, 0, _DAY_S * 10**places - 1), 10 ** (9 - places))
    texts = nanos.cast(pyarrow.time64("ns")).cast(wanted)
    return arrow.ascii_rtrim(arrow.ascii_rtrim(texts, "0"), ".")
