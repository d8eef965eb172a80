"""Hands the columns and fields that have had no value to a copy's target with the null type.

Formats read them as text, which takes any value.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

import pyarrow
from pyarrow import types

from windowed_base.rows.conversion import as_list, convert, lacks_type

from ...decoding.learner import Place, with_untyped

if TYPE_CHECKING:
    from pyspark.sql import Column, DataFrame


def filled_places(
    rows: pyarrow.Table | pyarrow.RecordBatch, places: Collection[Place]
) -> set[Place]:
    """Return those of the places in which a row has a value."""
    batches = rows.to_batches() if isinstance(rows, pyarrow.Table) else [rows]
    return {place for place in places if any(_has_value(batch, place) for batch in batches)}


def _has_value(batch: pyarrow.RecordBatch, place: Place) -> bool:
    values = batch[place[0]]
    for step in place[1:]:
        if step is not None:
            values = values.flatten()[values.type.get_field_index(step)]
        elif types.is_map(values.type):
            _, values = as_list(values).flatten().flatten()
        else:
            values = values.flatten()
    return bool(values.null_count < len(values))


def untyped_table(rows: pyarrow.Table, places: Collection[Place]) -> pyarrow.Table:
    """Give the null type to these places, in which no row may have a value."""
    if not places:
        return rows
    for number, field in enumerate(with_untyped(pyarrow.struct(rows.schema), places)):
        if lacks_type(field.type):
            rows = rows.set_column(number, field, convert(rows.column(number), field.type))
    return rows


def untyped_frame(frame: DataFrame, schema: pyarrow.Schema, places: Collection[Place]) -> DataFrame:
    """Do the same to a DataFrame that has the columns of `schema`."""
    if not places:
        return frame
    columns = {
        field.name: _untyped_column(frame[f"`{field.name.replace('`', '``')}`"], field.type)
        for field in with_untyped(pyarrow.struct(schema), places)
        if lacks_type(field.type)
    }
    return frame.withColumns(columns)


def _untyped_column(values: Column, kind: pyarrow.DataType) -> Column:
    """Spark cannot cast to its null type, so a nested value is built again."""
    from pyspark.sql import functions

    if not lacks_type(kind):
        return values
    if types.is_struct(kind):
        fields = [_untyped_column(values[one.name], one.type).alias(one.name) for one in kind]
        return functions.when(values.isNotNull(), functions.struct(*fields))
    if types.is_map(kind):
        return functions.transform_values(values, lambda _, v: _untyped_column(v, kind.item_type))
    if types.is_list(kind):
        return functions.transform(values, lambda item: _untyped_column(item, kind.value_type))
    return functions.lit(None)
