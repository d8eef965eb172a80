"""Decides which columns a table gets for a frame, without changing anything.

windowed_base/rows/widening.py says which type a column needs, `may_retype` whether it may get it,
and the table whether it alters, rewrites or cannot. Where a column stays as it is, values must fit
it.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import pyarrow
from pyarrow import types

from lake_sink.rows.columns import find_field, frame_findings, misfit_text
from lake_sink.rows.evolving import (
    changed_fields,
    has_more_digits,
    known_type,
    new_field,
    widened,
    with_type,
)
from lake_sink.rows.fitting import Fitting, wider_in_table
from lake_sink.table import Change, Table
from windowed_base.model.previews import Preview
from windowed_base.model.wiring import TargetColumns
from windowed_base.rows.change_columns import TIMES
from windowed_base.rows.conversion import (
    Changed,
    completed,
    convert,
    inner_types,
    is_number,
    is_text,
    lacks_type,
    normalized,
    shape_of,
    with_inner,
)
from windowed_base.rows.guesses import is_needless, may_retype
from windowed_base.rows.pieces import slices
from windowed_base.rows.text_keys import has_several_spellings
from windowed_base.rows.widening import common_type, holds_type, makes_text, widen_values


@dataclass(frozen=True, slots=True)
class Evolution:
    """What one version of a table does for a frame.

    Attributes:
        altered: Its columns after `Table.alter`.
        columns: Its columns in the end.
        obstacles: Why it has columns that do not get the types that they need.
    """

    altered: pyarrow.Schema
    columns: pyarrow.Schema
    obstacles: tuple[str, ...]

    @property
    def retypes(self) -> bool:
        """Whether `Table.alter` is not enough."""
        return bool(changed_fields(self.altered, self.columns))


class Following:
    """The decisions for the loaded version of a table. `evolve` is the sink's argument."""

    def __init__(self, table: Table, evolve: str | None) -> None:
        self._table = table
        self._asked = evolve
        # By column and type: the version that was read, and a stored value that would change.
        self._tried: dict[tuple[str, pyarrow.DataType], tuple[object, str | None]] = {}
        # The columns that `spare_numbers` has last spared, and those whose values did not fit.
        self.spared: list[str] = []
        self._outgrown: set[str] = set()

    @property
    def follows_source(self) -> bool:
        """Whether the table's columns are only those of a copy's source, and so may follow it."""
        may_follow = self._table.context.policy.follows_source_columns
        return self._table.by_copy and may_follow and self._asked != "fail"

    @property
    def evolve(self) -> str:
        """The sink's argument, or its default for this table."""
        return self._asked or ("widen" if self.follows_source else "fail")

    @property
    def is_full_load(self) -> bool:
        """Whether each window replaces all rows, and brings its own types in that commit."""
        table = self._table
        is_replaced = self.follows_source and table.mode.replaces_all
        return is_replaced and (table.columns is None or table.can_retype(table.columns))

    @property
    def _can_widen(self) -> bool:
        """Whether the table can get types that `Table.alter` does not give."""
        table = self._table
        return table.columns is None or table.obstacle_to_widening(table.columns) is None

    def target_columns(self) -> TargetColumns:
        """Implement `KnowsColumns.target_columns`."""
        table = self._table
        fields = () if table.columns is None or self._is_unbound() else table.columns
        kinds = {field.name: self._reported_type(field) for field in fields}
        keeps_rows = bool(kinds) and not table.context.starts_over
        return TargetColumns(
            {name: kind for name, kind in kinds.items() if not lacks_type(kind)},
            follows=self.is_full_load or (self.evolve == "widen" and self._can_widen),
            adds=self.evolve != "fail",
            filled=(tuple(kinds),) if keeps_rows and table.has_rows() else (),
            is_typed=True,
        )

    def _reported_type(self, field: pyarrow.Field) -> pyarrow.DataType:
        """An untyped column is text for good if the table cannot give it another type."""
        kind = known_type(field)
        if lacks_type(kind) and self._obstacle(field.with_type(pyarrow.int64())):
            return normalized(field.type)
        return kind

    def _is_unbound(self) -> bool:
        """Tell whether a copy is at its beginning, with an empty table that it has created."""
        if self._table.context.starts_over:
            return self.follows_source
        held = self._table.held
        return (
            self.follows_source and bool(held and not held.positions) and not self._table.has_rows()
        )

    def renewed(self, frame: pyarrow.Schema) -> pyarrow.Schema | None:
        """Return the columns of a new table, if an unbound one has others and can get these."""
        table = self._table
        if not self.follows_source or table.columns is None or any(frame_findings(frame, None)):
            return None
        with suppress(TypeError):  # `Mode.findings` names the column
            columns = table.mode.new_columns(frame, table.smallest_integer_bits)
            differs = columns.names != table.columns.names or changed_fields(table.columns, columns)
            if differs and self._is_unbound() and table.can_retype(columns):
                return columns
        return None

    def redefined(self, frame: pyarrow.Schema, *, redefines: bool | None) -> Change | None:
        """Return the columns and partitions that an overwrite brings along, if they are others.

        `redefines` is that of `WriterSettings`. Without it, the table keeps the columns that the
        frame lacks, and its partitions unless the sink was given any.
        """
        table = self._table
        if table.columns is None or redefines is False or not table.mode.replaces_all:
            return None
        if self.follows_source or any(frame_findings(frame, None)):
            return None
        partitions = None
        if (redefines or table.given_partitions) and not table.has_given_partitions():
            partitions = table.given_partitions
        if redefines:
            before = table.columns
            columns = table.mode.new_columns(frame, table.smallest_integer_bits)
        else:
            before = self.evolution(frame).columns
            columns = pyarrow.schema(self._field_after_overwrite(field, frame) for field in before)
        differs = columns.names != before.names or changed_fields(before, columns)
        if not differs and partitions is None:
            return None
        return Change(columns=columns, partitions=partitions)

    def _field_after_overwrite(self, stored: pyarrow.Field, frame: pyarrow.Schema) -> pyarrow.Field:
        """With "widen", a column gets the frame's type if its own does not hold those values."""
        ours = find_field(frame, stored.name)
        if self.evolve != "widen" or ours is None:
            return stored
        known = known_type(stored)
        if holds_type(known, ours.type) or common_type(known, ours.type) == known:
            return stored
        return with_type(stored, ours.type, self._table.smallest_integer_bits)

    def fitting(self, frame: pyarrow.Schema, *, migrates: bool) -> Fitting:
        """Return what is done to frames with these columns before anything else."""
        columns = self._table.columns
        if columns is None or self.evolve == "fail":
            return Fitting()
        untyped = (f.name for f in self._table.mode.stored(frame) if types.is_null(f.type))
        new = tuple(name for name in untyped if find_field(columns, name) is None)
        keeps_types = self.evolve == "widen" and not (migrates or self.is_full_load)
        wider = wider_in_table(frame, columns) if keeps_types else {}
        return Fitting(
            waiting=new if new and not self._can_widen else (),
            wider=wider if wider and not self._is_unbound() else {},
        )

    def allowed(self, frame: pyarrow.Schema, preview: Preview | None) -> pyarrow.Schema:
        """Return the frame's columns, with the table's type wherever `may_retype` keeps that."""
        columns = self._table.columns
        is_asked = self._asked == "widen"
        if columns is None or not (self.follows_source or is_asked):
            return frame
        sums = self._table.mode.spelled_as_in(frame).add
        fields = list(frame)
        for at, ours in enumerate(fields):
            theirs = find_field(columns, ours.name)
            if theirs is None or known_type(theirs) == ours.type:
                continue
            is_guess = is_needless(ours, preview, partial(_holds_values, known_type(theirs)), sums)
            if not may_retype(is_own=self.follows_source, is_asked=is_asked, is_guess=is_guess):
                fields[at] = ours.with_type(known_type(theirs))
        return pyarrow.schema(fields, frame.metadata)

    def spare_numbers(self, frame: pyarrow.Schema) -> pyarrow.Schema:
        """Like `allowed`, but a program's numbers keep their kind and places while values fit.

        For example, pandas makes doubles of integers with a NULL. That must not rewrite the table.
        """
        table = self._table
        self.spared = []
        if (
            table.columns is None
            or self._asked != "widen"
            or self.follows_source
            or table.writes_frames
        ):
            return frame
        fields = list(frame)
        for at, ours in enumerate(fields):
            theirs = find_field(table.columns, ours.name)
            if theirs is None or theirs.name.lower() in self._outgrown:
                continue
            kept = widened(known_type(theirs), ours.type, _keeps_kind_of_number)
            if kept != widened(known_type(theirs), ours.type):
                fields[at] = ours.with_type(kept)
                self.spared.append(theirs.name)
        return pyarrow.schema(fields, frame.metadata)

    def stop_sparing(self, refusal: str) -> bool:
        """Let the spared columns that a refusal names widen, and tell whether there are any."""
        names = {name.lower() for name in self.spared}
        named = {name for name in names if misfit_text(name) in refusal.lower()}
        self._outgrown |= named
        return bool(named)

    def evolution(self, frame: pyarrow.Schema) -> Evolution:
        """Plan for the columns of `allowed`. This reads the stored columns that need a rewrite."""
        table = self._table
        assert table.columns is not None
        altered, final, obstacles = [], [], []
        for theirs in table.columns:
            ours = find_field(frame, theirs.name)
            in_place, wanted = self._fields_for(theirs, ours.type) if ours else (theirs, theirs)
            needs_more = known_type(wanted) != known_type(in_place)
            if needs_more and (reason := self._obstacle(wanted) or self._loss(theirs, wanted)):
                obstacles.append(f"column {theirs.name!r} cannot become {wanted.type}, as {reason}")
                wanted = in_place
            altered.append(in_place)
            final.append(wanted)
        added = []
        for ours in frame if self.evolve != "fail" else ():
            if find_field(table.columns, ours.name) is None:
                with suppress(TypeError):  # `frame_findings` names the column
                    added.append(new_field(ours.name, ours.type, table.smallest_integer_bits))
        return Evolution(
            altered=pyarrow.schema([*altered, *added]),
            columns=pyarrow.schema([*final, *added]),
            obstacles=tuple(obstacles),
        )

    def respelled_keys(self, before: pyarrow.Schema, after: pyarrow.Schema) -> list[str]:
        """Return the key columns that become text, and whose source may spell them differently."""
        mode = self._table.mode.spelled_as_in(before)
        stored = {name: known_type(before.field(name)) for name in (*mode.key, *mode.by)}
        return [
            field.name
            for field in after
            if makes_text(stored.get(field.name), known_type(field))
            and has_several_spellings(stored[field.name])
        ]

    def _fields_for(
        self, stored: pyarrow.Field, given: pyarrow.DataType
    ) -> tuple[pyarrow.Field, pyarrow.Field]:
        """Return what `Table.alter` can make of a column, and what it should become."""
        known = known_type(stored)
        if known == given:
            return stored, stored
        as_field = partial(with_type, stored, smallest_bits=self._table.smallest_integer_bits)
        try:
            kind = self._wider_type(stored, given)
            in_place = as_field(self._altered_type(known, kind))
            if not self.is_full_load:
                return in_place, as_field(kind)
            own = as_field(completed(normalized(given), known))
        except TypeError:  # `conform` decides by the values
            return stored, stored
        return in_place, in_place if holds_type(known_type(in_place), known_type(own)) else own

    def _wider_type(self, stored: pyarrow.Field, given: pyarrow.DataType) -> pyarrow.DataType:
        known = known_type(stored)
        if self.evolve == "fail":
            return completed(known, normalized(given))
        if self.evolve == "add_columns":
            return widened(known, given, lambda *_: False)
        if is_text(known) and not types.is_null(given):
            # A transform gets a column of NULLs as text. `_loss` keeps text that has a value.
            return normalized(given)
        mode = self._table.mode.spelled_as_in(pyarrow.schema([stored]))
        is_compared = mode.order_by or mode.add or (mode.name == "history" and stored.name in TIMES)
        wider = widened(known, given, to_text=self.follows_source and not is_compared)
        return known if (mode.key or mode.by) and types.is_floating(wider) else wider

    def _altered_type(self, old: pyarrow.DataType, wider: pyarrow.DataType) -> pyarrow.DataType:
        """Return as much of a wider type as the table can get without writing its rows again."""
        if not shape_of(old):
            is_stored_so = types.is_null(old) and is_text(wider)
            return wider if is_stored_so or self._table.can_alter(old, wider) else old
        known = inner_types(old)
        inner = [
            self._altered_type(known[name], kind) if name in known else kind
            for name, kind in inner_types(wider).items()
        ]
        return with_inner(wider, [old.key_type, inner[1]] if types.is_map(old) else inner)

    def _obstacle(self, wanted: pyarrow.Field) -> str | None:
        columns = self._table.columns
        assert columns is not None
        changed = columns.set(columns.get_field_index(wanted.name), wanted)
        return self._table.obstacle_to_widening(changed)

    def _loss(self, stored: pyarrow.Field, wanted: pyarrow.Field) -> str | None:
        """Name a stored value that would change. One that was found counts for the whole run."""
        if self.is_full_load:
            return None
        version, value = self._tried.get((stored.name, wanted.type), (None, None))
        if value is None and version != self._table.version:
            try:
                for rows in self._table.pieces(pyarrow.schema([stored])):
                    widen_values(rows[0], wanted.type)
            except Changed as error:
                value = str(error)
            self._tried[stored.name, wanted.type] = self._table.version, value
        return value and f"that would change the stored value {value}"


def _keeps_kind_of_number(old: pyarrow.DataType, wider: pyarrow.DataType) -> bool:
    return not is_number(old) or has_more_digits(old, wider)


def _holds_values(kind: pyarrow.DataType, values: pyarrow.ChunkedArray) -> bool:
    try:
        for some in slices(pyarrow.table([values], ["values"])):
            convert(some["values"], kind)
    except Changed:
        return False
    return True
