"""The arguments `flatten` and `metadata`: a value's fields as columns, and others beside them."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, TypeAlias

import pyarrow

from windowed_base.arguments import check_flag
from windowed_base.messages.errors import BadArgument
from windowed_base.rows.declared import Declared, with_declared
from windowed_base.rows.schema import arrow_type

from .reason_arrays import add_reason
from .reasons import Flaw, Reason

# Columns in the form of `windowed_base.rows.schema`, each with its "name", "type" and "nullable".
Fields: TypeAlias = list[dict[str, Any]]
# In the metadata of a column whose JSON text stands for nested values.
IS_JSON = "is_json"
NO_FIELDS = " is null, so it has no fields to flatten"


def checked_metadata(
    value: Any, schema: pyarrow.Schema | None, known: Collection[str]
) -> dict[str, str]:
    """Return the column name for each requested kind of metadata, or raise BadArgument."""
    asked = () if value is None else [value] if isinstance(value, str) else value
    if isinstance(asked, list | tuple):
        asked = {str(key): key for key in asked}
    if not isinstance(asked, Mapping) or not all(
        key in known and isinstance(name, str) and name for key, name in asked.items()
    ):
        *others, last = map(repr, known)
        allowed = (
            f"Pass a list of {', '.join(others)} and {last}, or a dict that maps them to column"
            " names"
        )
        raise BadArgument(argument="metadata", value=value, allowed=allowed)
    taken = {name.lower() for name in schema.names} if schema is not None else set()
    for key, name in asked.items():
        if name.lower() in taken:
            allowed = (
                f"The rows already have a column {name!r}. Choose another name, as in"
                f" metadata={{{key!r}: 'source_{name}'}}"
            )
            raise BadArgument(argument="metadata", value=value, allowed=allowed)
        taken.add(name.lower())
    return dict(asked)


def checked_flatten(
    flatten: Any, metadata: Any, kind: Any, columns: Mapping[str, Any]
) -> dict[str, str] | None:
    """Return the names of the metadata columns, or None without `flatten`. May raise BadArgument.

    `kind` is the value's type, or None while it is unknown. `columns` has the input's own columns.
    """
    check_flag("flatten", flatten)
    if not flatten:
        if metadata is not None:
            allowed = "Also pass flatten=True. Without it, the rows have all these columns"
            raise BadArgument(argument="metadata", value=metadata, allowed=allowed)
        return None
    if kind is not None and "fields" not in kind:
        allowed = (
            f"The value is of type {kind if isinstance(kind, str) else kind['type']}, which has no"
            " fields. Remove flatten=, or decode the value as a record, as with value='json' and"
            " schema="
        )
        raise BadArgument(argument="flatten", value=flatten, allowed=allowed)
    schema = kind and pyarrow.schema(arrow_type(kind))
    return checked_metadata(metadata, schema, [name for name in columns if name != "value"])


def fields_of(columns: Mapping[str, Any], metadata: Mapping[str, str] | None = None) -> Fields:
    """Return these columns, or with `metadata` the fields of "value" and the columns it names."""
    if metadata is None:
        return [_field(name, kind) for name, kind in columns.items()]
    others = (_field(name, columns[key]) for key, name in metadata.items())
    return [*columns["value"]["fields"], *others]


def _field(name: str, kind: Any) -> dict[str, Any]:
    return {"name": name, "type": kind, "nullable": True, "metadata": {}}


def arrow_columns(fields: Iterable[Mapping[str, Any]]) -> pyarrow.Schema:
    """Return the Arrow schema. Columns keep NOT NULL, but their parts do not."""
    return pyarrow.schema(map(_column, fields))


def _column(one: Mapping[str, Any]) -> pyarrow.Field:
    column = pyarrow.field(one["name"], arrow_type(one["type"]), one["nullable"])
    is_json = one.get("metadata", {}).get(IS_JSON)
    return with_declared(column, Declared("postgresql", "jsonb")) if is_json else column


def requiring_values(values: pyarrow.Array, reasons: pyarrow.Array) -> pyarrow.Array:
    """Add a reason for each record without a value, which would become a row of nulls."""
    if values.null_count == len(reasons) - reasons.null_count:
        return reasons
    return add_reason(reasons, Reason(NO_FIELDS, Flaw.NULL_VALUE), where=values.is_null())
