"""Counts the rows of each group of an overwrite, under names that reveal no value."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

import pyarrow

from windowed_base.contracts.targets import GROUPS_MAX
from windowed_base.rows.canonical import digests
from windowed_base.rows.pieces import slices

_DIGEST_LENGTH = 10


def count_by_group(rows: pyarrow.Table) -> dict[str, int] | None:
    """Count equal rows, which have only the columns of `by`. None if there are too many groups."""
    counts = Counter[str]()
    for group, count in _groups_in([rows]):
        counts[group] += count
        if len(counts) > GROUPS_MAX:
            return None
    return dict(counts)


def count_in_groups(stored: Iterable[pyarrow.Table], arriving: pyarrow.Table) -> int:
    """Count the stored rows that equal an arriving one. All have only the columns of `by`."""
    wanted = {group for group, _ in _groups_in([arriving])}
    return sum(count for group, count in _groups_in(stored) if group in wanted)


def _groups_in(tables: Iterable[pyarrow.Table]) -> Iterator[tuple[str, int]]:
    for piece in (piece for rows in tables for piece in slices(rows)):
        # Arrow groups no extension types, and would take a dot in a name for a path.
        columns = [
            column.cast(getattr(column.type, "storage_type", column.type)) for column in piece
        ]
        names = [str(number) for number in range(len(columns))]
        groups = pyarrow.table(columns, names).group_by(names).aggregate([([], "count_all")])
        for digest, count in zip(digests(groups.select(names)), groups["count_all"], strict=True):
            yield digest.as_py()[:_DIGEST_LENGTH], count.as_py()
