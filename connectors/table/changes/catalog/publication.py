"""Keeps a publication equal to the tables that are followed, without hindering the application."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

import sqlalchemy as sql

from connectors.table.changes.catalog.obstacles import GENERATED_FROM
from connectors.table.changes.catalog.reader import PublicationInfo, Table
from connectors.table.changes.slot.server import Server

# The other tables wait meanwhile. After one second, autovacuum gives up its lock.
_LOCK_WAIT = "SET LOCAL lock_timeout = '1500ms'"
_LOCK_NOT_AVAILABLE = "55P03"


class Publication:
    """A publication as the catalog has it. `owns` says that tables may be added to it."""

    def __init__(self, server: Server, found: PublicationInfo, *, owns: bool) -> None:
        self._server, self._found, self._owns = server, found, owns
        self._name, self.exists = found.name, found.version is not None

    def _statement(self, names: Sequence[str], publication: str) -> str:
        # The tables that inherit from one may have no key.
        tables = ", ".join(f"ONLY {name}" for name in names)
        if self.exists:
            return f"ALTER PUBLICATION {publication} ADD TABLE {tables}"
        statement = f"CREATE PUBLICATION {publication}" + f" FOR TABLE {tables}" * bool(names)
        is_new = self._server.version >= GENERATED_FROM
        return statement + " WITH (publish_generated_columns = stored)" * is_new

    def for_administrator(self, table: Table) -> list[str]:
        """Return the statements that publish a table, if it needs them and this input may not."""
        # Whoever creates the publication gets the statement with all tables.
        may_publish = table.is_owned or not self._found.may_alter
        if self.exists:
            may_publish = table.is_owned and self._found.may_alter and self._owns
        names = [] if may_publish else _unpublished([table])
        return [f"ALTER PUBLICATION {self._name} ADD TABLE ONLY {name}" for name in names]

    def check(self, tables: Sequence[Table]) -> None:
        """Raise ChangesRefused if a run would have to publish tables, and may not."""
        missing = [each for each in tables if _unpublished([each])]
        if self.exists and not missing:
            return
        self._refuse_foreign(missing)
        if not (self._found.may_alter and all(each.is_owned for each in missing)):
            # The default name depends on the id of the log, which may not exist yet.
            name = "NAME" if self._owns and not self.exists else self._name
            first = "Have" if name == self._name else "Pass publication='NAME', and have"
            names = _unpublished(missing)
            reason = f"this user may not publish {', '.join(names) or 'tables'}"
            remedy = f"{first} an administrator run: {self._statement(names, name)}"
            raise self._server.refused(reason, remedy)

    def _refuse_foreign(self, tables: Sequence[Table]) -> None:
        if self.exists and not self._owns and (names := _unpublished(tables)):
            reason = f"publication {self._name} lacks {', '.join(names)}"
            remedy = f"Have its owner run: {self._statement(names, self._name)}"
            raise self._server.refused(reason, remedy)

    def update(
        self, tables: Sequence[Table], suits: Callable[[sql.Connection, Table], bool]
    ) -> bool:
        """Publish just these tables, unless one is locked. Return whether anything was to do.

        `suits` is asked once a table is locked, since a migration may just have dropped its key.
        """
        if not self.exists:
            statement = self._statement(_unpublished(tables), self._name)
            self._server.execute("publish the tables", statement)
            return True
        needless = self.needless(tables)
        for name in needless:
            self._alter(f"ALTER PUBLICATION {self._name} DROP TABLE ONLY {name}", lambda _: True)
        self._refuse_foreign(tables)
        singles = (one for table in tables for one in _singly(table))
        added = [(table, name) for table in singles for name in _unpublished([table])]
        for table, name in added:
            self._alter(self._statement([name], self._name), lambda c, t=table: suits(c, t))
        return bool(needless or added)

    def needless(self, tables: Sequence[Table]) -> list[str]:
        """Return the relations to take out, whose updates would fail if they lost their key."""
        needed = {member.oid for table in tables for member in table.members}
        # A name that was once passed as publication= may have other readers.
        is_ours = self._owns and self._found.may_alter and self._name.startswith("windowed_")
        return [name for oid, name in self._found.members.items() if is_ours and oid not in needed]

    def _alter(self, statement: str, keeps: Callable[..., bool]) -> None:
        """Each table has its own transaction, so that no migration ends in a deadlock."""

        def work(connection: sql.Connection) -> None:
            connection.exec_driver_sql(_LOCK_WAIT)
            try:
                # A colon in a name would begin a parameter.
                connection.execute(sql.text(statement.replace(":", r"\:")))
            except sql.exc.OperationalError as error:
                codes = (getattr(error.orig, name, None) for name in ("sqlstate", "pgcode"))
                if _LOCK_NOT_AVAILABLE not in codes:
                    raise
                connection.rollback()
            else:
                if not keeps(connection):
                    connection.rollback()

        with self._server.needing(lambda: statement):
            self._server.ask("alter the publication", work, commits=True)


def _singly(table: Table) -> list[Table]:
    """Return a table once for each of its members."""
    if table.partitions is None:
        return [table]
    return [table.with_partitions([each]) for each in table.partitions]


def _unpublished(tables: Iterable[Table]) -> list[str]:
    return [one.sql_name for table in tables for one in table.members if not one.is_published]
