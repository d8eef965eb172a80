"""Checks a window's rows and writes them to the tables of a sink."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.compute as compute
import sqlalchemy as sql

from jdbc_sink.casts.values import VALUE_BYTES, is_delete
from jdbc_sink.connections import one_line
from jdbc_sink.errors import DeleteInDoubt, OverwriteRefused, TargetUnsuitable
from jdbc_sink.generic.database import Generic
from jdbc_sink.loads.choice import Loads, Request
from jdbc_sink.mirrors.changes import DERIVED, Changes, Transact, check_side_effects
from jdbc_sink.mirrors.migrating import MigratingTable, renew_digests
from jdbc_sink.mirrors.migrations import Migrations
from jdbc_sink.modes import Mode, Overwrite, ReplaceWindow
from jdbc_sink.writing.altering import Altering, is_outdated
from jdbc_sink.writing.clearing import TRUSTED, Clearing, Fingerprint
from jdbc_sink.writing.conversions import converted_schema, rounded_values
from jdbc_sink.writing.rejects import Reject, Staged, check_count, row_json, sift_values
from jdbc_sink.writing.renewing import brings_own_columns, may_renew, plan_renewal, renew_table
from jdbc_sink.writing.replacing import Replacing
from jdbc_sink.writing.rows import ONLY, as_table
from jdbc_sink.writing.server_rows import ServerRows
from jdbc_sink.writing.statement_sizes import StatementSizes
from jdbc_sink.writing.table import WIDEN, NewTable, TargetTable
from jdbc_sink.writing.writer import Writer
from windowed_base.clients.sql.databases.names import TableName, execute, fold
from windowed_base.clients.urls import redacted
from windowed_base.contracts.news import Migration
from windowed_base.contracts.previews import Preview
from windowed_base.messages.errors import warn
from windowed_base.messages.words import Fix
from windowed_base.model.wiring import ROWS_COUNTED_MAX, SinkIdentity
from windowed_base.rows.declared import declared_key, declared_type
from windowed_base.rows.pieces import slices
from windowed_base.rows.row_numbers import filtered
from windowed_base.spark.batches import collected

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.casts.policy import ValuePolicy
    from jdbc_sink.databases.base import Database
    from jdbc_sink.ledgers.ledger import Ledger
    from jdbc_sink.loads.early_append import EarlyAppend
    from jdbc_sink.ownership.sharing import SharedTables
    from jdbc_sink.routing.template import Template
    from jdbc_sink.writing.rejects import DeadLetters
    from jdbc_sink.writing.rows import Rows
    from windowed_base.contracts import Output, Schema, SinkContext
    from windowed_base.contracts.news import SinkNews
    from windowed_base.model.window import Window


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
# All tables of a sink

IN_TABLE = "in table "
_INCOMPLETE = "the update lacks an unchanged value, and the table has no row to take it from"


@dataclass(frozen=True, slots=True)
class Ready:
    """The result of `prepare`: each table's Arrow schema, writer and definition at that time.

    If overwritten tables have foreign keys, `order` has each after those that it refers to.
    """

    schemas: Mapping[str, pyarrow.Schema]
    writers: dict[str, Writer]
    definitions: dict[str, str]
    order: Sequence[str] = ()

    @property
    def uses_zone(self) -> bool:
        """Whether the sink's time zone decides any value."""
        writers = self.writers.values()
        return any(each.zoned for writer in writers for each in writer.conversions.values())


class Tables:
    """The tables of one sink, by the name of their frame.

    With a template, the tables are those of `recall` and `admit`. A window's work then depends only
    on its own frames, so that idle tables cost nothing.

    Attributes:
        emptied: The tables that the guard lets this window empty, without `allow_empty`.
        ignored: How many rows of the window that was last written the tables have left out.
        migrations: Those of the announced window.
        new_table: How tables are created from the next `reset` on.
        shared: Who else writes the tables. The sink sets it when it is opened.
        sizes: The limits on the rows of a statement.
        template: Names a table after each frame, or is None. `modes` then has it as the only table.
    """

    ignored = 0
    new_table = NewTable()
    shared: SharedTables

    def __init__(
        self,
        modes: Mapping[str, tuple[TableName, Mode]],
        database: Database,
        *,
        evolve: str | None,
        rows_per_statement: int,
        policy: ValuePolicy,
        template: Template | None = None,
    ) -> None:
        self._given = modes
        self._modes = modes
        self.template = template
        self._database = database
        self._evolve = evolve
        self._policy = policy
        self._rows_per_statement = rows_per_statement
        self._targets: dict[str, TargetTable] = {}
        self.sizes = StatementSizes()
        self.reset(None)

    @property
    def given_names(self) -> list[TableName]:
        """The tables as the sink's arguments name them."""
        return [name for name, _ in self._given.values()]

    def use_names(self, exact_names: Mapping[str, str]) -> None:
        """Write to these tables in place of the given ones. The identity stays the same."""
        self._modes = {
            key: (TableName.parse(exact_names.get(str(name), str(name))), mode)
            for key, (name, mode) in self._given.items()
        }
        for key, (name, _) in self._modes.items():
            if self._targets[key].name != name:
                self._add(key)

    def use_policy(self, zone: str, *, own_types: bool) -> None:
        """Complete the `ValuePolicy` with what the ledger says. Call it before `prepare`."""
        self._policy = policy = replace(self._policy, zone=zone, own_types=own_types)
        self._targets = {key: replace(each, policy=policy) for key, each in self._targets.items()}

    def reset(self, context: SinkContext | None) -> None:
        """Begin a new run, in which all tables are checked again."""
        self._sink, self._is_copy = (context.sink, context.is_copy) if context else ("", False)
        self._is_batch = context is not None and context.batch_run is not None
        self._rounded: dict[str, set[str]] = defaultdict(set)
        self._targets, self._derived = {}, dict[str, Changes]()
        self._noted: Mapping[str, str] = {}
        self.emptied: set[TableName] = set()
        self.migrations = Migrations(None, {})
        self.ready = Ready({}, {}, {})
        self._previews: dict[str, Preview] = {}
        self._outdated: set[str] = set()
        # The connection on which each table was last checked.
        self._seen: dict[str, Connection] = {}
        for key in () if self.template else self._modes:
            self._add(key)

    def _new_target(self, key: str) -> TargetTable:
        settings = self._sink, self._database, self._evolve, self._policy, self._is_copy
        name, mode = self.mode_of(key)
        return TargetTable(name, mode, *settings, sizes=self.sizes, new_table=self.new_table)

    def _add(self, key: str) -> None:
        self._targets[key] = target = self._new_target(key)
        if target.mode.name in DERIVED:
            self._derived[key] = DERIVED[target.mode.name](target)

    def writer_of(self, frame: str) -> Writer:
        """Return the writer of a frame's table, which must be prepared."""
        return self.ready.writers[frame]

    def follows_migrations(self, table: str | None) -> bool:
        """Return whether the table of a frame, or for None the only table, can be altered so."""
        mode = self._modes[ONLY if table is None or self.template else table][1]
        return mode.name in DERIVED and not isinstance(self._database, Generic)

    def announce(self, window: Window, news: SinkNews) -> None:
        """Have the next `prepare` follow the window's migrations."""
        found = {t or ONLY: each for t, each in news.tables.items() if self.follows_migrations(t)}
        is_mirror = any(mode.name in DERIVED for _, mode in self._modes.values())
        self.migrations = Migrations(window if is_mirror else None, found)

    def preview_rows(self, previews: Mapping[str | None, Preview]) -> bool:
        """Keep these previews for `prepare`, and return whether a table needs it again."""
        self._previews = {table or ONLY: preview for table, preview in previews.items()}
        self._outdated = {
            key
            for key, preview in self._previews.items()
            if key in self.ready.writers and is_outdated(self.ready.writers[key].target, preview)
        }
        return bool(self._outdated)

    def recall(self, noted: Mapping[str, str]) -> None:
        """Take the tables of a template from the ledger. Those that are prepared stay."""
        self._noted = dict(noted)
        for key in self._targets.keys() - self.ready.writers.keys():
            del self._targets[key]
            self._derived.pop(key, None)
        self.admit(noted)

    def admit(self, frames: Iterable[str]) -> dict[str, TargetTable]:
        """Give each frame its table by the template. Return the tables that are not noted yet."""
        for key in frames:
            if key not in self._targets:
                self._add(key)
        found = sorted(self._targets.items())
        return {key: each for key, each in found if self._noted.get(key) != each.name.name}

    def routed(self, connection: Connection | None = None) -> dict[str, str]:
        """Return the ledger's note of a template's tables: with a connection, those that exist."""
        return {
            key: target.name.name
            for key, target in self._targets.items()
            if self.template and (connection is None or target.exists(connection))
        }

    @property
    def targets(self) -> Mapping[str, TargetTable]:
        """The tables by the name of their frame."""
        return self._targets

    def only_plan(self, absent: Collection[str] = ()) -> None:
        """Have `prepare` change nothing until the next `reset`, and take some tables as missing."""
        self._targets = {
            key: _as_absent(target) if key in absent else replace(target, planned={})
            for key, target in self._targets.items()
        }

    def plan_new_table(
        self, connection: Connection, key: str, frame: pyarrow.Schema
    ) -> TargetTable:
        """Return a table with the `planned` columns that it would get if it were missing."""
        target = _as_absent(self._targets[key])
        if key in self._derived:
            upsert, frame = self._derived[key].upsert(frame)
            target = replace(target, mode=upsert)
        target = target.resolved(connection, frame)
        target.prepare(connection, frame)
        return target

    @property
    def names(self) -> tuple[str, ...]:
        """The names given in `tables=`, or an empty tuple."""
        return tuple(key for key in self._modes if key != ONLY)

    @property
    def runs_custom_code(self) -> bool:
        """Whether a table is written by `sql(…)` or `call(…)`."""
        return not all(mode.makes_table for _, mode in self._modes.values())

    @property
    def modes(self) -> list[tuple[TableName, Mode]]:
        """Each table, or the template, with its mode."""
        return list(self._modes.values())

    @property
    def known(self) -> list[tuple[TableName, Mode]]:
        """Each table with its mode, also those that a template has named."""
        return list(map(self.mode_of, self._targets))

    @property
    def derived(self) -> Mapping[str, Changes]:
        """What `apply_changes` or `history` does to each of their tables, by its frame's name."""
        return self._derived

    @property
    def mirrors(self) -> list[str]:
        """The names of the frames that `apply_changes` writes."""
        return [key for key in self._derived if self.mode_of(key)[1].name == "apply_changes"]

    @property
    def appends_early(self) -> bool:
        """Whether the sink only appends to one table of a server, by its bulk load."""
        return [each.target.mode.name for each in self._early_writers()] == ["append"]

    @property
    def replaces_early(self) -> bool:
        """The same for an overwrite of one whole table, if it has no rounding to warn of."""
        return any(
            each.target.mode.replaces_all
            and not each.target.reload.alters
            and not any(conversion.careful for conversion in each.conversions.values())
            for each in self._early_writers()
        )

    def _early_writers(self) -> list[Writer]:
        writers = [] if self.template else list(self.ready.writers.values())
        is_possible = len(writers) == 1 and self._database.loader.task_loader() is not None
        return [each for each in writers if is_possible and (each.direct or each.parses)]

    def identity(self) -> SinkIdentity:
        """Return the tables and their modes. These strings are stored, so never reword them."""
        if not self.names:
            name, mode = self._given[ONLY]
            return SinkIdentity(f"table {name}", mode.describe())
        several = sorted((str(name), mode.describe()) for name, mode in self._given.values())
        target = f"tables {', '.join(name for name, _ in several)}"
        return SinkIdentity(target, "; ".join(f"{name}: {mode}" for name, mode in several))

    def existing(self, connection: Connection) -> dict[str, bool]:
        """Return whether each table exists, by its name."""
        return {str(target.name): target.exists(connection) for target in self._targets.values()}

    def count_rows(self, connection: Connection) -> int | None:
        """Return the number of rows in the tables that exist, counting to ROWS_COUNTED_MAX.

        None replaces 0 if a view or the user's own statements may have put rows elsewhere.
        """
        count, is_all = 0, True
        for target in self._targets.values():
            name = target.name
            is_all &= target.mode.makes_table and not self._database.catalog.is_view(
                connection, name
            )
            if self._database.catalog.is_table(connection, name):
                table = sql.table(name.name, schema=name.schema)
                some = sql.select(sql.literal_column("1", sql.Integer).label("one")).select_from(
                    table
                )
                limited = some.limit(ROWS_COUNTED_MAX).subquery()
                count += connection.scalar(sql.select(sql.func.count()).select_from(limited)) or 0
        return min(count, ROWS_COUNTED_MAX) if count or is_all else None

    def schemas(self, schema: Schema) -> dict[str, pyarrow.Schema]:
        """Return the Arrow schemas of the rows that are written, by frame name."""
        given = by_frame(schema)
        return given | {key: each.upsert(given[key])[1] for key, each in self._derived_of(given)}

    def _derived_of(self, frames: Iterable[str]) -> list[tuple[str, Changes]]:
        return [(key, self._derived[key]) for key in frames if key in self._derived]

    def is_prepared(self, schema: Schema) -> bool:
        """Return whether the tables were already prepared for this schema."""
        # The source's key may change while its columns stay the same.
        known, given = self.ready.schemas, self.schemas(schema)
        if self._outdated or not self.migrations.due.keys().isdisjoint(given):
            return False
        if not known or any(
            key not in known or known[key] != own or _declared(known[key]) != _declared(own)
            for key, own in given.items()
        ):
            return False
        if any(self.ready.writers[key].target.reload.has_begun for key in given):
            return False
        return all(
            each.upsert(by_frame(schema)[key])[0] == self.ready.writers[key].target.mode
            for key, each in self._derived_of(given)
        )

    def prepare(self, connection: Connection, schema: Schema) -> Ready:
        """Create or check the frames' tables, and report all findings in one TargetUnsuitable.

        The caller passes the result to `accept` once its transaction is committed.
        """
        given = by_frame(schema)
        for key, derived in self._derived_of(given):
            upsert, _ = derived.upsert(given[key])
            self._targets[key] = replace(self._targets[key], mode=upsert)
        self._check_distinct(connection)
        self._check_dependents(connection)
        for key in filter(given.__contains__, self.mirrors):
            check_side_effects(connection, self._targets[key], given[key])
        replaced = [name for name, mode in self.known if isinstance(mode, Overwrite)]
        referred = (self._database.catalog.referrers(connection, name) for name in replaced)
        order = list(self.parents_first(connection)) if len(replaced) > 1 and any(referred) else ()
        ready = Ready(self.schemas(schema), {}, {}, order)
        refused: list[TargetUnsuitable] = []
        for key, columns in ready.schemas.items():
            try:
                ready.writers[key] = self._migrated(connection, key, columns)
            except TargetUnsuitable as error:
                refused.append(error)
                if isinstance(error.__context__, sql.exc.DBAPIError):
                    break  # The failed statement may have aborted the transaction.
        if len(refused) == 1:
            raise refused[0]
        if refused:
            values = [error.values for error in refused]
            raise TargetUnsuitable(
                table=" and ".join(str(each["table"]) for each in values),
                sink=values[0]["sink"],
                findings="; ".join(f"{each['table']}: {each['findings']}" for each in values),
                remedy=" ".join(dict.fromkeys(str(each["remedy"]) for each in values)),
            ).fixed_by(*(fix for fix in refused[0].fixes if all(fix in e.fixes for e in refused)))
        for key in ready.schemas:
            self._seen[key] = connection
            if (target := self._targets[key]).planned is None:
                ready.definitions[key] = self._database.catalog.definition(connection, target.name)
        return ready

    def accept(self, fresh: Ready) -> None:
        """Add the result of `prepare` to `ready`, and tell the changes that it has committed."""
        self._outdated.clear()
        old = self.ready
        self.ready = Ready(
            {**old.schemas, **fresh.schemas},
            old.writers | fresh.writers,
            old.definitions | fresh.definitions,
            fresh.order,
        )
        for writer in fresh.writers.values():
            target = writer.target
            if not (target.defers or (target.reload.alters and not target.is_copy)):
                target.report_changes()

    def parents_first(self, connection: Connection) -> dict[str, TargetTable]:
        """Return the tables, each after those that its foreign keys refer to, apart from cycles."""
        database, rest, found = self._database, dict(self._targets), {}
        if len(rest) <= 1:
            return rest
        keys = {database.catalog.place_of(connection, each.name): key for key, each in rest.items()}
        parents: dict[str | None, set[str]] = defaultdict(set)
        for key, target in rest.items():
            for child in database.catalog.referrers(connection, target.name):
                parents[keys.get(database.catalog.place_of(connection, child))].add(key)
        while rest:
            free = (key for key in rest if (parents[key] - {key}).isdisjoint(rest))
            key = next(free, next(iter(rest)))
            found[key] = rest.pop(key)
        return found

    def clear(self, connection: Connection, window: Window) -> None:
        """Delete the old rows before the first `append`, if the sink `replaces_early`."""
        (writer,) = self.ready.writers.values()
        if writer.target.mode.replaces_all:
            self._database.transactions.lock_for_overwrite(connection, writer.target.name)
            writer.clearing(connection, window).delete_all()

    def append(self, connection: Connection, rows: Rows, window: Window, *, checks: bool) -> None:
        """Convert and write some of a window's rows. Only for a sink that writes early."""
        (writer,) = self.ready.writers.values()
        rows = writer.converted(rows)
        if checks:
            writer.check(rows, window)
        self.ignored += writer.write(connection, rows, window)

    def recheck(self, connection: Connection, frames: Iterable[str] = ()) -> None:
        """Check the frames' tables, or else all, if they were altered since `prepare`."""
        for key in frames if self.template else [*frames] or self.ready.definitions:
            if self._database.transactions.concurrent_ddl or connection is not self._seen[key]:
                self._recheck(connection, key)
                self._seen[key] = connection

    def _recheck(self, connection: Connection, key: str) -> None:
        """A dropped table fails on writing."""
        database, ready = self._database, self.ready
        target = replace(self._targets[key], in_window=True, stored={})
        if not target.mode.makes_table:
            return
        if database.catalog.definition(connection, target.name) in ("", ready.definitions[key]):
            return
        writer = self._writer(connection, target, ready.schemas[key], self._previews.get(key))
        if not writer.accepts_rows_of(ready.writers[key]):
            types = [each.finding for each in writer.conversions.values()]
            target.refuse([*types, "it was altered while the rows were computed: start again"])
        ready.writers[key] = writer
        ready.definitions[key] = database.catalog.definition(connection, target.name)

    def _check_distinct(self, connection: Connection) -> None:
        """Refuse a table that is named twice, once with its schema and once without."""
        seen: dict[tuple[str, str], TargetTable] = {}
        for target in self._targets.values() if len(self._modes) > 1 else ():
            schema = target.name.schema or self._database.catalog.default_schema(connection)
            other = seen.setdefault((fold(schema), fold(target.name.name)), target)
            if other is not target:
                target.refuse([f"it is table {other.name}, which tables= fills already"])

    def _check_dependents(self, connection: Connection) -> None:
        """Refuse an overwrite that a foreign key would carry to rows that it does not replace."""
        replaced = [each for each in self._targets.values() if isinstance(each.mode, Overwrite)]
        for target in replaced:
            whole = (each for each in replaced if not each.mode.by)
            target.refuse(
                [
                    f"overwrite() would also delete or change rows of table {other}, whose foreign"
                    " key has an ON DELETE action: use upsert(…), or overwrite both with tables="
                    for other in self._dependents(connection, target, whole)
                ]
            )

    def _dependents(
        self, connection: Connection, target: TargetTable, exempt: Iterable[TargetTable]
    ) -> list[TableName]:
        database = self._database
        ours = {
            replace(e.name, schema=database.catalog.schema_of(connection, e.name)) for e in exempt
        }
        return [
            each
            for each in database.checks.find_dependents(connection, target.name)
            if each not in ours
        ]

    def _warn_of_dependents(self, connection: Connection, target: TargetTable) -> None:
        others = (each for each in self._targets.values() if each.name != target.name)
        for other in self._dependents(connection, target, others)[:1]:
            text = (
                f"Sink {target.sink} replaces rows of table {target.name}. A foreign key of table"
                f" {other} also deletes or changes the rows that refer to them. Write those again."
            )
            warn(DeleteInDoubt(text))

    def _migrated(self, connection: Connection, key: str, columns: pyarrow.Schema) -> Writer:
        """Follow the table's migration if it has one, and return its writer."""
        target, due = self._targets[key], self.migrations.due.get(key)
        if not (due and columns.names and self._database.catalog.is_table(connection, target.name)):
            # A mirror reads its stored rows, with the new columns, before its transaction begins.
            if key in self._previews and key not in self._derived:
                target = target.deferring()
            writer = self._writer(connection, target, columns, self._previews.get(key))
            is_history = self.mode_of(key)[1].name == "history"
            if is_history and writer.target.printed and target.planned is None:
                self._database.transactions.end_step(connection)
                renew_digests(connection, writer, columns)
            return writer
        self._targets[key] = target = replace(target, stored={})
        mode = self.mode_of(key)[1]
        table = MigratingTable(
            connection,
            target.resolved(connection, columns),
            columns,
            due.migration or Migration(),
            is_copied=due.is_copied_again,
            is_history=mode.name == "history",
            follows_key=not mode.key,
            sharing=self.shared.read_sharing(connection, target),
        )
        self.migrations.rename(table)
        return table.follow(lambda each: self._writer(connection, each, columns))

    def _writer(
        self,
        connection: Connection,
        target: TargetTable,
        columns: pyarrow.Schema,
        preview: Preview | None = None,
    ) -> Writer:
        target = target.resolved(connection, columns)
        if sent := target.alterable_schema(connection, columns):
            target = self._follow(connection, target, sent, preview)
        kinds, conversions = target.prepare(connection, columns)
        never_null = target.never_null(connection)
        checks = target.value_checks(kinds)
        checked = [target.stored[fold(column)] for column in checks]
        appends = (
            type(target.mode) in (Mode, Overwrite)
            and target.mode.on_conflict == "fail"
            and target.planned is None
            and not target.reload.alters
            and not target.deferred
        )
        database, sent = self._database, converted_schema(columns, conversions)
        casts = bool(target.casts(connection, kinds))
        direct = (
            appends and not casts and database.loader.can_append(connection, target.name, kinds)
        )
        parses = appends and casts and database.loader.can_parse(connection, target.name, sent)
        if target.reload.columns and database.loader.task_loader() is not None:
            direct = kinds == {column.name: column.type for column in target.stored.values()}
        size = self._rows_per_statement
        return Writer(target, kinds, size, never_null, conversions, checks, checked, direct, parses)

    def _follow(
        self,
        connection: Connection,
        target: TargetTable,
        sent: pyarrow.Schema,
        preview: Preview | None,
    ) -> TargetTable:
        """Change an existing table for a frame, or plan that. Return the target to prepare."""
        # A swap of one table would not be atomic with the rows of the others.
        is_atomic = self._database.transactions.transactional_ddl or not self._has_several
        if brings_own_columns(target) and is_atomic and may_renew(connection, target):
            return plan_renewal(connection, target, sent)
        is_reloaded = target.has_source_key and target.evolve == WIDEN
        follower = Replacing if is_reloaded or brings_own_columns(target) else Altering
        follower(connection, target, preview).follow(sent)
        return target

    @property
    def _has_several(self) -> bool:
        return len(self._modes) > 1 or self.template is not None

    def renews(self, target: TargetTable, rows: Rows, window: Window) -> bool:
        """Return whether the window creates this table again."""
        return bool(target.reload.columns) and self._empties(target, rows, window)

    def target_of(self, table: str | None) -> TargetTable:
        """Return the table of a frame, or for None the only table."""
        key = ONLY if table is None else table
        return self._targets.get(key) or self._new_target(key)

    def mode_of(self, table: str | None) -> tuple[TableName, Mode]:
        """Return the table of a frame, or for None the only table, with its mode."""
        if table and self.template:
            return self.template.table_of(table, self._noted), self._modes[ONLY][1]
        return self._modes[ONLY if table is None else table]

    def name(self, key: str) -> str:
        """Return the table name for a frame name."""
        return str(self._targets[key].name)

    def net_rows(self, output: Output, transact: Transact) -> Output:
        """Replace the frames of `apply_changes` and `history` by the rows that they stage."""
        frames = dict(output) if isinstance(output, Mapping) else {ONLY: output}
        for key, derived in self._derived_of(frames):
            frames[key] = derived.stage(
                collected(frames[key]), self.ready.writers[key], transact, self.shared
            )
        return frames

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
        self.ignored = 0
        staged: dict[str, Rows] = {}
        rejects: list[Reject] = []
        for key, frame in frames.items():
            writer = self.ready.writers[key]
            most = 0 if letters is None else letters.most
            for some in self._derived[key].incomplete if key in self._derived else ():
                texts = (row_json(some.slice(at, 1)) for at in range(min(len(some), most + 1)))
                rejects += [Reject(self.name(key), _INCOMPLETE, text) for text in texts]
                check_count(rejects, most, writer.target.sink, window.id)
            fetched = loads.fetch(
                frame, Request(self.ready.schemas[key], writer, window, most, early)
            )
            # Of a staging table's rows, only those that the tasks refused are left to judge.
            rows = fetched.refused if isinstance(fetched, ServerRows) else fetched
            if letters is not None and writer.refusal(rows) is not None:
                early.cancel()
                rows, found = sift_values(rows, writer.refusal, most - len(rejects))
                rejects += [Reject(self.name(key), reason, row) for reason, row in found]
                check_count(rejects, most, writer.target.sink, window.id)
            rows = writer.converted(rows)
            if letters is None:
                writer.check(rows, window)
            self._warn_of_rounding(key, fetched)
            staged[key] = fetched if isinstance(fetched, ServerRows) else rows
        early.wait()
        return Staged(window.id, staged, tuple(rejects))

    def _warn_of_rounding(self, key: str, rows: Rows) -> None:
        """Name the columns whose rounding the user must be told of, each once in a run."""
        writer, known = self.ready.writers[key], self._rounded[key]
        found: dict[str, str] = {}
        if isinstance(rows, ServerRows):
            found |= rows.rounded
        elif names := [name for name, each in writer.conversions.items() if each.careful]:
            for some in slices(as_table(rows).select(names), row_bytes=VALUE_BYTES):
                found |= rounded_values(writer.conversions, some, {*known, *found})
        for column in sorted(found.keys() - known):
            writer.warn_of_rounding(column, found[column])
            known.add(column)

    def deletes_first(self, staged: Staged) -> Staged:
        """Order the rows for trial writes. A row may be valid only after a later row's delete."""
        ordered = dict(staged.rows)
        for key, rows in staged.rows.items():
            flag = self._targets[key].mode.flag
            if flag is not None and rows.num_rows:
                ordered[key] = _deletes_first(as_table(rows), flag)
        return replace(staged, rows=ordered)

    def refuse_rivals(self, connection: Connection, ledger: Ledger, run_id: str) -> None:
        """Raise TargetUnsuitable if this sink and another would delete each other's rows."""
        if not any(isinstance(mode, ReplaceWindow) for _, mode in self._modes.values()):
            return
        home = self._database.catalog.default_schema(connection)
        mine = window_columns(self._modes.values(), home)
        for pipeline, sink, target, mode in ledger.others_beside(connection, run_id):
            for place in filter(mine.__contains__, stored_window_columns(target, mode, home)):
                findings = (
                    f"sink {sink} of pipeline {pipeline} fills it by {place[2]} as well,"
                    " and each would delete the other's rows: give one of them a different"
                    " column="
                )
                sink = next(iter(self._targets.values())).sink
                raise TargetUnsuitable(
                    table=str(mine[place]), sink=sink, findings=findings, remedy=""
                )

    def refuse_empty(self, connection: Connection, staged: Staged, window: Window) -> None:
        """Raise OverwriteRefused for an empty frame, unless it is allowed or the table is empty."""
        for key, rows in staged.rows.items():
            target = self._targets[key]
            mode = target.mode
            # In a pipeline or stream, a window without rows is ordinary, and replaces no groups.
            harmless = (mode.by and not self._is_batch) or _had_no_input(window)
            is_allowed = mode.allow_empty or target.name in self.emptied
            if not isinstance(mode, Overwrite) or rows.num_rows or is_allowed or harmless:
                continue
            rejects = [each for each in staged.rejects if each.table == str(target.name)]
            if rejects or target.may_have_rows(connection):
                what = "source" if self._is_copy else "frame"
                reason = "all rows were rejected" if rejects else f"the {what} has no rows"
                effect = "write nothing" if mode.by else "empty the table"
                remedy = f"Check the source. To {effect} in this case, pass allow_empty=True."
                table = str(target.name)
                error = OverwriteRefused(
                    sink=target.sink, table=table, reason=reason, remedy=remedy
                )
                raise error.fixed_by(Fix(effect, target={"allow_empty": True}))

    def write(
        self,
        connection: Connection,
        staged: Mapping[str, Rows],
        window: Window,
        own: Mapping[str, Fingerprint] | None,
    ) -> None:
        """Apply the rows to each table inside the caller's transaction.

        `own` has what the ledger knows of the rows that it wrote for this window, or is None if it
        has not written the window.
        """
        order = [key for key in self.ready.order or staged if key in staged]
        writers = {key: self.ready.writers[key] for key in order}
        derived = dict(self._derived_of(staged))
        for key in sorted(derived):
            derived[key].lock(connection, writers[key].target, self.shared)
        for key, writer in writers.items():
            with self._writing(writer):
                if self.renews(writer.target, staged[key], window):
                    renew_table(connection, writer.target)
                Altering(connection, writer.target).apply_deferred()
        emptied = {
            key: writer.target.name
            for key, writer in writers.items()
            if self._empties(writer.target, staged[key], window)
        }
        for statement in self._database.ddl.emptying_statements(connection, [*emptied.values()]):
            execute(connection, statement)
        # Tables come before those that refer to them, so they are emptied in reverse.
        for key, writer in reversed(writers.items()):
            with self._writing(writer):
                self._make_room(writer.clearing(connection, window), key, staged[key], window, own)
        self.ignored = 0
        for key, writer in writers.items():
            with self._writing(writer):
                if key in derived:
                    self.ignored += derived[key].write(connection, writer, staged[key], window)
                else:
                    self.ignored += writer.write(connection, staged[key], window)

    @contextmanager
    def _writing(self, writer: Writer) -> Iterator[None]:
        """Note the table of a statement that fails, since the database may not name it."""
        try:
            yield
        except sql.exc.DBAPIError as error:
            error.add_note(f"{IN_TABLE}{writer.target.name}")
            raise

    def _make_room(
        self,
        clearing: Clearing,
        key: str,
        rows: Rows,
        window: Window,
        own: Mapping[str, Fingerprint] | None,
    ) -> None:
        """Let a table keep the digits of these rows, and delete the rows that they replace."""
        connection = clearing.connection
        target = clearing.target
        if isinstance(rows, pyarrow.Table):
            Altering(connection, target).keep_digits(rows)
        if isinstance(target.mode, ReplaceWindow):
            earlier = None if own is None else own.get(str(target.name), TRUSTED)
            if earlier is not None:
                self._warn_of_dependents(connection, target)
            clearing.delete_window(target.mode.column, earlier)
        elif isinstance(target.mode, Overwrite):
            self._overwrite(clearing, rows, window)
        elif key in self._derived and self._derived[key].empties:
            clearing.delete_all()

    def deletes_rows(self, target: TargetTable, row_count: int, window: Window) -> bool:
        """Return whether an overwrite with so many rows deletes anything."""
        mode = target.mode
        may_empty = mode.replaces_all and (mode.allow_empty or target.name in self.emptied)
        return bool(row_count) or (may_empty and not _had_no_input(window))

    def _empties(self, target: TargetTable, rows: Rows, window: Window) -> bool:
        """Return whether the window deletes all of the table's rows."""
        return target.mode.replaces_all and self.deletes_rows(target, rows.num_rows, window)

    def _overwrite(self, clearing: Clearing, rows: Rows, window: Window) -> None:
        target = clearing.target
        self._database.transactions.lock_for_overwrite(clearing.connection, target.name)
        try:
            if target.mode.by:
                clearing.delete_groups(rows, target.mode.by)
            elif self._empties(target, rows, window):
                if target.reload.alters and not self._database.in_file:
                    clearing.delete_all()  # Unlike those of the DDL, this DELETE can be divided.
                Replacing(clearing.connection, target).apply_to_empty_table()
                clearing.delete_all()
        except sql.exc.IntegrityError as error:
            # The new rows are not at fault, so they must not become dead letters.
            reason = f"its rows cannot be deleted: {one_line(redacted(error.orig)).rstrip('.')}"
            remedy = "If another table refers to them, use upsert(…), or overwrite both by tables=."
            table = str(target.name)
            raise OverwriteRefused(
                sink=target.sink, table=table, reason=reason, remedy=remedy
            ) from error

    def fingerprints(
        self, connection: Connection, staged: Mapping[str, Rows], window: Window
    ) -> dict[str, Fingerprint]:
        """Describe the window's rows in each table of `replace_window`."""
        found: dict[str, Fingerprint] = {}
        for key, rows in staged.items():
            writer = self.ready.writers[key]
            if isinstance(mode := writer.target.mode, ReplaceWindow):
                seen = writer.clearing(connection, window).fingerprint(mode.column)
                # A policy may already hide some of them.
                found[self.name(key)] = {**seen, "count": max(seen["count"], rows.num_rows)}
        return found


class _AbsentTable(TargetTable):
    """A table that is planned as if it had been dropped."""

    def exists(self, connection: Connection) -> bool:
        return False

    def takes_rows(self, connection: Connection) -> bool:
        return False


def _as_absent(target: TargetTable) -> TargetTable:
    settings = target.sink, target.database, target.evolve, target.policy, target.is_copy
    return _AbsentTable(target.name, target.mode, *settings, planned={})


def _deletes_first(rows: pyarrow.Table, flag: str) -> pyarrow.Table:
    deletes = filtered(rows, lambda some: is_delete(some, flag))
    others = filtered(rows, lambda some: compute.invert(is_delete(some, flag)))
    return pyarrow.concat_tables([deletes, others])


def by_frame(schema: Schema) -> dict[str, pyarrow.Schema]:
    """Return the schemas by the names of their frames, also for a sole table."""
    return {ONLY: schema} if isinstance(schema, pyarrow.Schema) else dict(schema)


def _declared(schema: pyarrow.Schema) -> list[object]:
    return [declared_key(schema), *map(declared_type, schema)]


def _had_no_input(window: Window) -> bool:
    """Return whether this is a pipeline's window that only fixes where its inputs start."""
    return bool(window.inputs) and not any(plan.parts for plan in window.plans.values())
