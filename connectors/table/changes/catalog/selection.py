"""Which tables and columns a ChangeInput reads, and what their frames are called."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from typing import NamedTuple

from connectors.table.finding import checked_patterns, fits
from connectors.table.settings import Settings, frame_name
from windowlog.errors import BadArgument


class Relation(NamedTuple):
    """A table or view of the database.

    Attributes:
        is_default: It is in the connection's default schema.
        is_visible: Its name finds it without the schema.
        ancestors: The ids of the tables of which it is a partition.
    """

    oid: int
    schema: str
    name: str
    kind: str
    is_default: bool
    is_visible: bool
    ancestors: Sequence[int]

    def __str__(self) -> str:
        return self.name if self.is_visible else f"{self.schema}.{self.name}"


class Choice(NamedTuple):
    """A table that the arguments ask for. `relation` is None if a name has no table."""

    frame: str
    name: str
    is_named: bool
    relation: Relation | None


class Selection:
    """The checked arguments `tables`, `exclude` and `exclude_columns`.

    Attributes:
        patterns: The entries of `tables` that have a wildcard.
        named: The others, by the names of their frames.
    """

    def __init__(self, tables: object, exclude: object, exclude_columns: object) -> None:
        given = checked_patterns("tables", tables)
        self.exclude = checked_patterns("exclude", exclude)
        self.exclude_columns = checked_patterns("exclude_columns", exclude_columns)
        for pattern in self.exclude_columns:
            if not all(parts := pattern.split(".")) or len(parts) > 3:
                allowed = "Pass COLUMN, TABLE.COLUMN or SCHEMA.TABLE.COLUMN, without quotes"
                raise BadArgument(argument="exclude_columns", value=pattern, allowed=allowed)
        for name in given:
            Settings(name, None, "", None, 0, False, 1, 1, 0)
        self.patterns = list(filter(_is_pattern, given))
        schemas = {_split(name)[0] for name in given}
        self._has_schemas = len(schemas) > 1 or any(map(_is_pattern, schemas))
        names = [n for n in given if not (_is_pattern(n) or self._is_excluded(*_split(n)))]
        if not (names or self.patterns):
            allowed = 'Pass a list of names or patterns that are not excluded, such as ["public.*"]'
            raise BadArgument(argument="tables", value=tables, allowed=allowed)
        self.named = self._by_frame(names)

    def _by_frame(self, names: Sequence[str]) -> dict[str, str]:
        counts, found = Counter(map(frame_name, names)), dict[str, str]()
        for name in names:
            is_bare = counts[frame_name(name)] == 1 and not self.patterns
            frame = frame_name(name) if is_bare else self._frame(*_split(name))
            if frame in found:
                allowed = f"Both would have the frame {frame}. Name each table once"
                raise BadArgument(argument="tables", value=[found[frame], name], allowed=allowed)
            found[frame] = name
        return found

    def _frame(self, schema: str, name: str) -> str:
        """A name must not depend on other tables, which come and go. Targets have these names."""
        return f"{schema}_{name}" if self._has_schemas and schema not in ("", "public") else name

    def _is_excluded(self, schema: str, name: str) -> bool:
        return any(fits((schema, name), pattern) for pattern in self.exclude)

    def choices(self, relations: Sequence[Relation]) -> Iterator[Choice]:
        """Yield the named tables, and then those that match a pattern and are not excluded."""
        by_name = {(each.schema, each.name): each for each in relations}
        by_name |= {("", each.name): each for each in relations if each.is_visible}
        named = [Choice(f, name, True, by_name.get(_split(name))) for f, name in self.named.items()]
        yield from named
        taken = {each.relation.oid for each in named if each.relation}
        matched = [(each, schema) for each in relations for schema in self._schemas_of(each)[:1]]
        excluded = {each.oid for each in relations if self._is_excluded(each.schema, each.name)}
        parents = taken | excluded | {each.oid for each, _ in matched}
        for each, schema in matched:
            is_free = each.oid not in taken and each.oid not in excluded
            if is_free and parents.isdisjoint(each.ancestors):
                yield Choice(self._frame(schema, each.name), str(each), False, each)

    def _schemas_of(self, relation: Relation) -> list[str]:
        """Return its schema for each pattern that matches, or "" if that has none."""
        found = (pattern for pattern in self.patterns if _matches(relation, pattern))
        return sorted(relation.schema if "." in pattern else "" for pattern in found)

    def idle_patterns(self, relations: Sequence[Relation]) -> list[str]:
        """Return the patterns that match no table."""
        return [one for one in self.patterns if not any(_matches(each, one) for each in relations)]

    def excluding(self, relation: Relation, column: str) -> str | None:
        """Return the first entry of `exclude_columns` that matches this column."""
        found = (
            pattern
            for pattern in self.exclude_columns
            if fits_column(column, pattern) and fits_table(relation, pattern)
        )
        return next(found, None)


def fits_column(column: str, pattern: str) -> bool:
    """Tell whether an entry of `exclude_columns` matches this name. A wrong case must not leak."""
    column, wanted = column.lower(), frame_name(pattern).lower()
    return column == wanted or fnmatchcase(column, wanted)


def fits_table(relation: Relation, pattern: str) -> bool:
    """Tell whether an entry of `exclude_columns` is about this table."""
    return fits((relation.schema.lower(), relation.name.lower()), _split(pattern.lower())[0] or "*")


def _matches(relation: Relation, pattern: str) -> bool:
    is_within = relation.kind in "rp" and ("." in pattern or relation.is_default)
    return is_within and fits((relation.schema, relation.name), pattern)


def _is_pattern(name: str) -> bool:
    return "*" in name or "?" in name


def _split(name: str) -> tuple[str, str]:
    schema, _, bare = name.rpartition(".")
    return schema, bare
