"""Proves which columns a change has. The change log gives their names and types, but no numbers.

The change was made between two readings of the catalog, and any number of migrations may lie
between these. A name proves nothing, since columns can swap names or take that of a dropped one.
These facts do:

- The log has the columns in the order of their numbers.
- A column that both readings have was there all the time. If its version is the same in both, it
  had the same name all the time.
- New columns come in the order of their numbers, after all older ones.
- Unless the table was rewritten, no column had a type whose values are stored differently.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from connectors.table.changes.position.columns import TEXTS, Definition
from connectors.table.changes.slot.pgoutput import Relation

# No column goes from one of these groups of built-in types to another without a rewrite: boolean,
# bytea, the integers, the floats, date, numeric, uuid, jsonb, the timestamps and the texts.
_ALONE = (16, 17, 20, 21, 23, 700, 701, 1082, 1700, 2950, 3802)
_STORED_AS = {oid: oid for oid in _ALONE} | {1114: 1114, 1184: 1114} | dict.fromkeys(TEXTS, 25)


class _Candidate(NamedTuple):
    """A column that the table may have had, with what is certain of it."""

    number: int
    is_new: bool
    may_lack: bool
    name: str | None
    stored_as: int | None

    def fits(self, name: str, oid: int) -> bool:
        stored_as = _STORED_AS.get(oid)
        is_alike = None in (stored_as, self.stored_as) or stored_as == self.stored_as
        return is_alike and self.name in (None, name)


def match_column_numbers(
    relation: Relation, oldest: Definition, newest: Definition
) -> list[int | None] | None:
    """Return the number of each of the relation's columns, or None if they cannot be proven.

    A single number is None if it is only certain that its column has been dropped since.
    """
    candidates = list(_candidates(oldest, newest))
    # First what each column can be after those before it, and then also before those after it.
    possible: list[set[int]] = [{-1}]
    for name, (oid, _) in zip(relation.columns, relation.types, strict=True):
        following = {at for before in possible[-1] for at in _following(candidates, before)}
        possible.append({at for at in following if candidates[at].fits(name, oid)})
    needed = [at for at, each in enumerate(candidates) if not (each.is_new or each.may_lack)]
    possible[-1] = {at for at in possible[-1] if at >= max(needed, default=-1)}
    for place in reversed(range(len(possible) - 1)):
        after = possible[place + 1]
        possible[place] = {at for at in possible[place] if after & {*_following(candidates, at)}}
    found = [{candidates[at].number for at in each} for each in possible[1:]]
    left = newest.columns_by_number.keys()
    if not possible[0] or any(len(numbers) > 1 and numbers & left for numbers in found):
        return None
    return [min(numbers) if len(numbers) == 1 else None for numbers in found]


def _candidates(oldest: Definition, newest: Definition) -> Iterator[_Candidate]:
    old, new = oldest.columns_by_number, newest.columns_by_number
    added = range((oldest.last_number or 0) + 1, (newest.last_number or 0) + 1)
    for number in sorted({*old, *added, *new}):
        was, now = old.get(number), new.get(number)
        known = [each for each in (was, now) if each is not None]
        # Whether the log has a generated column depends on the release and the publication.
        may_lack = now is None or any(each.kind == "generated" for each in known)
        name = now.name if was and now and was.version == now.version else None
        kind = known[-1].type if known and oldest.file == newest.file else None
        yield _Candidate(
            number, was is None, may_lack, name, _STORED_AS.get(kind.oid) if kind else None
        )


def _following(candidates: Sequence[_Candidate], before: int) -> Iterator[int]:
    """Yield the places of the candidates that can be the next column after this one."""
    for at in range(before + 1, len(candidates)):
        yield at
        if not candidates[at].may_lack:
            return
