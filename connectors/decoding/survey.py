"""Notes which fields of a schema the records have had, and which of their keys it lacks.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, TypeAlias

import pyarrow

from .json_values import DELETED, Note
from .learner import Place

# The keys that lead to a value. The elements of an array have the path of the array.
Path: TypeAlias = "tuple[str, ...]"
# Each of these notes goes on with a path.
SEEN, OTHER = "seen", "other"
OTHER_NULL = "other null"
# In `Survey.usual`, this stands for any object. As a pattern of bytes, it matches nothing.
ANY_OBJECT = r"[^\x00-\xff]"
# A batch decoder's pattern lists the other keys, and becomes slow if it is long.
_LISTED_CHARACTERS_MAX = 600
# Keys can be data, and then have no end.
_NOTED_MAX = 200


def fields_in(kind: Any) -> dict[str, Any]:
    """Return the types of a struct's fields, also through arrays. Other types have none."""
    while isinstance(kind, dict) and kind["type"] == "array":
        kind = kind["elementType"]
    fields = kind.get("fields", ()) if isinstance(kind, dict) else ()
    return {one["name"]: one["type"] for one in fields}


def paths_in(kind: Any, within: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yield the path and the type of each field at any depth, the outer ones first."""
    for name, inner in fields_in(kind).items():
        yield (*within, name), inner
        yield from paths_in(inner, (*within, name))


class Survey:
    """Adds notes for one type. A key that has only been null is no loss, and is not noted.

    Attributes:
        only: If not None, the outermost other keys that matter, in lower case.
        count: The number of other keys that were noted. It also grows when `usual` changes.
        usual: By its place, how a value is written that tells a learner nothing new.
        usual_by_path: The same patterns, for the decoder of batches.
        notes_nulls: Whether another key that is null gets the note OTHER_NULL.
        has_met_unusual: Whether a record had a value that is not `usual`. The caller resets it.
    """

    def __init__(self, kind: Any, notes: set[Note], only: Collection[str] | None) -> None:
        self._notes, self.only = notes, only
        structs = ((path, fields_in(one)) for path, one in [((), kind), *paths_in(kind)])
        self._names = {path: set(fields) for path, fields in structs if fields}
        self._inner = {
            path: [name for name in names if (*path, name) in self._names]
            for path, names in self._names.items()
        }
        self._unseen = {path: set(names) for path, names in self._names.items()}
        self._others: dict[Path, set[str]] = {path: set() for path in self._names}
        self.count = self._characters = 0
        self.usual: dict[Place, re.Pattern[str]] = {}
        self.usual_by_path: dict[Path, str] = {}
        self.notes_nulls = False
        self.has_met_unusual = False

    def expect(self, usual: Mapping[Place, str], *, notes_nulls: bool) -> None:
        """Set the attributes of these names."""
        patterns = {place: re.compile(pattern) for place, pattern in usual.items()}
        if (patterns, notes_nulls) != (self.usual, self.notes_nulls):
            self.usual = patterns
            self.usual_by_path = {tuple(filter(None, at)): pattern for at, pattern in usual.items()}
            self.notes_nulls = notes_nulls
            self.count += 1

    def check_usual(self, record: Any) -> None:
        """Set `has_met_unusual` if a parsed record has such a value."""
        for place, pattern in self.usual.items():
            if not _is_usual(record, place, pattern):
                self.has_met_unusual = True

    def record(self, value: Any, path: Path = ()) -> None:
        """Look at a parsed record that fits the type."""
        if type(value) is list:
            for one in value:
                self.record(one, path)
        elif type(value) is dict and path in self._names:
            self._see(path, self._unseen[path] & value.keys())
            if not value.keys() <= self._names[path]:
                self._note_others(value, path)
            for name in self._inner[path]:
                self.record(value.get(name), (*path, name))

    def batch(self, values: pyarrow.Array, path: Path = ()) -> None:
        """Look at decoded records."""
        while pyarrow.types.is_list(values.type):
            values = values.flatten()
        if path in self._names and any(self._unseen.values()):
            for field, column in zip(values.type, values.flatten(), strict=True):
                if column.null_count < len(column):
                    self._see(path, self._unseen[path] & {field.name})
                    self.batch(column, (*path, field.name))

    def unread(self, path: Path) -> Collection[str] | None:
        """Return the other keys at a path that need no further note, or None if none needs one."""
        is_free = self._characters > _LISTED_CHARACTERS_MAX or self.count >= _NOTED_MAX
        return None if is_free or (self.only is not None and not path) else self._others[path]

    def _see(self, path: Path, names: set[str]) -> None:
        for name in names:
            self._unseen[path].remove(name)
            self._notes.add((SEEN, *path, name))

    def _note_others(self, value: dict[str, Any], path: Path) -> None:
        for key in value.keys() - self._names[path] - self._others[path]:
            matters = path or self.only is None or key.lower() in self.only
            has_room = self.count < _NOTED_MAX or key == DELETED
            if matters and value[key] is None and self.notes_nulls:
                self._notes.add((OTHER_NULL, *path, key))
            if matters and has_room and value[key] is not None:
                self._others[path].add(key)
                self._notes.add((OTHER, *path, key))
                self.count += 1
                self._characters += len(key)


def _is_usual(value: Any, place: Place, pattern: re.Pattern[str]) -> bool:
    if value is None:
        return True
    if place and place[0] is None:
        return type(value) is list and all(_is_usual(one, place[1:], pattern) for one in value)
    if place:
        return type(value) is dict and _is_usual(value.get(place[0]), place[1:], pattern)
    if type(value) is dict:
        return pattern.pattern == ANY_OBJECT
    return bool(pattern.fullmatch(f'"{value}"' if type(value) is str else str(value).lower()))
