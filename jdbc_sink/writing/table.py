"""Creates a target table, or checks that it suits a frame."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from dataclasses import field as dataclass_field
from functools import partial
from typing import TYPE_CHECKING, Any

import pyarrow
import sqlalchemy as sql

from jdbc_sink.databases.parts.ddl import key_sql
from jdbc_sink.errors import DecimalsAsText, KeyFormDiffers, TargetUnsuitable
from jdbc_sink.generic.database import Generic
from jdbc_sink.modes import Mode, Overwrite, OwnStatements, ReplaceWindow
from jdbc_sink.policy import ValuePolicy
from jdbc_sink.statements import RANK, Terms
from jdbc_sink.writing.conversions import (
    Conversion,
    converted_schema,
    for_columns,
    for_database,
    holds_values,
)
from jdbc_sink.writing.widening import (
    changed_by_double,
    has_values,
    has_wider_sizes,
    is_placeholder,
    long_decimal,
)
from windowlog.access.sql.databases.catalog import Column, Origin
from windowlog.access.sql.databases.names import TableName, execute, fold, quote
from windowlog.access.sql.databases.sqlite.types import AS_TEXT
from windowlog.access.urls import redacted
from windowlog.caller import words
from windowlog.errors import tell, warn
from windowlog.ownership.guesses import Preview, may_retype
from windowlog.rows.conversion import completed, is_text, lacks_type, leaves, normalized, shape_of
from windowlog.rows.declared import Declared, declared_key, declared_type
from windowlog.rows.widening import covering, is_wider, may_hold_values
from windowlog.wiring import TargetColumns
from windowlog.words import Fix

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.databases.base import Database
    from jdbc_sink.databases.parts.values import ValueCheck

logger = logging.getLogger(__name__)


# The values of `evolve`.
FAIL = "fail"
ADD_COLUMNS = "add_columns"
WIDEN = "widen"
_RETYPE = (
    "Column {} must become {}. If a view uses it, drop the view for this run. Otherwise create a"
    " table with that type and the same key, copy the rows into it, and give it this table's name."
)
_NUMBERED = (
    "the database would replace it with a generated row id, so drop the column from the frame"
)


@dataclass(frozen=True, slots=True)
class TargetTable:
    """One target table with its mode.

    Attributes:
        evolve: The sink's argument. `resolved` replaces None.
        is_copy: The run has no transform.
        in_window: The ledger has moved in the current transaction, so nothing may commit it.
        stored: The table's columns by lower-case name, as `prepare` last found them.
        planned: In a check, the columns that a run would create or alter. No DDL is run then.
        origin: Who has created the table, or is about to.
        declared: The types that the frame's columns have in their source.
        source_key: The primary key that a new table takes from its source.
        retyped: The columns that get another type when an overwrite deletes the rows.
        defers: Columns are added and widened in the window's transaction, so that a window that
            fails changes nothing.
        deferred: The columns that `alter_for_window` must add or widen.
        spared: The frame's columns whose inferred types no value has needed so far.
        changes: What `prepare` has changed or deferred, and the user has not been told yet.
    """

    name: TableName
    mode: Mode
    sink: str
    database: Database
    evolve: str | None = FAIL
    policy: ValuePolicy = dataclass_field(default_factory=ValuePolicy)
    is_copy: bool = False
    in_window: bool = False
    stored: dict[str, Column] = dataclass_field(default_factory=dict)
    planned: dict[str, Column] | None = None
    origin: Origin = Origin.OTHER
    declared: Mapping[str, Declared] = dataclass_field(default_factory=dict)
    source_key: Sequence[str] = ()
    retyped: dict[str, Column] = dataclass_field(default_factory=dict)
    defers: bool = False
    deferred: dict[str, Column] = dataclass_field(default_factory=dict)
    spared: list[pyarrow.Field] = dataclass_field(default_factory=list)
    changes: list[str] = dataclass_field(default_factory=list)
    # The columns as one `prepare` has read them since its last DDL.
    _read: dict[str, Column] = dataclass_field(default_factory=dict)

    def resolved(self, connection: Connection | None, schema: pyarrow.Schema) -> TargetTable:
        """Return the target for one `prepare`. Without a connection, the table does not exist."""
        database, origin = self.database, Origin.OTHER
        if database.catalog.notes_origin and self.mode.makes_table:
            origin = Origin.COPY if self.is_copy else Origin.SINK
            if connection is not None and self.exists(connection):
                origin = database.catalog.origin(connection, self.name)
        is_copied = self.is_copy and origin is Origin.COPY
        return replace(
            self,
            origin=origin,
            evolve=self.evolve or (WIDEN if is_copied else FAIL),
            policy=replace(self.policy, own_types=self.policy.own_types or is_copied),
            declared={f.name: each for f in schema if (each := declared_type(f)) is not None},
            # A transform may repeat a key, and so may the groups of `by` over time.
            source_key=declared_key(schema) if self.is_copy and self.mode.replaces_all else (),
            retyped={},
            deferred={},
            spared=[],
            changes=[],
            _read={},
        )

    def deferring(self) -> TargetTable:
        """Return the target that `defers`, if its database can roll back ALTER TABLE."""
        return replace(
            self, defers=self.database.transactions.transactional_ddl and self.planned is None
        )

    @property
    def _is_copied(self) -> bool:
        return self.is_copy and self.origin is Origin.COPY

    @property
    def has_source_key(self) -> bool:
        """Whether any key of the table is one that its source had when a copy created it."""
        return self._is_copied and self.mode.replaces_all

    def described(self, connection: Connection | None) -> TargetColumns:
        """Return what `Sink.target_columns` does. Without a connection, the table is missing."""
        if not self.mode.makes_table:
            return TargetColumns()
        database, target, stored = self.database, self.resolved(connection, pyarrow.schema([])), {}
        is_table = True
        if connection is not None and self.exists(connection):
            stored = database.catalog.columns(connection, self.name)
            is_table = database.catalog.is_table(connection, self.name)
        types = {each.name: self._input_type(each) for each in stored.values()}
        types = {name: kind for name, kind in types.items() if not lacks_type(kind)}
        # SQLite's JSON takes a struct, but no text.
        takes_text = all(each.name in types for each in stored.values() if each.type == "JSON")
        names = tuple(column.name for column in stored.values())
        # This is the last query, because a refusal aborts the transaction.
        is_filled = connection is not None and self.may_have_rows(connection)
        return TargetColumns(
            types,
            filled=(names,) if is_filled else (),
            is_typed=True,
            follows=is_table and target.evolve == WIDEN and database.ddl.can_widen,
            adds=is_table and target.evolve != FAIL,
            nests_as_json=database.types.nests_as_json
            and target.origin is not Origin.OTHER
            and takes_text,
        )

    def _input_type(self, column: Column) -> pyarrow.DataType:
        """A column that parses texts, such as uuid or jsonb, gets them as they are."""
        database, text = self.database, pyarrow.string()
        kind = normalized(database.types.arrow_type(column.type))
        is_parsed = lacks_type(kind) and database.types.fits(self.kind_of(text), column.type)
        # A number may be written as 1.234,5, and a column without a type takes anything.
        is_open = database.values.form(column).any_decimal or not column.type
        return text if is_parsed and not is_open else kind

    def has_rows(self, connection: Connection) -> bool:
        """Return whether the table, which must exist, has any row."""
        table = sql.table(self.name.name, schema=self.name.schema)
        query = sql.select(sql.literal_column("1", sql.Integer).label("one")).select_from(table)
        return connection.execute(query.limit(1)).first() is not None

    def may_have_rows(self, connection: Connection) -> bool:
        """Return False only if it is certain that the table is missing or empty."""
        try:
            return self.exists(connection) and self.has_rows(connection)
        except sql.exc.DBAPIError as error:
            if error.connection_invalidated:
                raise
            return True  # An append or an overwrite needs no right to read.

    def exists(self, connection: Connection) -> bool:
        """Return whether a table or view of this name exists."""
        database = self.database
        return database.catalog.is_table(connection, self.name) or database.catalog.is_view(
            connection, self.name
        )

    def takes_rows(self, connection: Connection) -> bool:
        """Return whether a table, or a view that takes an INSERT, has this name."""
        database, name = self.database, self.name
        return database.catalog.is_table(connection, name) or database.checks.is_writable_view(
            connection, name
        )

    def _is_only_planned(self, connection: Connection) -> bool:
        return self.planned is not None and not self.exists(connection)

    def _columns(self, connection: Connection) -> dict[str, Column]:
        if self._is_only_planned(connection):
            return dict(self.planned or {})
        if not self._read:
            self._read.update(self.database.catalog.columns(connection, self.name))
        return self._read | self.deferred | self.retyped | (self.planned or {})

    def _plan(self, column: Column, kind: str) -> None:
        if self.planned is not None:
            self.planned[fold(column.name)] = replace(column, type=kind)

    def _log(self, message: str, *values: object) -> None:
        if self.planned is None:
            logger.info("Sink %s: %s", self.sink, message % values)

    def report_changes(self) -> None:
        """Say in one line what has changed, once that is committed."""
        if self.changes:
            tell(f"Table {self.name} follows its source: {'; '.join(self.changes)}.", logger)
            self.changes.clear()

    def is_outdated(self, preview: Preview) -> bool:
        """Return whether the table must be prepared again for these rows of the same columns."""
        return bool(self.deferred) or not all(
            self._is_only_guessed(field, self.stored[fold(field.name)], preview)
            for field in self.spared
        )

    def keys_among(self, connection: Connection, columns: Iterable[str]) -> list[list[str]]:
        """Return the table's unique keys that consist of these columns, in their spelling."""
        given = {fold(column): column for column in columns}
        keys = (
            [*map(fold, key)] for key in self.database.catalog.unique_keys(connection, self.name)
        )
        return [[given[name] for name in key] for key in keys if key and set(key) <= given.keys()]

    def terms(
        self, connection: Connection, kinds: Mapping[str, str], source: str, window_id: int
    ) -> Terms:
        """Collect what the mode needs to build its statements."""

        def spelled(column: str) -> str:
            there = self.stored.get(fold(column))
            return quote(connection, column if there is None else there.name)

        casts = self.casts(connection, kinds)
        values = {spelled(column): casts.get(column, quote(connection, column)) for column in kinds}
        if any(name != value for name, value in values.items()):
            selected = ", ".join(f"{value} AS {name}" for name, value in values.items())
            source = f"(SELECT {selected} FROM {source}) typed"
        return Terms(
            table=self.name.quoted(connection),
            source=source,
            columns=tuple(kinds),
            kinds={**kinds, **{column: self.stored[fold(column)].type for column in casts}},
            stored=self.stored,
            quote=spelled,
            database=self.database,
            window_id=window_id,
        )

    def casts(self, connection: Connection, kinds: Mapping[str, str]) -> dict[str, str]:
        """Return SQL for those columns of the frame that need a cast to the table's type."""
        values = {
            column: self.database.statements.cast_sql(
                quote(connection, column), kinds[column], there
            )
            for column, there in self._stored_for(kinds).items()
        }
        return {name: value for name, value in values.items() if value != quote(connection, name)}

    def value_checks(self, kinds: Mapping[str, str]) -> dict[str, ValueCheck]:
        """Return the checks that the table's columns need, by column of the frame."""
        return {
            column: check
            for column, there in self._stored_for(kinds).items()
            if (check := self.database.values.value_check(kinds[column], there)) is not None
        }

    def _stored_for(self, kinds: Mapping[str, str]) -> dict[str, Column]:
        names = self._without_flag(kinds)
        return {name: self.stored[fold(name)] for name in names if fold(name) in self.stored}

    def _without_flag(self, kinds: Mapping[str, str]) -> dict[str, str]:
        return {name: kind for name, kind in kinds.items() if name != self.mode.flag}

    def _flag_conversions(self, schema: pyarrow.Schema) -> dict[str, Conversion]:
        """Refuse a delete flag that is not boolean. One that has only NULLs is converted."""
        flag = self.mode.flag
        if flag is None or flag not in schema.names or schema.field(flag).type == pyarrow.bool_():
            return {}
        finding = f"column {flag} is {schema.field(flag).type}, but delete= needs a boolean"
        if schema.field(flag).type != pyarrow.null():
            self.refuse([f"{finding}: compute one {words().in_transform}, such as op = 'd'"])
        return {flag: Conversion(pyarrow.bool_(), finding)}

    def _check_names(self, names: Sequence[str]) -> None:
        """Refuse the reserved column name, and names that differ only in letter case."""
        folded = [fold(name) for name in names]
        twice = sorted({name for name in folded if folded.count(name) > 1})
        findings = [f"the frame has column {name} twice: rename one" for name in twice]
        if RANK in folded:
            findings.append(
                f"the frame has a column {RANK}, a name that the sink reserves: rename it"
            )
        self.refuse(findings)

    def prepare(
        self, connection: Connection, schema: pyarrow.Schema, preview: Preview | None = None
    ) -> tuple[dict[str, str], dict[str, Conversion]]:
        """Create or check the table, or raise TargetUnsuitable with all findings.

        Return the SQL types of the converted frame, and the conversions that it needs.
        """
        if not schema.names and self.takes_rows(connection):
            self.stored.update(self._columns(connection))
            return {}, {}  # Arrow infers no columns from an empty list of rows.
        self._check_names(schema.names)
        database = self.database
        conversions = for_database(schema, database, self.policy, self.mode)
        conversions |= self._flag_conversions(schema)
        kinds, findings = database.types.column_types(converted_schema(schema, conversions))
        if self.mode.makes_table and self.takes_rows(connection):
            if not findings:
                self._replace_placeholders(connection, converted_schema(schema, conversions))
                if (
                    self.evolve == WIDEN
                    and database.ddl.can_widen
                    and database.catalog.is_table(connection, self.name)
                ):
                    self._follow(connection, converted_schema(schema, conversions), preview)
            given = pyarrow.schema(field for field in schema if field.name != self.mode.flag)
            stored = self._columns(connection)
            ignores = self.mode.on_conflict == "ignore"
            keys = self.keys_among(connection, given.names) if ignores else []
            unique = {name for key in keys for name in key}
            conversions |= for_columns(given, stored, database, self.policy, self.mode, unique)
            kinds, findings = database.types.column_types(converted_schema(schema, conversions))
        remarks = [each.remark(schema.field(name).type) for name, each in conversions.items()]
        self._create_or_check(connection, kinds, findings, remarks)
        if self.mode.makes_table:
            self.stored.update(self._columns(connection))
            self._warn_of_time_forms(connection, kinds)
        return kinds, conversions

    def _warn_of_time_forms(self, connection: Connection, kinds: Mapping[str, str]) -> None:
        for name in (*self.mode.key, *self.mode.by):
            if fold(name) in (self.planned or self.deferred):
                continue
            column = self.stored[fold(name)]
            if value := self.database.checks.other_time_form(
                connection, self.name, column, kinds[name]
            ):
                text = (
                    f"Sink {self.sink}: column {column.name} of table {self.name} has the value"
                    f" {value!r}, and the sink writes times as another text. It will add rows for"
                    " such times, and not replace the stored ones. Convert the stored values (see"
                    " docs/sql.md), or format the frame's column as the same text."
                )
                logged = f"Sink {self.sink}: {self.name}.{column.name} has times in another form."
                warn(KeyFormDiffers(text), logged=logged)

    def _follow(
        self, connection: Connection, schema: pyarrow.Schema, preview: Preview | None
    ) -> None:
        """Give the frame's types to the columns that are narrower, or whose rows all go."""
        found = self._columns(connection)
        is_replaced = self._is_copied and self.mode.replaces_all
        for field in schema:
            there = found.get(fold(field.name))
            if there is None or there.generated or field.name == self.mode.flag:
                continue
            is_guess = preview is not None and self._is_only_guessed(field, there, preview)
            # Only a copy's own table gets here without the user's evolve="widen".
            if not may_retype(
                is_own=self._is_copied, is_asked=not self._is_copied, is_guess=is_guess
            ):
                self.spared.append(field)
            elif is_replaced and (kind := self._replacing_type(field, there)):
                if self.database.transactions.transactional_ddl:
                    self._note_type(there, kind)
                    self.retyped[fold(there.name)] = replace(there, type=kind)
                else:
                    self._widen(connection, there, kind)
            elif kind := self.wider_type(connection, field, there):
                self._widen(connection, there, kind)

    def _is_only_guessed(self, field: pyarrow.Field, there: Column, preview: Preview) -> bool:
        """Return whether the field has another type than its column, which no value needs."""
        database = self.database
        # A sum may outgrow a column that holds each of its summands.
        if field.name in self.mode.sums() or field.name in self.declared:
            return False
        if database.types.fits(self.kind_of(field.type), there.type):
            return False
        if not may_hold_values(field.type, database.types.arrow_type(there.type)):
            return False
        fit = partial(holds_values, there, database, self.policy)
        return preview.is_only_guessed(field.name, fit)

    def _note_type(self, column: Column, kind: str) -> None:
        self.changes.append(f"column {column.name} becomes {kind}")
        self._plan(column, kind)

    def _widen(self, connection: Connection, column: Column, kind: str) -> None:
        if not self.database.ddl.widening_statements(connection, self.name, column, kind):
            return  # The database cannot, so the values must fit the present type.
        self._note_type(column, kind)
        if self.defers:
            self.deferred[fold(column.name)] = replace(column, type=kind)
        else:
            self._alter(connection, column, kind)
        self._warn_if_text(column.name, kind, column.type)

    def _add_column(self, connection: Connection, definition: str) -> None:
        self._define(connection, "ALTER", f"{self.database.ddl.add_column} {definition}")

    def alter_for_window(self, connection: Connection) -> None:
        """Add and widen the `deferred` columns, in the transaction that writes the rows."""
        for folded, wanted in self.deferred.items():
            there = self.database.catalog.columns(connection, self.name).get(folded)
            if there is None:
                self._add_column(connection, f"{quote(connection, wanted.name)} {wanted.type}")
            elif there.type != wanted.type:
                self._alter(connection, there, wanted.type)

    def kind_of(self, given: pyarrow.DataType) -> str:
        """Return the column type for an Arrow type, or "" if there is none."""
        return self.database.types.column_types(pyarrow.schema([("given", given)]))[0].get(
            "given", ""
        )

    def _replacing_type(self, field: pyarrow.Field, there: Column) -> str | None:
        """Return the type that a column needs if it is to have only the frame's values."""
        database, kind = self.database, self.kind_of(field.type)
        own = self._stored_type(field.name, kind, there.type)
        stored = database.types.arrow_type(there.type)
        if own == there.type or lacks_type(field.type):
            return None
        if not database.transactions.transactional_ddl:
            # The old rows are converted too, and only text holds them all.
            is_plain = is_text(field.type) and own == kind
            return own if is_plain and not database.types.fits(kind, there.type) else None
        if field.name in self.source_key:
            own = database.types.key_types({field.name: own})[field.name]
        if all(map(is_text, leaves(field.type))) and field.name in self.declared:
            return None if own == kind and stored == field.type else own
        is_roomy = is_wider(stored, field.type) and not pyarrow.types.is_floating(stored)
        return None if is_roomy or database.types.fits(kind, there.type) else own

    def wider_type(self, connection: Connection, field: pyarrow.Field, there: Column) -> str | None:
        """Return the frame's type if the column is narrower, was guessed, or is empty text."""
        database, stored = self.database, self.database.types.arrow_type(there.type)
        given = covering(field.type, stored) if self._is_copied else field.type
        plain = self.kind_of(given)
        kind = self._stored_type(field.name, plain, there.type)
        if kind == there.type or not plain:
            return None
        if self._is_copied and (both := long_decimal(kind, there.type, stored)):
            kind = database.types.own_type(self.kind_of(pyarrow.string()), both)
            return None if kind == there.type else kind
        if is_wider(given, stored) and not database.types.fits(plain, there.type):
            to_double = given == pyarrow.float64()
            if to_double and (value := changed_by_double(connection, self.name, there, stored)):
                finding = f"column {there.name} cannot become {kind}, which would change {value}"
                self.refuse(
                    [finding], f"Cast the column to its present type {words().in_transform}."
                )
            return kind
        if all(map(is_text, leaves(given))) and has_wider_sizes(kind, there.type):
            return kind
        # Codes such as 10115 are guessed to be integers, until 01067 arrives.
        is_code = is_text(given) and pyarrow.types.is_integer(stored)
        if is_code and self._is_copied and field.name not in self.declared:
            return kind
        is_free = self.policy.own_types and is_placeholder(
            connection, database, self.name, there, field.type
        )
        return kind if is_free else None

    def _alter(self, connection: Connection, column: Column, kind: str) -> None:
        for statement in self.database.ddl.widening_statements(connection, self.name, column, kind):
            self._run_ddl(connection, statement, _RETYPE.format(column.name, kind))

    def _warn_if_text(self, column: str, kind: str, before: str = "") -> None:
        if self.planned is None and kind.startswith(AS_TEXT) and not before.startswith(AS_TEXT):
            self._warn_of_text(column)

    def _warn_of_text(self, column: str) -> None:
        text = (
            f"Column {column} of table {self.name} stores its decimals as text, since SQLite's"
            " numbers keep only 15 digits. Queries that compare or sort it need"
            f" CAST({column} AS REAL)."
        )
        warn(DecimalsAsText(text))

    def retype(self, connection: Connection) -> None:
        """Change the `retyped` columns, in the transaction that deletes all rows."""
        for folded, wanted in self.retyped.items():
            there = self.database.catalog.columns(connection, self.name)[folded]
            if there.type != wanted.type:
                change = connection, self.name, there, wanted.type
                for statement in self.database.ddl.replacing_statements(*change):
                    self._run_ddl(connection, statement, _RETYPE.format(there.name, wanted.type))

    def keep_digits(self, connection: Connection, rows: pyarrow.Table) -> None:
        """Change the columns that would round one of these rows, in the window's transaction."""
        database = self.database
        for name, known in self._stored_for(dict.fromkeys(rows.column_names, "")).items():
            kind = database.values.exact_type(
                known, None if name in self.mode.sums() else rows[name]
            )
            if kind == known.type:
                continue
            if fold(name) in self.retyped:
                self.retyped[fold(name)] = replace(known, type=kind)
            elif (
                there := database.catalog.columns(connection, self.name)[fold(name)]
            ).type == kind:
                continue
            elif statements := database.ddl.widening_statements(connection, self.name, there, kind):
                for statement in statements:
                    self._run_ddl(connection, statement, _RETYPE.format(name, kind))
            else:
                self.refuse([f"column {name} would lose digits"], _RETYPE.format(name, kind))
            self._warn_of_text(name)

    def _replace_placeholders(self, connection: Connection, schema: pyarrow.Schema) -> None:
        """Give the frame's types to columns that were created without one."""
        database, placeholder = self.database, self.database.types.placeholder_type
        found, typed = self._columns(connection), []
        for field in schema:
            there = None if field.name == self.mode.flag else found.get(fold(field.name))
            if there is not None and placeholder is not None and placeholder in there.type:
                old = database.types.arrow_type(there.type)
                if there.type == placeholder or shape_of(old):
                    new = completed(old, field.type)
                    typed += [field.with_type(new)] if new != old else []
        if not typed:
            return
        kinds, _ = database.types.column_types(pyarrow.schema(typed))
        if kinds.keys() & set(self.mode.key) and not self.has_rows(connection):
            # A key column cannot be altered. It has no type only if all windows were empty.
            self._define(connection, "DROP", "")
            self._create(connection, {each.name: each.type for each in found.values()} | kinds)
            return
        for column, kind in kinds.items():
            self._note_type(found[fold(column)], self._stored_type(column, kind))
            change = database.ddl.retype_sql(
                quote(connection, column), self._stored_type(column, kind)
            )
            self._define(connection, "ALTER", change)

    def _create_or_check(
        self,
        connection: Connection,
        kinds: Mapping[str, str],
        findings: Sequence[str],
        remarks: Sequence[str],
    ) -> None:
        database = self.database
        if not self.mode.makes_table:
            self.refuse([*findings, *self._custom_findings(connection)])
            return
        if not kinds:
            findings = [*findings, "the frame has no columns"]
        findings = [*findings, *self.mode.findings(kinds, database), *self._option_findings()]
        added = dict.fromkeys(self.mode.added(), database.types.window_id_type)
        kinds = self._without_flag(kinds) | added
        if self.takes_rows(connection):
            self._check_and_evolve(connection, kinds, findings, remarks)
            return
        if database.catalog.is_view(connection, self.name):
            self.refuse([*findings, "it is a view that takes no INSERT: name its table instead"])
        findings += database.checks.schema_findings(connection, self.name)
        findings += database.checks.name_findings(connection, self.name)
        self.refuse(findings, fixes=self.mode.corrections(kinds))
        if self.planned is None:
            database.ddl.create_schema(connection, self.name)
        self._create(connection, kinds)

    def _check_and_evolve(
        self,
        connection: Connection,
        kinds: Mapping[str, str],
        findings: Sequence[str],
        remarks: Sequence[str],
    ) -> None:
        database = self.database
        found, is_table = (
            self._columns(connection),
            database.catalog.is_table(connection, self.name),
        )
        new = [name for name in kinds if fold(name) not in found and name not in self.mode.key]
        adds = is_table and self.evolve != FAIL
        there = {name: kind for name, kind in kinds.items() if not (adds and name in new)}
        of_columns = list(self._column_findings(connection, there))
        findings = [
            *findings,
            *of_columns,
            *(
                self._key_findings(connection)
                if is_table or not database.statements.checks_merge_key
                else ()
            ),
            *database.checks.table_findings(connection, self.name, self.mode.key),
        ]
        if findings:
            remedy = (
                f"Alter the table, or select the columns {words().in_transform}."
                if of_columns
                else ""
            )
            if "value" in new and not kinds.keys().isdisjoint({"topic", "routing_key"}):
                remedy += " With flatten=True, the input gives the value's fields as columns."
            fixes = self.mode.corrections([*kinds, *filter(None, [self.mode.flag])])
            if new and is_table and not adds:
                remedy += " With evolve='add_columns', the sink adds missing columns itself."
                fixes += [Fix("add the columns to the table", target={"evolve": ADD_COLUMNS})]
            self.refuse([*findings, *remarks], remedy, fixes)
        if self._is_copied and self.mode.replaces_all:
            self._note_lost_columns(connection, found.keys() - set(map(fold, kinds)), found)
        for column in new:
            kind = self._stored_type(column, kinds[column])
            definition = self._definition(connection, column, kind)
            self.changes.append(f"column {column} is added")
            if self.defers:
                self.deferred[fold(column)] = Column(column, kind, optional=True)
            else:
                self._add_column(connection, definition)

    def _note_lost_columns(
        self, connection: Connection, lost: Iterable[str], found: Mapping[str, Column]
    ) -> None:
        """Name those that still have values. They are not dropped, since views may need them."""
        for column in (found[name] for name in sorted(lost)):
            if not column.generated and has_values(connection, self.database, self.name, column):
                self.changes.append(f"column {column.name} is not in the source")

    def _option_findings(self) -> Iterator[str]:
        if self.mode.on_conflict == "ignore" and isinstance(self.database, Generic):
            yield (
                "on_conflict='ignore' is not supported in this database: use upsert(KEY) with all"
                " other columns in insert_only="
            )

    def _custom_findings(self, connection: Connection) -> Iterator[str]:
        if isinstance(self.mode, OwnStatements) and isinstance(self.database, Generic):
            yield (
                "the mode sql(…) needs a temporary table, which the sink cannot create in this"
                " database: use call(…)"
            )
        if self.database.catalog.is_table(connection, self.name):
            yield from self.database.checks.table_findings(connection, self.name, ())
        elif not self.database.catalog.is_view(connection, self.name):
            yield "it does not exist: create it first"

    def _create(self, connection: Connection, kinds: Mapping[str, str]) -> None:
        self._log("creating table %s.", self.name)
        key = self.mode.key or self.source_key
        kinds = {name: self._stored_type(name, kind) for name, kind in kinds.items()}
        kinds |= self.database.types.key_types({name: kinds[name] for name in key})
        definitions = [self._definition(connection, *column) for column in kinds.items()]
        if key:
            definitions.append(key_sql(connection, key, is_primary=True))
        table, statements = self.name.quoted(connection), []
        definition = f"({', '.join(definitions)}){self._options(connection)}"
        for statement in self.database.ddl.create_statements(table, definition, self.origin):
            self._run_ddl(connection, statement)
        for column in self.mode.added():
            statements += self.database.ddl.window_column_statements(
                table, quote(connection, column)
            )
        if isinstance(self.mode, Overwrite | ReplaceWindow) and not key:
            statements += self.database.ddl.keyless_statements(table)
        for statement in statements if self.planned is None else ():
            execute(connection, statement)

    def _options(self, connection: Connection) -> str:
        """Return `Database.table_options` as the end of a CREATE TABLE statement."""
        table = sql.Table(self.name.name, sql.MetaData(), **self.database.ddl.table_options)
        compiler: Any = sql.schema.CreateTable(table).compile(connection)
        return str(compiler.post_create_table(table))

    def _definition(self, connection: Connection, column: str, kind: str) -> str:
        self._plan(Column(column, kind, optional=True), kind)
        if self.origin is not Origin.OTHER:
            self._warn_if_text(column, kind)
            self._tell_of_numbers_as_text(column, kind)
        return f"{quote(connection, column)} {kind}"

    def _tell_of_numbers_as_text(self, column: str, kind: str) -> None:
        declared = self.declared.get(column)
        is_number = declared is not None and declared.is_decimal
        if self.planned is None and is_number and kind in ("VARCHAR", "TEXT", "LONGTEXT"):
            text = (
                f"Column {column} of table {self.name} is text, because no type of this database"
                " holds every number that its source allows. Cast it to compare or add it."
            )
            tell(text, logger)

    def _stored_type(self, column: str, kind: str, present: str = "") -> str:
        if column in self.mode.sums():
            return self.database.types.sum_type(kind) or kind
        if self.origin is Origin.OTHER:
            return kind
        return self.database.types.own_type(kind, self.declared.get(column), present)

    def _define(self, connection: Connection, verb: str, what: str) -> None:
        self._run_ddl(connection, f"{verb} TABLE {self.name.quoted(connection)} {what}")

    def _run_ddl(self, connection: Connection, statement: str, remedy: str = "") -> None:
        if self.planned is not None:
            return
        if self.in_window and not self.database.transactions.transactional_ddl:
            self.refuse(["it was altered while the rows were computed: start again"])
        self._read.clear()
        try:
            execute(connection, statement)
        except sql.exc.DBAPIError as error:
            if self.database.errors.is_bad_definition(error):
                self.refuse([redacted(error.orig)], remedy)
            # SQLite reports a type that a STRICT table rejects as an OperationalError.
            if "unknown datatype" not in str(error.orig):
                raise
            self.refuse([f"{redacted(error.orig)}: add the column yourself"])

    def never_null(self, connection: Connection) -> dict[str, str]:
        """Return the lower-case names of the columns that must not get NULL, with the reason."""
        if not self.mode.makes_table:
            return {}
        key, exists = self.mode.key, not self._is_only_planned(connection)
        if key and exists and self.database.catalog.key_takes_null(connection, self.name, key):
            key = tuple(name for name in key if not self.stored[fold(name)].optional)
        refused = dict.fromkeys(key, "a key may not be NULL")
        column = self.database.catalog.numbered_column(connection, self.name) if exists else None
        numbered = {} if column is None else {column: _NUMBERED}
        return {fold(name): reason for name, reason in {**numbered, **refused}.items()}

    def _column_findings(self, connection: Connection, kinds: Mapping[str, str]) -> Iterator[str]:
        found = self._columns(connection)
        for column, kind in kinds.items():
            there = found.get(fold(column))
            if there is None:
                yield f"column {column} ({kind}) is missing"
            elif there.generated:
                yield f"column {column} is generated by the database and cannot be written"
            elif column in self.mode.added() and not self.database.types.fits(kind, there.type):
                yield f"column {column} is {there.type} and the frame's is {kind}"
        given = {fold(column) for column in kinds}
        for folded, there in found.items():
            if folded not in given and not there.optional:
                yield f"column {there.name} is NOT NULL and not in the frame"

    def _key_findings(self, connection: Connection) -> Iterator[str]:
        if not self.mode.key:
            return
        database = self.database
        unique = [
            set(map(fold, key)) for key in database.catalog.unique_keys(connection, self.name)
        ]
        if set(map(fold, self.mode.key)) not in unique:
            keys = ", ".join(self.mode.key)
            yield (
                f"it has no primary key or unique constraint on exactly ({keys}): add one, or use"
                " sql(…) to merge by a partial or expression index"
            )
        there = self._columns(connection)
        keys_there = [column for column in self.mode.key if fold(column) in there]
        for column in database.checks.inexact_keys(connection, self.name, keys_there):
            yield f"the collation of column {column} makes distinct keys equal: use a binary one"

    def refuse(self, findings: Sequence[str], remedy: str = "", fixes: Sequence[Fix] = ()) -> None:
        """Raise TargetUnsuitable if there are findings. Most name their own remedy."""
        if findings:
            raise TargetUnsuitable(
                table=str(self.name), sink=self.sink, findings="; ".join(findings), remedy=remedy
            ).fixed_by(*fixes)
