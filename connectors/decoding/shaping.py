"""The arguments `flatten="all"`, `rename` and `columns`, which rearrange a decoded value's fields.

This also runs in Spark's tasks.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import pyarrow

from windowed_base.messages.errors import BadArgument
from windowed_base.messages.words import Fix
from windowed_base.rows.column_choice import ColumnChoice, checked_renames
from windowed_base.rows.schema import arrow_type

from .inference import name_key
from .json_values import DELETED

# A column: the names and the numbers of the fields that lead to it, and its own description.
_Column = tuple[tuple[str, ...], tuple[int, ...], dict[str, Any]]


def checked_columns(columns: Any) -> tuple[str, ...]:
    """Validate the argument `columns`, or raise BadArgument."""
    if columns is None:
        return ()
    names = [columns] if isinstance(columns, str) else columns
    is_list = isinstance(names, list | tuple) and len(names) > 0
    if not (is_list and all(isinstance(name, str) and name.strip() for name in names)):
        allowed = "Pass a list of names, such as ['id', 'amount']"
    elif len(set(map(name_key, names))) < len(names):
        allowed = "Name each column once"
    else:
        return tuple(names)
    raise BadArgument(argument="columns", value=columns, allowed=allowed)


def checked_rename(rename: Any) -> dict[str, str]:
    """Validate the argument `rename`, or raise BadArgument."""
    given = checked_renames(rename)
    if len({name.lower() for name in given.values()}) < len(given):
        allowed = "Give each field a name of its own"
        raise BadArgument(argument="rename", value=rename, allowed=allowed)
    return given


def check_fields_are_columns(choice: ColumnChoice, *, is_flat: bool) -> None:
    """Refuse `exclude_columns` for messages whose fields would pass inside the column `value`."""
    if choice.excluded and not is_flat:
        allowed = "The messages are passed on whole. Decode and flatten their values first"
        raise BadArgument(argument="exclude_columns", value=choice.excluded, allowed=allowed)


def with_excluded_as_json(
    kind: Any, choice: ColumnChoice, topic: str, shape: Shape | None = None, *within: str
) -> Any:
    """Give the excluded fields of a value the type that takes anything. The loop drops them.

    An excluded object thus stays one column, even if `shape` flattens the others.
    """
    if not choice.excluded or kind is None or not _is_struct(kind):
        return kind
    fields = []
    for member in kind["fields"]:
        path = (*within, member["name"])
        column = shape.renamed(*path) if shape else member["name"]
        if column != DELETED and choice.excludes(topic, column):
            fields.append(member | {"type": "json", "nullable": True})
        elif shape and shape.nested:
            inner = with_excluded_as_json(member["type"], choice, topic, shape, *path)
            fields.append(member | {"type": inner})
        else:
            fields.append(member)
    return kind | {"fields": fields}


@dataclass(frozen=True, slots=True)
class Shape:
    """What becomes of a struct's fields. Names ignore case, so E beside e always becomes E__2.

    Attributes:
        nested: Whether the field `price` of the struct `item` becomes the field `item_price`.
        rename: New names, by the name that a field would have or by a path such as "item.price".
        columns: The fields to keep, by their new names, or nothing for all.
    """

    nested: bool = False
    rename: Mapping[str, str] = field(default_factory=dict)
    columns: tuple[str, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.nested or self.rename or self.columns)

    def renamed(self, *path: str) -> str:
        """Return the name of the column for the field at this path."""
        name = f"{self.renamed(*path[:-1])}_{path[-1]}" if path[1:] else path[0]
        return self.rename.get(".".join(path)) or self.rename.get(name, name)

    @property
    def sources(self) -> frozenset[str] | None:
        """The outermost fields that `columns` may need, in lower case, or None for all."""
        names = [name.lower() for name in (*self.columns, *self.rename)]
        starts = (name[: cut.start()] for name in names for cut in re.finditer("[._]", name))
        return frozenset((*names, *starts, DELETED)) if self.columns else None

    def kind(self, kind: Any) -> Any:
        """Return the type of the result. Raises BadArgument if it cannot have these fields."""
        if self and kind is not None:
            return {"type": "struct", "fields": [column for _, _, column in self._chosen(kind)]}
        return kind and _distinct(kind)

    def paths(self, kind: Any) -> dict[str, tuple[str, ...]]:
        """Return the keys that lead to each column, as the records spell them."""
        paths = {}
        for _, numbers, column in self._chosen(kind):
            inner = kind
            keys = []
            for number in numbers:
                keys.append(inner["fields"][number]["name"])
                inner = inner["fields"][number]["type"]
            paths[column["name"]] = tuple(keys)
        return paths

    def unused(self, kind: Any) -> Iterator[tuple[str, str]]:
        """Yield the argument and the name for each name that no field has."""
        found = list(self._all(kind))
        paths = {path[:end] for path, _, _ in found for end in range(1, len(path) + 1)}
        known = {".".join(path) for path in paths} | {
            f"{self.renamed(*path[:-1])}_{path[-1]}" for path in paths if path[1:]
        }
        yield from (("rename", name) for name in self.rename if name not in known)
        present = {column["name"].lower() for _, _, column in found} | {DELETED}
        yield from (("columns", name) for name in self.columns if name.lower() not in present)

    def __call__(self, values: pyarrow.Array, kind: Any) -> pyarrow.Array:
        """Rearrange values of this type."""
        if (wanted := arrow_type(_distinct(kind))) != values.type:
            values = values.view(wanted)
        if not self:
            return values
        columns, names = [], []
        for _, numbers, column in self._chosen(kind):
            inner = values
            for number in numbers:
                inner = inner.flatten()[number]
            columns.append(inner)
            names.append(column["name"])
        return pyarrow.StructArray.from_arrays(columns, names, mask=values.is_null())

    def _all(self, kind: Any, names: tuple[str, ...] = (), *numbers: int) -> Iterator[_Column]:
        for number, one in enumerate(_distinct(kind)["fields"]):
            path = (*names, one["name"])
            if self.nested and _is_struct(one["type"]):
                yield from self._all(one["type"], path, *numbers, number)
            else:
                changes = {"name": self.renamed(*path), "nullable": one["nullable"] or bool(names)}
                yield path, (*numbers, number), one | changes

    def _chosen(self, kind: Any) -> list[_Column]:
        if not _is_struct(kind):
            allowed = "The value is no record, so it has no fields. Remove rename= and columns="
            raise BadArgument(argument="value", value=kind, allowed=allowed)
        wanted = {name.lower(): name for name in self.columns}
        found: dict[str, _Column] = {}
        for path, numbers, column in self._all(kind):
            key = column["name"].lower()
            if key in found:
                raise self._clash(found[key][0], path, column["name"])
            if key in wanted or not wanted:
                found[key] = path, numbers, column | {"name": wanted.get(key, column["name"])}
        if wanted and not found.keys() - {DELETED}:
            names = ", ".join(repr(column["name"]) for _, _, column in self._all(kind))
            allowed = f"The records have none of these columns, but {names}"
            raise BadArgument(argument="columns", value=list(self.columns), allowed=allowed)
        return [found[key] for key in wanted or found if key in found]

    def _clash(self, one: tuple[str, ...], other: tuple[str, ...], name: str) -> Exception:
        first, second = ".".join(one), ".".join(other)
        moved = first if len(one) > len(other) else second
        rename = {**self.rename, moved: f"{name}_2"}
        allowed = f"{first!r} and {second!r} would both become the column {name!r}. Rename one"
        is_renamed = not self.nested or name.lower() in map(str.lower, self.rename.values())
        argument, value = ("rename", dict(self.rename)) if is_renamed else ("flatten", "all")
        return BadArgument(argument=argument, value=value, allowed=allowed).fixed_by(
            Fix(f"call one of them {name}_2", {"rename": rename})
        )


def _is_struct(kind: Any) -> bool:
    return not isinstance(kind, str) and kind["type"] == "struct"


def _distinct(kind: Any) -> Any:
    if isinstance(kind, str):
        return kind
    if kind["type"] != "struct":
        part = "elementType" if kind["type"] == "array" else "valueType"
        return kind | {part: _distinct(kind[part])}
    seen: Counter[str] = Counter()
    fields = []
    for one in kind["fields"]:
        seen[key := one["name"].lower()] += 1
        name = one["name"] + (f"__{seen[key]}" if seen[key] > 1 else "")
        fields.append(one | {"name": name, "type": _distinct(one["type"])})
    return kind | {"fields": fields}
