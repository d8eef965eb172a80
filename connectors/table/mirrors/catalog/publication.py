"""Keeps a publication equal to the tables that are followed, without hindering the application."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial

import sqlalchemy as sql

from ..slot.server import Server
from .obstacles import GENERATED_FROM
from .reader import PublicationInfo, Table

# The other tables wait meanwhile. After one second, autovacuum gives up its lock.
_LOCK_WAIT = "SET LOCAL lock_timeout = '1500ms'"
_LOCK_NOT_AVAILABLE = "55P03"


class Publication:
    """Creates and alters a publication.

    `is_managed` says that the user has not passed its name, so the input may add tables to it.
    """

    def __init__(self, server: Server, info: PublicationInfo, *, is_managed: bool) -> None:
        self._server = server
        self._info = info
        self._is_managed = is_managed
        self._name = info.name
        self._exists = info.version is not None

    def _publish_statement(self, names: Sequence[str], publication: str) -> str:
        """Return the statement that adds these tables, or creates the publication with them."""
        # Without ONLY, the tables that inherit from these would join, and they may have no key.
        tables = ", ".join(f"ONLY {name}" for name in names)
        if self._exists:
            return f"ALTER PUBLICATION {publication} ADD TABLE {tables}"
        statement = f"CREATE PUBLICATION {publication}"
        if names:
            statement += f" FOR TABLE {tables}"
        if self._server.version >= GENERATED_FROM:
            statement += " WITH (publish_generated_columns = stored)"
        return statement

    def statements_for_administrator(self, table: Table) -> list[str]:
        """Return the statements that publish a table, if this input may not run them itself."""
        if self._exists:
            needs_administrator = not (table.is_owned and self._info.may_alter and self._is_managed)
        else:
            # If the role may not create the publication, another error lists all tables at once.
            needs_administrator = self._info.may_alter and not table.is_owned
        if not needs_administrator:
            return []
        return [
            f"ALTER PUBLICATION {self._name} ADD TABLE ONLY {name}"
            for name in _unpublished_names([table])
        ]

    def check_rights(self, tables: Sequence[Table]) -> None:
        """Raise ChangesRefused if a run would have to publish tables, and may not."""
        unpublished = [table for table in tables if _unpublished_names([table])]
        if self._exists and not unpublished:
            return
        self._check_unmanaged_has_tables(unpublished)
        if self._info.may_alter and all(table.is_owned for table in unpublished):
            return
        names = _unpublished_names(unpublished)
        reason = f"this user may not publish {', '.join(names) or 'tables'}"
        if self._is_managed and not self._exists:
            # The default name depends on the id of the log, which may not exist yet.
            statement = self._publish_statement(names, "NAME")
            remedy = f"Pass publication='NAME', and have an administrator run: {statement}"
        else:
            remedy = f"Have an administrator run: {self._publish_statement(names, self._name)}"
        raise self._server.refusal_error(reason, remedy)

    def _check_unmanaged_has_tables(self, tables: Sequence[Table]) -> None:
        """Raise ChangesRefused if the user's own publication exists and lacks any of the tables."""
        if self._exists and not self._is_managed and (names := _unpublished_names(tables)):
            reason = f"publication {self._name} lacks {', '.join(names)}"
            remedy = f"Have its owner run: {self._publish_statement(names, self._name)}"
            raise self._server.refusal_error(reason, remedy)

    def update(
        self, tables: Sequence[Table], verify: Callable[[Table, sql.Connection], bool]
    ) -> bool:
        """Publish exactly these tables, skipping locked ones. Return whether anything was tried.

        `verify` is asked before an added table is committed, while that table is locked, because a
        migration may just have dropped its key.
        """
        if not self._exists:
            statement = self._publish_statement(_unpublished_names(tables), self._name)
            self._server.execute("publish the tables", statement)
            return True
        needless_names = self.needless_names(tables)
        for name in needless_names:
            self._try_to_alter(f"ALTER PUBLICATION {self._name} DROP TABLE ONLY {name}")
        self._check_unmanaged_has_tables(tables)
        for table in tables:
            for part in _split_by_partition(table):
                if names := _unpublished_names([part]):
                    statement = self._publish_statement(names, self._name)
                    self._try_to_alter(statement, verify=partial(verify, part))
        return bool(needless_names or _unpublished_names(tables))

    def needless_names(self, tables: Sequence[Table]) -> list[str]:
        """Name the published relations that these tables do not need and the input may remove.

        If they stayed, their updates would fail once they lost their key.
        """
        # A name that was once passed as publication= may have other readers.
        if not (self._is_managed and self._info.may_alter and self._name.startswith("windowed_")):
            return []
        needed_oids = {member.oid for table in tables for member in table.members}
        return [name for oid, name in self._info.members.items() if oid not in needed_oids]

    def _try_to_alter(
        self, statement: str, verify: Callable[[sql.Connection], bool] | None = None
    ) -> None:
        """Commit a statement, unless its table stays locked or `verify` then returns False.

        Each table has its own transaction, so that no migration ends in a deadlock.
        """

        def alter(connection: sql.Connection) -> None:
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
                if verify is not None and not verify(connection):
                    connection.rollback()

        with self._server.suggest_grant(lambda: statement):
            self._server.run_with_settings("alter the publication", alter, commits=True)


def _split_by_partition(table: Table) -> list[Table]:
    """Return a partitioned table once with each single partition, and any other table as it is."""
    if table.partitions is None:
        return [table]
    return [table.with_partitions([partition]) for partition in table.partitions]


def _unpublished_names(tables: Iterable[Table]) -> list[str]:
    """Return the SQL names of the tables, or of their partitions, that the publication lacks."""
    return [
        member.sql_name for table in tables for member in table.members if not member.is_published
    ]
