"""Watches the rows just below the position for rows and values that came too late to be read.

Where the pairs of cursor and key that were read are known, any other pair is a late row, and gets a
window of its own. That range begins where collecting last began, and moves up as rows are read.

A position also stores how many rows a range that ends at it had. Updates and deletes only take rows
out of that range, so a greater count means that rows have appeared there. Counting is cheap, and
tells when to compare the pairs at once. Rows that it finds and the pairs do not, get a warning.
"""

from __future__ import annotations

import math
import time
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.compute as compute

from windowed_base.messages.errors import pipeline_command, warn
from windowed_base.rows.arrays import make_array

from .errors import ColumnAdded, LateRows
from .pairs import HASH_BYTES, PairMemory, append_rows, hash_rows
from .settings import Limit, Position, Recent, Remembered

if TYPE_CHECKING:
    from .databases.base import Source

# At least this many of the rows that were read last are remembered, and usually at most twice that.
_RECENT_ROWS = 10_000
# Late rows cannot be dropped with the older part. With so many parts' worth, the range is cut.
_PARTS_MAX = 4
# A backfill can put any number of rows into the range, so its pairs are fetched in pages.
_PAGE_ROWS = 50_000
# Without a sign of late rows, a run compares the pairs after so many seconds for each of them. That
# is once a minute for a full range, and keeps the cost far below that of polling.
_PAUSE_S_PER_PAIR = 0.003


@dataclass(frozen=True, slots=True)
class _Scan:
    """Late rows, or else how many rows the range has. That is None if the table kept changing."""

    late: pyarrow.Table | None = None
    count: int | None = None


class RecentRows:
    """The checks of one run. `origin` names the table."""

    def __init__(self, source: Source, pairs: PairMemory, origin: str) -> None:
        self._source = source
        self._pairs = pairs
        self._origin = origin
        self._reported: tuple[Position, int] | None = None
        self._checked_columns: set[str] = set()
        self._scan_due_s = -math.inf
        # How many rows `check` has last found to be accounted for.
        self._count = 0

    def check(self, position: Position, new_rows: pyarrow.Table | None) -> pyarrow.Table | None:
        """Return late rows, which come before `new_rows`. Warn of those that cannot be told."""
        self._count = 0
        if position.recent is None:
            return None
        count = self._source.rows.count(_range(position.recent.start, position))
        expected = position.recent.count
        if count + position.recent.newest > expected and self._is_deleted(position):
            expected -= position.recent.newest
        remembered, hashes = self._find_remembered(position)
        is_due = count > expected or time.monotonic() >= self._scan_due_s
        if hashes and (is_due or _drops_older_part(remembered, len(new_rows or ()))):
            scan = self._scan(position, remembered, hashes)
            if scan.late is not None:
                self._count = expected + len(scan.late)
                return scan.late
            # A row that has come or gone since the first count must not cause a warning.
            if scan.count is None:
                count = min(count, expected)
            else:
                count = scan.count + self._count_below(position.recent, remembered)
        if count > expected and self._reported != (position, count):
            self._reported = position, count
            self._warn_of_unread(position, position.recent, count - expected)
        self._count = count
        return None

    def after_late_rows(self, position: Position, end: Position, rows: pyarrow.Table) -> Position:
        """Complete `end`, the same place as `position`, where these rows have now been read."""
        assert position.recent is not None, "check() has found the rows"
        remembered, hashes = self._find_remembered(position)
        recent = replace(position.recent, count=self._count, newest=0)
        if remembered.size + len(rows) <= _PARTS_MAX * _RECENT_ROWS:
            remembered = _with_added(remembered, len(rows))
        else:
            # All pairs up to these rows are read. The hashes of those above must all stay.
            start = Limit(">", self._source.rows.position_of(rows))
            remembered = Remembered(start, middle=position.start, size=remembered.size)
        end = replace(end, recent=recent, last_rows=position.last_rows)
        return self._with_hashes(end, remembered, hashes, rows)

    def after_new_rows(
        self, position: Position | None, end: Position, rows: pyarrow.Table
    ) -> Position:
        """Complete `end`, which follows these rows. Call `check` first if there is a position."""
        remembered, hashes = self._find_remembered(position)
        recent = Recent(remembered.start, len(rows), len(rows))
        if position is not None and position.recent is not None:
            recent = Recent(position.recent.start, self._count + len(rows), len(rows))
        if position is not None:
            self.check_columns(position, rows.schema)
        if len(rows) > _RECENT_ROWS:
            before = self._source.rows.position_of(rows.slice(0, len(rows) - _RECENT_ROWS))
            start = Limit(">", before)
            remembered = Remembered(start, end.start, size=_RECENT_ROWS, added=_RECENT_ROWS)
            recent = Recent(start, _RECENT_ROWS, _RECENT_ROWS)
        elif _drops_older_part(remembered, len(rows)):
            size = remembered.newer + len(rows)
            if remembered.middle != remembered.start:
                recent = Recent(remembered.middle, size, len(rows))
            remembered = Remembered(remembered.middle, end.start, size=size, added=len(rows))
        else:
            remembered = _with_added(remembered, len(rows))
        return self._with_hashes(replace(end, recent=recent), remembered, hashes, rows)

    # The pairs

    def _find_remembered(self, position: Position | None) -> tuple[Remembered, bytes]:
        """Return the range whose pairs are known and comparable. It may be empty."""
        remembered = position.remembered if position else None
        is_comparable = remembered is not None and remembered.source == self._describe_source()
        hashes = self._pairs.find(remembered) if remembered and is_comparable else None
        if remembered and hashes:
            return remembered, hashes
        start = position.start if position else None
        return Remembered(start, middle=start), b""

    def _describe_source(self) -> str:
        """Another type may round or pad the values, and then no pair would be known."""
        columns = [self._source.columns.by_name[name] for name in self._source.columns.order]
        types = [(str(one.type), one.native, one.declared and one.declared.type) for one in columns]
        return sha256(repr((self._origin, types)).encode()).hexdigest()[:8]

    def _with_hashes(
        self, end: Position, remembered: Remembered, hashes: bytes, rows: pyarrow.Table
    ) -> Position:
        hashes = append_rows(hashes, rows, end.order, added=remembered.added, size=remembered.size)
        digest = self._pairs.expect(hashes)
        remembered = replace(remembered, digest=digest, source=self._describe_source())
        return replace(end, remembered=remembered)

    def _scan(self, position: Position, remembered: Remembered, hashes: bytes) -> _Scan:
        """Compare the pairs in the range with those that were read."""
        known = {hashes[at : at + HASH_BYTES] for at in range(0, len(hashes), HASH_BYTES)}
        rows, start = self._source.rows, remembered.start
        count: int | None = 0
        while pairs := rows.fetch_sorted(_range(start, position), _PAGE_ROWS):
            is_unknown = self._mark_unknown(pairs, known)
            if is_unknown.true_count:
                found = self._fetch_around(pairs, is_unknown, start, position)
                # Reading whole rows also notices a new type.
                if remembered.source != self._describe_source():
                    return _Scan()
                if late := found and self._select_late(found, known):
                    self._scan_due_s = -math.inf  # There may be more.
                    return _Scan(late)
                # Those rows have been updated or deleted meanwhile.
                count = None
                after_them = Limit(">", rows.position_of(found or pairs))
                if after_them == start:
                    break
                start = after_them
                continue
            count = None if count is None else count + len(pairs)
            if len(pairs) < _PAGE_ROWS:
                break
            start = Limit(">", rows.position_of(pairs))
        self._scan_due_s = time.monotonic() + len(known) * _PAUSE_S_PER_PAIR
        return _Scan(count=count)

    def _fetch_around(
        self,
        pairs: pyarrow.Table,
        is_unknown: pyarrow.Array,
        start: Limit | None,
        position: Position,
    ) -> pyarrow.Table | None:
        """Fetch a window of whole rows, from the first unknown pair up to the last.

        The limits are their neighbours, since a database may round a value that is sent back to it.
        """
        rows = self._source.rows
        numbers = compute.indices_nonzero(is_unknown)
        first, last = numbers[0].as_py(), numbers[-1].as_py()
        if first:
            start = Limit(">", rows.position_of(pairs.slice(0, first)))
        *starts, end = _range(start, position)
        if last + 1 < len(pairs):
            end = Limit("<=", rows.position_of(pairs.slice(0, last + 2)))
        return rows.window(starts, [end])

    def _select_late(self, rows: pyarrow.Table, known: set[bytes]) -> pyarrow.Table:
        """Judge the rows by their final types, from which the known hashes were made."""
        return rows.filter(self._mark_unknown(self._source.columns.with_guesses(rows), known))

    def _mark_unknown(self, rows: pyarrow.Table, known: set[bytes]) -> pyarrow.Array:
        hashes = hash_rows(rows, self._source.columns.order)
        return make_array((one not in known for one in hashes), pyarrow.bool_())

    # The count

    def _count_below(self, recent: Recent, remembered: Remembered) -> int:
        """Count the rows that were read before the pairs were collected."""
        if remembered.start is None or recent.start == remembered.start:
            return 0
        end = Limit("<=" if remembered.start.operator == ">" else "<", remembered.start.values)
        return self._source.rows.count([recent.start, end] if recent.start else [end])

    def _is_deleted(self, position: Position) -> bool:
        """Return whether an outbox has lost the last window's rows, which go all at once."""
        if not self._source.settings.deletes or position.start is None:
            return False
        return not self._source.rows.count([Limit("=", position.start.values)], 1)

    def _warn_of_unread(self, position: Position, recent: Recent, count: int) -> None:
        name, settings = self._source.link.input, self._source.settings
        to = str(recent.start.values[0]) if recent.start else "beginning"
        text = (
            f"Input {name}: {settings.source} has gained rows below the position ({position}),"
            f" at least {count}, and they are not read. They were"
            f" committed later than lag_s allows, or their {settings.cursor} was in the past."
            " Raise lag_s or correct the writer. This command reads them, but also repeats rows"
            f" that the sinks have: {pipeline_command('reset', name, '--to', to)}"
        )
        warn(LateRows(text))

    # The columns

    def check_columns(self, position: Position, schema: pyarrow.Schema) -> None:
        """Warn if a default or a backfill has given values to rows without raising their cursor."""
        if position.start is None or position.is_reset:
            return
        known = {*position.schema.names, *self._source.columns.unlisted, *self._checked_columns}
        added = [name for name in schema.names if name not in known]
        self._checked_columns.update(added)
        read = [Limit("<=", position.start.values)]
        if filled := [name for name in added if self._source.rows.has_values(name, read)]:
            name, source = self._source.link.input, self._source.settings.source
            text = (
                f"Input {name}: the new column {', '.join(filled)} of {source} arrives from this"
                " window on. Rows that were read earlier have values in it too, which the sinks do"
                " not get. Fill them in there, or read all rows again:"
                f" {pipeline_command('reset', name, '--to', 'beginning')}"
            )
            warn(ColumnAdded(text))


def _drops_older_part(remembered: Remembered, new_rows: int) -> bool:
    return new_rows > 0 and remembered.newer + new_rows >= _RECENT_ROWS


def _with_added(remembered: Remembered, count: int) -> Remembered:
    size = remembered.size + count
    return replace(remembered, size=size, newer=remembered.newer + count, added=count)


def _range(start: Limit | None, position: Position) -> list[Limit]:
    assert position.start is not None
    return [*([start] if start else []), Limit("<=", position.start.values)]
