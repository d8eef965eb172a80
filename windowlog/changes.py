"""Frames of changes: their columns, and the net effect of a window on a table."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import pyarrow
import pyarrow.compute as compute

from windowlog.errors import KeyInDoubt, warn

OPERATION, POSITION, COMMITTED_AT = "_op", "_position", "_committed_at"
UNCHANGED, KEY = "_unchanged", "_key"
# The column by which the net rows delete their keys.
DELETED = "_deleted"
RESERVED = (OPERATION, POSITION, COMMITTED_AT, UNCHANGED, KEY, DELETED)
OPERATIONS = ("copy", "insert", "update", "delete", "truncate")
_TYPES = {
    OPERATION: pyarrow.string(),
    POSITION: pyarrow.int64(),
    COMMITTED_AT: pyarrow.timestamp("us", "UTC"),
    UNCHANGED: pyarrow.list_(pyarrow.string()),
}
_AT = "_windowed_at"
KEEP_COLUMNS = "Pass on the frames of a ChangeInput with their columns that begin with _."
SEND_ALL = (
    "With ChangeInput, give the source table REPLICA IDENTITY FULL, so that its changes have all"
    " values, and copy it again as docs/change_input.md describes. With Debezium, filter out these"
    " changes in a transform for one run, and then take a snapshot of their rows, as"
    " docs/debezium.md shows."
)

# Given keys and a column, it returns that column's stored values in the same order.
Stored = Callable[[pyarrow.Table, pyarrow.Field], pyarrow.Array]


class BadChanges(ValueError):
    """A frame cannot be applied. The sink raises its own error with this text and `remedy`."""

    def __init__(self, finding: str, remedy: str = KEEP_COLUMNS) -> None:
        super().__init__(finding)
        self.remedy = remedy


class Net(NamedTuple):
    """The last state of each key, and whether the table is emptied before they are applied."""

    rows: pyarrow.Table
    empties: bool


def with_change_columns(rows: pyarrow.Table, key: Sequence[str], *values: Any) -> pyarrow.Table:
    """Add the operations, positions, commit times and unchanged columns (None: all NULL)."""
    for (name, kind), given in zip(_TYPES.items(), values, strict=True):
        column = pyarrow.nulls(len(rows), kind) if given is None else pyarrow.array(given, kind)
        rows = rows.append_column(name, column)
    keys = pyarrow.StructArray.from_arrays([rows[name].combine_chunks() for name in key], key)
    return rows.append_column(KEY, keys)


def key_of(schema: pyarrow.Schema) -> tuple[str, ...]:
    """Return the names of the source's key, or none if the frame does not say."""
    is_known = KEY in schema.names and pyarrow.types.is_struct(schema.field(KEY).type)
    return tuple(field.name for field in schema.field(KEY).type) if is_known else ()


def checked_key(schema: pyarrow.Schema, key: Sequence[str]) -> tuple[str, ...]:
    """Return the given key, or else the source's. Raises BadChanges if the frame lacks columns."""
    found = tuple(key) or key_of(schema)
    needed = (OPERATION, POSITION, UNCHANGED, *found)
    findings = [f"the frame has no column {name}" for name in needed if name not in schema.names]
    if not found:
        findings.append(f"the frame has no column {KEY}: keep it, or pass key=")
    if findings:
        renamed = " If the key has another name, pass key=." * bool(set(found) - set(schema.names))
        raise BadChanges("; ".join(findings), KEEP_COLUMNS + renamed)
    return found


def warn_of_key(rows: pyarrow.Table, key: Sequence[str], sink: str, table: str) -> None:
    """Warn of a key that an update could change unnoticed, which would leave the old row behind."""
    names = key_of(rows.schema)
    if not names or set(names) <= set(key):
        return
    for name, values in zip(names, rows[KEY].flatten(), strict=True):
        if not any(rows[column].equals(values) for column in key):
            text = (
                f"Sink {sink}: the key of table {table} ({', '.join(key)}) does not"
                f" include the source's {name}. If an update changes it, the old row stays. If it"
                f" never changes, drop the column {KEY} in the transform."
            )
            warn(KeyInDoubt(text))


def net_schema(schema: pyarrow.Schema) -> pyarrow.Schema:
    """Return the columns of `net_effect`."""
    own = [field for field in schema if field.name not in RESERVED]
    return pyarrow.schema([*own, pyarrow.field(DELETED, pyarrow.bool_())])


def net_effect(changes: pyarrow.Table, key: Sequence[str], stored: Stored) -> Net:
    """Reduce changes in any order to an upsert with deletes. Raises BadChanges.

    Rows that tie for the last of a key, or have NULL in it, are kept for the sink to refuse.
    """
    _check(changes)
    order = changes.select([*key, OPERATION, POSITION, UNCHANGED])
    order = order.append_column(_AT, _row_numbers(len(order)))
    truncations = order[POSITION].filter(compute.equal(order[OPERATION], "truncate"))
    if empties := len(truncations) > 0:
        order = order.filter(compute.greater(order[POSITION], compute.max(truncations)))
    last = _last_of_each_key(order.select([*key, POSITION, _AT]), key)
    rows = changes.append_column(DELETED, compute.equal(changes[OPERATION], "delete"))
    rows = rows.select(net_schema(changes.schema).names)
    if len(last) < len(rows):
        rows = rows.filter(compute.is_in(_row_numbers(len(rows)), last))
    lacking = compute.unique(compute.list_flatten(order[UNCHANGED])).to_pylist()
    for name in (name for name in rows.column_names if name in lacking):
        origins = _origins(order.sort_by(POSITION), key, name)
        values = _values(
            changes, key, name, [origins.get(at, at) for at in last.to_pylist()], stored
        )
        rows = rows.set_column(rows.column_names.index(name), name, values)
    return Net(rows, empties)


def completed(changes: pyarrow.Table, key: Sequence[str], stored: Stored) -> pyarrow.Table:
    """Give every change the unchanged values that it lacks. Raises BadChanges."""
    _check(changes)
    order = changes.select([*key, OPERATION, POSITION, UNCHANGED])
    order = order.append_column(_AT, _row_numbers(len(order)))
    lacking = compute.unique(compute.list_flatten(order[UNCHANGED])).to_pylist()
    rows = changes
    for name in (name for name in changes.column_names if name in lacking):
        origins = _origins(order.sort_by(POSITION), key, name)
        places = [origins.get(at, at) for at in range(len(rows))]
        values = _values(changes, key, name, places, stored)
        rows = rows.set_column(rows.column_names.index(name), name, values)
    return rows


def no_stored_value(keys: pyarrow.Table, at: int, field: pyarrow.Field) -> BadChanges:
    """Return the error of a `Stored` function that finds no row for one of its keys."""
    key = ", ".join(f"{name}={keys[name][at]}" for name in keys.column_names)
    lacks = f"an update lacks the unchanged value of {field.name}"
    return BadChanges(f"{lacks}, and the table has no row with {key}", SEND_ALL)


def _check(changes: pyarrow.Table) -> None:
    if changes[POSITION].null_count:
        raise BadChanges(f"column {POSITION} has a NULL")
    for operation in compute.unique(changes[OPERATION]).to_pylist():
        if operation not in OPERATIONS:
            raise BadChanges(f"column {OPERATION} has {operation!r}, not one of {OPERATIONS}")


def _row_numbers(count: int) -> pyarrow.Array:
    return compute.cumulative_sum(pyarrow.repeat(1, count), start=-1)


def _last_of_each_key(order: pyarrow.Table, key: Sequence[str]) -> pyarrow.Array:
    """Return the numbers of the rows that no later row of the same key follows, ascending."""
    if _rises(order[key[0]]):
        return order[_AT].combine_chunks()
    newest = order.group_by(list(key)).aggregate([(POSITION, "max")])
    if len(newest) == len(order):
        return order[_AT].combine_chunks()
    # A NULL key joins nothing, so its rows stay.
    joined = order.join(newest, list(key), join_type="left outer")
    is_last = compute.fill_null(compute.equal(joined[POSITION], joined[f"{POSITION}_max"]), True)
    return joined[_AT].filter(is_last).combine_chunks().sort()


def _rises(values: pyarrow.ChunkedArray) -> bool:
    """A copy comes in the order of its key, which is a much cheaper proof that none repeats."""
    if not pyarrow.types.is_integer(values.type) or values.null_count:
        return False
    return bool(compute.all(compute.less(values[:-1], values[1:])).as_py())


def _origins(order: pyarrow.Table, key: Sequence[str], name: str) -> dict[int, int]:
    """Find the value of each row that lacks it: in row n, or for ~n in the table, at n's key."""
    origins: dict[int, int] = {}
    by_key: dict[tuple[Any, ...], int] = {}
    moved = None, 0
    for batch in order.select([OPERATION, POSITION, UNCHANGED, _AT, *key]).to_batches(10_000):
        for operation, position, lacking, at, *values in zip(
            *batch.to_pydict().values(), strict=True
        ):
            origin = by_key.pop(row_key := tuple(values), ~at)
            if operation == "delete":
                moved = position + 1, origin
            elif name in (lacking or ()):
                # A changed key is a delete and, at the next position, an insert.
                is_moved = operation == "insert" and moved[0] == position
                by_key[row_key] = origins[at] = moved[1] if is_moved else origin
            else:
                by_key[row_key] = at
    return origins


def _values(
    changes: pyarrow.Table, key: Sequence[str], name: str, origins: Sequence[int], stored: Stored
) -> pyarrow.ChunkedArray:
    asked = sorted({~origin for origin in origins if origin < 0})
    field, chunks = changes.schema.field(name), changes[name].chunks
    if asked:
        chunks.append(stored(changes.select(list(key)).take(asked), field))
    places = {~at: len(changes) + number for number, at in enumerate(asked)}
    taken = pyarrow.array([places.get(origin, origin) for origin in origins], pyarrow.int64())
    return pyarrow.chunked_array(chunks, field.type).take(taken)
