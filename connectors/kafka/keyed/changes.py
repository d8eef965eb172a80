"""Turns the decoded records of a keyed topic into a frame of changes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from typing import TYPE_CHECKING, NamedTuple

import pyarrow
import pyarrow.compute as arrow

from windowed_addons.mirrors.changes import KEY_BYTES
from windowed_base.rows.change_columns import POSITION
from windowed_base.rows.pieces import by_key
from windowed_base.rows.row_numbers import filtered

from ...decoding.flattening import NO_FIELDS
from ...decoding.reason_arrays import add_reason, merge_reasons, no_reasons, with_role
from ...decoding.reasons import Flaw, Reason
from ..reading.missing_fields import are_flagged
from .keys import RecordKeys, Sample
from .layout import Layout
from .order import time_ranks
from .settings import APPLY, IGNORE

if TYPE_CHECKING:
    from ..reading.decode import Parsed

# A delete that is neither applied nor ignored is a bad record. Sinks store these texts.
_TOMBSTONE = Reason(f"value{NO_FIELDS}", Flaw.NULL_VALUE)
_FLAGGED = Reason("value has __deleted, so it deletes its row", Flaw.DELETED_FLAG)
_IS_CHANGE = "is_change"


class ConvertedBatch(NamedTuple):
    """Each attribute has one entry for each record of a batch.

    Attributes:
        changes: The record as an upsert or a delete.
        reasons: Why the record is bad, or null.
        is_wanted: False for a bad record and for an ignored delete.
    """

    changes: pyarrow.Table
    reasons: pyarrow.Array
    is_wanted: pyarrow.Array


class ChangeConverter:
    """Converts the batches of one window.

    Args:
        layout: The window's columns.
        deletes: "apply", "ignore", or None if a delete is a bad record.
        key_reader: Returns the reader of a topic's keys.
        read_earlier: Yields some older records of the topic of a batch.
        keeps_missing: Whether the columns that a record lacks are marked as unchanged.
        whole_key: The fields that each record's key must consist of, if they are the primary key.

    Attributes:
        lacking_columns: The columns that some upsert is known to lack.
    """

    def __init__(
        self,
        layout: Layout,
        deletes: str | None,
        key_reader: Callable[[str], RecordKeys],
        read_earlier: Callable[[pyarrow.RecordBatch], Iterator[Parsed]],
        *,
        keeps_missing: bool,
        whole_key: Sequence[str],
    ) -> None:
        self.lacking_columns: set[str] = set()
        self._keeps_missing = keeps_missing
        self._whole_key = whole_key
        self._layout = layout
        self._deletes = deletes
        self._key_reader = key_reader
        self._read_earlier = read_earlier

    def convert_batch(self, parsed: Parsed) -> ConvertedBatch:
        """Make a change of each record, and find the records that are bad or ignored."""
        layout = self._layout
        schema = layout.row_schema
        columns = dict(zip(parsed.rows.schema.names, parsed.rows.columns, strict=True))
        for name in layout.key_only_columns:
            columns[name] = pyarrow.nulls(len(parsed.records), schema.field(name).type)

        is_delete = self._find_deletes(parsed)
        reasons = parsed.reasons
        if self._deletes is None:
            reasons = add_reason(reasons, _TOMBSTONE, where=parsed.is_null)
            reasons = add_reason(reasons, _FLAGGED, where=is_delete)
        if self._whole_key:
            reasons = self._refuse_other_keys(parsed, reasons, is_delete)
        is_upsert = arrow.and_not(reasons.is_null(), is_delete)

        key_reasons = self._fill_primary_key(columns, parsed, where=is_upsert)
        # If the values have all columns of the primary key, the sink deals with a NULL in them.
        if layout.key_only_columns:
            reasons = merge_reasons(reasons, key_reasons)
        if self._deletes == APPLY:
            is_good_delete = arrow.and_(is_delete, reasons.is_null())
            key_reasons = self._fill_primary_key(columns, parsed, where=is_good_delete)
            reasons = merge_reasons(reasons, key_reasons)

        for name in layout.required_columns:
            if columns[name].null_count:
                reason = f"value.{name} is null or missing, which it may not be"
                lacks_value = arrow.and_(is_upsert, columns[name].is_null())
                reasons = add_reason(reasons, reason, where=lacks_value)

        is_wanted = reasons.is_null()
        if self._deletes == IGNORE:
            is_wanted = arrow.and_not(is_wanted, is_delete)
        lacking = _without_names(parsed.lacking, layout.primary_key, where=is_upsert)
        self.lacking_columns.update(lacking.flatten().unique().to_pylist())
        changes = layout.add_change_columns(
            rows=pyarrow.table([columns[name] for name in schema.names], schema=schema),
            operations=arrow.if_else(is_delete, "delete", "upsert"),
            times=parsed.records["timestamp"],
            unchanged=lacking if self._keeps_missing else None,
        )
        return ConvertedBatch(changes, reasons, is_wanted)

    def _refuse_other_keys(
        self, parsed: Parsed, reasons: pyarrow.Array, is_delete: pyarrow.Array
    ) -> pyarrow.Array:
        """Add a reason for each key with other fields, since different rows would become one."""
        key_reader = self._key_reader(parsed.records["topic"][0].as_py())
        is_other = key_reader.find_other_keys(_select_keys(parsed), self._whole_key)
        if self._deletes == IGNORE:
            is_other = arrow.and_not(is_other, is_delete)
        reason = f"key does not consist of {', '.join(self._whole_key)}, as the first keys did"
        return add_reason(reasons, reason, where=is_other)

    def _find_deletes(self, parsed: Parsed) -> pyarrow.Array:
        """Return a mask of the tombstones, and of the records whose `__deleted` deletes a row."""
        layout = self._layout
        # A job that keeps the column only marks its deleted rows, unless it asks to delete them.
        only_marks_rows = layout.keeps_deleted_column and self._deletes != APPLY
        if layout.deleted_column is None or only_marks_rows:
            return parsed.is_null
        return arrow.or_(parsed.is_null, are_flagged(parsed.rows[layout.deleted_column]))

    def _fill_primary_key(
        self, columns: dict[str, pyarrow.Array], parsed: Parsed, *, where: pyarrow.Array
    ) -> pyarrow.Array:
        """Replace NULLs in the primary key with the fields of the records' keys.

        This updates `columns`, for the rows in the mask `where`. It returns a reason for each
        record whose key was needed but could not be read.
        """
        fields = self._layout.key_fields
        null_masks = {name: arrow.and_(where, columns[name].is_null()) for name in fields}
        names = [name for name in fields if null_masks[name].true_count]
        if not names:
            return no_reasons(len(parsed.records))
        needs_key = reduce(arrow.or_, null_masks.values())
        topic = parsed.records["topic"][0].as_py()
        key_columns, reasons = self._key_reader(topic).read_fields(
            records=_select_keys(parsed).filter(needs_key),
            kinds={fields[name].name: fields[name].kind for name in names},
            samples=self._generate_samples(parsed, names),
        )
        # Each record gets the index of its key among those that were read, or null.
        running_index = arrow.cumulative_sum(needs_key.cast("int64"), start=-1)
        key_indices = arrow.if_else(needs_key, running_index, None)
        for name, key_column in zip(names, key_columns, strict=True):
            columns[name] = arrow.coalesce(columns[name], key_column.take(key_indices))
        return with_role("key", reasons.take(key_indices))

    def _generate_samples(self, parsed: Parsed, names: Sequence[str]) -> Iterator[Sample]:
        """Yield a sample of this batch, and then of older records, which are fetched on demand."""
        yield _make_sample(parsed, names)
        for earlier_batch in self._read_earlier(parsed.records):
            yield _make_sample(earlier_batch, names)


def _without_names(
    lists: pyarrow.Array, names: Sequence[str], *, where: pyarrow.Array
) -> pyarrow.Array:
    """Remove these names from lists. A list becomes null if it is empty or not in the mask."""
    if lists.null_count == len(lists):
        return lists
    lists = arrow.if_else(where, lists, None)
    if not arrow.is_in(lists.flatten(), pyarrow.array(names)).true_count:
        return lists
    rests = ([name for name in listed or () if name not in names] for listed in lists.to_pylist())
    return pyarrow.array([rest or None for rest in rests], lists.type)


def _make_sample(parsed: Parsed, names: Sequence[str]) -> Sample:
    """Pair the records' keys with these columns of their values. A missing column is all NULL."""
    rows = parsed.rows
    nulls = pyarrow.nulls(len(parsed.records))
    value_columns = [rows[name] if name in rows.schema.names else nulls for name in names]
    return _select_keys(parsed), value_columns


def _select_keys(parsed: Parsed) -> pyarrow.RecordBatch:
    """Return the records' keys, with the topic and the headers that lead to their Avro schema."""
    return parsed.records.select(["key", "topic", "headers"])


# ----------------------------------------------------------------------------
# The order of a window's changes
#
# `places` has the result of `record_places` for all records of the window. `changes` has a row for
# each of those that became a change, in the same order.


def record_places(records: pyarrow.RecordBatch, is_change: pyarrow.Array) -> pyarrow.Table:
    """Return the columns that order the records, and whether each record has become a change."""
    places = records.select(["topic", "partition", "offset", "timestamp"])
    return pyarrow.Table.from_batches([places]).append_column(_IS_CHANGE, is_change)


def set_positions(changes: pyarrow.Table, places: pyarrow.Table) -> pyarrow.Table:
    """Return the changes, with the rank of each one's record in the window as its position."""
    ranks = pyarrow.table({POSITION: time_ranks(places), _IS_CHANGE: places[_IS_CHANGE]})
    positions = filtered(ranks, lambda rows: rows[_IS_CHANGE])[POSITION]
    return changes.set_column(changes.column_names.index(POSITION), POSITION, positions)


class MovedKey(NamedTuple):
    """Two partitions of a topic that have changes of the same row."""

    topic: str
    lowest_partition: int
    highest_partition: int


def find_moved_key(
    changes: pyarrow.Table, places: pyarrow.Table, primary_key: Sequence[str]
) -> MovedKey | None:
    """Return where one value of the primary key occurs in two partitions, if any value does."""
    origins = places.select(["topic", "partition", _IS_CHANGE])
    origins = filtered(origins, lambda rows: rows[_IS_CHANGE])
    if len(origins["partition"].unique()) < 2:
        return None
    # The columns are numbered, because a user's name could be "topic", or be taken for a path.
    key_columns = {str(number): changes[name] for number, name in enumerate(primary_key)}
    keys_with_origins = pyarrow.table(
        {**key_columns, "topic": origins["topic"], "partition": origins["partition"]}
    )
    for (piece,) in by_key(list(key_columns), keys_with_origins, row_bytes=KEY_BYTES // 4):
        groups = piece.drop_null().group_by([*key_columns, "topic"], use_threads=False)
        spans = groups.aggregate([("partition", "min"), ("partition", "max")])
        moved_keys = spans.filter(arrow.not_equal(spans["partition_min"], spans["partition_max"]))
        if len(moved_keys):
            [row] = moved_keys[:1].to_pylist()
            return MovedKey(row["topic"], row["partition_min"], row["partition_max"])
    return None
