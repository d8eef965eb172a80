"""What all sinks decide alike when they follow a source's migration."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from itertools import count

import pyarrow

from windowed_base.model.news import Migration

# PostgreSQL's limit is the lowest.
_NAME_BYTES_MAX = 63


def confirmed(migration: Migration, names: Sequence[str]) -> Migration:
    """Return the part of a migration that concerns a frame with these columns.

    A transform may give any values to a name. A copy then corrects the stored ones, and they move
    only where the frame shows that the names have. The other columns may need another type.
    """
    renamed = {old: new for old, new in migration.renamed.items() if new in names}
    added = {name: value for name, value in migration.added.items() if name in names}
    added |= {name: None for name, one in added.items() if one is not None and not one.is_valid}
    if migration.is_exact:
        return replace(migration, renamed=renamed, added=added)
    # A name that the frame still has is free only if the source has a new column for it.
    moved = {old: new for old, new in renamed.items() if old not in names or old in added}
    moved = {old: new for old, new in moved.items() if new in moved or new not in renamed}
    reused = {name: None for name in added if name in migration.dropped}
    others = {*renamed.values(), *added} - {*moved.values(), *reused}
    rewritten = (*migration.rewritten, *sorted(others))
    return replace(migration, renamed=moved, added=reused, rewritten=rewritten)


@dataclass(frozen=True, slots=True, kw_only=True)
class NamePlan:
    """What a migration does to the names of a table's columns.

    Attributes:
        renamed: The new name of each column that the source has renamed.
        set_aside: The new name of each old column whose name the source uses again.
        reused: The source's new columns that the table already has, and that lose nothing.
        renamed_if_kept: The part of `renamed` that also happens if the guard keeps another job's
            values where they are. Only a key is renamed then, since no row is found without it.
    """

    renamed: dict[str, str]
    set_aside: dict[str, str]
    reused: list[str]
    renamed_if_kept: dict[str, str]

    @property
    def new_names(self) -> dict[str, str]:
        """All columns to rename. They get their names at once, so two of them may swap."""
        return self.renamed | self.set_aside

    @property
    def copied_if_kept(self) -> dict[str, str]:
        """The columns whose values are copied to their new name if the guard keeps the old one."""
        return {old: new for old, new in self.renamed.items() if old not in self.renamed_if_kept}


def plan_names(
    migration: Migration,
    *,
    stored: Sequence[str],
    given: Sequence[str],
    key: Collection[str],
    may_add_columns: bool,
    fold: Callable[[str], str],
    has_values: Callable[[str], bool],
    has_only: Callable[[str, pyarrow.Scalar], bool],
) -> NamePlan:
    """Decide which stored column gets which name, so that no value passes for another column's.

    Args:
        migration: It is `confirmed`.
        stored: The names of the table's columns.
        given: The names of the frame's columns.
        key: The names of the new key's columns.
        may_add_columns: The sink may add columns. Otherwise the user adds them ahead of the source.
        fold: Returns a name in the form in which the table compares names.
        has_values: Tells whether a stored column has anything but NULL.
        has_only: Tells whether a stored column has this value and no other.
    """
    # An exact match comes before one that ignores case.
    folded = {fold(name): name for name in reversed(stored)}

    def find(name: str) -> str | None:
        """Return the stored column of this name."""
        return name if name in stored else folded.get(fold(name))

    def can_reuse(column: str, name: str) -> bool:
        """Tell whether a stored column can serve as the source's new column of this name."""
        if name not in migration.added or name in migration.dropped:
            return False
        if not has_values(column):
            return True
        # The values may be those of a column that the source dropped long ago. They are only
        # taken for the new column's if the user had to add it, and has given it the same default.
        default = migration.added[name]
        return not may_add_columns and default is not None and has_only(column, default)

    renamed = {column: new for old, new in migration.renamed.items() if (column := find(old))}
    set_aside: dict[str, str] = {}
    reused = []
    for name in [*renamed.values(), *migration.added]:
        column = find(name)
        if column is None or column in renamed or column in set_aside:
            continue
        if can_reuse(column, name):
            reused.append(name)
        else:
            set_aside[column] = kept_name(column, [*stored, *given, *set_aside.values()])
    new_keys = {old: new for old, new in renamed.items() if new in key and find(new) is None}
    return NamePlan(renamed=renamed, set_aside=set_aside, reused=reused, renamed_if_kept=new_keys)


def must_keep_values(*, is_history: bool, is_copied: bool, may_lose: bool) -> bool:
    """Tell whether a column needs a copy under its `kept_name` before some values become NULL.

    Args:
        is_history: The table has versions, which no copy of the source brings back.
        is_copied: A copy of all rows begins in this window.
        may_lose: The guard allows the loss.
    """
    return is_history or not (is_copied and may_lose)


def kept_name(name: str, taken: Collection[str]) -> str:
    """Return a name for a column's earlier values that is not among these, ignoring case."""
    ends = (f"_old{number if number > 1 else ''}" for number in count(1))
    names = (name.encode()[: _NAME_BYTES_MAX - len(e)].decode(errors="ignore") + e for e in ends)
    lower = {each.lower() for each in taken}
    return next(each for each in names if each.lower() not in lower)
