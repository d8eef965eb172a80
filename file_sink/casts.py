"""Converts a frame to other column types, and fails instead of changing a value."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from file_sink.writers import quoted

if TYPE_CHECKING:
    import pyarrow
    from pyspark.sql import Column, DataFrame


def normalized(kind: pyarrow.DataType, null: pyarrow.DataType | None = None) -> pyarrow.DataType:
    """Return the type without differences that only exist in memory. `null` replaces that type."""
    import pyarrow
    from pyarrow import types

    if types.is_dictionary(kind):
        return normalized(kind.value_type, null)
    if types.is_struct(kind):
        return pyarrow.struct([(field.name, normalized(field.type, null)) for field in kind])
    if types.is_map(kind):
        return pyarrow.map_(normalized(kind.key_type, null), normalized(kind.item_type, null))
    if types.is_list(kind) or types.is_large_list(kind):
        return pyarrow.list_(normalized(kind.value_type, null))
    if types.is_large_string(kind) or types.is_string_view(kind):
        return pyarrow.string()
    if types.is_large_binary(kind) or types.is_binary_view(kind):
        return pyarrow.binary()
    return null if null is not None and types.is_null(kind) else kind


def leaves(kind: pyarrow.DataType) -> Iterator[pyarrow.DataType]:
    """Yield the types inside a nested type, or else the type itself."""
    if not kind.num_fields:
        yield kind
    for at in range(kind.num_fields):
        yield from leaves(kind.field(at).type)


def _related(source: pyarrow.DataType, target: pyarrow.DataType, *, by_name: bool) -> bool:
    """Return whether a cast keeps the meaning. 1 and "1" survive a round trip, but differ.

    pyarrow casts the fields of a struct by name, and Spark by position.
    """
    from pyarrow import types

    both = (source, target)
    if source == target or types.is_null(source):
        return True
    if all(map(types.is_struct, both)):
        ours, theirs = ({field.name: field.type for field in kind} for kind in both)
        named = ours.keys() <= theirs.keys() if by_name else list(ours) == list(theirs)
        return named and all(_related(ours[n], theirs[n], by_name=by_name) for n in ours)
    if all(map(types.is_list, both)) or all(map(types.is_map, both)):
        return _related(source.field(0).type, target.field(0).type, by_name=by_name)
    if all(map(types.is_timestamp, both)):
        return (source.tz is None) == (target.tz is None)
    numbers = (types.is_floating, types.is_decimal)
    if any(all(types.is_integer(kind) or is_one(kind) for kind in both) for is_one in numbers):
        return True
    return any(
        all(map(is_one, both)) for is_one in (types.is_date, types.is_time, types.is_duration)
    )


def cast_array(
    column: pyarrow.ChunkedArray, target: pyarrow.DataType
) -> pyarrow.ChunkedArray | None:
    """Return the same values in the target type, or None if it cannot hold them all."""
    import pyarrow

    if column.type == target:
        return column
    if column.null_count == len(column):
        return pyarrow.chunked_array([pyarrow.nulls(len(column), target)])
    source, plain = normalized(column.type), normalized(target)
    if not _related(source, plain, by_name=True):
        return None
    try:
        if source == plain:
            return _recoded(column, target)
        if pyarrow.types.is_integer(source) and pyarrow.types.is_decimal(plain):
            # From an integer, pyarrow demands room for the type's largest value.
            column = column.cast(pyarrow.decimal128(20, 0))
        converted = column.cast(target)
    except pyarrow.ArrowException:
        return None
    # pyarrow's safe cast checks everything except the rounding to a narrower float.
    narrow = any(kind in (pyarrow.float16(), pyarrow.float32()) for kind in leaves(plain))
    return None if narrow and not _same(column.to_pylist(), converted.to_pylist()) else converted


def _recoded(column: pyarrow.ChunkedArray, target: pyarrow.DataType) -> pyarrow.ChunkedArray:
    import pyarrow

    try:
        return column.cast(target)
    except pyarrow.ArrowException:
        # More than 2 GiB of large_string, for example, which files store like string.
        return column


def _same(before: object, after: object) -> bool:
    if isinstance(before, dict) and isinstance(after, dict):
        return all(_same(value, after[name]) for name, value in before.items())
    if isinstance(before, list | tuple) and isinstance(after, list | tuple):
        return all(map(_same, before, after))
    return before == after or repr(before) == repr(after) == "nan"


def cast_frame(
    frame: DataFrame, source: pyarrow.Schema, target: pyarrow.Schema, findings: Mapping[str, str]
) -> DataFrame:
    """Select the target's columns. The write fails with a column's finding if it loses a value.

    `findings` has the columns that differ. They are checked in the job that writes them, because
    a second job could see other rows.
    """
    import pyarrow
    from pyspark.sql import functions as F  # noqa: N812 (as all of Spark's users call it)
    from pyspark.sql.pandas.types import from_arrow_type

    columns = {name: F.col(quoted(name)) for name in source.names}
    lost = {name: columns[name].isNotNull() for name in findings}
    for field in target:
        name = field.name
        if name in columns and name not in findings and field.type != pyarrow.null():
            continue
        # Most of Spark's writers refuse the null type.
        wanted, given = normalized(field.type, pyarrow.string()), columns.get(name)
        kind = from_arrow_type(wanted, prefer_timestamp_ntz=True)
        columns[name] = F.lit(None).cast(kind)
        if given is not None and _related(
            normalized(source.field(name).type), wanted, by_name=False
        ):
            columns[name] = given.try_cast(kind)
            if name in findings:
                lost[name] = _differs(given, columns[name], source.field(name).type)
    first = target.names[0]
    for name, condition in lost.items():
        columns[first] = F.when(condition, F.raise_error(findings[name])).otherwise(columns[first])
    return frame.select(*(columns[name].alias(name) for name in target.names))


def _differs(given: Column, converted: Column, source: pyarrow.DataType) -> Column:
    import pyarrow
    from pyspark.sql.pandas.types import from_arrow_type

    # Spark can neither cast to the null type nor compare maps.
    kind = from_arrow_type(normalized(source, pyarrow.string()), prefer_timestamp_ntz=True)
    return ~converted.try_cast(kind).cast("string").eqNullSafe(given.cast("string"))
