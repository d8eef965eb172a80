"""The tables that a sink fills: created or checked, and written inside the window's transaction."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import pyarrow
import sqlalchemy as sql

from jdbc_sink.databases.common import TableName, quote
from jdbc_sink.errors import AmbiguousKey, BadValue, TargetUnsuitable, TransactionEnded
from jdbc_sink.modes import (
    RANK,
    Ended,
    Hidden,
    Mode,
    OwnFunction,
    OwnStatements,
    ReplaceWindow,
    Terms,
    check_done,
    repeated_key_sql,
)
from jdbc_sink.rejects import Reject, Staged, check_count, sift
from jdbc_sink.staging import Spool, as_table, count_nulls, parts_of
from windowlog.access.urls import redacted
from windowlog.wiring import SinkIdentity

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases import Database
    from jdbc_sink.ledger import Ledger
    from jdbc_sink.rejects import DeadLetters
    from jdbc_sink.staging import Loads, Rows
    from windowlog.contracts import Output, Schema
    from windowlog.window import Window


# ----------------------------------------------------------------------------
# Other sinks that fill a table in `replace_window` by the same column. Windows of two sinks have
# the same numbers, so each would take away the other's rows. Pure.

Place = tuple[str, str, str]


def replaced_places(
    modes: Iterable[tuple[TableName, Mode]], home: str
) -> Mapping[Place, TableName]:
    """What these modes replace: (schema, table, mode in words), all lower case."""
    return {
        _place(str(name), mode.describe(), home): name
        for name, mode in modes
        if isinstance(mode, ReplaceWindow)
    }


def replaced_places_in_words(target: str, mode: str, home: str) -> Iterator[Place]:
    """The same of a sink whose target and mode the ledger has in words."""
    word, _, name = target.partition(" ")
    if word == "table":
        yield _place(name, mode, home)
    else:
        for each in mode.split("; "):
            name, _, described = each.partition(": ")
            yield _place(name, described, home)


def _place(name: str, mode: str, home: str) -> Place:
    schema, _, table = name.rpartition(".")
    return ((schema or home).lower(), table.lower(), mode.lower())


# ----------------------------------------------------------------------------
# The target table: created with the key that the mode needs, or checked, with every finding in one
# error.

# What becomes of columns that the frame has and an existing table lacks.
FAIL = "fail"
ADD_COLUMNS = "add_columns"
_NUMBERED = "the database would replace it with a generated row id"


@dataclass(frozen=True, slots=True)
class TargetTable:
    """A table by name, as one sink uses it."""

    name: TableName
    mode: Mode
    sink: str
    database: Database
    evolve: str = FAIL

    def exists(self, connection: Connection) -> bool:
        """Is there a table or view of this name?"""
        catalog = self.database.catalog
        return catalog.is_table(connection, self.name) or catalog.is_view(connection, self.name)

    def terms(
        self, connection: Connection, kinds: Mapping[str, str], source: str, window_id: int
    ) -> Terms:
        """What the mode's statements speak of."""
        return Terms(
            table=self.name.quoted(connection),
            source=source,
            columns=tuple(kinds),
            kinds=kinds,
            quote=lambda name: quote(connection, name),
            types=self.database.types,
            window_id=window_id,
        )

    def check_names(self, names: Sequence[str]) -> None:
        """Refuse columns that differ in nothing but case: a database takes them for one, or renames
        one; and the name that statements need."""
        folded = [name.lower() for name in names]
        twice = sorted({name for name in folded if folded.count(name) > 1})
        findings = [f"the frame has column {name} twice" for name in twice]
        if RANK in folded:
            findings.append(f"the frame has a column {RANK}, a name that the sink reserves")
        self.refuse(findings)

    def prepare(
        self, connection: Connection, kinds: Mapping[str, str], findings: Sequence[str] = ()
    ) -> None:
        """Create the table for columns of these types, or check it. TargetUnsuitable with all
        findings; `findings` are those that the frame's types gave already."""
        catalog = self.database.catalog
        if not self.mode.makes_table:
            found = [] if self.exists(connection) else ["it does not exist: create it first"]
            self.refuse([*findings, *found])
            return
        if not kinds:
            findings = [*findings, "the frame has no columns"]
        findings = [*findings, *self.mode.findings(kinds, self.database.types)]
        if catalog.is_view(connection, self.name):
            self.refuse([*findings, "it is a view, not a table"])
        kinds = {**kinds, **self.mode.added()}
        if catalog.is_table(connection, self.name):
            new = self._new_columns(connection, kinds)
            there = {column: kind for column, kind in kinds.items() if column not in new}
            findings += [
                *self._column_findings(connection, there),
                *self._key_findings(connection),
            ]
            self.refuse(findings)
            for column in new:
                definition = self._definition(connection, column, kinds[column])
                self._define(connection, "ALTER", f"ADD COLUMN {definition}")
            return
        if not catalog.has_schema(connection, self.name):
            findings.append(f"there is no schema {self.name.schema}: create it first")
        self.refuse(findings)
        definitions = [self._definition(connection, *column) for column in kinds.items()]
        if self.mode.key:
            keys = ", ".join(quote(connection, column) for column in self.mode.key)
            definitions.append(f"PRIMARY KEY ({keys})")
        self._define(connection, "CREATE", f"({', '.join(definitions)})")

    def _new_columns(self, connection: Connection, kinds: Mapping[str, str]) -> list[str]:
        """Columns to add to the table that is there."""
        if self.evolve != ADD_COLUMNS:
            return []
        found = self.database.catalog.columns(connection, self.name)
        return [
            column
            for column in kinds
            if column.lower() not in found and column not in self.mode.key
        ]

    def _definition(self, connection: Connection, column: str, kind: str) -> str:
        if column in self.mode.sums():
            kind = self.database.types.sum_type(kind) or kind
        return f"{quote(connection, column)} {kind}"

    def _define(self, connection: Connection, verb: str, what: str) -> None:
        try:
            connection.exec_driver_sql(f"{verb} TABLE {self.name.quoted(connection)} {what}")
        except (sql.exc.ProgrammingError, sql.exc.NotSupportedError) as error:
            # A type that cannot be a key, say. Only the database knows all its reasons.
            self.refuse([redacted(error.orig)])
        except sql.exc.OperationalError as error:
            # SQLite knows no other kind of error here; this one is of STRICT tables.
            if "unknown datatype" not in str(error.orig):
                raise
            self.refuse([f"{redacted(error.orig)}: add the column yourself"])

    def never_null(self, connection: Connection) -> dict[str, str]:
        """Lower-case names of columns in which NULL is refused, and why."""
        refused = dict.fromkeys(self.mode.key, "a key may not be NULL")
        if not self.mode.makes_table:
            return refused
        columns = self.database.catalog.columns(connection, self.name).values()
        numbered = {column.name: _NUMBERED for column in columns if column.numbered}
        return {name.lower(): reason for name, reason in {**numbered, **refused}.items()}

    def _column_findings(self, connection: Connection, kinds: Mapping[str, str]) -> Iterator[str]:
        found = self.database.catalog.columns(connection, self.name)
        for column, kind in kinds.items():
            there = found.get(column.lower())
            if there is None:
                yield f"column {column} ({kind}) is missing"
            elif there.generated:
                yield f"column {column} is generated by the database and cannot be written"
            elif not self.database.types.fits(kind, there.type):
                yield f"column {column} is {there.type} and the frame's is {kind}"
        given = {column.lower() for column in kinds}
        for folded, there in found.items():
            if folded not in given and not there.optional:
                yield f"column {there.name} is NOT NULL and not in the frame"

    def _key_findings(self, connection: Connection) -> Iterator[str]:
        if not self.mode.key:
            return
        catalog = self.database.catalog
        if not catalog.has_key(connection, self.name, self.mode.key):
            keys = ", ".join(self.mode.key)
            yield f"it has no primary key or unique constraint on exactly ({keys})"
        there = catalog.columns(connection, self.name)
        keys_there = [column for column in self.mode.key if column.lower() in there]
        for column in catalog.blurred(connection, self.name, keys_there):
            yield f"the collation of column {column} makes distinct keys equal: use a binary one"

    def refuse(self, findings: Sequence[str]) -> None:
        """TargetUnsuitable, if there are findings."""
        if findings:
            raise TargetUnsuitable(
                table=str(self.name), sink=self.sink, findings="; ".join(findings)
            )


# ----------------------------------------------------------------------------
# How a window's staged rows take effect in one table, inside the transaction of its ledger row.

_TAKE_OUT = "Remove COMMIT, ROLLBACK, close() and anything that implies them from your code."
_KEPT_FROM_IT = (
    f"tried to end the sink's transaction. That was blocked, and nothing was written. {_TAKE_OUT}"
)
_ENDED = (
    "ended the sink's transaction, so the window may be partly written. Check table"
    f" {{table}} before you run again. {_TAKE_OUT}"
)
_HID = (
    "suppressed a database error that aborted the transaction, so nothing was written. Let"
    " the error propagate, or avoid it by querying the table first."
)


@dataclass(frozen=True, slots=True)
class Writer:
    """Writes into one table. `kinds` are the columns' types in the database, `never_null` those
    in which NULL is refused, by their lower-case names, and why."""

    target: TargetTable
    kinds: Mapping[str, str]
    rows_per_statement: int
    never_null: Mapping[str, str]

    def check(self, rows: Rows, window: Window, *, thorough: bool = False) -> None:
        """BadValue for NULL in a key, and for what the database would change silently; `thorough`:
        or refuse."""
        for column, value, reason in self._findings(rows, thorough=thorough)[:1]:
            raise BadValue(
                sink=self.target.sink,
                column=column,
                value=value,
                window_id=window.id,
                reason=reason,
            )

    def refusal(self, rows: Rows) -> str | None:
        """Why these rows would not be taken, in words; None if nothing is wrong with them."""
        found = self._findings(rows, thorough=True)
        return f"column {found[0][0]} holds {found[0][1]}: {found[0][2]}" if found else None

    def _findings(self, rows: Rows, *, thorough: bool) -> list[tuple[str, str, str]]:
        empty = [
            (column, "NULL", self.never_null[column.lower()])
            for column in rows.schema.names
            if column.lower() in self.never_null and count_nulls(rows, column)
        ]
        return empty + self.target.database.load.findings(rows, thorough=thorough)

    def write(self, connection: Connection, rows: Rows, window: Window) -> None:
        """Let the rows take effect. AmbiguousKey where the window does not say what becomes of a
        key."""
        mode = self.target.mode
        if isinstance(mode, OwnFunction):
            self._call(connection, mode, as_table(rows), window)
        elif isinstance(mode, OwnStatements):
            with self.target.database.load.relation(connection, rows) as source:
                for statement in mode.statements(self._terms(connection, source, window)):
                    with self._own(connection, f"the statement {statement[:80]!r}", window):
                        connection.exec_driver_sql(statement)
        else:
            self._by_parts(connection, rows, window)

    def _by_parts(self, connection: Connection, rows: Rows, window: Window) -> None:
        load, mode = self.target.database.load, self.target.mode
        for statement in mode.beforehand(self._terms(connection, "", window)):
            connection.exec_driver_sql(statement)
        split = parts_of(rows, self.rows_per_statement)
        if type(mode) is Mode and split:
            # Nothing is combined, so nothing is kept in memory: one statement, which for 10
            # million rows in a spool is a sixth faster than one for each million.
            load.append(connection, rows, self.target.name.quoted(connection))
        elif len(split) == 1:
            # The question and the statements share one relation: SQLite copies the rows for it.
            with load.relation(connection, rows) as source:
                repeats = self._repeats(connection, source, window)
                self._take_effect(connection, source, window, repeats=repeats)
        elif split:
            repeats = True
            if mode.questions(self._terms(connection, "", window)):
                with load.relation(connection, rows) as source:
                    repeats = self._repeats(connection, source, window)
            for part in split:
                with load.relation(connection, part) as source:
                    self._take_effect(connection, source, window, repeats=repeats)

    def _take_effect(
        self, connection: Connection, source: str, window: Window, *, repeats: bool
    ) -> None:
        terms = replace(self._terms(connection, source, window), repeats=repeats)
        for statement in self.target.mode.statements(terms):
            connection.exec_driver_sql(statement)

    def _repeats(self, connection: Connection, source: str, window: Window) -> bool:
        """Have two of the window's rows one key? Asked where it makes a difference."""
        mode = self.target.mode
        terms = self._terms(connection, source, window)
        questions = mode.questions(terms)
        if not questions:
            return True
        if connection.exec_driver_sql(repeated_key_sql(terms, mode.key)).first() is None:
            return False
        for question in questions:
            found = connection.exec_driver_sql(question).first()
            if found is not None:
                pairs = zip(mode.key, found, strict=True)
                key = ", ".join(f"{name}={value!r}" for name, value in pairs)
                raise AmbiguousKey(sink=self.target.sink, key=key, window_id=window.id)
        return True

    def _terms(self, connection: Connection, source: str, window: Window) -> Terms:
        return self.target.terms(connection, self.kinds, source, window.id)

    def _call(
        self, connection: Connection, mode: OwnFunction, rows: pyarrow.Table, window: Window
    ) -> None:
        assert mode.function is not None
        with self._own(connection, "the function of call()", window):
            check_done(mode.function, mode.function(connection, rows, window))

    @contextmanager
    def _own(self, connection: Connection, what: str, window: Window) -> Iterator[None]:
        try:
            with self.target.database.place.enclose(connection):
                yield
        except Ended as ended:
            outcome = _KEPT_FROM_IT if ended.prevented else _ENDED.format(table=self.target.name)
            raise TransactionEnded(
                sink=self.target.sink,
                what=what,
                window_id=window.id,
                outcome=_HID if isinstance(ended, Hidden) else outcome,
            ) from ended


# ----------------------------------------------------------------------------
# The tables that one sink fills: most often one, or several in one transaction.

# How the one table of a sink is called, where a frame arrives without a name.
ONLY = ""


@dataclass(frozen=True, slots=True)
class Ready:
    """The schemas that the tables are made or checked for, who writes into each, and how each was
    defined then."""

    schemas: Mapping[str, pyarrow.Schema]
    writers: dict[str, Writer]
    definitions: dict[str, str]


class Tables:
    """Tables by the name that the transform gives their frames; ONLY for a sink of one table."""

    def __init__(
        self,
        modes: Mapping[str, tuple[TableName, Mode]],
        database: Database,
        *,
        evolve: str,
        rows_per_statement: int,
    ) -> None:
        self._modes = modes
        self._database = database
        self._evolve = evolve
        self._rows_per_statement = rows_per_statement
        self._targets: dict[str, TargetTable] = {}
        self.forget("")

    def forget(self, sink: str) -> None:
        """A new run, of a sink of this name: everything is checked again."""
        self._targets = {
            key: TargetTable(name, mode, sink, self._database, self._evolve)
            for key, (name, mode) in self._modes.items()
        }
        self.ready = Ready({}, {}, {})
        self._seen: Connection | None = None

    @property
    def names(self) -> tuple[str, ...]:
        """The names, if there are several tables or their frames come by name; else empty."""
        return tuple(key for key in self._modes if key != ONLY)

    def identity(self) -> SinkIdentity:
        """The tables and their modes."""
        if not self.names:
            name, mode = self._modes[ONLY]
            return SinkIdentity(f"table {name}", mode.describe())
        several = sorted((str(name), mode.describe()) for name, mode in self._modes.values())
        target = f"tables {', '.join(name for name, _ in several)}"
        return SinkIdentity(target, "; ".join(f"{name}: {mode}" for name, mode in several))

    def exist(self, connection: Connection) -> bool:
        """Are all of them there?"""
        return all(target.exists(connection) for target in self._targets.values())

    def schemas(self, schema: Schema) -> dict[str, pyarrow.Schema]:
        """By table."""
        return {ONLY: schema} if isinstance(schema, pyarrow.Schema) else dict(schema)

    def is_prepared(self, schema: Schema) -> bool:
        """Was this done already?"""
        return self.ready.schemas == self.schemas(schema)

    def prepare(self, connection: Connection, schema: Schema) -> Ready:
        """Create the tables, or check them: what is to become `ready` once that is committed.
        TargetUnsuitable with what is wrong in all of them, before anything is changed for good."""
        self._check_apart(connection)
        ready = Ready(self.schemas(schema), {}, {})
        refused: list[TargetUnsuitable] = []
        for key, columns in ready.schemas.items():
            try:
                ready.writers[key] = self._writer(connection, self._targets[key], columns)
            except TargetUnsuitable as error:
                refused.append(error)
        if len(refused) == 1:
            raise refused[0]
        if refused:
            values = [error.values for error in refused]
            raise TargetUnsuitable(
                table=" and ".join(str(each["table"]) for each in values),
                sink=values[0]["sink"],
                findings="; ".join(f"{each['table']}: {each['findings']}" for each in values),
            )
        self._define(connection, ready)
        return ready

    def _define(self, connection: Connection, ready: Ready) -> None:
        self._seen = connection
        for key in ready.schemas:
            name = self._targets[key].name
            ready.definitions[key] = self._database.catalog.definition(connection, name)

    def look_again(self, connection: Connection) -> None:
        """Check tables that somebody has altered since they were prepared. TargetUnsuitable if rows
        do not fit any more; a table that is gone shows itself."""
        catalog, ready = self._database.catalog, self.ready
        if connection is self._seen and not catalog.shared:
            return
        for key, before in ready.definitions.items():
            target, writer = self._targets[key], ready.writers[key]
            found = catalog.definition(connection, target.name)
            if found in ("", before) or not target.mode.makes_table:
                continue
            checked = self._writer(connection, target, ready.schemas[key])
            if checked.never_null != writer.never_null:
                target.refuse(["it was altered while the window was computed: start again"])
        self._define(connection, ready)

    def _check_apart(self, connection: Connection) -> None:
        """No table twice, with its schema and without: which schema that is, the database knows."""
        seen: dict[tuple[str, str], TargetTable] = {}
        for target in self._targets.values() if len(self._targets) > 1 else ():
            schema = target.name.schema or self._database.catalog.home(connection)
            other = seen.setdefault((schema.lower(), target.name.name.lower()), target)
            if other is not target:
                target.refuse([f"it is table {other.name}, which tables= fills already"])

    def _writer(
        self, connection: Connection, target: TargetTable, columns: pyarrow.Schema
    ) -> Writer:
        target.check_names(columns.names)
        kinds, findings = self._database.types.column_types(columns)
        target.prepare(connection, kinds, findings)
        never_null = target.never_null(connection)
        return Writer(target, kinds, self._rows_per_statement, never_null)

    def name(self, key: str) -> str:
        """The table's own name, by the name of its frame."""
        return str(self._targets[key].name)

    def fetch(
        self, output: Output, window: Window, loads: Loads, letters: DeadLetters | None
    ) -> Staged:
        """The rows, in the driver or in a spool, by table. BadValue for what a table would refuse
        or change, or, where there are dead letters, these rows apart."""
        frames = output if isinstance(output, Mapping) else {ONLY: output}
        staged: dict[str, Rows] = {}
        rejects: list[Reject] = []
        for key, frame in frames.items():
            writer = self.ready.writers[key]
            schema, size = self.ready.schemas[key], writer.rows_per_statement
            rows = loads.fetch(frame, schema, window, size)
            if letters is None:
                writer.check(rows, window)
            elif writer.refusal(rows) is not None:
                rows, found = sift(as_table(rows), writer.refusal, letters.most - len(rejects))
                rejects += [Reject(self.name(key), reason, row) for reason, row in found]
                check_count(rejects, letters.most, writer.target.sink, window.id)
            staged[key] = rows
        return Staged(window.id, staged, tuple(rejects))

    def explain(self, staged: Mapping[str, Rows], window: Window) -> None:
        """After the database has refused rows: BadValue if a value in a spool is why. Rows in
        memory were looked through before."""
        for key, rows in staged.items():
            if isinstance(rows, Spool):
                # A spool that is gone or damaged was the reason itself.
                with suppress(OSError, pyarrow.ArrowException):
                    self.ready.writers[key].check(rows, window, thorough=True)

    def refuse_rivals(self, connection: Connection, ledger: Ledger, run_id: str) -> None:
        """TargetUnsuitable if another sink would take away this one's rows, or this one its."""
        if not any(isinstance(mode, ReplaceWindow) for _, mode in self._modes.values()):
            return
        home = self._database.catalog.home(connection)
        mine = replaced_places(self._modes.values(), home)
        for pipeline, sink, target, mode in ledger.others_beside(connection, run_id):
            for place in filter(mine.__contains__, replaced_places_in_words(target, mode, home)):
                findings = (
                    f"sink {sink} of pipeline {pipeline} fills it by {place[2]} as well,"
                    " and each would delete the other's rows: give one of them a different"
                    " column="
                )
                sink = next(iter(self._targets.values())).sink
                raise TargetUnsuitable(table=str(mine[place]), sink=sink, findings=findings)

    def write(self, connection: Connection, staged: Mapping[str, Rows], window: Window) -> None:
        """Let the rows take effect, table by table, inside the caller's transaction."""
        for key, rows in staged.items():
            self.ready.writers[key].write(connection, rows, window)
