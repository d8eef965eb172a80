"""Limits the decoded bytes in a batch of Parquet, ORC or Avro.

Their libraries can only be asked for a number of rows. So a file is read in cautious steps, which
are measured and joined. The order of day and month is judged for each batch, so the limits are
constants: the driver and tasks must cut a file at the same rows.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator

import pyarrow
from pyarrow import compute, types

from windowed_base.rows.schema import LISTS

# A batch is large enough to hide Python's overhead, and small enough to be copied a few times.
BATCH_ROWS = 2**15
STORED_BYTES = 8 * 2**20
DECODED_BYTES = 16 * 2**20
# A large column may have all its long values in one place, so a step takes only this much of it on
# average. Among a million rows, no step then gets more than 256 values of 1 MiB.
_STEP_BYTES = 2**16


def step_rows(row_count: int, column_bytes: int) -> int:
    """Return how many rows to read at a time of a column whose values have unknown lengths."""
    if column_bytes <= DECODED_BYTES:
        return BATCH_ROWS
    return min(BATCH_ROWS, max(1, row_count * _STEP_BYTES // column_bytes))


def limited(
    steps: Iterable[pyarrow.RecordBatch], every_rows: int = sys.maxsize
) -> Iterator[pyarrow.RecordBatch]:
    """Yield batches that end at each multiple of `every_rows`, and before DECODED_BYTES."""
    held: list[pyarrow.RecordBatch] = []
    rows = held_bytes = 0
    for step in steps:
        start = 0
        while length := min(len(step) - start, every_rows - rows % every_rows):
            part = step if length == len(step) else step.slice(start, length)
            # For a small step, `nbytes` takes as long as reading it.
            size = step.get_total_buffer_size() if part is step else part.nbytes
            if held and held_bytes + size > DECODED_BYTES:
                yield from _halved(_joined(held))
            held_bytes = held_bytes + size if held else size
            held.append(part)
            start += length
            rows += length
            if rows % every_rows == 0:
                yield from _halved(_joined(held))
    if held:
        yield from _halved(_joined(held))


def _joined(held: list[pyarrow.RecordBatch]) -> pyarrow.RecordBatch:
    """Join the batches, and empty the list to free them."""
    if len(held) == 1:
        return held.pop()
    [batch] = pyarrow.Table.from_batches(held).combine_chunks().to_batches()
    held.clear()
    return batch


def _halved(batch: pyarrow.RecordBatch) -> Iterator[pyarrow.RecordBatch]:
    size = batch.nbytes
    for coded in (each for column in batch.columns for each in dictionaries(column)):
        lengths = compute.binary_length(coded.dictionary).take(coded.indices)
        size += (compute.sum(lengths).as_py() or 0) - coded.dictionary.nbytes
    if size <= DECODED_BYTES or len(batch) == 1:
        yield batch
    else:
        yield from _halved(batch[: len(batch) // 2])
        yield from _halved(batch[len(batch) // 2 :])


def dictionaries(values: pyarrow.Array) -> Iterator[pyarrow.DictionaryArray]:
    """Yield the parts of a column, at any depth, that only refer to their texts."""
    kind = values.type
    if types.is_dictionary(kind):
        yield values
    elif types.is_map(kind):
        start, end = values.offsets[0].as_py(), values.offsets[-1].as_py()
        yield from dictionaries(values.values[start:end])
    elif isinstance(kind, LISTS):
        yield from dictionaries(values.flatten())
    elif types.is_struct(kind):
        for at in range(kind.num_fields):
            yield from dictionaries(values.field(at))
