"""Divides the work on a table into statements of the size that `statement_sizes` allows."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

import pyarrow
import pyarrow.types as arrow
import sqlalchemy as sql

from jdbc_sink.databases.mode_statements import RANK
from jdbc_sink.databases.parts.errors import NeedsSmallerStatements
from jdbc_sink.databases.parts.loader import FromItem
from jdbc_sink.writing.server_rows import ServerRows
from jdbc_sink.writing.statement_sizes import Work
from windowed_base.clients.sql.databases.names import execute, fold
from windowed_base.rows.pieces import by_key, distinct, piece_bytes
from windowed_base.rows.row_numbers import numbered
from windowed_base.rows.spill import Spill

if TYPE_CHECKING:
    from sqlalchemy import Connection

    from jdbc_sink.writing.table import TargetTable

Part: TypeAlias = "pyarrow.Table | ServerRows"

# Stands for the size of a DELETE until one has timed out, so that no other pays for a count.
_UNCOUNTED_ROWS = 400_000
_EXACT_TYPES = (arrow.is_integer, arrow.is_string, arrow.is_date32, arrow.is_timestamp)


class Divider:
    """One kind of work on a table, in one transaction. Before any timeout, it divides nothing.

    `merged` names the columns of the rows, if the work merges them by the mode's key.
    """

    def __init__(
        self, connection: Connection, target: TargetTable, work: Work, merged: Sequence[str] = ()
    ) -> None:
        self._merged = merged
        self._connection = connection
        self._target = target
        self._size = target.sizes.size_of(target.name, work)
        self._must_stay_whole = self._size.most_rows is not None and not self._can_divide(work)
        self._most_rows = None if self._must_stay_whole else self._size.most_rows
        if self._most_rows is not None:
            target.sizes.tell_once(target.sink, target.name)

    def _can_divide(self, work: Work) -> bool:
        checks = self._target.database.checks
        table = self._target.name
        if work is Work.CLEAR and not checks.can_limit_deletes(self._connection, table):
            return False
        if self._merged and self._needs_updates_first():
            return False
        return work is Work.READ or not checks.needs_whole_statements(self._connection, table)

    def _needs_updates_first(self) -> bool:
        target = self._target
        given = set(map(fold, self._merged))
        serials = [name for name in target.stored.keys() - given if target.stored[name].serial]
        checks = target.database.checks
        return checks.needs_updates_first(self._connection, target.name, target.mode.key, serials)

    @contextmanager
    def timing(self, row_count: int) -> Iterator[None]:
        """Run statements on so many rows. Raise NeedsSmallerStatements if fewer may end in time."""
        began_s = time.monotonic()
        try:
            yield
        except sql.exc.DBAPIError as error:
            if self._must_stay_whole or not self._target.database.errors.is_statement_timeout(
                error
            ):
                raise
            if self._size.reduce(row_count, time.monotonic() - began_s):
                raise NeedsSmallerStatements from error
            raise
        self._size.note_success(row_count, time.monotonic() - began_s)

    def divide(self, rows: Part, key: Sequence[str] = ()) -> Sequence[Part]:
        """Return the rows of each statement. Those of one key stay together."""
        most = self._most_rows
        if most is None or rows.num_rows <= most:
            return [rows]
        if isinstance(rows, ServerRows):
            return rows.divide(self._connection, most, self._staged_key_sql(rows, key))
        if key:
            keys = self._comparable_keys(rows.select(key))
            if len(distinct(keys)) < len(rows):
                return _divide_by_keys(rows, keys, most)
        return [rows.slice(start, most) for start in range(0, len(rows), most)]

    def run_on_each[Result](
        self, parts: Sequence[Part], run: Callable[[str], Result]
    ) -> list[Result]:
        """Call `run` with a FROM item for each part, and return its results."""
        connection = self._connection
        loader = self._target.database.loader
        sending: AbstractContextManager[FromItem]
        if isinstance(parts[0], ServerRows):
            sending = nullcontext(lambda part: nullcontext(part.source(connection)))
        elif len(parts) == 1:
            sending = nullcontext(partial(loader.from_item, connection))
        else:
            sending = loader.from_items(connection, parts[0].schema)
        results = []
        with sending as from_item:
            for part in parts:
                with self.timing(part.num_rows), from_item(part) as source:
                    results.append(run(source))
        return results

    def delete(self, statement: str, where: str) -> int | None:
        """Run a DELETE, and return the number of rows if the database tells it.

        With a limit, smaller statements first delete its rows, which `where` selects.
        """
        connection = self._connection
        most = self._most_rows
        row_count = _UNCOUNTED_ROWS
        deleted = 0
        if most is not None:
            table = self._target.name.quoted(connection)
            query = f"SELECT count(*) FROM (SELECT 1 AS one FROM {table}{where} LIMIT {most}) few"
            limited = self._target.database.statements.limited_delete_sql(table, where, most)
            with self.timing(most):
                row_count = execute(connection, query).scalar_one()
            while row_count == most:
                with self.timing(most):
                    row_count = execute(connection, limited).rowcount
                deleted += row_count
        # A limited DELETE misses a row that another transaction has just updated.
        with self.timing(row_count):
            rest = execute(connection, statement).rowcount
        return deleted + rest if rest >= 0 else None

    def _comparable_keys(self, keys: pyarrow.Table) -> pyarrow.Table:
        """Return values that are equal in Arrow exactly if the keys are equal in the table."""
        connection = self._connection
        target = self._target
        if are_compared_alike(connection, target, keys.schema):
            return keys
        loader = target.database.loader
        given = numbered(keys, RANK)
        kinds, _ = target.database.types.column_types(given.schema)
        with loader.relation(connection, given[:0]) as source:
            for part in self.divide(given):
                with self.timing(part.num_rows):
                    loader.append(connection, part, source)
            terms = target.terms(connection, kinds, source, 0)
            first = f"min({RANK}) OVER (PARTITION BY {terms.groups(keys.column_names)})"
            query = f"SELECT {first} FROM {terms.source} ORDER BY {RANK}"
            pieces = loader.read_pieces(connection, query)
            return Spill(pyarrow.table(piece, [RANK]) for piece in pieces).table()

    def _staged_key_sql(self, rows: ServerRows, key: Sequence[str]) -> str:
        """Return the terms that group a staging table's rows as the table's key would."""
        database = self._target.database
        kinds, _ = database.types.column_types(rows.schema)
        terms = []
        for name in key:
            column = self._target.stored[fold(name)]
            value = database.statements.cast_sql(rows.column_sql(name), kinds[name], column)
            terms.append(database.statements.group_sql(value, column))
        return ", ".join(terms)


def are_compared_alike(connection: Connection, target: TargetTable, key: pyarrow.Schema) -> bool:
    """Tell whether Arrow knows which keys are equal. Two texts may be one UUID, for example."""
    kinds, _ = target.database.types.column_types(key)
    is_exact = all(any(test(kind) for test in _EXACT_TYPES) for kind in key.types)
    return is_exact and not target.casts(connection, kinds)


def _divide_by_keys(rows: pyarrow.Table, keys: pyarrow.Table, most: int) -> Sequence[pyarrow.Table]:
    names = [f"{RANK}_{number}" for number in range(keys.num_columns)]
    for name, values in zip(names, keys.columns, strict=True):
        rows = rows.append_column(name, values)
    ranges = by_key(names, rows, row_bytes=piece_bytes() // most)
    return Spill(some.drop_columns(names) for (some,) in ranges).tables()
