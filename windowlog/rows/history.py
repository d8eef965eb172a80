"""The mode `history`: what a window's rows do to the stored versions of their keys.

`versions` does it all for a table that returns its values exactly. A sink that cannot read its
values back calls the two steps, `events` and `edits`, and stores the `digests` of its rows.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from decimal import Decimal
from functools import partial
from itertools import groupby, islice, pairwise
from operator import attrgetter
from typing import Any, NamedTuple

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from windowlog.caller import words
from windowlog.errors import HistoryInDoubt, warn
from windowlog.rows import changes
from windowlog.rows.changes import COMMITTED_AT, DELETED, KEY_BYTES, OPERATION, POSITION, BadChanges
from windowlog.rows.conversion import is_bytes
from windowlog.rows.modes import WriteMode
from windowlog.rows.pieces import by_key, map_slices, slices
from windowlog.rows.row_numbers import filtered, integers, numbered, taken
from windowlog.rows.spill import Spill

VALID_FROM, VALID_TO = "valid_from", "valid_to"
# When a row last had the version's values. They are valid again from there after a late row.
CONFIRMED_AT = "_confirmed_at"
TIMES = (VALID_FROM, VALID_TO, CONFIRMED_AT)
DIGEST, ORIGIN = "_digest", "_windowed_origin"
_NANOSECONDS = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
# What a row costs as Python objects in `edits`, and a value in `digests`.
_ROW_BYTES, _VALUE_BYTES = 400, 100
# As text, the items of a list take many times their bytes in Arrow.
_DIGESTED_BYTES = 2 * 2**20

# Given distinct keys, or None for all, it returns their stored versions. It may add those of other
# keys, and leave out those whose valid_to is less than the second argument. It is called for each
# range of keys, always returns the same columns, and may return a mapped table.
Stored = Callable[[pyarrow.Table | None, pyarrow.Scalar], pyarrow.Table]


# ----------------------------------------------------------------------------
# Columns


def checked(mode: WriteMode, schema: pyarrow.Schema) -> WriteMode:
    """Return the mode with the key and order that it has for this frame. Raises BadChanges."""
    key, order = mode.key, mode.order_by
    if _has_changes(schema):
        key, order = changes.checked_key(schema, key), order or COMMITTED_AT
    elif not key or order is None:
        raise BadChanges(
            f"the frame has no column {OPERATION}, so history() needs a key and order_by=",
            'Pass both, as in history("id", order_by="changed_at").',
        )
    for name in (*key, order):
        if name not in schema.names:
            raise BadChanges(f"the frame has no column {name}", "Add it, or correct the mode.")
    if order in key or not is_time(schema.field(order).type):
        raise BadChanges(
            f"column {order} ({schema.field(order).type}) cannot order the versions",
            "Pass a timestamp, date or integer that is not in the key, or cast it to one.",
        )
    for field in _own(schema, order):
        if field.name.lower() in (*TIMES, DIGEST, ORIGIN, DELETED, POSITION):
            raise BadChanges(f"history() reserves the name of column {field.name}", "Rename it.")
    return replace(mode, key=key, order_by=order)


def upsert_for(mode: WriteMode, schema: pyarrow.Schema) -> WriteMode:
    """Return the mode that writes the rows of `versions`. Raises BadChanges."""
    return WriteMode("upsert", (*checked(mode, schema).key, VALID_FROM), delete=DELETED)


def versions_schema(schema: pyarrow.Schema, mode: WriteMode) -> pyarrow.Schema:
    """Return the columns of `versions`. Raises BadChanges."""
    order = checked(mode, schema).order_by
    kind = schema.field(order).type
    if arrow.is_integer(kind):
        kind = pyarrow.int64()
    elif arrow.is_timestamp(kind) and kind.unit != "ns":
        kind = pyarrow.timestamp("us", kind.tz)
    times = [(name, kind) for name in TIMES]
    return pyarrow.schema([*_own(schema, order), *times, (DELETED, pyarrow.bool_())])


def is_time(kind: pyarrow.DataType) -> bool:
    """Return whether `valid_from` can have this type."""
    return bool(arrow.is_timestamp(kind) or arrow.is_date32(kind) or arrow.is_integer(kind))


def _has_changes(schema: pyarrow.Schema) -> bool:
    return OPERATION in schema.names


def _own(schema: pyarrow.Schema, order: str | None) -> list[pyarrow.Field]:
    others = (order, *changes.RESERVED) if _has_changes(schema) else (order,)
    return [field.with_nullable(True) for field in schema if field.name not in others]


# ----------------------------------------------------------------------------
# A window's effect


class Events(NamedTuple):
    """A window's rows, prepared for `edits`.

    Attributes:
        mode: The result of `checked`.
        rows: They have the columns of `versions_schema`. Changes also have their position.
        truncations: Those of the changes, with the same columns.
        has_transactions: Changes with the same commit time took effect together.
    """

    mode: WriteMode
    rows: pyarrow.Table
    truncations: pyarrow.Table
    has_transactions: bool = True

    @property
    def since(self) -> pyarrow.Scalar:
        """The earliest time. Versions that ended before it do not matter."""
        chunks = self.rows[VALID_FROM].chunks + self.truncations[VALID_FROM].chunks
        return compute.min(pyarrow.chunked_array(chunks, self.rows[VALID_FROM].type))


def versions(
    rows: pyarrow.Table, mode: WriteMode, stored: Stored, where: str = "history()"
) -> pyarrow.Table:
    """Return the rows for `upsert_for` that add a window to a history. Raises BadChanges.

    The values of `rows` must already be as the table would store them. `stored` may lack new
    columns. If it has further columns or wider types, so has the result. `where` begins warnings.
    """
    mode, schema = checked(mode, rows.schema), versions_schema(rows.schema, mode)
    found = events(rows, mode, partial(_current_values, stored, schema))
    if not len(rows):
        return schema.empty_table()
    for name in (*mode.key, VALID_FROM):
        if found.rows[name].null_count:
            column = mode.order_by if name == VALID_FROM else name
            raise BadChanges(f"column {column} has a NULL", "Fill it, or filter such rows.")
    compared = [name for name in schema.names if name not in (*mode.key, *TIMES, DELETED)]
    said: set[str] = set()

    def of_range(some: pyarrow.Table, keys: pyarrow.Table | None) -> pyarrow.Table:
        """Return the result for one range of keys."""
        both = _joined(some, stored(keys, found._replace(rows=some).since))
        marked = both.append_column(DIGEST, digests(both.select(compared)))
        new = found._replace(rows=marked[: len(some)])
        changed = edits(new, marked[len(some) :], where, said=said)
        return edited(both.select([n for n in both.column_names if n != POSITION]), changed)

    if len(found.truncations):
        return of_range(found.rows, None)
    ranges = by_key(mode.key, found.rows, row_bytes=KEY_BYTES // 4)
    return Spill(of_range(some, distinct_keys(some, mode.key)) for (some,) in ranges).table()


def events(rows: pyarrow.Table, mode: WriteMode, current: changes.Stored) -> Events:
    """Give each row its time, and the values that it lacks. Raises BadChanges."""
    mode, schema = checked(mode, rows.schema), versions_schema(rows.schema, mode)
    if _has_changes(rows.schema):
        rows = changes.completed(rows, mode.key, current)
    others, truncations = Spill(), Spill()
    for some in slices(rows):
        timed, empties = _timed(some, mode, schema)
        others.add(timed.filter(compute.invert(empties)))
        truncations.add(timed.filter(empties))
    return Events(mode, others.table(), truncations.table(), not changes.are_records(rows))


def _timed(
    rows: pyarrow.Table, mode: WriteMode, schema: pyarrow.Schema
) -> tuple[pyarrow.Table, Any]:
    """Return the rows as events, and which of them are truncations."""
    kind = schema.field(VALID_FROM).type
    times = rows[mode.order_by].cast(kind)
    added = {VALID_TO: pyarrow.nulls(len(rows), kind), DELETED: pyarrow.repeat(False, len(rows))}
    empties = added[DELETED]
    if _has_changes(rows.schema):
        empties = compute.equal(rows[OPERATION], "truncate")
        added[DELETED] = compute.or_(empties, compute.equal(rows[OPERATION], "delete"))
        times = _times_of_changes(rows, times, added[DELETED], mode)
        schema = schema.append(rows.schema.field(POSITION))
    added |= {VALID_FROM: times, CONFIRMED_AT: times}
    rows = pyarrow.table([added[n] if n in added else rows[n] for n in schema.names], schema=schema)
    return rows, empties


def _times_of_changes(rows: pyarrow.Table, times: Any, is_gone: Any, mode: WriteMode) -> Any:
    """A delete has no value in a column of the row, or the old one, so it takes its commit time."""
    if arrow.is_timestamp(times.type) and times.type.tz and COMMITTED_AT in rows.column_names:
        committed = compute.coalesce(rows[COMMITTED_AT].cast(times.type), times)
        times = compute.if_else(is_gone, committed, times)
    if times.null_count:
        first = rows.filter(times.is_null())
        raise BadChanges(
            f"the {first[OPERATION][0]} at position {first[POSITION][0]} has no {mode.order_by}",
            f"Fill that column {words().in_transform}, or pass another {words().order_by}.",
        )
    return times


def edits(
    found: Events, stored: pyarrow.Table, where: str, tick: int = 1, said: set[str] | None = None
) -> pyarrow.Table:
    """Return the times and delete flag of each version that is new, changed or gone.

    Both tables need only the key, the times and DIGEST. ORIGIN is the row that has a version's
    values, counting the window's rows and then the stored ones. `tick` is the least difference of
    two times that the table keeps. `said` collects the warnings, so that each is given once.
    """
    key = found.mode.key
    said = set() if said is None else said
    needed = (*key, VALID_FROM, DIGEST, DELETED, POSITION)
    new = numbered(found.rows.select([n for n in needed if n in found.rows.column_names]), ORIGIN)
    old = numbered(stored.select([*key, *TIMES, DIGEST]), ORIGIN, len(new))
    doubts: dict[str, int] = {}
    ranges = by_key(key, new, old, row_bytes=_ROW_BYTES)
    result = Spill(_edits(found, some, known, tick, doubts) for some, known in ranges).table()
    for text in (text for text in doubts if text not in said):
        warning = HistoryInDoubt(f"{where}: the row with {_named(found, doubts[text])} {text}")
        warn(warning, logged=f"{where}: a row {text}")
        said.add(text)
    return result


def _edits(
    found: Events, rows: pyarrow.Table, stored: pyarrow.Table, tick: int, doubts: dict[str, int]
) -> pyarrow.Table:
    key, kind = found.mode.key, rows[VALID_FROM].type
    new = _by_key(rows, key, _points(rows, kind))
    old = _by_key(stored, key, _stored_versions(stored, kind))
    truncations = list(_points(found.truncations, kind))
    result: list[tuple[_Version, bool]] = []
    has_changes = POSITION in rows.column_names
    by_commit = has_changes and found.mode.order_by == COMMITTED_AT
    together = by_commit and found.has_transactions
    for each in new | old if truncations else new:
        before = sorted(old.get(each, ()), key=attrgetter("start"))
        points = sorted(truncations + new.get(each, []), key=attrgetter("order"))
        _refuse_ties(points, found)
        if has_changes:
            after = _continued(before, points, tick, doubts, by_commit=together)
        else:
            after = _rearranged(before, points, doubts)
        known = {version.start: version for version in before}
        result += [(one, False) for one in after if known.pop(one.start, None) != one]
        result += [(one, True) for one in known.values()]
    # Commit times are expected to go back a little.
    if by_commit:
        doubts.clear()
    columns = {
        name: pyarrow.array([getattr(one, part) for one, _ in result], _integer(kind)).cast(kind)
        for name, part in zip(TIMES, ("start", "end", "confirmed"), strict=True)
    }
    columns[DELETED] = pyarrow.array([is_gone for _, is_gone in result], pyarrow.bool_())
    columns[ORIGIN] = pyarrow.array([one.origin for one, _ in result], pyarrow.int64())
    return pyarrow.table(columns)


def edited(rows: pyarrow.Table, changed: pyarrow.Table) -> pyarrow.Table:
    """Return the rows that some `edits` refer to, with their times and delete flags."""
    rows = taken(rows, changed[ORIGIN])
    for name in (*TIMES, DELETED):
        rows = rows.set_column(rows.column_names.index(name), name, changed[name])
    return rows


def distinct_keys(rows: pyarrow.Table, key: Sequence[str]) -> pyarrow.Table:
    """Return each key once."""
    found = Spill()
    for (some,) in by_key(key, rows.select(list(key)), row_bytes=KEY_BYTES):
        places = {each: at for at, each in enumerate(_keys(some, key))}
        found.add(taken(some, pyarrow.array(places.values(), pyarrow.int64())))
    return found.table()


def _joined(rows: pyarrow.Table, stored: pyarrow.Table) -> pyarrow.Table:
    join = partial(pyarrow.concat_tables, promote_options="permissive")
    try:
        empty = join([rows[:0], stored[:0]])
        # A column that a slice lacks is filled with NULLs, which take room.
        cut = partial(slices, row_bytes=8 * empty.num_columns)
        return Spill(join([empty, some]) for each in (rows, stored) for some in cut(each)).table()
    except pyarrow.ArrowException as error:
        raise BadChanges(str(error), "Cast the column to the table's type.") from None


def _current_values(
    stored: Stored, schema: pyarrow.Schema, keys: pyarrow.Table, field: pyarrow.Field
) -> pyarrow.ChunkedArray:
    key, kind = keys.column_names, schema.field(VALID_FROM).type
    # Any time will do, since current versions are never left out.
    since = pyarrow.array([0], _integer(kind)).cast(kind)[0]
    found = _joined(schema.empty_table(), stored(distinct_keys(keys, key), since))
    found = filtered(found, lambda some: some[VALID_TO].is_null())
    wanted = set(_keys(keys, key))
    places = {each: at for at, each in enumerate(_keys(found, key)) if each in wanted}
    numbers = [places.get(each) for each in _keys(keys, key)]
    if None in numbers:
        raise changes.no_stored_value(keys, numbers.index(None), field)
    values = taken(found.select([field.name]), numbers)
    return map_slices(lambda some: some.cast(pyarrow.schema({field.name: field.type})), values)[0]


# ----------------------------------------------------------------------------
# The versions of one key. Times are integers here.

_MOVED = (
    "is not later than the change before it. Changes keep the source's order, so it takes effect"
    " just after that one. Remove order_by= to use the commit times."
)
_BACKDATED = (
    "is a delete with the time of the row's last change, so its version ends too early. Give"
    " deletes their _committed_at as that time, or remove order_by=."
)
_REPLACES = (
    "replaces other values that were stored for the same time. To keep both, pass an order_by="
    " column that tells them apart."
)
_SPLITS = (
    "is late, and interrupts a version that was seen again after it. That version resumes when it"
    " was last seen. If it was also seen in between, write those rows again."
)


class _Point(NamedTuple):
    """What a row says about its key. Without a digest, the key is deleted."""

    order: int
    time: int
    digest: str | None
    origin: int


@dataclass(frozen=True, slots=True)
class _Version:
    start: int
    end: int | None
    confirmed: int
    digest: str
    origin: int


def _continued(
    stored: list[_Version],
    points: list[_Point],
    tick: int,
    doubts: dict[str, int],
    *,
    by_commit: bool,
) -> list[_Version]:
    """Add changes at the end, whatever their times are, so that the last one is current."""
    result = list(stored)
    # Nobody saw what a transaction wrote before its last change.
    for _, (*_, point) in groupby(points, attrgetter("time" if by_commit else "order")):
        time, last = point.time, result[-1] if result else None
        if last and last.end is None and last.digest != point.digest:
            result.pop()
            if point.digest is None and point.origin >= 0 and last.start < time <= last.confirmed:
                doubts[_BACKDATED] = point.origin
            # Otherwise an earlier window had the first part of this transaction.
            if not (by_commit and time == last.start == last.confirmed):
                result.append(replace(last, end=max(time, last.start + tick)))
            last = result[-1] if result else None
        start = time if last is None or last.end is None else max(time, last.end)
        if last and last.digest == point.digest and last.end in (None, time):
            result[-1] = replace(last, end=None, confirmed=time)
        elif point.digest is not None:
            result.append(_Version(start, None, time, point.digest, point.origin))
        if start > time and point.origin >= 0:
            doubts[_MOVED] = point.origin
    return result


def _rearranged(
    stored: list[_Version], points: list[_Point], doubts: dict[str, int]
) -> list[_Version]:
    """Sort rows among all that is known of earlier ones, and join equal neighbours."""
    known: dict[int, tuple[str | None, int]] = {}
    for one in stored:
        known[one.start] = one.digest, one.origin
        if one.start < one.confirmed and (one.end is None or one.confirmed < one.end):
            known[one.confirmed] = known[one.start]
        if one.end is not None:
            known[one.end] = None, one.origin
    starts = [one.start for one in stored]
    for _, time, digest, origin in points:
        there, _ = known.get(time, (None, 0))
        if there == digest:
            continue
        known[time] = digest, origin
        at = bisect_left(starts, time) - 1
        if there is not None:
            doubts[_REPLACES] = origin
        elif at >= 0 and time < stored[at].confirmed and digest != stored[at].digest:
            doubts[_SPLITS] = origin
    runs = [list(times) for _, times in groupby(sorted(known), lambda time: known[time][0])]
    result = []
    for times, end in zip(runs, [*(run[0] for run in runs[1:]), None], strict=True):
        digest, origin = known[times[0]]
        if digest is not None:
            result.append(_Version(times[0], end, times[-1], digest, origin))
    return result


def _refuse_ties(points: list[_Point], found: Events) -> None:
    for first, second in pairwise(points):
        if first.order == second.order and first.digest != second.digest:
            raise BadChanges(
                f"different rows have {_named(found, second.origin)}",
                f"Combine them {words().in_transform}, or pass a key or {words().order_by}"
                " that tells them apart.",
            )


def _named(found: Events, at: int) -> str:
    key = ", ".join(f"{name}={found.rows[name][at]}" for name in found.mode.key)
    return f"{key} and {found.mode.order_by}={found.rows[VALID_FROM][at]}"


def _points(rows: pyarrow.Table, kind: pyarrow.DataType) -> Iterable[_Point]:
    times = _integers(rows[VALID_FROM].cast(kind))
    order = rows[POSITION].to_pylist() if POSITION in rows.column_names else times
    if DIGEST not in rows.column_names:
        return (_Point(*truncation, None, -1) for truncation in zip(order, times, strict=True))
    marks = compute.if_else(rows[DELETED], None, rows[DIGEST]).to_pylist()
    return map(_Point, order, times, marks, integers(rows[ORIGIN]))


def _stored_versions(rows: pyarrow.Table, kind: pyarrow.DataType) -> Iterable[_Version]:
    start, end, confirmed = (rows[name].cast(kind) for name in TIMES)
    times = map(_integers, (start, end, compute.coalesce(confirmed, start)))
    return map(_Version, *times, rows[DIGEST].to_pylist(), integers(rows[ORIGIN]))


def _by_key(rows: pyarrow.Table, key: Sequence[str], items: Iterable[Any]) -> dict[Any, list[Any]]:
    groups = defaultdict(list)
    for each, item in zip(_keys(rows, key), items, strict=True):
        groups[each].append(item)
    return groups


def _integer(kind: pyarrow.DataType) -> pyarrow.DataType:
    return pyarrow.int32() if kind.bit_width == 32 and arrow.is_temporal(kind) else pyarrow.int64()


def _integers(values: Any) -> list[Any]:
    return list(values.cast(_integer(values.type)).to_pylist())


# ----------------------------------------------------------------------------
# Comparing values. Tables store the digests, so never change what these functions return.


def digests(rows: pyarrow.Table) -> pyarrow.ChunkedArray:
    """Hash each row. Wider types, the order of columns and added NULLs make no difference."""
    if not rows.num_columns:  # Such a table cannot be sliced.
        rows = pyarrow.table({"": pyarrow.nulls(len(rows))})
    names, found = [name.lower() for name in rows.column_names], Spill()
    for some in slices(rows, _DIGESTED_BYTES, row_bytes=_VALUE_BYTES * len(names)):
        texts = _records(names, some.columns, len(some))
        marks = [hashlib.sha256(text.encode()).hexdigest()[:32] for text in texts]
        found.add(pyarrow.table({DIGEST: pyarrow.array(marks, pyarrow.string())}))
    return found.table()[0]


def _keys(rows: pyarrow.Table, key: Sequence[str]) -> Iterator[tuple[str | None, ...]]:
    for some in slices(rows.select(list(key)), row_bytes=KEY_BYTES):
        yield from zip(*map(_texts, some.columns), strict=True)


def _records(names: Sequence[str], columns: Sequence[Any], count: int) -> list[str]:
    parts = [
        ["" if text is None else f"{name}={len(text)}:{text}" for text in _texts(column)]
        for name, column in sorted(zip(names, columns, strict=True), key=lambda pair: pair[0])
    ]
    return list(map("".join, zip(*parts, strict=True))) if parts else [""] * count


def _texts(values: Any) -> list[str | None]:
    """Return texts that are equal only for equal values. NaN equals itself."""
    kind = values.type
    if isinstance(values, pyarrow.ChunkedArray):
        return [text for chunk in values.chunks for text in _texts(chunk)]
    if isinstance(values, pyarrow.ExtensionArray):
        return _texts(values.storage)
    if arrow.is_dictionary(kind):
        return _texts(values.dictionary_decode())
    if arrow.is_nested(kind):
        pairs = zip(_nested(values), values.is_valid().to_pylist(), strict=True)
        return [text if is_valid else None for text, is_valid in pairs]
    if arrow.is_temporal(kind) and not arrow.is_interval(kind):
        unit = "ms" if arrow.is_date(kind) else kind.unit
        factor = _NANOSECONDS[unit] * (86_400_000 if arrow.is_date32(kind) else 1)
        return [None if each is None else str(each * factor) for each in _integers(values)]
    text: Callable[[Any], str] = bytes.hex if is_bytes(kind) else str
    if arrow.is_floating(kind) or arrow.is_decimal(kind) or arrow.is_boolean(kind):
        text = _number
    return [None if each is None else text(each) for each in values.to_pylist()]


def _nested(values: pyarrow.Array) -> list[str]:
    kind = values.type
    if arrow.is_struct(kind):
        return _records([field.name for field in kind], values.flatten(), len(values))
    if is_map := arrow.is_map(kind):
        entry = pyarrow.struct([("key", kind.key_type), ("value", kind.item_type)])
        values = values.cast(pyarrow.list_(entry))
    items = ("-" if text is None else f"{len(text)}:{text}" for text in _texts(values.flatten()))
    lists = (islice(items, size or 0) for size in compute.list_value_length(values).to_pylist())
    return ["".join(sorted(each) if is_map else each) for each in lists]


def _number(value: float | Decimal) -> str:
    text = format(Decimal(repr(value) if isinstance(value, float) else value), "f")
    return "0" if not value else text.rstrip("0").rstrip(".") if "." in text else text
