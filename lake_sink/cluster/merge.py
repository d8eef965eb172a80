"""Takes the steps of rows/merge.py in Spark's tasks, with the same code for both formats.

1. The window is computed once, and stays on the executors.
2. Tasks read the keys of the files that it may touch, and give each stored row a place.
3. A task for each range of keys compares both. It writes the new rows, and keeps the changes.
4. The changes go to the tasks of their files, which rewrite those.

The driver sees counts, samples of keys and the files' descriptions. Every file has a random name,
and only those that the driver was told of are committed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import pyarrow
import pyarrow.compute as compute

from lake_sink.cluster.scattered import (
    Output,
    Scattered,
    by_ranges,
    divide,
    even_bounds,
    scatter_frame,
    scatter_table,
)
from lake_sink.rows.columns import conform
from lake_sink.rows.merge import PLACE, added_rows, changed_rows, compared_columns, with_keys
from lake_sink.rows.modes import Mode, refuse_nulls
from lake_sink.rows.tasks import FileAccess, TaskFile, write_files
from lake_sink.rows.text_lengths import fit_lengths
from lake_sink.table import Change, ReplacedGroups
from windowed_base.contracts.groups import count_by_group
from windowed_base.contracts.targets import GROUPS_MAX
from windowed_base.rows.pieces import distinct, gathered, slices
from windowed_base.rows.row_numbers import positions, sorted_by
from windowed_base.rows.spill import Spill

# A place has the number of its file above these bits, and the row's position in them.
_ROW_BITS = 40
# Opening a file takes about as long as reading so many bytes of it.
_OPENING_BYTES = 2**20
# So many bytes of keys are sent to every task, which then keeps only the stored keys among them.
_SHIPPED_KEYS_BYTES = 2**20


@dataclass(frozen=True)
class WindowOnExecutors:
    """A window's rows with the table's types.

    Attributes:
        mode: The mode, spelled as in the table.
        few_keys: Its distinct keys, if they are few and came from the driver.
    """

    rows: Scattered
    mode: Mode
    few_keys: pyarrow.Table | None = None

    @classmethod
    def of_frame(
        cls, frame: Any, mode: Mode, columns: pyarrow.Schema, access: FileAccess
    ) -> WindowOnExecutors:
        """Compute the frame and convert its rows. Raises BadRowsError for a NULL key."""
        spelled = mode.spelled_as_in(columns)
        step = partial(_convert, mode, columns, access.partition_by)
        rows = scatter_frame(frame, step, spelled.key)
        nulls = _total(rows.reports["nulls"])
        for name in (*spelled.key, *spelled.order_by):
            refuse_nulls(name, nulls[name])
        return cls(rows, spelled)

    @classmethod
    def of_table(cls, spark: Any, mode: Mode, rows: pyarrow.Table) -> WindowOnExecutors:
        """Send the result of `Mode.collected` to the executors."""
        keys = rows.select(mode.key or mode.by)
        few_keys = distinct(keys) if keys.nbytes <= _SHIPPED_KEYS_BYTES else None
        return cls(scatter_table(spark, rows, gathered, mode.key), mode, few_keys)

    def outline(self) -> pyarrow.Table:
        """Return a few keys of a frame that reach the same files as all of its keys."""
        return pyarrow.concat_tables(self.rows.reports["outline"])

    def for_driver(self) -> Change:
        """Return the change that has the driver merge the rows."""
        if not self.rows.row_count:
            return Change()
        return Change(rows=self.mode.reduce(self.rows.fetch()), row_count=self.rows.row_count)


def work_bytes(file: TaskFile) -> int:
    """Return how much work it is to read a file."""
    return file.size + _OPENING_BYTES


def merge_in_tasks(
    window: WindowOnExecutors, files: Sequence[TaskFile], access: FileAccess
) -> Change:
    """Write the files of a merge. `files` must be all that may have one of the window's keys."""
    mode = window.mode
    key = mode.key or mode.by
    new = window.rows.map(partial(_write_groups, mode, access), key) if mode.by else window.rows
    sides = [new, _scatter_keys(window, files, access)] if files else [new]
    hits = by_ranges(even_bounds(key, sides), sides, partial(_compare, mode, access))
    hit_counts = _total(hits.reports["hits"])
    row_counts = _total(sides[-1].reports["file_rows"])
    # An overwrite need not read a file whose rows all go.
    changed = {n: files[n] for n in sorted(hit_counts) if mode.key or hit_counts[n] < row_counts[n]}
    rewritten = _rewrite_files(hits, changed, mode, access) if changed else []
    groups = ReplacedGroups(_group_sizes(new), hits.row_count) if mode.by else None
    return Change(
        files=[*new.reports["file"], *hits.reports["file"], *rewritten],
        removed=[files[number] for number in hit_counts],
        row_count=window.rows.row_count,
        groups=groups,
    )


def _scatter_keys(
    window: WindowOnExecutors, files: Sequence[TaskFile], access: FileAccess
) -> Scattered:
    spark = window.rows.frame.sparkSession
    runs = divide(spark, list(map(work_bytes, files)))
    shares = [{number: files[number] for number in run} for run in runs]
    step = partial(_read_keys, window.mode, access, window.few_keys, shares)
    tasks = spark.range(0, len(shares), numPartitions=len(shares))
    return scatter_frame(tasks, step, window.mode.key or window.mode.by)


def _rewrite_files(
    hits: Scattered, files: Mapping[int, TaskFile], mode: Mode, access: FileAccess
) -> list[Any]:
    numbers = list(files)
    runs = divide(hits.frame.sparkSession, list(map(work_bytes, files.values())))
    last_places = [(numbers[run.start] << _ROW_BITS) - 1 for run in runs[1:]]
    bounds = pyarrow.table({PLACE: pyarrow.array(last_places, "int64")})
    return by_ranges(bounds, [hits], partial(_rewrite, mode, access, files)).reports["file"]


def _group_sizes(groups: Scattered) -> Mapping[str, int] | None:
    """Return what `count_by_group` would for the whole window."""
    if None in groups.reports["groups"]:
        return None
    sizes = _total(groups.reports["groups"])
    return dict(sizes) if len(sizes) <= GROUPS_MAX else None


def _total(counts: Iterable[Mapping[Any, int]]) -> Counter[Any]:
    total: Counter[Any] = Counter()
    for some in counts:
        total.update(some)
    return total


# ----------------------------------------------------------------------------
# In the tasks


def _convert(
    mode: Mode,
    columns: pyarrow.Schema,
    partition_by: Sequence[str],
    tables: Iterable[pyarrow.Table],
) -> Output:
    spelled = mode.spelled_as_in(columns)
    for given in gathered(tables):
        rows = mode.converted(given.combine_chunks(), columns)
        yield rows
        yield "nulls", {name: rows[name].null_count for name in (*spelled.key, *spelled.order_by)}
        yield "outline", _outline(rows.select(spelled.key or spelled.by), partition_by)


def _outline(keys: pyarrow.Table, partition_by: Sequence[str]) -> pyarrow.Table:
    """Keep a row for each partition's value, and for the extremes and NULL of other columns."""
    kept = []
    for name, column in zip(keys.column_names, keys.columns, strict=True):
        values = column.cast(getattr(column.type, "storage_type", column.type))
        if name in partition_by:
            wanted = compute.unique(values)
        else:
            wanted = pyarrow.array([*compute.min_max(values).values(), None], values.type)
        kept.append(compute.index_in(wanted, values).drop_null())
    return keys.take(compute.unique(pyarrow.concat_arrays(kept)))


def _write_groups(mode: Mode, access: FileAccess, tables: Iterable[pyarrow.Table]) -> Output:
    """An overwrite adds all of its rows, so only their groups go on to the comparison."""
    groups = Spill()

    def pieces() -> Iterator[pyarrow.Table]:
        for rows in gathered(tables):
            groups.add(rows.select(mode.by))
            yield conform(rows, access.columns)

    yield from _write(access, pieces())
    if groups.row_count:
        yield "groups", count_by_group(groups.table())
        yield from slices(distinct(groups.table()))


def _read_keys(
    mode: Mode,
    access: FileAccess,
    few_keys: pyarrow.Table | None,
    shares: Sequence[Mapping[int, TaskFile]],
    tasks: Iterable[pyarrow.Table],
) -> Output:
    [task] = pyarrow.concat_tables(tasks)[0].to_pylist()
    columns = compared_columns(access.columns, mode)
    row_counts = dict.fromkeys(shares[task], 0)

    def placed() -> Iterator[pyarrow.Table]:
        for number, file in shares[task].items():
            for rows in access.read(file, columns):
                start = (number << _ROW_BITS) + row_counts[number]
                yield rows.append_column(PLACE, positions(len(rows), start))
                row_counts[number] += len(rows)

    yield from gathered(placed() if few_keys is None else with_keys(placed(), few_keys))
    yield "file_rows", row_counts


def _compare(
    mode: Mode, access: FileAccess, rows: pyarrow.Table, stored: pyarrow.Table | None = None
) -> Output:
    new = distinct(rows) if mode.by else fit_lengths(mode.reduce(rows), access.columns)
    hits = Spill()
    yield from _write(access, added_rows(mode, access.columns, stored, new, hits))
    yield from gathered(hits)
    yield "hits", _count_by_file(hits)


def _rewrite(
    mode: Mode, access: FileAccess, files: Mapping[int, TaskFile], hits: pyarrow.Table
) -> Output:
    changes = sorted_by(hits, [PLACE])

    def pieces() -> Iterator[pyarrow.Table]:
        for number in sorted(files.keys() & _count_by_file(slices(changes))):
            stored = access.read(files[number], access.columns)
            yield from changed_rows(mode, stored, changes, number << _ROW_BITS)

    return _write(access, pieces())


def _count_by_file(hits: Iterable[pyarrow.Table]) -> Counter[int]:
    counts: Counter[int] = Counter()
    for some in hits:
        for found in compute.value_counts(compute.shift_right(some[PLACE], _ROW_BITS)).to_pylist():
            counts[found["values"]] += found["counts"]
    return counts


def _write(access: FileAccess, pieces: Iterable[pyarrow.Table]) -> Output:
    for files, _ in write_files(access.write, pieces, Spill.add):
        for file in files:
            yield "file", file
