"""Fits rows among the stored versions of their keys, for many keys at once and in memory.

history.py reduces a window's rows and the stored versions to batches of integers:

    key        The number of the key.
    start      valid_from, or the time of a window's row.
    end        valid_to. It is NULL in a current version and in a window's row.
    confirmed  When the values were last seen.
    digest     The number of the values, or ABSENT where the key is deleted.
    origin     The number of the row that has the values, or NO_ROW for a truncation.

A window's rows are called points, and also have a column `order`. Batches are sorted by key, and
then by `order` or `start`, so most rules only compare a row with its neighbour.
"""

from __future__ import annotations

import pyarrow
import pyarrow.compute as compute
from pyarrow import RecordBatch

from windowed_base.rows.row_numbers import integers, positions

ABSENT = -1
NO_ROW = -1
_COLUMNS = ["key", "start", "end", "confirmed", "digest", "origin"]

# The text of each warning, with the origin of the last row that it applies to.
Doubts = dict[str, int]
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


def in_order(*batches: RecordBatch, by: tuple[str, ...] = ("key", "start")) -> RecordBatch:
    """Join the batches and sort their rows. Rows that tie keep their order."""
    parts = zip(*(batch.columns for batch in batches), strict=True)
    rows = RecordBatch.from_arrays([*map(pyarrow.concat_arrays, parts)], schema=batches[0].schema)
    return rows.take(compute.sort_indices(rows, [(name, "ascending") for name in by]))


def for_each_key(truncations: RecordBatch, keys: pyarrow.Array) -> RecordBatch:
    """Repeat the truncations for each of these keys."""
    numbers = positions(len(truncations) * len(keys))
    repeated = truncations.take(compute.divide(numbers, _integer(len(keys))))
    return _replace(repeated, key=pyarrow.concat_arrays([keys] * len(truncations)))


def find_tie(points: RecordBatch) -> int | None:
    """Return the origin of the first point that has the order of another, but other values."""
    is_tied = _same_as_previous(points, "key", "order")
    if not is_tied.true_count:
        return None
    conflicts = compute.and_not(is_tied, _same_as_previous(points, "digest"))
    return points["origin"].filter(conflicts)[0].as_py() if conflicts.true_count else None


def difference(before: RecordBatch, after: RecordBatch) -> RecordBatch:
    """Return the versions that are new or changed, and with `is_gone` those that are removed."""
    rows = in_order(_flagged(before, "is_gone", True), _flagged(after, "is_gone", False))
    is_replaced = _same_as_next(rows, "key", "start")
    # NULL cannot be compared, and every integer is a possible time.
    comparable = _replace(rows, end=compute.coalesce(rows["end"], rows["start"]))
    comparable = comparable.append_column("is_current", rows["end"].is_null())
    is_unchanged = _same_as_previous(
        comparable, "origin", "end", "confirmed", "start", "is_current"
    )
    return _without(rows, compute.if_else(rows["is_gone"], is_replaced, is_unchanged))


# ----------------------------------------------------------------------------
# Ordinary frames. A fact says which values a key had at one time.


def rearranged(stored: RecordBatch, points: RecordBatch, doubts: Doubts) -> RecordBatch:
    """Sort points among all that is known of earlier ones, and join equal neighbours."""
    facts = in_order(_flagged(_facts(stored), "is_new", False), _flagged(points, "is_new", True))
    is_repeated = _same_as_previous(facts, "start", "key", "digest")
    facts = _without(facts, compute.and_(facts["is_new"], is_repeated))
    if _may_be_late(stored, points):
        _note_doubts(facts, doubts)
    # Of several facts about one time, the last one counts.
    return _versions(_without(facts, _same_as_next(facts, "start", "key")))


def _facts(stored: RecordBatch) -> RecordBatch:
    """Return the start, confirmation and end of one version after another.

    Only the fact of a start keeps its version's value in `confirmed`.
    """
    start, end, confirmed = stored["start"], stored["end"], stored["confirmed"]
    starts = stored.append_column("version", positions(len(stored)))
    nulls = pyarrow.nulls(len(stored), pyarrow.int64())
    is_before_end = compute.or_kleene(end.is_null(), compute.less(confirmed, end))
    is_inside = compute.and_(compute.less(start, confirmed), is_before_end)
    confirmations = _replace(starts, start=confirmed, confirmed=nulls).filter(is_inside)
    absent = pyarrow.repeat(_integer(ABSENT), len(stored))
    ends = _replace(starts, start=end, confirmed=nulls, digest=absent).filter(end.is_valid())
    return in_order(starts, confirmations, ends, by=("version",))


def _may_be_late(stored: RecordBatch, points: RecordBatch) -> bool:
    latest = compute.max(pyarrow.concat_arrays([stored["start"], stored["confirmed"]]))
    return bool(compute.less_equal(points["start"], latest).true_count)


def _note_doubts(facts: RecordBatch, doubts: Doubts) -> None:
    follows_values = _previous(compute.not_equal(facts["digest"], _integer(ABSENT)))
    is_same_time = _same_as_previous(facts, "key", "start")
    replaces = compute.and_(is_same_time, follows_values)
    splits = _interrupts_version(facts, is_same_time)
    is_doubtful = compute.and_(facts["is_new"], compute.or_kleene(replaces, splits))
    if is_doubtful.true_count:
        texts = (_REPLACES if flag else _SPLITS for flag in replaces.filter(is_doubtful).tolist())
        doubts.update(zip(texts, integers(facts["origin"].filter(is_doubtful)), strict=True))


def _interrupts_version(facts: RecordBatch, is_same_time: pyarrow.Array) -> pyarrow.Array:
    """Tell which facts differ from a stored version that began before and was seen after them."""
    numbers = positions(len(facts))
    is_start = compute.and_not(facts["confirmed"].is_valid(), facts["is_new"])
    last_start = compute.fill_null_forward(compute.if_else(is_start, numbers, _integer(None)))
    earlier_start = compute.if_else(is_same_time, _integer(None), _previous(last_start))
    version = facts.take(compute.fill_null_forward(earlier_start))
    is_inside = compute.and_(
        compute.equal(facts["key"], version["key"]),
        compute.less(facts["start"], version["confirmed"]),
    )
    return compute.and_(is_inside, compute.not_equal(facts["digest"], version["digest"]))


def _versions(facts: RecordBatch) -> RecordBatch:
    """Make a version of each run of facts with the same values."""
    runs = _without(facts, _same_as_previous(facts, "digest", "key"))
    confirmed = _without(facts, _same_as_next(facts, "digest", "key"))["start"]
    end = compute.if_else(_same_as_next(runs, "key"), _next(runs["start"]), _integer(None))
    runs = _replace(runs, end=end, confirmed=confirmed)
    return _without(runs, compute.equal(runs["digest"], _integer(ABSENT)))


# ----------------------------------------------------------------------------
# Frames of changes


def continued(
    stored: RecordBatch, points: RecordBatch, tick: int, doubts: Doubts, *, by_commit: bool
) -> RecordBatch:
    """Add changes at the end, whatever their times are, so that the last one is current."""
    # Nobody saw what a transaction wrote before its last change.
    points = _without(points, _same_as_next(points, "key", "start" if by_commit else "order"))
    both = _flagged(stored, "is_new", False), _flagged(points, "is_new", True)
    return _Replay(in_order(*both, by=("key",)), tick, doubts, by_commit).versions()


class _Replay:
    """Applies one change after another, since each may move the time at which the next begins.

    Any row can become a version, so a version is only the number of its row in these columns.
    """

    def __init__(self, rows: RecordBatch, tick: int, doubts: Doubts, by_commit: bool) -> None:
        self._rows = rows
        self._tick = tick
        self._doubts = doubts
        self._by_commit = by_commit
        self._start = integers(rows["start"]).tolist()
        self._end = rows["end"].to_pylist()
        self._confirmed = integers(rows["confirmed"]).tolist()
        self._digest = integers(rows["digest"])
        self._origin = integers(rows["origin"])

    def versions(self) -> RecordBatch:
        """Return the versions of all keys after their changes."""
        finished: list[int] = []
        of_key: list[int] = []
        flags = integers(self._rows["is_new"]), integers(_same_as_next(self._rows, "key"))
        for row, (is_new, key_continues) in enumerate(zip(*flags, strict=True)):
            if is_new:
                self._close_current(of_key, row)
                self._open(of_key, row)
            else:
                of_key.append(row)
            if not key_continues:
                finished += of_key
                of_key.clear()
        rows = _replace(
            self._rows,
            start=pyarrow.array(self._start, pyarrow.int64()),
            end=pyarrow.array(self._end, pyarrow.int64()),
            confirmed=pyarrow.array(self._confirmed, pyarrow.int64()),
        )
        return rows.take(pyarrow.array(finished, pyarrow.int64()))

    def _close_current(self, versions: list[int], change: int) -> None:
        """End the key's current version, unless the change has the same values."""
        if not versions:
            return
        last = versions[-1]
        if self._end[last] is not None or self._digest[last] == self._digest[change]:
            return
        time = self._start[change]
        if self._digest[change] == ABSENT and self._start[last] < time <= self._confirmed[last]:
            self._note_doubt(_BACKDATED, change)
        if self._by_commit and time == self._start[last] == self._confirmed[last]:
            versions.pop()  # An earlier window had the first part of this transaction.
        else:
            self._end[last] = max(time, self._start[last] + self._tick)

    def _open(self, versions: list[int], change: int) -> None:
        """Make the change's values current, by continuing the last version or by adding one."""
        if versions:
            last = versions[-1]
            time = self._start[change]
            end = self._end[last]
            if self._digest[last] == self._digest[change] and end in (None, time):
                self._end[last] = None
                self._confirmed[last] = time
                return
            if end is not None and end > time:
                self._start[change] = end
                self._note_doubt(_MOVED, change)
        if self._digest[change] != ABSENT:
            versions.append(change)

    def _note_doubt(self, text: str, change: int) -> None:
        if self._origin[change] != NO_ROW:
            self._doubts[text] = self._origin[change]


# ----------------------------------------------------------------------------
# Columns and neighbours


def _same_as_previous(rows: RecordBatch, *names: str) -> pyarrow.Array:
    return pyarrow.concat_arrays([_false(), _equal_pairs(rows, names)])[: len(rows)]


def _same_as_next(rows: RecordBatch, *names: str) -> pyarrow.Array:
    return pyarrow.concat_arrays([_equal_pairs(rows, names), _false()])[: len(rows)]


def _equal_pairs(rows: RecordBatch, names: tuple[str, ...]) -> pyarrow.Array:
    """Tell which pairs of neighbours agree in all these columns."""
    first, *others = map(rows.column, names)
    is_equal = compute.equal(first[:-1], first[1:])
    for column in others:
        if is_equal.true_count:
            is_equal = compute.and_(is_equal, compute.equal(column[:-1], column[1:]))
    return is_equal


def _previous(values: pyarrow.Array) -> pyarrow.Array:
    return pyarrow.concat_arrays([pyarrow.nulls(1, values.type), values])[:-1]


def _next(values: pyarrow.Array) -> pyarrow.Array:
    return pyarrow.concat_arrays([values, pyarrow.nulls(1, values.type)])[1:]


def _without(rows: RecordBatch, is_dropped: pyarrow.Array) -> RecordBatch:
    return rows.filter(compute.invert(is_dropped)) if is_dropped.true_count else rows


def _flagged(rows: RecordBatch, name: str, value: bool) -> RecordBatch:
    """Return the columns of a version, and one more that has this value in all rows."""
    flags = pyarrow.repeat(pyarrow.scalar(value, pyarrow.bool_()), len(rows))
    return rows.select(_COLUMNS).append_column(name, flags)


def _replace(rows: RecordBatch, **columns: pyarrow.Array) -> RecordBatch:
    for name, values in columns.items():
        rows = rows.set_column(rows.schema.get_field_index(name), name, values)
    return rows


def _false() -> pyarrow.Array:
    return pyarrow.array([False], pyarrow.bool_())


def _integer(value: int | None) -> pyarrow.Scalar:
    """Arrow takes many times as long for a value whose type it must infer."""
    return pyarrow.scalar(value, pyarrow.int64())
