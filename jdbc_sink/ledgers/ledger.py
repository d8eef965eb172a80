"""The ledger table, which records the last window of each pipeline and sink."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from enum import Enum
from typing import TYPE_CHECKING, Any

import sqlalchemy as sql

from jdbc_sink.errors import LedgerUnsuitable
from jdbc_sink.ledgers.notes import Notes, joined_positions, split_positions
from jdbc_sink.ledgers.site import RUN, Site
from windowed_base.clients.sql.databases.names import TableName
from windowed_base.model.wiring import Held, SinkIdentity
from windowed_base.rows.stored_modes import modes_by_table

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Database
    from windowed_base.model.window import Window


# ----------------------------------------------------------------------------
# Resolving an unconfirmed commit


class Verdict(Enum):
    """The outcome of a commit according to the ledger."""

    HELD = "held"
    NOT_HELD = "not held"
    FENCED = "fenced"


def _window_before(window: Window, *, redo: bool) -> int:
    return window.id if redo else window.id - 1


def judge_commit(
    window: Window, run_id: str, identity: SinkIdentity, found: Held | None, *, redo: bool = False
) -> Verdict:
    """Decide from the ledger row whether the run `run_id` committed the window.

    A matching digest is not enough. Another driver that replays the same plan has the same digest,
    but may have staged different rows.
    """
    if found is None or (found.log_id, found.identity) != (window.log_id, identity):
        return Verdict.FENCED
    if (found.window_id, found.digest, found.run_id) == (window.id, window.digest, run_id):
        return Verdict.HELD
    if (found.window_id, found.digest) == (_window_before(window, redo=redo), window.previous):
        return Verdict.NOT_HELD
    return Verdict.FENCED


# ----------------------------------------------------------------------------
# The ledger table

# The columns that a window changes. In DuckDB, setting a column costs time even if its value stays
# the same.
_ADVANCING = ("window_id", "digest", "run_id", "positions", "skips", "updated_at")

# The run id while the user's own code runs. It is stored only if that code commits.
UNFINISHED = "unfinished"

# The row with a sink's redo number is named like that of a batch run with this key. In the sink's
# own row, a running driver would overwrite the number.
REDO = "redo"

# What is left of the column's 200 characters beside the longest key.
_SINK_OF_RUN_MAX = 95


def row_name(sink: str, batch_run: str | None) -> str:
    """Return the value of the ledger's column `sink`."""
    if not batch_run:
        return sink
    if len(sink) > _SINK_OF_RUN_MAX:
        sink = hashlib.sha256(sink.encode()).hexdigest()
    return f"{sink}{RUN}{batch_run}"


@dataclass(frozen=True, slots=True)
class LedgerRow:
    """The row of any job's sink."""

    pipeline: str
    sink: str
    held: Held
    notes: Notes

    def tables(self) -> Iterator[tuple[str, TableName]]:
        """Yield each table with its name in the identity. No schema means that of the ledger."""
        for label in modes_by_table(self.held.identity):
            exact = self.notes.names.get(label, label)
            schema, _, bare = exact.rpartition(".")
            for name in self.notes.tables.values() or [bare]:
                yield label, TableName(name, schema or self.notes.schemas.get(exact))


def _read_sink_rows(connection: Connection, table: sql.Table) -> list[LedgerRow]:
    columns = [column for column in table.c if column.name != "updated_at"]
    query = sql.select(*columns).where(table.c.sink.not_like(f"%{RUN}%"))
    rows = []
    for row in connection.execute(query.order_by(table.c.pipeline, table.c.sink)).mappings().all():
        try:
            held, notes = _held(row)
        except ValueError:  # Its own sink reports that. To others, it still owns its tables.
            held, notes = _held({**row, "positions": "{}", "window_id": 1, "skips": 0})
        rows.append(LedgerRow(row["pipeline"], row["sink"], held, notes or Notes()))
    return rows


class Ledger:
    """The ledger table as one sink of one pipeline sees it.

    The sink's row is inserted before the first window and never deleted, so every window is one
    compare-and-set UPDATE in the transaction of its rows (I3). Nothing depends on `updated_at`.

    All methods run inside the caller's transaction. They raise LedgerUnsuitable if the table is not
    a valid ledger.

    Attributes:
        name: The ledger table. `find` may move it to another schema at the first read.
        notes: Those of the sink's row, which for a run is the job's row, as last read.
        written: The note of that name in a run's own row, as last read.
        zone: The zone to note for a sink that has none yet.
    """

    zone: str | None = None
    written: Mapping[str, Any] | None = None

    def __init__(
        self,
        name: TableName,
        database: Database,
        pipeline: str,
        sink: str,
        batch_run: str | None = None,
        *,
        find: Callable[[Connection], Site] | None = None,
        time_zone: str | None = None,
    ) -> None:
        self._key = {"of_pipeline": pipeline, "of_sink": row_name(sink, batch_run)}
        self._sink = sink
        self._is_run = bool(batch_run)
        self._database = database
        self._find = find
        self._time_zone = time_zone
        self._schemas: Mapping[str, str] = {}
        self._names: Mapping[str, str] = {}
        # The stored target by the one that `read` has shown in its place.
        self._targets: dict[str, str] = {}
        self.notes = Notes()
        self._build(name)

    def _build(self, name: TableName) -> None:
        self.name, database = name, self._database
        self.table = table = _table(name, database)

        def value(role: str, column: str) -> sql.BindParameter[Any]:
            # For a file, SQLAlchemy inlines the value. DuckDB tries to import pandas for each bound
            # value, which took half of a small window's time where pandas is not installed.
            kind = table.c[column].type
            return sql.bindparam(f"{role}_{column}", type_=kind, literal_execute=database.in_file)

        mine = (table.c.pipeline == value("of", "pipeline")) & (table.c.sink == value("of", "sink"))
        # Built once, because compiling the UPDATE costs more than running it.
        read = [column for column in table.c if column.name != "updated_at"]
        self._select = sql.select(*read).where(mine)
        at_old = sql.update(table).where(
            mine,
            table.c.log_id == value("old", "log_id"),
            table.c.window_id == value("old", "window_id"),
            table.c.digest == value("old", "digest"),
            # After `adopt` has changed the target, a driver that still writes the old one is
            # fenced.
            table.c.target == value("old", "target"),
            (table.c.mode == value("old", "mode")) | (table.c.mode == value("same", "mode")),
        )
        new = {name: value("new", name) for name in _row_columns()}
        self._move = at_old.values(new)
        advancing = {name: new[name] for name in _ADVANCING}
        # Inlined, for the same reason as in `value`.
        mark = sql.literal_column(f"'{UNFINISHED}'", sql.Text)
        self._advance = at_old.where(table.c.run_id != mark).values(advancing)
        self._mark = at_old.where(table.c.run_id != mark).values(run_id=mark)
        self._finish = at_old.where(table.c.run_id == mark).values(advancing)
        self._lock = sql.update(table).where(mine).values(skips=table.c.skips)
        self._no_run = table.c.sink.not_like(f"%{RUN}%")

    def locate(self, connection: Connection) -> None:
        """Find out where the ledger and the sink's tables are, unless that is known."""
        if self._find is not None:
            site = self._find(connection)
            self._find, self._schemas = None, site.schemas
            self._names = site.names
            self.notes = Notes(site.schemas, names=site.names)
            if site.ledger != self.name:
                self._build(site.ledger)

    def exists(self, connection: Connection) -> bool:
        """Return whether the ledger table exists."""
        self.locate(connection)
        if self._database.catalog.is_view(connection, self.name):
            raise self._unsuitable("it is a view")
        if not self._database.catalog.is_table(connection, self.name):
            return False
        found = self._database.catalog.columns(connection, self.name)
        lacking = [column.name for column in self.table.columns if column.name not in found]
        if lacking:
            raise self._unsuitable(f"it has no column {', '.join(lacking)}")
        return True

    def _unsuitable(self, finding: str) -> LedgerUnsuitable:
        return LedgerUnsuitable(table=str(self.name), sink=self._sink, finding=finding)

    def create(self, connection: Connection) -> None:
        """Create the table unless it exists."""
        if not self.exists(connection):
            self._refuse(self._database.checks.schema_findings(connection, self.name))
            self._refuse(self._database.checks.name_findings(connection, self.name))
            self._database.ddl.create_schema(connection, self.name)
            self.table.create(connection, checkfirst=False)
        self._check(connection)

    def _check(self, connection: Connection) -> None:
        self._refuse(self._database.checks.table_findings(connection, self.name, ()))

    def _refuse(self, findings: list[str]) -> None:
        if findings:
            raise self._unsuitable("; ".join(findings))

    def read(self, connection: Connection, *, locked: bool = False) -> Held | None:
        """Return this sink's row, or None if the row or the table is missing.

        A killed driver's commit may still be in flight. On a server, `locked` waits for it. In a
        file, connecting (DuckDB) or beginning the transaction (SQLite) has done so.
        """
        if not self.exists(connection):
            return None
        self._check(connection)
        query = self._database.transactions.locking_query(self._select) if locked else self._select
        found = self._one(connection, query, self._key)
        job = found
        if self._is_run:
            self.written = found[1].written if found and found[1] else None
            job = self._job_row(connection)
        if job is not None:
            self._use(job[1] or self._first_notes())
        if found is None:
            return None
        return found[0] if self._is_run else self._with_changes(found[0])

    def _one(
        self, connection: Connection, query: sql.Select[Any], key: Mapping[str, str]
    ) -> tuple[Held, Notes | None] | None:
        rows = connection.execute(query, key).mappings().all()
        if len(rows) > 1:
            finding = (
                f"it has {len(rows)} rows for this sink: keep only the one with the newest window"
            )
            raise self._unsuitable(finding)
        try:
            return _held(rows[0]) if rows else None
        except ValueError as error:
            finding = f"the row of this sink is invalid ({error}): restore it from a backup"
            raise self._unsuitable(finding) from error

    def _use(self, notes: Notes) -> None:
        self.notes = replace(notes, names=self._names)
        self._database.sessions.old_session = notes.old_session

    def _first_notes(self) -> Notes:
        """Return the notes of a row that a released version wrote."""
        in_utc = self._database.sessions.began_in_utc
        # Those versions never rounded, and may well have created the table.
        zone, old_session = "UTC" if in_utc else None, in_utc or not self._time_zone
        return Notes(self._schemas, zone, old_session, own_types=True)

    def _changes(self, target: str) -> str:
        """Say where and in which zone the sink has written, if it now means others."""
        notes, changes = self.notes, ""
        names = notes.tables_of(target)
        before, now = ({n: each.get(n) for n in names} for each in (notes.schemas, self._schemas))
        if before != now:
            places = ", ".join(filter(None, dict.fromkeys(before.values())))
            changes += f" in schema {places}" if places else " in the ledger's schema"
        if notes.zone is not None and self._time_zone not in (None, notes.zone):
            changes += f" with times in {notes.zone}"
        return changes

    def _with_changes(self, held: Held) -> Held:
        """Show another identity if the same names now mean something else. That needs `adopt`."""
        target = held.identity.target
        shown = target + self._changes(target)
        self._targets[shown] = target
        return replace(held, identity=replace(held.identity, target=shown))

    def note(self, connection: Connection, **changes: Any) -> None:
        """Change the notes in the sink's row, or the job's, as this transaction creates tables."""
        if self.exists(connection) and (found := self._job_row(connection)):
            self._use(replace(self.notes, **changes))
            self._write_notes(connection, found[0], self.notes)

    def note_claims(self, connection: Connection, claims: list[Any]) -> None:
        """Change the claims in that row, but not in `notes`, since a rollback may follow."""
        if self.exists(connection) and (found := self._job_row(connection)):
            notes = found[1] or self._first_notes()
            self._write_notes(connection, found[0], replace(notes, claims=claims))

    def has_emptied_tables(self) -> bool:
        """Tell whether a start-over has emptied a table that has got no rows since."""
        return any(entry["claim"].get("is_emptied") for entry in self.notes.claims or ())

    def _job_row(self, connection: Connection) -> tuple[Held, Notes | None] | None:
        return self._one(connection, self._select, {**self._key, "of_sink": self._sink})

    def _write_notes(self, connection: Connection, held: Held, notes: Notes) -> None:
        same = {"pipeline": self._key["of_pipeline"], "sink": self._sink, "digest": held.digest}
        positions = joined_positions(held.positions, notes)
        connection.execute(sql.update(self.table).filter_by(**same).values(positions=positions))

    def later_runs(self, connection: Connection, window_id: int) -> int:
        """Return how many runs of this job began after this one and have been committed."""
        table, prefix = self.table, row_name(self._sink, "-").removesuffix("-")
        query = sql.select(table.c.sink, table.c.positions).where(
            table.c.pipeline == self._key["of_pipeline"], table.c.window_id > window_id
        )
        runs = (row for row in connection.execute(query) if row.sink.startswith(prefix))
        notes = (split_positions(row.positions)[1] for row in runs)
        return sum(each is not None and each.written is not None for each in notes)

    def unmark_sql(self, connection: Connection) -> str:
        """Return the statement with which a user clears the mark UNFINISHED."""
        pipeline, sink = (value.replace("'", "''") for value in self._key.values())
        return (
            f"UPDATE {self.name.quoted(connection)} SET run_id = 'checked'"
            f" WHERE pipeline = '{pipeline}' AND sink = '{sink}'"
        )

    def others_beside(self, connection: Connection, run_id: str) -> list[tuple[str, str, str, str]]:
        """Return (pipeline, sink, target, mode) of the other active sinks.

        These are all sinks of other pipelines, and those of this pipeline that wrote in this run.
        In a batch job, every sink counts as active.
        """
        table = self.table
        ours, active = table.c.pipeline == self._key["of_pipeline"], table.c.sink != self._sink
        if not self._is_run:
            active &= table.c.run_id == run_id
        query = sql.select(table.c.pipeline, table.c.sink, table.c.target, table.c.mode).where(
            ~ours | active, self._no_run
        )
        return [tuple(row) for row in connection.execute(query)]

    def others_at(self, connection: Connection, target: str, log_id: str) -> dict[str, int]:
        """Return the last window of each other sink of this log that writes to `target`."""
        if not self.exists(connection):
            return {}
        table = self.table
        query = sql.select(table.c.sink, table.c.window_id).where(
            table.c.pipeline == self._key["of_pipeline"],
            table.c.sink != self._sink,
            self._no_run,
            table.c.target == target,
            table.c.log_id == log_id,
        )
        return {row.sink: row.window_id for row in connection.execute(query.order_by(table.c.sink))}

    def tables_of_others(self, connection: Connection) -> list[TableName]:
        """Return the tables of the other sinks that have committed a window."""
        return [table for row, table in self._others(connection) if row.held.window_id]

    def tables_beside(self, connection: Connection) -> list[tuple[TableName, str]]:
        """Return the tables of this pipeline's sinks that have another target, with the sink."""
        own = self._one(connection, self._select, self._key) if self.exists(connection) else None
        return [
            (table, f"sink {row.sink}")
            for row, table in self._others(connection)
            if own
            and row.held.log_id == own[0].log_id
            and row.held.identity.target != own[0].identity.target
        ]

    def _others(self, connection: Connection) -> Iterator[tuple[LedgerRow, TableName]]:
        """Yield the row of every other sink with each of its tables."""
        if not self.exists(connection):
            return
        for row in self.sink_rows(connection, self.name):
            for _, table in () if self.is_own(row) else row.tables():
                yield row, TableName(table.name, table.schema or self.name.schema)

    def sink_rows(self, connection: Connection, name: TableName) -> list[LedgerRow]:
        """Return the rows of this or another ledger, without those of batch runs and redos."""
        table = self.table if name == self.name else _table(name, self._database)
        return _read_sink_rows(connection, table)

    def is_own(self, row: LedgerRow) -> bool:
        """Tell whether this is the sink's row, or for a batch run the job's."""
        return (row.pipeline, row.sink) == (self._key["of_pipeline"], self._sink)

    def has_same_columns(self, connection: Connection, other: TableName) -> bool:
        """Tell whether another table is a ledger too."""
        return (
            set(self.table.columns.keys())
            <= self._database.catalog.columns(connection, other).keys()
        )

    def insert(self, connection: Connection, held: Held) -> int:
        """Insert this sink's row and return 1. If it exists, return 0; the caller rolls back."""
        key = {"pipeline": self._key["of_pipeline"], "sink": self._key["of_sink"]}
        notes = Notes() if self._is_run else self._inherited(connection, held)
        try:
            connection.execute(sql.insert(self.table), {**key, **_row(held, notes)})
        except sql.exc.DBAPIError as error:
            # Firebird's driver reports a violated constraint only by its SQLSTATE.
            state = str(getattr(error.orig, "sqlstate", ""))
            if isinstance(error, sql.exc.IntegrityError) or state.startswith("23"):
                return 0
            raise
        if not self._is_run:
            self._use(notes)
        return 1

    def _inherited(self, connection: Connection, held: Held) -> Notes:
        """Keep the notes of a sink that has written the same target under another name."""
        own = Notes(self._schemas, claims=[], names=self._names)
        for sink in self.others_at(connection, held.identity.target, held.log_id):
            found = self._one(connection, self._select, {**self._key, "of_sink": sink})
            notes = (found and found[1]) or self._first_notes()
            own = replace(
                own,
                own_types=own.own_types or notes.own_types,
                tables={**notes.tables, **own.tables},
            )
            if notes.zone is not None and self._time_zone in (None, notes.zone):
                return replace(own, zone=notes.zone, old_session=notes.old_session)
        return own

    def move(
        self,
        connection: Connection,
        before: Held,
        after: Held,
        *,
        rows_are_gone: bool,
        forgets: bool = False,
        tables: Mapping[str, str] | None = None,
        claims: list[Any] | None = None,
    ) -> int:
        """Replace `before` with `after` for `adopt`. Return the number of rows changed.

        `forgets` drops the notes on how earlier rows were written, since none is left. `tables`
        replaces the note of that name, and so does `claims` unless it is None.
        """
        self.read(connection)
        target = self._targets.get(before.identity.target, before.identity.target)
        stored = replace(before, identity=replace(before.identity, target=target))
        notes = Notes(written=self.written) if self._is_run else self._moved_notes(stored, after)
        notes = replace(notes, reached=0) if rows_are_gone else notes
        if forgets and not self._is_run:
            notes = Notes(self._schemas, own_types=notes.own_types and not rows_are_gone)
        notes = replace(notes, tables=tables or {})
        if not self._is_run:
            claims = self.notes.claims if claims is None else claims
            notes = replace(notes, claims=claims, names=self._names)
        moved = self._update(connection, self._move, stored, _row(after, notes))
        if moved and not self._is_run:
            self._use(notes)
        return moved

    def _moved_notes(self, before: Held, after: Held) -> Notes:
        notes = replace(self.notes, schemas=self._schemas, zone=self.notes.zone or self.zone)
        if self._time_zone not in (None, notes.zone):
            notes = replace(notes, zone=None, old_session=False)
        same = (before.log_id, before.identity) == (after.log_id, after.identity)
        if not same or self.notes.schemas != self._schemas:
            return replace(notes, reached=0)
        reached = max(notes.reached, before.window_id)
        return replace(notes, reached=reached if reached > after.window_id else 0)

    def advance(
        self,
        connection: Connection,
        window: Window,
        identity: SinkIdentity,
        run_id: str,
        *,
        redo: bool = False,
    ) -> int:
        """Move from window n-1, or n for a redo, to n. Return the rows changed; 1 is a success.

        With the run id UNFINISHED, only lock and mark the row. `finish` then moves it.
        """
        if self._is_run:
            # Runs commit one at a time, as windows do. Otherwise upserts could deadlock, and the
            # user's own statements could lose updates.
            connection.execute(self._lock, {**self._key, "of_sink": self._sink})
        elif self._changes(identity.target):
            return 0
        before, new = self._step(window, identity, run_id, redo, {})
        if run_id == UNFINISHED:
            return self._update(connection, self._mark, before, {})
        return self._update(connection, self._advance, before, new)

    def redo_number(self, connection: Connection) -> int:
        """Return the number of the newest redo that has replaced a past window, or 0."""
        key = {**self._key, "of_sink": row_name(self._sink, REDO)}
        found = self.exists(connection) and self._one(connection, self._select, key)
        return found[0].window_id if found else 0

    def advance_redo(
        self,
        connection: Connection,
        window: Window,
        identity: SinkIdentity,
        run_id: str,
        number: int,
    ) -> bool:
        """Raise the redo number. Return False if it is higher, or if the window is not held."""
        # First, so that all later reads see what the previous holder of the lock has committed.
        connection.execute(self._lock, self._key)
        if not window.is_in(self.read(connection), identity):
            return False
        table, row = self.table, _row(window.held_by(identity, run_id), Notes())
        row |= {"window_id": number, "positions": joined_positions({}, Notes())}
        key = {"pipeline": self._key["of_pipeline"], "sink": row_name(self._sink, REDO)}
        if not self.redo_number(connection):
            connection.execute(sql.insert(table), {**key, **row})
            return True
        raised = sql.update(table).filter_by(**key).where(table.c.window_id <= number).values(row)
        return connection.execute(raised).rowcount == 1

    def finish(
        self,
        connection: Connection,
        window: Window,
        identity: SinkIdentity,
        run_id: str,
        written: Mapping[str, Any],
        *,
        redo: bool,
    ) -> int:
        """Move the row that `advance` has marked. Return 0 if the mark was rolled back."""
        before, new = self._step(window, identity, run_id, redo, written)
        return self._update(connection, self._finish, before, new)

    def _step(
        self,
        window: Window,
        identity: SinkIdentity,
        run_id: str,
        redo: bool,
        written: Mapping[str, Any],
    ) -> tuple[Held, dict[str, Any]]:
        """Return the row before a window, and the columns that the window changes."""
        positions, skips = window.positions, len(window.skips)
        after = Held(window.log_id, window.id, window.digest, run_id, identity, positions, skips)
        before = replace(after, window_id=_window_before(window, redo=redo), digest=window.previous)
        notes = replace(self.notes, zone=self.notes.zone or self.zone, renamed={})
        row = _row(after, Notes(written=written) if self._is_run else notes)
        return before, {column: row[column] for column in _ADVANCING}

    def _update(
        self, connection: Connection, statement: sql.Update, before: Held, new: Mapping[str, Any]
    ) -> int:
        values = {
            "old_log_id": before.log_id,
            "old_window_id": before.window_id,
            "old_digest": before.digest,
            "old_target": before.identity.target,
            "old_mode": before.identity.spellings[0],
            "same_mode": before.identity.spellings[1],
        }
        values |= {f"new_{column}": value for column, value in new.items()}
        return connection.execute(statement, {**self._key, **values}).rowcount


def _table(name: TableName, database: Database) -> sql.Table:
    return sql.Table(
        name.name,
        sql.MetaData(),
        sql.Column("pipeline", database.types.exact_text(200), primary_key=True),
        sql.Column("sink", database.types.exact_text(200), primary_key=True),
        sql.Column("log_id", database.types.exact_text(36), nullable=False),
        sql.Column("window_id", sql.BigInteger, nullable=False, autoincrement=False),
        sql.Column("digest", database.types.exact_text(64), nullable=False),
        sql.Column("run_id", database.types.exact_text(36), nullable=False),
        sql.Column("target", database.types.compared_text(), nullable=False),
        sql.Column("mode", database.types.compared_text(), nullable=False),
        sql.Column("positions", database.types.exact_text(None), nullable=False),
        sql.Column("skips", sql.Integer, nullable=False),
        sql.Column("updated_at", sql.DateTime, nullable=False),
        schema=name.schema,
        **database.ddl.table_options,
    )


def _row_columns() -> tuple[str, ...]:
    held = ("log_id", "window_id", "digest", "run_id", "target", "mode", "positions", "skips")
    return (*held, "updated_at")


def _row(held: Held, notes: Notes) -> dict[str, Any]:
    positions = joined_positions(held.positions, notes)
    identity = held.identity
    values = (held.log_id, held.window_id, held.digest, held.run_id, identity.target, identity.mode)
    now = datetime.now(UTC).replace(tzinfo=None)
    return dict(zip(_row_columns(), (*values, positions, held.skips, now), strict=True))


def _held(row: Any) -> tuple[Held, Notes | None]:
    """Parse a ledger row. Raise ValueError if a manual edit has made it invalid."""
    positions, notes = split_positions(row["positions"])
    if not (isinstance(row["window_id"], int) and isinstance(row["skips"], int)):
        raise ValueError("window_id and skips must be integers")
    held = Held(
        log_id=row["log_id"],
        window_id=row["window_id"],
        digest=row["digest"],
        run_id=row["run_id"],
        identity=SinkIdentity(row["target"], row["mode"]),
        positions=positions,
        skips=row["skips"],
    )
    return held, notes
