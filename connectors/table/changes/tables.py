"""Keeps the set of followed tables in step with the database, as tables come and go.

A table that leaves is forgotten: the position keeps its columns, and it is copied again if its
name comes back. The sinks keep its rows, and the other tables go on.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

import sqlalchemy as sql

from connectors.table.changes.catalog.notices import Notices, is_called
from connectors.table.changes.catalog.obstacles import (
    MISSING,
    Obstacle,
    missing_grants,
    obstacle,
    of_lookalike,
    of_partition,
)
from connectors.table.changes.catalog.publication import Publication
from connectors.table.changes.catalog.reader import Catalog, CatalogSnapshot, Table
from connectors.table.changes.catalog.selection import Selection, fits_column
from connectors.table.changes.copier import Copier
from connectors.table.changes.migrations.detection import Definitions
from connectors.table.changes.migrations.partitioned_and_keyless import known_partitions, reshaped
from connectors.table.changes.position.state import Position, TableState
from connectors.table.changes.slot.server import Server
from connectors.table.settings import Settings
from windowlog.rows.declared import has_declarations
from windowlog.templates import plain_name


class _Gone(Copier):
    """A table that cannot be read any more, and whose name may be another's by now."""

    def texts(
        self, connection: sql.Connection, key: Sequence[str | None], names: Sequence[str]
    ) -> None:
        """Find no row."""


class Tables:
    """The tables of one run. `owns` says that tables may be added to the publication.

    Attributes:
        copiers: One for each table whose changes are read, by its frame.
        leaving: For each that was dropped or renamed, the place up to which they are still read.
        waiting: What keeps tables from joining.
    """

    def __init__(
        self, server: Server, selection: Selection, limits: Settings, log_id: str, *, owns: bool
    ) -> None:
        self._server, self._selection, self._limits, self._owns = server, selection, limits, owns
        self._catalog = Catalog(server, selection, log_id)
        self._definitions = Definitions(server)
        self._notices = Notices(server, selection)
        self._reading: CatalogSnapshot | None = None
        self._wanted: dict[str, Table] = {}
        self._left_out: dict[int, Obstacle] = {}
        # The state that each table had when it last agreed with the catalog.
        self._agreed: dict[str, TableState] = {}
        self.copiers: dict[str, Copier] = {}
        self.leaving: dict[str, int] = {}
        self.waiting: list[str] = []

    def followed(self, position: Position, *, publishes: bool) -> Position:
        """Return the position with the tables as they are now. `publishes` is for a run.

        Raises:
            ChangesRefused: A table that is given by name does not suit, and never did.
            ChangesLost: The publication was dropped or altered.
        """
        if self._catalog.has_changed():
            self._look_up(position, publishes=publishes)
        assert self._reading is not None
        tables, self.leaving, leaving = dict(position.tables), {}, self.leaving
        for frame, old in position.tables.items():
            if old is self._agreed.get(frame) or not self._has_left(frame, old):
                continue
            if publishes and self._has_last_changes(frame, old):
                due_lsn = leaving.get(frame) or self._server.flush()
                if due_lsn > (position.lsn or 0):
                    self.leaving[frame] = due_lsn
                    continue
            tables[frame] = self._forgotten(frame, old)
        tables |= self._compared(tables)
        for frame in self.copiers.keys() - self._agreed.keys() - self.leaving.keys():
            del self.copiers[frame]
        for frame in self.leaving:
            self.copiers[frame] = _Gone(self._server, replace(self._limits, table=frame))
        return replace(position, tables=tables, excluded=self._reading.excluded)

    def _compared(self, tables: Mapping[str, TableState]) -> dict[str, TableState]:
        """Return the states of the tables that may differ from the catalog."""
        # A renamed table joins under its new name once its changes under the old one are read.
        busy = {_oid(tables[frame]) for frame in self.leaving}
        found = {}
        for frame, table in self._wanted.items():
            old = tables.get(frame)
            if old is not None and old is self._agreed.get(frame):
                continue
            if frame not in self.leaving and table.oid not in busy:
                copier = self._copier(frame, table.name)
                found[frame] = self._agreed[frame] = self._followed(old, table, copier)
        return found

    def _followed(self, old: TableState | None, table: Table, copier: Copier) -> TableState:
        return reshaped(old, table, partial(self._definitions.followed, old, copier=copier))

    def _copier(self, frame: str, name: str) -> Copier:
        known = self.copiers.get(frame)
        if known is None or isinstance(known, _Gone) or known.settings.table != name:
            self.copiers[frame] = Copier(self._server, replace(self._limits, table=name))
        return self.copiers[frame]

    def have_changed(self, position: Position, frames: Iterable[str] | None = None) -> bool:
        """Tell whether a migration has come since `followed`: to these tables, or to any.

        A table is read by its name, so its rows count only if none has.
        """
        before = self._wanted
        if not self._catalog.has_changed():
            return False
        if frames is None:
            return True
        self._look_up(position, publishes=False)
        self._catalog.forget()  # Nothing was published.
        return any(_differ(before.get(frame), self._wanted.get(frame)) for frame in frames)

    def check_publishing(self, position: Position) -> None:
        """Raise ChangesRefused if a run would have to publish tables, and may not."""
        self._look_up(position, publishes=False).check(list(self._wanted.values()))

    def unread(self, frame: str, position: Position) -> TableState:
        """Return the state that a table has before its copy, for its columns."""
        if self._catalog.has_changed():
            self._look_up(position, publishes=False)
            self._catalog.forget()
        if (table := self._wanted.get(frame)) is None:
            raise self._server.refused(f"table {frame} is left out", "Remove it from tables=.")
        copier = Copier(self._server, replace(self._limits, table=table.name))
        return self._followed(None, table, copier)

    # ------------------------------------------------------------------------
    # The catalog and the publication

    def _look_up(self, position: Position, *, publishes: bool) -> Publication:
        try:
            self._server.declares = all(
                has_declarations(t.schema) for t in position.tables.values()
            )
            publication = self._read(position)
            wanted = list(self._wanted.values())
            if publishes and publication.update(wanted, partial(self._suits, position)):
                publication = self._read(position)
            self._warn(position)
        except BaseException:
            self._catalog.forget()
            raise
        if publishes:
            self._postpone_unpublished(publication, position)
        return publication

    def _read(self, position: Position) -> Publication:
        excluded = position.excluded if self._reading is None else self._reading.excluded
        self._reading = reading = self._catalog.read(position.publication, excluded)
        publication = Publication(self._server, reading.publication, owns=self._owns)
        self._wanted, self._left_out, self._agreed = {}, {}, {}
        for frame, name in reading.missing.items():
            if frame not in position.tables:
                raise self._server.refused(f"table {name} {MISSING.reason}", MISSING.remedy)
        # Of two tables that would share a sink's table, the one that was there first goes on.
        known = {_oid(each) for each in position.tables.values()}
        frames, rivals = {_folded(frame): frame for frame in position.tables}, dict[str, Table]()
        admitted = [self._admitted(each, publication, position) for each in reading.tables]
        for table in sorted(admitted, key=lambda t: (not t.is_named, t.oid not in known)):
            found = self._obstacle(table, publication, position, is_new=table.oid not in known)
            name = _folded(table.frame)
            if found is None and (rival := rivals.setdefault(name, table)) is not table:
                found = None if table.is_named else _too_alike(rival)
            if found is not None:
                self._left_out[table.oid] = found
            elif table.is_named:
                self._wanted[table.frame] = table
            else:
                frame = frames.get(name, table.frame)
                self._wanted[frame] = replace(table, frame=frame)
        self._check_publication(position, reading.publication.version)
        self._notices.idle_arguments(reading, is_first=not (position.lsn or position.tables))
        return publication

    def _check_publication(self, position: Position, version: str | None) -> None:
        definitions = (each.definition for each in position.tables.values())
        is_altered = any(each and each.publication != version for each in definitions)
        if is_altered or (position.lsn and version is None):
            reason = f"publication {position.publication} has been dropped or altered"
            raise self._server.lost(reason)

    def _admitted(self, table: Table, publication: Publication, position: Position) -> Table:
        """Leave out a new partition that does not suit, since the others can go on without it."""
        if (known := known_partitions(table, position)) is None:
            return table
        kept = []
        for each in table.partitions or ():
            found = of_partition(each, table, position.publication, self._server.version)
            if each.oid in known or not (
                found := found or _needs(publication.for_administrator(each))
            ):
                kept.append(each)
            else:
                self._left_out[each.oid] = found
        return table.with_partitions(kept)

    def _obstacle(
        self, table: Table, publication: Publication, position: Position, *, is_new: bool
    ) -> Obstacle | None:
        found = obstacle(table, position.publication, self._server.version)
        if table.is_named and table.frame not in position.tables:
            if found is not None:
                raise self._server.refused(f"table {table.name} {found.reason}", found.remedy)
            return None
        if found is None and is_new and not table.is_named and self._selection.exclude_columns:
            assert self._reading is not None
            found = of_lookalike(table, (each for each in self._reading.tables if each.hidden))
        statements = missing_grants(table, self._server.role) if is_new else []
        statements += publication.for_administrator(table)
        return found or _needs(statements)

    def _suits(self, position: Position, connection: sql.Connection, table: Table) -> bool:
        now = self._catalog.again(connection, table, position.publication, position.excluded)
        if now is None or obstacle(now, position.publication, self._server.version):
            return False
        # Another table may have taken the name.
        return now.members != table.members

    def _postpone_unpublished(self, publication: Publication, position: Position) -> None:
        """A table or partition that is locked joins later, and the others go on meanwhile."""
        tables = list(self._wanted.values())
        late = [one for one in tables if not all(each.is_published for each in one.members)]
        self.waiting = [f"a lock on table {each.name}, to publish it" for each in late]
        for table in late:
            ready = [each for each in table.partitions or () if each.details is not None]
            locked = {each.oid for each in table.members if not each.is_published}
            if (known := known_partitions(table, position)) is None or locked & known:
                del self._wanted[table.frame]
            else:
                self._wanted[table.frame] = table.with_partitions(ready)
        if late or publication.needless(tables):
            self._catalog.forget()

    def _warn(self, position: Position) -> None:
        reading = self._reading
        assert reading is not None
        # The run that finds one gone says so in other words.
        found = {
            n: MISSING for f, n in reading.missing.items() if not position.tables[f].definition
        }
        for table in (one for each in reading.tables for one in (each, *(each.partitions or ()))):
            if (each := self._left_out.get(table.oid)) is None:
                continue
            if each.blocks_writes and table.details is not None:
                reason = f"{each.reason}. In {position.publication}, its updates and deletes fail"
                each = each._replace(reason=reason)
            found[f"partition {table.sql_name} of {table.name}" if table.mark else table.name] = (
                each
            )
        self._notices.left_out(found)
        self._notices.heirs(reading)

    # ------------------------------------------------------------------------
    # Tables that leave

    def _has_left(self, frame: str, old: TableState) -> bool:
        table, was = self._wanted.get(frame), old.definition
        if was is None:
            return False
        if table is None or table.oid != was.oid:
            return True
        # Earlier releases stored 0 for a table of a published schema.
        return (table.member or 0) != was.member if was.member else (table.member or 0) > 0

    def _has_last_changes(self, frame: str, old: TableState) -> bool:
        """Tell whether a migration has taken the table, and its changes can be read without it."""
        assert self._reading is not None
        selection, oid = self._selection, _oid(old)
        if any(one.oid == oid and is_called(one, frame) for one in self._reading.relations):
            return False
        names, patterns = old.schema.names, selection.exclude_columns
        if old.copying or any(fits_column(name, one) for name in names for one in patterns):
            return False
        return bool(selection.patterns or frame in selection.named)

    def _forgotten(self, frame: str, old: TableState) -> TableState:
        assert self._reading is not None
        oid, successor = _oid(old), self._wanted.get(frame)
        now = next((each for each in self._reading.relations if each.oid == oid), None)
        if oid not in self._left_out or successor is not None:
            self._notices.ended(frame, oid, now, successor)
        return old.forgotten()


def _oid(table: TableState) -> int:
    return table.definition.oid if table.definition else 0


def _folded(frame: str) -> str:
    """Return what a template makes of a name, in a database that ignores the case."""
    return plain_name(frame).lower()


def _differ(was: Table | None, now: Table | None) -> bool:
    """A new partition does not count, since no copy has read it."""
    if was is not None and now is not None and now.partitions is not None:
        known = {each.oid for each in was.members}
        now = now.with_partitions([each for each in now.partitions if each.oid in known])
    return was != now


def _needs(statements: Sequence[str]) -> Obstacle | None:
    remedy = f"Have an administrator run: {'; '.join(statements)}"
    return Obstacle("cannot be read or published by this input", remedy) if statements else None


def _too_alike(rival: Table) -> Obstacle:
    return Obstacle(f"would share a sink's table with {rival.name}", "Rename or exclude one.")
