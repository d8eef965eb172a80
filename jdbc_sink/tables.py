"""Checks a window's rows and writes them to the tables of a sink."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.compute as compute
import pyarrow.types as arrow

from jdbc_sink.conversion import Changed, Unrelated, advice, convert
from jdbc_sink.databases.base import TableName, execute, fold
from jdbc_sink.errors import AmbiguousKey, BadValue, TargetUnsuitable, TransactionEnded
from jdbc_sink.guard import Aborted, Ended
from jdbc_sink.loads import Loads, Request
from jdbc_sink.modes import Mode, OwnFunction, OwnStatements, ReplaceWindow, check_done
from jdbc_sink.rejects import Reject, Staged, check_count, sift
from jdbc_sink.staging import Spool, as_table, count_nulls, parts_of, pieces_of
from jdbc_sink.staging_table_tasks import RowRules
from jdbc_sink.staging_tables import ServerRows
from jdbc_sink.statements import Terms, repeated_key_sql
from jdbc_sink.target import Conversion, TargetTable, converted_schema
from jdbc_sink.values import findings_by_column, has_null, is_delete
from windowlog.errors import Choice, pipeline_command
from windowlog.wiring import SinkIdentity

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Column, Database, ValueCheck
    from jdbc_sink.early_append import EarlyAppend
    from jdbc_sink.ledger import Ledger
    from jdbc_sink.rejects import DeadLetters
    from jdbc_sink.staging import Rows
    from windowlog.contracts import Output, Schema
    from windowlog.window import Window


# ----------------------------------------------------------------------------
# Conflicts between sinks
#
# Window ids repeat across sinks. Two sinks that use replace_window on the same table and column
# would delete each other's rows.

WindowColumn = tuple[str, str, str]


def window_columns(
    modes: Iterable[tuple[TableName, Mode]], home: str
) -> Mapping[WindowColumn, TableName]:
    """Return the replace_window tables by lower-case (schema, table, mode description)."""
    return {
        _window_column(str(name), mode.describe(), home): name
        for name, mode in modes
        if isinstance(mode, ReplaceWindow)
    }


def stored_window_columns(target: str, mode: str, home: str) -> Iterator[WindowColumn]:
    """Yield the same triples from the target and mode that a ledger row stores."""
    word, _, name = target.partition(" ")
    if word == "table":
        yield _window_column(name, mode, home)
    else:
        for each in mode.split("; "):
            name, _, described = each.partition(": ")
            yield _window_column(name, described, home)


def _window_column(name: str, mode: str, home: str) -> WindowColumn:
    schema, _, table = name.rpartition(".")
    return (fold(schema or home), fold(table), fold(mode))


# ----------------------------------------------------------------------------
# Writing to a table

_REMEDY = "Remove COMMIT, ROLLBACK, close() and anything that implies them from your code."
_BLOCKED = (
    f"tried to end the sink's transaction. That was blocked, and nothing was written. {_REMEDY}"
)
_ENDED = (
    "ended the sink's transaction, so the window may be partly written. Check table"
    f" {{table}} before you run again. {_REMEDY}"
)
_SUPPRESSED = (
    "suppressed a database error that aborted the transaction, so nothing was written. Let"
    " the error propagate, or avoid it by querying the table first."
)


def change_of_mode(advice: str, sink: str, failed: Window) -> Choice:
    """Add the command that a changed mode needs. `--from now` would skip the failed window."""
    adopt = pipeline_command("adopt", sink, "--from", str(failed.id))
    return f"{advice}, and confirm the changed mode before you run again", adopt


@dataclass(frozen=True, slots=True)
class Writer:
    """Writes rows to one table.

    Attributes:
        kinds: The SQL type of each column.
        checks: The value checks that the table's columns need, by column of the frame.
        checked: The table's columns that `checks` were made for.
        direct: Rows are appended as they are, without a relation in between.
    """

    target: TargetTable
    kinds: Mapping[str, str]
    rows_per_statement: int
    never_null: Mapping[str, str]
    conversions: Mapping[str, Conversion]
    checks: Mapping[str, ValueCheck]
    checked: Sequence[Column]
    direct: bool

    def accepts_rows_of(self, earlier: Writer) -> bool:
        """Return whether rows that the earlier writer converted and checked still suit."""
        same = (self.never_null, self.conversions) == (earlier.never_null, earlier.conversions)
        return same and all(column in earlier.checked for column in self.checked)

    def converted(self, rows: Rows) -> Rows:
        """Return the rows in the table's types. Raise TargetUnsuitable if a value would change."""
        if rows.num_rows and not self.kinds and self.target.mode.makes_table:
            self.target.refuse(["the frame has no columns"])
        if not self.conversions:
            return rows
        if isinstance(rows, Spool):
            return rows.rewritten(converted_schema(rows.schema, self.conversions), self.converted)
        rows, findings = self._convert(rows)
        self.target.refuse(findings)
        return rows

    def _convert(self, rows: pyarrow.Table) -> tuple[pyarrow.Table, list[str]]:
        """Convert and report changed values. Unrelated types raise, as they are no dead letters."""
        findings, unrelated = [], False
        for name, conversion in self.conversions.items():
            try:
                column = convert(rows[name], conversion.type)
                rows = rows.set_column(rows.schema.get_field_index(name), name, column)
            except Changed as value:
                finding = f"{conversion.finding}, so {value} cannot be stored unchanged"
                findings.append(finding + advice(rows[name].type, conversion.type))
                unrelated |= isinstance(value, Unrelated)
        if unrelated:
            self.target.refuse(findings)
        return rows, findings

    def check(self, rows: Rows, window: Window, *, thorough: bool = False) -> None:
        """Raise BadValue for NULL in a key, or for what `Database.bad_values` finds."""
        for column, value, reason in self._findings(rows, thorough=thorough)[:1]:
            raise BadValue(
                sink=self.target.sink,
                column=column,
                value=value,
                window_id=window.id,
                reason=reason,
            )

    def refusal(self, rows: Rows) -> str | None:
        """Return why these rows would be rejected, or None."""
        for piece in pieces_of(rows, rows.schema.names) if self.conversions else [rows]:
            converted, changed = self._convert(piece)
            if changed:
                return changed[0]
            for column, value, reason in self._findings(converted, thorough=True):
                return f"column {column} holds {value}: {reason}"
        return None

    def _findings(self, rows: Rows, *, thorough: bool) -> list[tuple[str, str, str]]:
        empty = [
            (column, "NULL", self.never_null[fold(column)])
            for column, flag in self._required(rows.schema.names).items()
            if count_nulls(rows, column)
            and (
                flag is None
                or any(has_null(piece, column, flag) for piece in pieces_of(rows, [column, flag]))
            )
        ]
        # The checks of single columns may rely on valid values.
        return empty + self.target.database.bad_values(rows, thorough=thorough) or [
            finding
            for column, check in self.checks.items()
            for finding in findings_by_column(rows, [column], check)
        ]

    def _required(self, columns: Iterable[str]) -> dict[str, str | None]:
        """Return the columns that must not be NULL, each with the flag that exempts a row."""
        mode = self.target.mode
        return {
            column: None if column in mode.key else mode.flag
            for column in columns
            if fold(column) in self.never_null and column != mode.flag
        }

    def rules(self) -> RowRules:
        """Return the same conversions and checks for Spark's tasks."""
        general = [(column, self.target.database.bad_value) for column in self.kinds]
        return RowRules(
            types={column: each.type for column, each in self.conversions.items()},
            never_null=self._required(self.kinds),
            checks=[*general, *self.checks.items()],
        )

    def write(self, connection: Connection, rows: Rows | ServerRows, window: Window) -> None:
        """Apply the rows to the table. Raise AmbiguousKey if rows of one key conflict."""
        database, mode = self.target.database, self.target.mode
        if isinstance(mode, OwnFunction):
            self._call(connection, mode, as_table(rows), window)
        elif isinstance(mode, OwnStatements):
            with self._named_relation(connection, rows) as source:
                for statement in mode.statements(self._terms(connection, source, window)):
                    with self._guarded(connection, f"the statement {statement[:80]!r}", window):
                        execute(connection, statement)
        elif database.has_relations:
            self._by_parts(connection, rows, window)
        elif key := database.write_rows(connection, self.target.name, mode, rows, window.id):
            raise self._ambiguous(key, window)

    @contextmanager
    def _named_relation(self, connection: Connection, rows: Rows | ServerRows) -> Iterator[str]:
        """Yield a table with the rows. Unlike our subquery, the user can give it an alias."""
        local = (
            pyarrow.Table.from_batches([], rows.schema) if isinstance(rows, ServerRows) else rows
        )
        with self.target.database.relation(connection, local) as name:
            if isinstance(rows, ServerRows):
                execute(connection, f"INSERT INTO {name} SELECT * FROM {rows.source(connection)}")
            yield name

    def _by_parts(self, connection: Connection, rows: Rows | ServerRows, window: Window) -> None:
        database, mode = self.target.database, self.target.mode
        for statement in mode.setup_statements(self._terms(connection, "", window)):
            execute(connection, statement)
        if not rows.num_rows:
            return
        if isinstance(rows, ServerRows):
            source = rows.source(connection)
            repeats = self._repeats(connection, source, window)
            self._apply(connection, source, window, repeats=repeats)
            return
        # A server limits its own memory, and would have to receive the parts a second time.
        split = parts_of(rows, self.rows_per_statement) if database.in_file else [rows]
        if self.direct:
            # Appending needs no memory for grouping. For 10 million spooled rows, one statement is
            # a sixth faster than ten.
            database.append(connection, rows, self.target.name.quoted(connection))
        elif len(split) == 1:
            # The check and the statements share one relation, since creating it may copy the rows.
            with database.source(connection, rows) as source:
                distinct = self._has_distinct_keys(connection, rows, window)
                repeats = not distinct and self._repeats(connection, source, window)
                self._apply(connection, source, window, repeats=repeats)
        else:
            self._apply_split(connection, rows, split, window)

    def _apply_split(
        self, connection: Connection, rows: Rows, parts: Sequence[Rows], window: Window
    ) -> None:
        database, mode = self.target.database, self.target.mode
        repeats = True
        if mode.ambiguity_queries(self._terms(connection, "", window)):
            with database.relation(connection, rows) as source:
                repeats = self._repeats(connection, source, window)
                if repeats and mode.flag is not None:
                    # A deleted row leaves no order_by behind, so another part could restore it.
                    self._apply(connection, source, window, repeats=True)
                    return
                terms = self._terms(connection, source, window, repeats=repeats)
                for statement in mode.delete_statements(terms):
                    execute(connection, statement)
        for part in parts:
            with database.relation(connection, part) as source:
                terms = self._terms(connection, source, window, repeats=repeats)
                for statement in mode.statements(terms):
                    execute(connection, statement)

    def _apply(self, connection: Connection, source: str, window: Window, *, repeats: bool) -> None:
        mode, terms = self.target.mode, self._terms(connection, source, window, repeats=repeats)
        for statement in (*mode.delete_statements(terms), *mode.statements(terms)):
            execute(connection, statement)

    def _has_distinct_keys(self, connection: Connection, rows: Rows, window: Window) -> bool:
        """Return True if Arrow can tell that no key repeats, which saves a server a query."""
        mode = self.target.mode
        if self.target.database.in_file or not isinstance(rows, pyarrow.Table):
            return False
        if not mode.ambiguity_queries(self._terms(connection, "", window)):
            return False
        casts = self.target.casts(connection, self.kinds)
        exact = (arrow.is_integer, arrow.is_string, arrow.is_date32, arrow.is_timestamp)
        if any(key in casts or not any(test(rows[key].type) for test in exact) for key in mode.key):
            return False
        # Arrow would read a name that starts with a dot as a path.
        names = [str(number) for number in range(len(mode.key))]
        keys = rows.select(mode.key).rename_columns(names)
        return len(keys.group_by(names, use_threads=False).aggregate([])) == len(rows)

    def _repeats(self, connection: Connection, source: str, window: Window) -> bool:
        """Return False if all keys are known to be distinct. Raise AmbiguousKey on a conflict."""
        mode = self.target.mode
        terms = self._terms(connection, source, window)
        ambiguity_queries = mode.ambiguity_queries(terms)
        if not ambiguity_queries:
            return True
        if execute(connection, repeated_key_sql(terms, mode.key)).first() is None:
            return False
        for query in ambiguity_queries:
            found = execute(connection, query).first()
            if found is not None:
                raise self._ambiguous(found, window)
        return True

    def _ambiguous(self, values: Sequence[object], window: Window) -> AmbiguousKey:
        pairs = zip(self.target.mode.key, values, strict=True)
        key = ", ".join(f"{name}={value!r}" for name, value in pairs)
        sink = self.target.sink
        advice = "Or pass the mode an order_by= column that tells them apart"
        choices = [
            ("Combine these rows in the transform, and run again", ""),
            change_of_mode(advice, sink, window),
        ]
        return AmbiguousKey(sink=sink, key=key, window_id=window.id, choices=choices)

    def _terms(
        self, connection: Connection, source: str, window: Window, *, repeats: bool = True
    ) -> Terms:
        terms = self.target.terms(connection, self.kinds, source, window.id)
        return replace(terms, repeats=repeats)

    def _call(
        self, connection: Connection, mode: OwnFunction, rows: pyarrow.Table, window: Window
    ) -> None:
        assert mode.function is not None
        with self._guarded(connection, "the function of call()", window):
            check_done(mode.function, mode.function(connection, rows, window))

    @contextmanager
    def _guarded(self, connection: Connection, what: str, window: Window) -> Iterator[None]:
        try:
            with self.target.database.guard_transaction(connection):
                yield
        except Ended as ended:
            outcome = _BLOCKED if ended.prevented else _ENDED.format(table=self.target.name)
            raise TransactionEnded(
                sink=self.target.sink,
                what=what,
                window_id=window.id,
                outcome=_SUPPRESSED if isinstance(ended, Aborted) else outcome,
            ) from ended


# ----------------------------------------------------------------------------
# All tables of a sink

# The frame name of a sink that was given `table=`.
ONLY = ""


@dataclass(frozen=True, slots=True)
class Ready:
    """The result of `prepare`: each table's Arrow schema, writer and definition at that time."""

    schemas: Mapping[str, pyarrow.Schema]
    writers: dict[str, Writer]
    definitions: dict[str, str]


class Tables:
    """The tables of one sink, by the name of their frame."""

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
        self.reset("")

    def reset(self, sink: str) -> None:
        """Begin a new run, in which all tables are checked again."""
        self._targets = {
            key: TargetTable(name, mode, sink, self._database, self._evolve)
            for key, (name, mode) in self._modes.items()
        }
        self.ready = Ready({}, {}, {})
        self._seen: Connection | None = None

    @property
    def names(self) -> tuple[str, ...]:
        """The names given in `tables=`, or an empty tuple."""
        return tuple(key for key in self._modes if key != ONLY)

    @property
    def runs_custom_code(self) -> bool:
        """Whether a table is written by `sql(…)` or `call(…)`."""
        return not all(mode.makes_table for _, mode in self._modes.values())

    @property
    def replaces_windows(self) -> bool:
        """Whether every table is written by `replace_window`."""
        return all(isinstance(mode, ReplaceWindow) for _, mode in self._modes.values())

    @property
    def appends_early(self) -> bool:
        """Whether the sink only appends to one table of a server, by its bulk load."""
        direct = [writer.direct for writer in self.ready.writers.values()]
        return direct == [True] and self._database.task_loader() is not None

    def identity(self) -> SinkIdentity:
        """Return the tables and their modes. These strings are stored, so never reword them."""
        if not self.names:
            name, mode = self._modes[ONLY]
            return SinkIdentity(f"table {name}", mode.describe())
        several = sorted((str(name), mode.describe()) for name, mode in self._modes.values())
        target = f"tables {', '.join(name for name, _ in several)}"
        return SinkIdentity(target, "; ".join(f"{name}: {mode}" for name, mode in several))

    def existing(self, connection: Connection) -> dict[str, bool]:
        """Return whether each table exists, by its name."""
        return {str(target.name): target.exists(connection) for target in self._targets.values()}

    def count_rows(self, connection: Connection) -> int:
        """Return the total number of rows in the tables that exist."""
        names = [
            name for name, _ in self._modes.values() if self._database.is_table(connection, name)
        ]
        queries = (f"SELECT count(*) FROM {name.quoted(connection)}" for name in names)
        return sum(execute(connection, query).scalar_one() for query in queries)

    def schemas(self, schema: Schema) -> dict[str, pyarrow.Schema]:
        """Return the Arrow schemas by frame name."""
        return {ONLY: schema} if isinstance(schema, pyarrow.Schema) else dict(schema)

    def is_prepared(self, schema: Schema) -> bool:
        """Return whether the tables were already prepared for this schema."""
        return self.ready.schemas == self.schemas(schema)

    def prepare(self, connection: Connection, schema: Schema) -> Ready:
        """Create or check all tables, and report all findings in one TargetUnsuitable.

        The caller assigns the result to `ready` once its transaction is committed.
        """
        self._check_distinct(connection)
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
        self._seen = connection
        for key in ready.schemas:
            ready.definitions[key] = self._database.definition(connection, self._targets[key].name)
        return ready

    def recheck(self, connection: Connection) -> None:
        """Check tables that were altered since `prepare`. A dropped table fails on writing."""
        database, ready = self._database, self.ready
        if connection is self._seen and not database.concurrent_ddl:
            return
        for key, before in ready.definitions.items():
            target = replace(self._targets[key], in_window=True, stored={})
            if not target.mode.makes_table:
                continue
            if database.definition(connection, target.name) in ("", before):
                continue
            writer = self._writer(connection, target, ready.schemas[key])
            if not writer.accepts_rows_of(ready.writers[key]):
                types = [each.finding for each in writer.conversions.values()]
                target.refuse([*types, "it was altered while the window was computed: start again"])
            ready.writers[key] = writer
            ready.definitions[key] = database.definition(connection, target.name)
        self._seen = connection

    def _check_distinct(self, connection: Connection) -> None:
        """Refuse a table that is named twice, once with its schema and once without."""
        seen: dict[tuple[str, str], TargetTable] = {}
        for target in self._targets.values() if len(self._targets) > 1 else ():
            schema = target.name.schema or self._database.default_schema(connection)
            other = seen.setdefault((fold(schema), fold(target.name.name)), target)
            if other is not target:
                target.refuse([f"it is table {other.name}, which tables= fills already"])

    def _writer(
        self, connection: Connection, target: TargetTable, columns: pyarrow.Schema
    ) -> Writer:
        kinds, conversions = target.prepare(connection, columns)
        never_null = target.never_null(connection)
        checks = target.value_checks(kinds)
        checked = [target.stored[fold(column)] for column in checks]
        direct = (
            type(target.mode) is Mode
            and self._database.can_append(connection, target.name, kinds)
            and not target.casts(connection, kinds)
        )
        size = self._rows_per_statement
        return Writer(target, kinds, size, never_null, conversions, checks, checked, direct)

    def name(self, key: str) -> str:
        """Return the table name for a frame name."""
        return str(self._targets[key].name)

    def fetch(
        self,
        output: Output,
        window: Window,
        loads: Loads,
        letters: DeadLetters | None,
        early: EarlyAppend,
    ) -> Staged:
        """Fetch and check each table's rows. Bad values become dead letters or raise BadValue."""
        frames = output if isinstance(output, Mapping) else {ONLY: output}
        staged: dict[str, Rows] = {}
        rejects: list[Reject] = []
        for key, frame in frames.items():
            writer = self.ready.writers[key]
            most = 0 if letters is None else letters.most
            fetched = loads.fetch(
                frame, Request(self.ready.schemas[key], writer, window, most, early)
            )
            # Of a staging table's rows, only those that the tasks refused are left to judge.
            rows = fetched.refused if isinstance(fetched, ServerRows) else fetched
            if letters is not None and writer.refusal(rows) is not None:
                early.cancel()
                rows, found = sift(as_table(rows), writer.refusal, most - len(rejects))
                rejects += [Reject(self.name(key), reason, row) for reason, row in found]
                check_count(rejects, most, writer.target.sink, window.id)
            if isinstance(rows, Spool) and writer.conversions:
                early.wait()  # Converting replaces the files that it reads.
            rows = writer.converted(rows)
            if letters is None:
                writer.check(rows, window)
            staged[key] = fetched if isinstance(fetched, ServerRows) else rows
        early.wait()
        return Staged(window.id, staged, tuple(rejects))

    def deletes_first(self, staged: Staged) -> Staged:
        """Order the rows for trial writes. A row may be valid only after a later row's delete."""
        ordered = dict(staged.rows)
        for key, rows in staged.rows.items():
            flag = self._targets[key].mode.flag
            if flag is not None and rows.num_rows:
                table = as_table(rows)
                deletes = is_delete(table, flag)
                halves = table.filter(deletes), table.filter(compute.invert(deletes))
                ordered[key] = pyarrow.concat_tables(halves)
        return replace(staged, rows=ordered)

    def explain(self, staged: Mapping[str, Rows], window: Window) -> None:
        """After a database error, raise BadValue if a spooled value caused it.

        Rows in memory were already checked in full by `fetch`.
        """
        for key, rows in staged.items():
            if isinstance(rows, Spool):
                # If the spool is missing or damaged, that was the cause.
                with suppress(OSError, pyarrow.ArrowException):
                    self.ready.writers[key].check(rows, window, thorough=True)

    def refuse_rivals(self, connection: Connection, ledger: Ledger, run_id: str) -> None:
        """Raise TargetUnsuitable if this sink and another would delete each other's rows."""
        if not any(isinstance(mode, ReplaceWindow) for _, mode in self._modes.values()):
            return
        home = self._database.default_schema(connection)
        mine = window_columns(self._modes.values(), home)
        for pipeline, sink, target, mode in ledger.others_beside(connection, run_id):
            for place in filter(mine.__contains__, stored_window_columns(target, mode, home)):
                findings = (
                    f"sink {sink} of pipeline {pipeline} fills it by {place[2]} as well,"
                    " and each would delete the other's rows: give one of them a different"
                    " column="
                )
                sink = next(iter(self._targets.values())).sink
                raise TargetUnsuitable(table=str(mine[place]), sink=sink, findings=findings)

    def write(self, connection: Connection, staged: Mapping[str, Rows], window: Window) -> None:
        """Apply the rows to each table inside the caller's transaction."""
        for key, rows in staged.items():
            self.ready.writers[key].write(connection, rows, window)
