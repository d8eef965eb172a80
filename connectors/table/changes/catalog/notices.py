"""Tells the user, once in a run, which tables and columns are not read as the arguments ask."""

from __future__ import annotations

from collections.abc import Mapping
from difflib import get_close_matches

from connectors.table.changes.catalog.obstacles import Obstacle
from connectors.table.changes.catalog.reader import CatalogSnapshot, Table
from connectors.table.changes.catalog.selection import Relation, Selection, fits_column, fits_table
from connectors.table.changes.slot.server import Server
from connectors.table.errors import ColumnLeftOut, CopiedAgain, NothingExcluded, TableLeftOut
from connectors.table.finding import fits
from windowlog.caller import words
from windowlog.errors import KitWarning, warn
from windowlog.words import Fix


class Notices:
    """The warnings of one run."""

    def __init__(self, server: Server, selection: Selection) -> None:
        self._server, self._selection = server, selection
        self._given: set[object] = set()
        self._left_out: Mapping[str, Obstacle] = {}

    def _once(self, kind: type[KitWarning], text: str, key: object = None) -> None:
        if (key or text) not in self._given:
            warn(kind(f"Input {self._server.input}: {text}"))
            self._given.add(key or text)

    def left_out(self, obstacles: Mapping[str, Obstacle]) -> None:
        """Name in one warning the tables that were not left out before, each with its remedy."""
        new = {name: each for name, each in obstacles.items() if self._left_out.get(name) != each}
        if new:
            lines = "".join(f"\n  {name} {one.reason}. {one.remedy}" for name, one in new.items())
            option = words().passing(Fix("", source={"exclude": ["TABLE"]}))
            text = (
                f"Input {self._server.input}: these tables are left out until they are mended, and"
                f" the sinks keep any earlier rows. To do without one, pass {option}.{lines}"
            )
            warn(TableLeftOut(text))
        self._left_out = obstacles

    def heirs(self, reading: CatalogSnapshot) -> None:
        """Name the tables whose rows a SELECT of a named table has, but its frame has not."""
        read = {each.oid for each in reading.tables}
        for table in (each for each in reading.tables if each.is_named and each.heirs):
            unread = set(table.heirs) - read
            if names := ", ".join(str(each) for each in reading.relations if each.oid in unread):
                text = (
                    f"table {table.name} is read without the rows of those that inherit from it."
                    f" Add them to its tables to get these too: {names}"
                )
                self._once(TableLeftOut, text)

    def ended(self, frame: str, oid: int, now: Relation | None, successor: Table | None) -> None:
        """Say what has become of a table whose changes are no longer read."""
        if successor is not None and successor.oid == oid:
            text = f"table {frame} was taken out of the publication, so it is copied again."
            self._once(CopiedAgain, text, (oid, successor.member))
            return
        fate = "was dropped" if now is None else f"was renamed to {now}"
        if successor is not None:
            text = f"table {frame} {fate}, and another has its name. That one is copied."
            self._once(CopiedAgain, text, (oid, successor.oid))
        elif now is None or not is_called(now, frame):
            self._once(
                TableLeftOut, f"table {frame} {fate}. The sinks keep its rows.", (oid, frame)
            )
        else:
            text = f"table {now} is not among its tables any more. The sinks keep its rows."
            self._once(TableLeftOut, text, (oid, frame))

    def idle_arguments(self, reading: CatalogSnapshot, *, is_first: bool) -> None:
        """Name the patterns that match nothing. Before a first copy, a column's must match."""
        selection, relations = self._selection, reading.relations
        for pattern in selection.idle_patterns(relations):
            names = [f"{each.schema}.{each.name}" for each in relations]
            near = [f" The nearest is {one}." for one in get_close_matches(pattern, names, 1, 0)]
            text = f"no table matches {pattern!r} yet.{''.join(near)}"
            self._once(TableLeftOut, text, pattern)
        for pattern in selection.exclude if is_first else ():
            if not any(fits((each.schema, each.name), pattern) for each in relations):
                text = f"no table is left out by {pattern!r}. If one should be, correct it."
                self._once(NothingExcluded, text)
        used = {pattern for columns in reading.excluded.values() for pattern in columns.values()}
        for pattern in selection.exclude_columns:
            if pattern not in used and not _is_covered(reading, pattern):
                self._idle_column(reading, pattern, is_first=is_first)
        for table in reading.tables:
            for column in table.hidden:
                if not selection.excluding(table.relation, column.name):
                    self._renamed_column(f"{table.name}.{column.name}")

    def _idle_column(self, reading: CatalogSnapshot, pattern: str, *, is_first: bool) -> None:
        tables = [each for each in reading.tables if fits_table(each.relation, pattern)]
        columns = [f"{t.name}.{c.name}" for t in tables or reading.tables for c in t.columns]
        reason = f"no column is excluded by {pattern!r}"
        # What a misspelt name has let through cannot be taken back.
        if is_first and columns and not {"*", "?"} & set(pattern.rpartition(".")[2]):
            [near] = get_close_matches(pattern, columns, 1, 0)
            others = [one for one in self._selection.exclude_columns if one != pattern]
            remedy = f"Correct it, for example to {near!r}. With a wildcard, it may match later."
            raise self._server.refused(reason, remedy).fixed_by(
                Fix(f"exclude {near}", source={"exclude_columns": [*others, near]})
            )
        self._once(NothingExcluded, f"{reason}. If one should be, correct it.")

    def _renamed_column(self, name: str) -> None:
        option = words().passing(Fix("", source={"exclude_columns": [name]}))
        text = (
            f"an excluded column is now called {name}, and stays excluded. A new log or table would"
            f" not know that, so add {option}."
        )
        self._once(ColumnLeftOut, text)


def _is_covered(reading: CatalogSnapshot, pattern: str) -> bool:
    """Tell whether it matches a column that another entry has excluded first."""
    return any(
        fits_column(column.name, pattern)
        for table in reading.tables
        for column in table.hidden
        if fits_table(table.relation, pattern)
    )


def is_called(relation: Relation, frame: str) -> bool:
    """Tell whether a table still has the name from which this frame's was made."""
    return frame in (relation.name, f"{relation.schema}_{relation.name}")
