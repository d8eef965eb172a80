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

from ..position.columns import TEXTS, Definition
from ..slot.pgoutput import Relation

# No column goes from one of these groups of built-in types to another without a rewrite: boolean,
# bytea, the integers, the floats, date, numeric, uuid, jsonb, the timestamps and the texts.
_UNIQUELY_STORED = (16, 17, 20, 21, 23, 700, 701, 1082, 1700, 2950, 3802)
_TIMESTAMPS = (1114, 1184)
_STORAGE_GROUPS = (
    {oid: oid for oid in _UNIQUELY_STORED}
    | dict.fromkeys(_TIMESTAMPS, _TIMESTAMPS[0])
    | dict.fromkeys(TEXTS, TEXTS[0])
)
# The index of the candidate before a change's first column.
_START = -1


class _Candidate(NamedTuple):
    """A column that the table may have had when the change was made.

    Attributes:
        is_new: It was added after the older reading of the catalog.
        may_be_skipped: A change may lack it and still have later columns.
        name: Its name, if that is certain.
        storage_group: The group of its type, if that is certain.
    """

    number: int
    is_new: bool
    may_be_skipped: bool
    name: str | None
    storage_group: int | None

    def matches(self, name: str, type_oid: int) -> bool:
        """Tell whether a change's column with this name and type can be this candidate."""
        if self.name is not None and self.name != name:
            return False
        group = _STORAGE_GROUPS.get(type_oid)
        return group is None or self.storage_group is None or group == self.storage_group


def match_column_numbers(
    relation: Relation, oldest: Definition, newest: Definition
) -> list[int | None] | None:
    """Return the number of each of the relation's columns, or None if they cannot be proven.

    A single number is None if it is only certain that its column has been dropped since.
    """
    candidates = list(_list_candidates(oldest, newest))
    possible = _possible_candidates(relation, candidates)
    if possible is None:
        return None
    existing_numbers = newest.columns_by_number.keys()
    matched: list[int | None] = []
    for indexes in possible:
        numbers = {candidates[index].number for index in indexes}
        if len(numbers) == 1:
            matched.append(numbers.pop())
        elif existing_numbers.isdisjoint(numbers):
            matched.append(None)
        else:
            return None
    return matched


def _possible_candidates(
    relation: Relation, candidates: Sequence[_Candidate]
) -> list[set[int]] | None:
    """Return for each of the relation's columns the indexes of the candidates that it can be.

    Return None if no sequence of candidates matches the relation.
    """
    # Going forwards, find what each column can be, given the columns before it.
    possible: list[set[int]] = [{_START}]
    for name, (type_oid, _) in zip(relation.columns, relation.types, strict=True):
        reachable = {
            index for previous in possible[-1] for index in _next_indexes(candidates, previous)
        }
        possible.append({index for index in reachable if candidates[index].matches(name, type_oid)})

    # The relation cannot end before a column that the table has had all the time.
    required = [
        index
        for index, candidate in enumerate(candidates)
        if not (candidate.is_new or candidate.may_be_skipped)
    ]
    last_required = max(required, default=_START)
    possible[-1] = {index for index in possible[-1] if index >= last_required}

    # Going backwards, keep only the candidates after which the next column has a match.
    for step in reversed(range(len(possible) - 1)):
        possible[step] = {
            index
            for index in possible[step]
            if possible[step + 1].intersection(_next_indexes(candidates, index))
        }
    return possible[1:] if possible[0] else None


def _list_candidates(oldest: Definition, newest: Definition) -> Iterator[_Candidate]:
    """Yield every column that has existed between the two definitions, ordered by number."""
    old_columns = oldest.columns_by_number
    new_columns = newest.columns_by_number
    added_numbers = range((oldest.last_number or 0) + 1, (newest.last_number or 0) + 1)
    is_rewritten = oldest.file != newest.file
    for number in sorted({*old_columns, *added_numbers, *new_columns}):
        old = old_columns.get(number)
        new = new_columns.get(number)
        last_seen = new or old
        storage_group = None
        if last_seen and last_seen.type and not is_rewritten:
            storage_group = _STORAGE_GROUPS.get(last_seen.type.oid)
        # Whether the log has a generated column depends on the release and the publication.
        is_generated = any(column.kind == "generated" for column in (old, new) if column)
        yield _Candidate(
            number=number,
            is_new=old is None,
            may_be_skipped=new is None or is_generated,
            name=new.name if old and new and old.version == new.version else None,
            storage_group=storage_group,
        )


def _next_indexes(candidates: Sequence[_Candidate], previous: int) -> Iterator[int]:
    """Yield the indexes of the candidates that can directly follow the one at `previous`."""
    for index in range(previous + 1, len(candidates)):
        yield index
        if not candidates[index].may_be_skipped:
            return
