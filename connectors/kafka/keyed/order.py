"""The order of records: by offset within a partition, and by timestamp between partitions.

Equal timestamps go by topic and partition, because added partitions have the higher numbers. No
clock is read, so a replay finds the same order.
"""

from __future__ import annotations

import pyarrow
import pyarrow.compute

from ..cluster.columns import integers

# A timestamp is too late if most of this many following ones are earlier. That finds up to four
# such timestamps in a row.
FOLLOWERS = 7
# Converting a Python number would take longer than the work on a few records.
_ZERO, _FOR, _AGAINST = integers([0, 1, -1])
_MISSING = pyarrow.nulls(1, pyarrow.int64())[0]


def steady_times(times: pyarrow.Array) -> pyarrow.Array:
    """Correct one partition's timestamps, given as int64, so that they never go back.

    A missing or too late one becomes that of the next record, and a too early one that of the
    previous record. If all are missing, the result is 0 throughout.

    Example:
        >>> steady_times(pyarrow.array([10, 9999, 20, -1, 30, 5, 40])).to_pylist()
        [10, 20, 20, 30, 30, 30, 40]
    """
    compute = pyarrow.compute
    known = compute.if_else(compute.greater(times, _ZERO), times, _MISSING)
    if not known.null_count and not compute.less(known[1:], known[:-1]).true_count:
        return times
    padded = pyarrow.concat_arrays([known, pyarrow.nulls(FOLLOWERS, known.type)])
    votes = pyarrow.repeat(_ZERO, len(known))
    for distance in range(1, FOLLOWERS + 1):
        goes_back = compute.less(padded.slice(distance, len(known)), known)
        votes = compute.add(votes, compute.if_else(goes_back, _FOR, _AGAINST).fill_null(_ZERO))
    kept = compute.if_else(compute.greater(votes, _ZERO), _MISSING, known)
    filled = compute.fill_null_forward(compute.fill_null_backward(kept))
    return compute.cumulative_max(filled.fill_null(_ZERO))


def time_order(rows: pyarrow.Table) -> pyarrow.Array:
    """Return the row numbers, oldest record first. Reads topic, partition, offset and timestamp."""
    if not rows.num_rows:
        return pyarrow.array([], pyarrow.int64())
    compute = pyarrow.compute
    topics = rows["topic"].unique().sort()
    numbers = compute.index_in(rows["topic"], topics).cast(pyarrow.int64())
    places = compute.add(compute.shift_left(numbers, 32), rows["partition"]).combine_chunks()
    keys = pyarrow.table({"place": places, "offset": rows["offset"].combine_chunks()})
    by_offset = compute.sort_indices(keys, [(name, "ascending") for name in keys.column_names])
    times = rows["timestamp"].cast(pyarrow.int64()).combine_chunks().take(by_offset)
    ends = compute.run_end_encode(places.take(by_offset)).run_ends.to_pylist()
    steady = [steady_times(times[start:end]) for start, end in zip([0, *ends], ends, strict=False)]
    # This sort is stable.
    return by_offset.take(compute.sort_indices(pyarrow.concat_arrays(steady))).cast(pyarrow.int64())


def time_ranks(rows: pyarrow.Table) -> pyarrow.Array:
    """Return each row's place in `time_order`, counted from 0."""
    return pyarrow.compute.sort_indices(time_order(rows)).cast(pyarrow.int64())
