"""What all sinks decide alike when they follow a source's migration."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import count

from windowed_base.contracts.news import Migration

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


def kept_name(name: str, taken: Collection[str]) -> str:
    """Return a name for a column's earlier values that is not among these lower-case ones."""
    ends = (f"_old{number if number > 1 else ''}" for number in count(1))
    names = (name.encode()[: _NAME_BYTES_MAX - len(e)].decode(errors="ignore") + e for e in ends)
    lower = {each.lower() for each in taken}
    return next(each for each in names if each.lower() not in lower)
