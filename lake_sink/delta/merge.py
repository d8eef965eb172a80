"""Has deltalake merge a window's rows into a table whose features merge.py does not know.

Its `max_spill_size` does not help: the join cannot spill, and fails at that size.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pyarrow
import pyarrow.compute as compute
from deltalake import DeltaTable

from lake_sink.delta.features import substituted
from lake_sink.rows.columns import GENERATED, conform
from lake_sink.rows.modes import Mode
from lake_sink.rows.text_lengths import is_padded
from windowed_base.spark.casts import quoted

_DELETES = "__windowed_deletes"
_LISTED_GROUPS_MAX = 1000


def upsert(
    table: DeltaTable,
    columns: pyarrow.Schema,
    rows: pyarrow.Table,
    mode: Mode,
    how: Mapping[str, Any],
) -> None:
    """Replace, add to or delete the row of each key."""
    names = rows.schema.names[: -1 if mode.delete else None]
    updates = {
        name: _new(name) for name in names if name in mode.key or name not in mode.insert_only
    }
    for name in mode.add:
        old, new = _old(name), _new(name)
        # Integers would wrap around silently. The cast back to the column's type is checked.
        is_integer = pyarrow.types.is_integer(rows[name].type)
        term = f"CAST({old} AS DECIMAL(20, 0))" if is_integer else old
        updates[name] = f"COALESCE({term} + {new}, {old}, {new})"
    after = {name: updates.get(name, _old(name)) for name in columns.names}
    for field in columns:
        if field.name not in names and (text := (field.metadata or {}).get(GENERATED)):
            updates[field.name] = substituted(text.decode(), columns, after)
    same_key = " AND ".join(_compared(columns.field(name), "=") for name in mode.key)
    order = (f"({_old(name)} IS NULL OR {_new(name)} >= {_old(name)})" for name in mode.order_by)
    not_older = next(order, None)
    source = rows.rename_columns([*names, _DELETES]) if mode.delete else rows
    # Without streaming, deltalake can skip the files that are outside the range of the keys.
    merger = table.merge(source, same_key, "new", "old", streamed_exec=False, **how)
    if mode.delete:
        merger.when_matched_delete(" AND ".join(filter(None, [_new(_DELETES), not_older])))
    if not mode.only_inserts(names):
        merger.when_matched_update({quoted(name): sql for name, sql in updates.items()}, not_older)
    inserts = f"NOT {_new(_DELETES)}" if mode.delete else None
    merger.when_not_matched_insert({quoted(name): _new(name) for name in names}, inserts).execute()


def replace_groups(
    table: DeltaTable,
    columns: pyarrow.Schema,
    rows: pyarrow.Table,
    mode: Mode,
    how: Mapping[str, Any],
) -> None:
    """Merge one more row for each group, which matches and deletes the group's stored rows."""
    loose = pyarrow.schema(field.with_nullable(True) for field in rows.schema)
    numbers = [str(n) for n in range(len(mode.by))]
    groups = rows.select(mode.by).rename_columns(numbers).group_by(numbers).aggregate([])
    parts = {True: conform(groups.rename_columns(list(mode.by)), loose), False: rows.cast(loose)}
    source = pyarrow.concat_tables(
        part.append_column(_DELETES, pyarrow.repeat(deletes, len(part)))
        for deletes, part in parts.items()
    )
    fields = [columns.field(name) for name in mode.by]
    same = [f"({_compared(field, 'IS NOT DISTINCT FROM')})" for field in fields]
    listed = filter(None, (_listed(field, rows[field.name]) for field in fields))
    condition = " AND ".join([_new(_DELETES), *same, *listed])
    # Without streaming, deltalake would skip files by the groups' range, which ignores NULL.
    merger = table.merge(source, condition, "new", "old", streamed_exec=True, **how)
    values = {quoted(name): _new(name) for name in rows.schema.names}
    merger.when_matched_delete().when_not_matched_insert(values, f"NOT {_new(_DELETES)}").execute()


def near(keys: pyarrow.Table) -> str | None:
    """Return a condition for a scan that all rows with these keys meet, so that it skips files."""
    terms = []
    for field, values in zip(keys.schema, keys.columns, strict=True):
        if pyarrow.types.is_integer(field.type) and not values.null_count:
            low, high = compute.min_max(values).values()
            terms.append(f"{quoted(field.name)} BETWEEN {low} AND {high}")
    return " AND ".join(terms) or None


def _listed(field: pyarrow.Field, values: pyarrow.ChunkedArray) -> str | None:
    """Return a condition by which deltalake skips the files of other groups."""
    is_integer, found = pyarrow.types.is_integer(field.type), compute.unique(values)
    is_plain = is_integer or (field.type in ("string", "date32") and not is_padded(field))
    if not is_plain or found.null_count or len(found) > _LISTED_GROUPS_MAX:
        return None
    texts = found.cast("string").to_pylist()
    if any("\\" in text or "'" in text for text in texts):
        return None
    literals = texts if is_integer else [f"'{text}'" for text in texts]
    return f"{_old(field.name)} IN ({', '.join(literals)})"


def _compared(field: pyarrow.Field, operator: str) -> str:
    sides = _old(field.name), _new(field.name)
    return f" {operator} ".join(f"rtrim({side})" if is_padded(field) else side for side in sides)


def _old(name: str) -> str:
    return f"old.{quoted(name)}"


def _new(name: str) -> str:
    return f"new.{quoted(name)}"
