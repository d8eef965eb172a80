"""Lets the table of a full load follow any change of its source's key or columns.

The table is altered in the window's transaction, while it has no rows. In MySQL, DDL would commit
that transaction. There the table is first loosened so that it takes both the old rows and the new,
and gets its final types and key after the commit. Each step goes by what the table is like, so the
next load completes what a kill has left.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

import pyarrow
import pyarrow.types as arrow

from jdbc_sink.writing.altering import Altering
from jdbc_sink.writing.stored_columns import has_values, has_wider_sizes, held_type
from jdbc_sink.writing.widening import column_type
from windowed_base.clients.sql.databases.names import execute, fold
from windowed_base.rows.conversion import completed, is_bytes, is_number, is_text, leaves
from windowed_base.rows.pieces import distinct
from windowed_base.rows.widening import holds_type, makes_text

if TYPE_CHECKING:
    from collections.abc import Sequence

    from windowed_base.clients.sql.databases.catalog import Column

IN_THE_WAY = (
    "Drop what is in the way, such as a foreign key, a check, an index or a materialized view, and"
    " run again."
)


@dataclass(frozen=True, slots=True)
class Replacing(Altering):
    """A table that takes the types of each window, whose rows replace all others."""

    # ------------------------------------------------------------------------
    # Deciding, before `TargetTable.prepare`

    def follow(self, schema: pyarrow.Schema) -> None:
        """Plan the frame's key and types for the table."""
        target = self.target
        old_key = target.database.catalog.primary_key(self.connection, target.name)
        new_key = self._wanted_key(schema, old_key)
        kinds = self._new_types(schema, old_key, new_key)
        is_atomic = target.database.transactions.transactional_ddl
        has_new_key = not is_same_key(old_key, new_key)
        if has_new_key:
            change = f"becomes ({', '.join(new_key)})" if new_key else "is dropped"
            target.changes.append(f"its key {change}")
        if has_new_key or not (is_atomic or kinds.keys().isdisjoint(map(fold, new_key))):
            target.reload.key = new_key
        target.reload.keeps_other_key = target.follows_source and not is_same_key(
            new_key, target.source_key
        )
        self._plan_nulls(schema, set(map(fold, old_key)) - set(map(fold, new_key)))
        if not is_atomic:
            self._drop_constraints()
        for field, column in self.pairs(schema):
            if kind := kinds.get(fold(field.name)):
                self._plan_type(field, column, kind)
        unchanged = (field for field in schema if fold(field.name) not in kinds)
        Altering.follow(self, pyarrow.schema(unchanged))

    def _plan_type(self, field: pyarrow.Field, column: Column, kind: str) -> None:
        target = self.target
        database = target.database
        declared = target.declared.get(field.name)
        is_guessed = self.preview is not None and self.preview.is_guessed(field.name)
        is_unintended = declared.is_decimal if declared else is_guessed
        if is_unintended and makes_text(
            held_type(database, column.type), held_type(database, kind)
        ):
            self.announce_text(field, column)
        target.changes.append(f"column {column.name} becomes {kind}")
        target.reload.types[fold(column.name)] = replace(column, type=kind)
        if not database.transactions.transactional_ddl:
            self._loosen(column, kind)

    def _wanted_key(self, schema: pyarrow.Schema, key: Sequence[str]) -> Sequence[str]:
        """Return the source's key. One that may be the user's stays while the rows suit it."""
        target = self.target
        if not target.follows_source or is_same_key(key, target.source_key):
            return key
        if target.source_key and not target.database.catalog.referrers(
            self.connection, target.name
        ):
            return target.source_key
        # Files have no key, so they cannot lose one.
        is_from_database = target.declared.keys() >= set(schema.names)
        return target.source_key if is_from_database and not self._suits(schema, key) else key

    def _suits(self, schema: pyarrow.Schema, key: Sequence[str]) -> bool:
        stored = self.target.columns(self.connection)
        if not key or any(stored[fold(name)].serial for name in key):
            return True
        names = [name for name in schema.names if fold(name) in map(fold, key)]
        if len(names) < len(key) or self.preview is None:
            return False
        if self.preview.rows is None:
            return self.preview.in_batches
        keys = self.preview.rows.select(names)
        has_null = any(column.null_count for column in keys.columns)
        return not has_null and len(distinct(keys)) == len(keys)

    def _plan_nulls(self, schema: pyarrow.Schema, unkeyed: set[str]) -> None:
        """Columns that the source has lost are not dropped, since views may need them."""
        target = self.target
        given = set(map(fold, schema.names))
        for name, column in target.columns(self.connection).items():
            is_lost = name not in given and not column.generated
            # Other jobs leave out the columns that have defaults, and need no right to read.
            is_told = is_lost and target.follows_source
            if is_told and has_values(self.connection, target.database, target.name, column):
                target.changes.append(f"column {column.name} is not in the source")
            if name in unkeyed or (is_lost and not column.optional):
                target.reload.nullable.add(name)

    def _new_types(
        self, schema: pyarrow.Schema, old_key: Sequence[str], new_key: Sequence[str]
    ) -> dict[str, str]:
        """Return the types that a new table would have, for the columns that differ from them."""
        target = self.target
        pairs = [pair for pair in self.pairs(schema) if not arrow.is_null(pair[0].type)]
        kinds = {f.name: target.stored_type(f.name, target.kind_of(f.type)) for f in schema}
        for field, column in pairs:
            given = completed(field.type, target.database.types.arrow_type(column.type))
            kinds[field.name] = column_type(target, field.name, given, column)
        keyed = {name: kind for name, kind in kinds.items() if fold(name) in map(fold, new_key)}
        bounded, target.reload.prefixes = target.database.types.copied_key(keyed, target.declared)
        kinds |= bounded
        changed = {
            fold(field.name)
            for field, column in pairs
            if target.database.ddl.is_interim(column)
            or (self._differs(field, column, kinds[field.name]) and self.allows(field, column))
        }
        # In MySQL, the length of a key's text depends on the key's other columns.
        if not is_same_key(old_key, new_key) or not changed.isdisjoint(map(fold, new_key)):
            keys = set(map(fold, (*old_key, *new_key)))
            changed |= {fold(f.name) for f, column in pairs if column.type != kinds[f.name]} & keys
            target.reload.key_types = {name: kinds[name] for name in keyed}
        return {fold(name): kind for name, kind in kinds.items() if fold(name) in changed}

    def _differs(self, field: pyarrow.Field, column: Column, kind: str) -> bool:
        """Tell whether a column needs the type `kind` if it is to have only the frame's values."""
        target = self.target
        database = target.database
        stored = held_type(database, column.type)
        is_declared = field.name in target.declared
        if stored == pyarrow.string() and database.catalog.checks_json(
            self.connection, target.name, column
        ):
            return kind != "JSON" and (is_declared or not is_text(field.type))
        if kind in ("", column.type):
            return False
        is_longer_key = field.name in target.reload.prefixes or (
            is_declared and is_bytes(field.type) and has_wider_sizes(kind, column.type)
        )
        if is_longer_key:
            return True
        if is_declared and all(map(is_text, leaves(field.type))):
            is_plain = kind == target.kind_of(field.type) and stored == field.type
            is_roomy = is_plain or has_wider_sizes(column.type, kind)
            is_special = database.values.form(column).padded or "JSON" in column.type
            return is_special or not is_roomy
        if is_declared and arrow.is_date(field.type):
            return True
        return not self._takes_as_it_is(field.type, column)

    def _takes_as_it_is(self, given: pyarrow.DataType, column: Column) -> bool:
        """A text column of SQLite would take decimals too, but then sort them as texts."""
        database = self.target.database
        stored = self.target.input_type(column)
        if holds_type(stored, given):
            return True
        has_numbers = is_number(stored) or database.values.form(column).any_decimal
        is_alike = all(map(is_text, leaves(given))) or (is_number(given) and has_numbers)
        return is_alike and database.types.fits(self.target.kind_of(given), column.type)

    def _loosen(self, column: Column, kind: str) -> None:
        """Give the column a type that holds both its values and those of type `kind`."""
        target = self.target
        database = target.database
        stored = held_type(database, column.type)
        wanted = held_type(database, kind)
        if database.ddl.is_interim(column) and _prints_briefly(wanted):
            return
        known = [each for each in (stored, wanted) if each is not None]
        if any(map(is_bytes, known)):
            kind = target.kind_of(pyarrow.binary())
        elif stored is None or wanted is None or is_text(wanted) or not holds_type(wanted, stored):
            kind = target.kind_of(pyarrow.string())
        target.plan(column, kind)
        if _prints_briefly(stored) and _prints_briefly(wanted) and not holds_type(wanted, stored):
            # After a kill, an input would take plain text for the column's final type.
            kind = database.ddl.interim_type or kind
        self._convert(column, kind)

    # ------------------------------------------------------------------------
    # Altering

    def apply_to_empty_table(self) -> None:
        """Make the planned changes in the window's transaction, if the database allows that."""
        target = self.target
        target.reload.has_begun = target.reload.alters
        if not (target.reload.alters and target.database.transactions.transactional_ddl):
            return
        if target.reload.key is not None or target.reload.nullable:
            execute(self.connection, f"DELETE FROM {target.name.quoted(self.connection)}")
            self._drop_constraints()
        for wanted in target.reload.types.values():
            column = self.present_column(wanted.name)
            if column is not None and column.type != wanted.type:
                change = self.connection, target.name, column, wanted.type
                self.run(column, wanted.type, target.database.ddl.replacing_statements(*change))
        self._add_key()

    def tighten(self) -> None:
        """Give a loosened table its final types and key. It must have only the window's rows."""
        for wanted in self.target.reload.types.values():
            self._convert(wanted, wanted.type)
        self._add_key()

    def _convert(self, known: Column, kind: str) -> None:
        database = self.target.database
        column = self.present_column(known.name) or known
        place = self.connection, self.target.name, column
        if column.type != kind or database.catalog.checks_json(*place):
            self.run(column, kind, database.ddl.retyping_statements(*place, kind))

    def _drop_constraints(self) -> None:
        target = self.target
        ddl = target.database.ddl
        place = self.connection, target.name
        key = target.database.catalog.primary_key(*place)
        if key and target.reload.key is not None:
            statements = ddl.unkeying_statements(*place, key)
            if statements and not target.reload.key:
                statements += ddl.keyless_statements(target.name.quoted(self.connection))
            self._run_step(f"its key ({', '.join(key)}) cannot be dropped", statements)
        for name in sorted(target.reload.nullable):
            column = self.present_column(name)
            if column is not None and (column.refuses_null or not column.optional):
                failure = f"column {column.name} cannot lose its NOT NULL"
                self._run_step(failure, ddl.relaxing_statements(*place, column))

    def _add_key(self) -> None:
        target = self.target
        place = self.connection, target.name
        if target.reload.key and not target.database.catalog.primary_key(*place):
            key = [target.stored[fold(name)].name for name in target.reload.key]
            statements = target.database.ddl.keying_statements(
                *place, key, is_primary=True, prefixes=target.reload.prefixes
            )
            self._run_step(f"its key cannot become ({', '.join(key)})", statements)

    def _run_step(self, failure: str, statements: Sequence[str]) -> None:
        if not statements:
            self.target.refuse([failure], IN_THE_WAY)
        for statement in statements:
            self.target.run_ddl(self.connection, statement, IN_THE_WAY)


def _prints_briefly(kind: pyarrow.DataType | None) -> bool:
    tests = (is_number, arrow.is_temporal, arrow.is_boolean)
    return kind is not None and any(test(kind) for test in tests)


def is_same_key(key: Sequence[str], other: Sequence[str]) -> bool:
    """Compare two keys, whatever the order and the letter case of their columns."""
    return set(map(fold, key)) == set(map(fold, other))
