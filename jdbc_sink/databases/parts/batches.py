"""Cuts a window's rows into batches for a database's driver."""

from __future__ import annotations

from collections.abc import Iterator

import pyarrow

from windowed_base.rows.pieces import piece_bytes, slices

# A Python value takes about 60 bytes, however small it is in Arrow.
ROWS_PER_BATCH = 8192


def batches_of(rows: pyarrow.Table) -> Iterator[pyarrow.RecordBatch]:
    """Yield batches that also fit into memory as text or Python values. None is empty."""
    for some in slices(rows, piece_bytes() // 4):
        yield from filter(len, some.to_batches(ROWS_PER_BATCH))
