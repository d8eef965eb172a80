"""Checks the arguments that choose columns, and narrows a schema accordingly."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

import pyarrow

from windowed_base.arguments import check_flag
from windowed_base.messages.caller import words
from windowed_base.messages.errors import BadArgument, KitError
from windowed_base.messages.words import Fix

from ..decoding.inference import clean_name, name_key
from ..decoding.shaping import checked_columns
from .formats._columns import ALLOWS_MISSING, nearest_name
from .formats._flat import FlatNames, whole_columns
from .formats._typed import TypedFormat, WrongColumns
from .read_errors import ColumnsMismatch

_NAMES_SHOWN = 12


def shaped(
    file_format: TypedFormat, schema: pyarrow.Schema | None, types: Any, columns: Any, flatten: Any
) -> tuple[TypedFormat, pyarrow.Schema | None]:
    """Return the format and the declared schema with these arguments, or raise BadArgument."""
    check_flag("flatten", flatten)
    listed = tuple(file_format.choice.source_name("", name) for name in checked_columns(columns))
    file_format = file_format.replace(columns=listed, flatten=flatten)
    if flatten:
        declared = schema or (types if isinstance(types, pyarrow.Schema) else ())
        fields = _flat(file_format, declared)
        file_format = file_format.replace(whole=whole_columns(fields))
        schema = schema and pyarrow.schema(fields)
    if schema is None or not (listed or file_format.choice.excluded):
        return file_format, schema
    by_key = {name_key(field.name): field for field in schema}
    for name in file_format.columns:
        if name_key(name) not in by_key:
            allowed = f"The schema {_lacks(name, schema.names)}"
            raise BadArgument(argument="columns", value=columns, allowed=allowed)
    kept = file_format.choice.names_for("", listed or schema.names, key=())
    fields = [by_key[name_key(name)] for name in kept]
    return file_format.replace(all_names=tuple(schema.names)), pyarrow.schema(fields)


def _flat(file_format: TypedFormat, fields: Iterable[pyarrow.Field]) -> list[pyarrow.Field]:
    try:
        return [field for _, field in FlatNames((), file_format.excludes).fields(fields)]
    except WrongColumns as clash:
        allowed = f"In the schema, {clash.reason}. Declare the object as json to keep it whole"
        raise BadArgument(argument="flatten", value=True, allowed=allowed) from None


def chosen(
    file_format: TypedFormat, fields: Iterable[pyarrow.Field], input_name: str, path: str
) -> list[pyarrow.Field]:
    """Return the fields that `columns` names, in its order and spelling, or all not excluded."""
    fields = list(fields)
    file_format.choice.select("", (clean_name(field.name) for field in fields))
    if not file_format.columns:
        kept = file_format.choice.names_for("", [clean_name(f.name) for f in fields], key=())
        return [field for field in fields if clean_name(field.name) in kept]
    found = {name_key(field.name): field for field in fields}
    missing = [name for name in file_format.columns if name_key(name) not in found]
    if missing and file_format.outer_evolve not in ALLOWS_MISSING:
        names = [field.name for field in found.values()]
        raise _unknown(file_format.columns, missing, names, input_name, path)
    nothing = pyarrow.field("", pyarrow.null())
    return [found.get(name_key(name), nothing).with_name(name) for name in file_format.columns]


def _unknown(
    columns: Sequence[str], missing: Sequence[str], names: Sequence[str], input_name: str, path: str
) -> KitError:
    nearest = {name: nearest_name(name, names) for name in missing}
    fixes = [Fix("read missing columns as NULL", {"evolve": "allow_missing"})]
    if all(nearest.values()):
        meant = dict.fromkeys(nearest.get(name) or name for name in columns)
        fixes.insert(0, Fix("use the file's names", {"columns": list(meant)}))
    return ColumnsMismatch(
        choices=[(f"pass {words().passing(fix)} to {fix.why}", "") for fix in fixes],
        input=input_name,
        place=path,
        reason=f"it {_lacks(missing[0], names)}",
        outcome="Nothing was changed",
    ).fixed_by(*fixes)


def _lacks(name: str, names: Sequence[str]) -> str:
    near = nearest_name(name, names)
    others = f"and the nearest is {near!r}" if near else f"but only {some_names(names)}"
    return f"has no column {name!r}, {others}"


def some_names(names: Sequence[str]) -> str:
    """List the first few names."""
    return ", ".join(map(repr, names[:_NAMES_SHOWN])) + " …" * (len(names) > _NAMES_SHOWN)
