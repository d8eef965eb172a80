"""Follows a window's migration by writing all rows again, in one commit before the window's.

That commit leaves the ledger at the window before, and replaces its run id by a mark. So a replay
does not swap two names a second time, and a driver that is overtaken changes nothing.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from lake_sink.errors import TableUnsuitable
from lake_sink.mirrors.migrating import Rewrite, Step
from lake_sink.table import Change
from windowed_addons.mirrors.migrations import confirmed
from windowed_base.messages.caller import words
from windowed_base.messages.errors import pipeline_command
from windowed_base.messages.words import Fix

if TYPE_CHECKING:
    import pyarrow

    from lake_sink.ownership.owners import Owners
    from lake_sink.table import Table
    from windowed_base.model.news import Migration
    from windowed_base.model.window import Window
    from windowed_base.model.wiring import Held

_EVOLVE = ("fail", "add_columns", "widen")


def can_rewrite(table: Table) -> bool:
    """Tell whether the table can get other columns, apart from those that partition it."""
    return table.columns is None or table.can_retype(table.columns)


@dataclass(frozen=True, slots=True)
class Due:
    """The migration of an announced window. `is_copied` says that a later copy begins in it."""

    window: Window
    migration: Migration
    is_copied: bool

    def marked(self, held: Held) -> Held:
        """Return the ledger entry of a table that has followed it."""
        return replace(held, run_id=f"migrated-{self.window.digest[:16]}")

    def rewrite(
        self, table: Table, frame: pyarrow.Schema, evolve: str, owners: Owners
    ) -> Rewrite | None:
        """Return what this version of the table needs, if anything. Raises TableUnsuitable."""
        assert table.columns is not None
        migration, key = confirmed(self.migration, frame.names), table.mode.key
        is_history, bits = table.mode.name == "history", table.smallest_integer_bits
        sharing = owners.read_sharing(table)
        rewrite = Rewrite(table.columns, frame, table.pieces, bits, sharing, is_history=is_history)
        plan = rewrite.follow_names(migration, key, may_add_columns=evolve != "fail")
        # Without the right to widen, the run can go on until such a value arrives.
        widens = evolve == "widen" and can_rewrite(table)
        rewrite.relax(migration.nullable if widens else ())
        names = list(migration.rewritten)
        if widens:
            names += [*migration.widened, *plan.reused]
        if self.is_copied and widens and table.by_copy:
            names = frame.names
        rewrite.retype(names, table.can_alter, is_copied=self.is_copied)
        if migration.has_new_key or (self.is_copied and widens):
            rewrite.rekey(key, self.window.planned_at)
        steps = rewrite.steps
        if not steps:
            return None
        if not table.can_retype(rewrite.columns):
            is_copied = self.is_copied or not can_rewrite(table)
            if is_copied and all(step.copy_does_it for step in steps):
                return None
            raise self._cannot(steps, table.context.sink, owners.where)
        _require(steps, evolve, owners.where)
        return rewrite

    def _cannot(self, steps: list[Step], sink: str, where: str) -> TableUnsuitable:
        reason = (
            f"{'; '.join(step.finding for step in steps)}, and the sink cannot change a column that"
            " partitions the table, nor a table with rules or one that Spark writes"
        )
        adopt = pipeline_command("adopt", sink, "--from", str(self.window.id), "--apply")
        choices = [("Give the sink a new table, and let it begin at this window", adopt)]
        for name in () if self.is_copied else self.window.plans:
            reset = pipeline_command("reset", name, "--to", "beginning", "--apply")
            choices.append(("Then run the job once, and have the rows copied again", reset))
        remedy = "The present table stays as it is."
        return TableUnsuitable(table=where, reason=reason, remedy=remedy, choices=choices)


def change_of(rewrite: Rewrite | None) -> Change:
    """Return the commit that replaces all rows."""
    if rewrite is None:
        return Change()
    rows = rewrite.rows()
    rewrite.report_removals()
    return Change(rows=rows if len(rows) else None, replaces_all=True, columns=rewrite.columns)


def _require(steps: list[Step], evolve: str, where: str) -> None:
    if forbidden := [step for step in steps if _EVOLVE.index(step.evolve) > _EVOLVE.index(evolve)]:
        needed = max((step.evolve for step in forbidden), key=_EVOLVE.index)
        fix = Fix("let the table follow its source", target={"evolve": needed})
        reason = "; ".join(step.finding for step in forbidden)
        remedy = f"Pass {words().passing(fix)} to allow that."
        raise TableUnsuitable(table=where, reason=reason, remedy=remedy).fixed_by(fix)
