"""Applies CHAR(n) and VARCHAR(n), which deltalake ignores. This also runs in Spark's tasks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial

import pyarrow
import pyarrow.compute as compute

from lake_sink.rows.columns import BadRowsError
from windowed_base.rows.pieces import map_slices

# Spark stores such a column as a string, and notes the declared type under this key.
DECLARED = b"__CHAR_VARCHAR_TYPE_STRING"
_TEXT_TYPE = re.compile(r"(?:^|[<:,])\s*(string|(?:var)?char\(\d+\))(?=[>,]|$)")


def is_padded(field: pyarrow.Field) -> bool:
    """Tell whether a column is a CHAR(n), whose trailing spaces do not count."""
    return bool((field.metadata or {}).get(DECLARED, b"").startswith(b"char("))


def has_lengths(field: pyarrow.Field) -> bool:
    """Tell whether a column has a CHAR(n) or VARCHAR(n) at any depth."""
    inner = map(field.type.field, range(field.type.num_fields))
    return DECLARED in (field.metadata or {}) or any(map(has_lengths, inner))


def fit_lengths(rows: pyarrow.Table, columns: pyarrow.Schema) -> pyarrow.Table:
    """Pad and cut trailing spaces as Spark does. Raises BadRowsError for longer values."""
    is_limited = any(map(has_lengths, columns))
    return map_slices(partial(_fitted_rows, columns), rows) if is_limited else rows


def _fitted_rows(columns: pyarrow.Schema, rows: pyarrow.Table) -> pyarrow.Table:
    for field in filter(has_lengths, columns):
        if (at := rows.schema.get_field_index(field.name)) >= 0:
            chunks = [_fitted(chunk, field, iter(()), field.name) for chunk in rows[at].chunks]
            rows = rows.set_column(at, rows.field(at), pyarrow.chunked_array(chunks, rows[at].type))
    return rows


def _fitted(
    values: pyarrow.Array, field: pyarrow.Field, declared: Iterator[str], name: str
) -> pyarrow.Array:
    """`declared` has the type of each string from here on, in the order of the schema."""
    if own := _TEXT_TYPE.findall((field.metadata or {}).get(DECLARED, b"").decode()):
        for _ in own:
            next(declared, None)
        declared = iter(own)
    kind = values.type
    if kind == "string":
        return _fitted_text(values, next(declared, "string"), name)
    if not kind.num_fields:
        return values
    values = pyarrow.concat_arrays([values])  # a slice would still have its neighbours' values
    is_struct = pyarrow.types.is_struct(kind)
    parts = map(values.field, range(kind.num_fields)) if is_struct else [values.values]
    inner = [_fitted(part, field.type.field(n), declared, name) for n, part in enumerate(parts)]
    buffers = values.buffers()[: kind.num_buffers]
    return pyarrow.Array.from_buffers(kind, len(values), buffers, children=inner)


def _fitted_text(values: pyarrow.Array, declared: str, name: str) -> pyarrow.Array:
    if declared == "string":
        return values
    limit = int(declared.partition("(")[2][:-1])
    longest = compute.max(compute.utf8_length(compute.utf8_rtrim(values, " "))).as_py() or 0
    if longest > limit:
        reason = f"a value of {longest:,} characters does not fit {declared} in column {name!r}"
        raise BadRowsError(reason)
    values = compute.utf8_slice_codeunits(values, 0, limit)
    return compute.utf8_rpad(values, limit) if declared.startswith("char") else values
