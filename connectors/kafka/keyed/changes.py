"""Turns the decoded records of a keyed topic into a frame of changes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, reduce
from typing import TYPE_CHECKING, Any

import pyarrow
import pyarrow.compute as arrow

from connectors.decoding.flattening import NO_FIELDS
from connectors.decoding.reason_arrays import add_reason, merge_reasons, no_reasons, with_role
from connectors.decoding.reasons import Flaw, Reason
from connectors.kafka.cluster.order import time_ranks
from connectors.kafka.keyed.keys import RecordKeys, Sample
from connectors.kafka.keyed.settings import APPLY, IGNORE
from windowlog.rows.changes import KEY_BYTES, POSITION, as_records, with_change_columns
from windowlog.rows.pieces import by_key
from windowlog.rows.row_numbers import filtered
from windowlog.rows.schema import arrow_type

if TYPE_CHECKING:
    from connectors.kafka.reading.decode import Parsed

# The reasons of deletes that are neither applied nor ignored. Sinks store them.
_TOMBSTONE = Reason(f"value{NO_FIELDS}", Flaw.NULL_VALUE)
_FLAGGED = Reason("value has __deleted, so it deletes its row", Flaw.DELETED_FLAG)
_PLACE = ("topic", "partition", "offset", "timestamp")
_IS_ROW = "is_row"


@dataclass(frozen=True)
class Layout:
    """How the columns of decoded values become those of the changes.

    Attributes:
        values: The columns of the decoded values, with any metadata.
        key: The primary key.
        fields: For each of its columns but metadata, the field in a record's key and its type.
        flag: The column of Debezium's `__deleted`, if there is one.
        keeps_flag: Whether the changes have that column too.
        required: The columns that were declared NOT NULL, which only a delete may lack.
    """

    values: pyarrow.Schema
    key: Sequence[str]
    fields: Mapping[str, tuple[str, Any]]
    flag: str | None
    keeps_flag: bool
    required: Sequence[str]

    @cached_property
    def added(self) -> list[str]:
        """The columns that only the records' keys have."""
        return [name for name in self.key if name not in self.values.names]

    @cached_property
    def columns(self) -> pyarrow.Schema:
        """The row's own columns."""
        own = (one for one in self.values if self.keeps_flag or one.name != self.flag)
        added = ((name, arrow_type(self.fields[name][1])) for name in self.added)
        return pyarrow.schema([*added, *(one.with_nullable(True) for one in own)])

    def changes(self, rows: pyarrow.Table, operations: Any, times: Any) -> pyarrow.Table:
        """Add the columns of changes. The positions are not known yet."""
        return as_records(with_change_columns(rows, self.key, operations, None, times, None))


class RecordChanges:
    """Converts the batches of one window.

    Args:
        layout: The window's columns.
        deletes: The input's argument.
        keys_of: Returns the reader of a topic's keys.
        earlier: Yields some records that come before a batch in its partition.
    """

    def __init__(
        self,
        layout: Layout,
        deletes: str | None,
        keys_of: Callable[[str], RecordKeys],
        earlier: Callable[[pyarrow.RecordBatch], Iterator[Parsed]],
    ) -> None:
        self._layout = layout
        self._deletes = deletes
        self._keys_of = keys_of
        self._earlier = earlier

    def __call__(self, parsed: Parsed) -> tuple[pyarrow.Table, pyarrow.Array, pyarrow.Array]:
        """Return a change for each record, why a record is bad, and which changes are wanted."""
        layout, count = self._layout, len(parsed.records)
        columns = dict(zip(parsed.rows.schema.names, parsed.rows.columns, strict=True))
        columns |= {
            name: pyarrow.nulls(count, layout.columns.field(name).type) for name in layout.added
        }
        is_delete = arrow.or_(parsed.is_null, self._flags(parsed))
        reasons = parsed.reasons
        if self._deletes is None:
            reasons = add_reason(reasons, _TOMBSTONE, where=parsed.is_null)
            reasons = add_reason(reasons, _FLAGGED, where=is_delete)
        is_row = arrow.and_not(reasons.is_null(), is_delete)
        # The sink refuses a NULL that the value has in the key, or sets that row aside.
        lacks = self._fill(columns, parsed, is_row)
        if layout.added:
            reasons = merge_reasons(reasons, lacks)
        if self._deletes == APPLY:
            lacks = self._fill(columns, parsed, arrow.and_(is_delete, reasons.is_null()))
            reasons = merge_reasons(reasons, lacks)
        for name in layout.required:
            if columns[name].null_count:
                why = f"value.{name} is null or missing, which it may not be"
                is_lacking = arrow.and_(is_row, columns[name].is_null())
                reasons = add_reason(reasons, why, where=is_lacking)
        is_wanted = reasons.is_null()
        if self._deletes == IGNORE:
            is_wanted = arrow.and_not(is_wanted, is_delete)
        rows = pyarrow.table(
            [columns[name] for name in layout.columns.names], schema=layout.columns
        )
        operations = arrow.if_else(is_delete, "delete", "upsert")
        return layout.changes(rows, operations, parsed.records["timestamp"]), reasons, is_wanted

    def _flags(self, parsed: Parsed) -> pyarrow.Array:
        """A job that keeps the column marks its deleted rows, unless it asks to delete them."""
        layout = self._layout
        if layout.flag is None or (layout.keeps_flag and self._deletes != APPLY):
            return parsed.is_null
        texts = arrow.ascii_lower(parsed.rows[layout.flag].cast(pyarrow.string()))
        return arrow.is_in(texts, pyarrow.array(["true", "1"]))

    def _fill(
        self, columns: dict[str, pyarrow.Array], parsed: Parsed, among: pyarrow.Array
    ) -> pyarrow.Array:
        """Take what some rows lack of the primary key from their records' keys. Return why not."""
        fields = self._layout.fields
        gaps = {name: arrow.and_(among, columns[name].is_null()) for name in fields}
        names = [name for name in fields if gaps[name].true_count]
        if not names:
            return no_reasons(len(among))
        has_gap = reduce(arrow.or_, gaps.values())
        keys = self._keys_of(parsed.records["topic"][0].as_py())
        records = _keys_only(parsed).filter(has_gap)
        found, why = keys.read(
            records, dict(map(fields.__getitem__, names)), self._samples(parsed, names)
        )
        places = arrow.if_else(has_gap, arrow.cumulative_sum(has_gap.cast("int64"), start=-1), None)
        for name, values in zip(names, found, strict=True):
            columns[name] = arrow.coalesce(columns[name], values.take(places))
        return with_role("key", why.take(places))

    def _samples(self, parsed: Parsed, names: Sequence[str]) -> Iterator[Sample]:
        def sample(some: Parsed) -> Sample:
            """A column that the values lack is all NULL."""
            rows, nothing = some.rows, pyarrow.nulls(len(some.records))
            return _keys_only(some), [rows[n] if n in rows.schema.names else nothing for n in names]

        yield sample(parsed)
        yield from map(sample, self._earlier(parsed.records))


def _keys_only(parsed: Parsed) -> pyarrow.RecordBatch:
    return parsed.records.select(["key", "topic", "headers"])


def places_of(records: pyarrow.RecordBatch, is_row: pyarrow.Array) -> pyarrow.Table:
    """Return what orders the records, and which of them have become rows."""
    return pyarrow.Table.from_batches([records.select(_PLACE)]).append_column(_IS_ROW, is_row)


def positioned(changes: pyarrow.Table, places: pyarrow.Table) -> pyarrow.Table:
    """Number a window's changes in the order of their records."""
    ranks = pyarrow.table({POSITION: time_ranks(places), _IS_ROW: places[_IS_ROW]})
    own = filtered(ranks, lambda some: some[_IS_ROW])[POSITION]
    return changes.set_column(changes.column_names.index(POSITION), POSITION, own)


def shared_partitions(
    changes: pyarrow.Table, places: pyarrow.Table, key: Sequence[str]
) -> tuple[str, int, int] | None:
    """Return a topic and two of its partitions that have the same key, if there are any."""
    own = filtered(places.select([*_PLACE[:2], _IS_ROW]), lambda some: some[_IS_ROW])
    if len(own["partition"].unique()) < 2:
        return None
    # Users' names could clash with ours, or be taken for paths.
    keys = {str(at): changes[name] for at, name in enumerate(key)}
    both = pyarrow.table({**keys, "topic": own["topic"], "partition": own["partition"]})
    for (piece,) in by_key(list(keys), both, row_bytes=KEY_BYTES // 4):
        groups = piece.drop_null().group_by([*keys, "topic"], use_threads=False)
        ends = groups.aggregate([("partition", "min"), ("partition", "max")])
        found = ends.filter(arrow.not_equal(ends["partition_min"], ends["partition_max"]))
        for row in found[:1].to_pylist():
            return row["topic"], row["partition_min"], row["partition_max"]
    return None
