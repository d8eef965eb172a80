"""Brings a statement's rows from the database's driver into Arrow."""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from itertools import chain
from typing import Any

import pyarrow
import sqlalchemy as sql

from windowed_base.clients.sql.databases.catalog import Select
from windowed_base.clients.sql.databases.types import ResultColumn
from windowed_base.rows.unfit import mixed, table_of

from .columns import (
    ROWS_AT_ONCE,
    Columns,
    execute_streaming,
    schema_of,
)
from .errors import Errors
from .session import Session
from .statements import Statements

# A statement's rows are converted to Arrow in pieces of about this size.
PIECE_BYTES = 2**21
_UNFIT = (ValueError, TypeError, OverflowError)
# Takes the next piece of a statement's rows.
Add = Callable[[pyarrow.Table], None]


class Fetcher:
    """Runs a SELECT, and converts its rows in pieces of a limited size."""

    def __init__(
        self, session: Session, statements: Statements, columns: Columns, errors: Errors
    ) -> None:
        self._session = session
        self._statements = statements
        self._columns = columns
        self._errors = errors

    def fetch(
        self, connection: sql.Connection, select: Select, columns: Sequence[ResultColumn], add: Add
    ) -> None:
        """Run a statement that selects these columns, and add its rows in at least one piece."""
        with self.open_result(connection, select) as result:
            rows: list[Any] = []
            size_bytes = 0
            for partition in result.partitions(ROWS_AT_ONCE):
                rows += partition
                size_bytes += sum(map(operator.length_hint, chain.from_iterable(partition)))
                if size_bytes + 8 * len(rows) * len(columns) >= PIECE_BYTES:
                    add(self._to_table(rows, columns))
                    rows = []
                    size_bytes = 0
        add(self._to_table(rows, columns))

    def fetch_all(
        self, connection: sql.Connection, columns: Sequence[ResultColumn], add: Add
    ) -> None:
        """Like `fetch`, for all rows in any order, however many they are."""
        self.fetch(connection, self._statements.select_for_fetch(columns), columns, add)

    @property
    def streams(self) -> bool:
        """Whether `stream` is defined, and may be used while a sink writes."""
        return False

    def stream(
        self, connection: sql.Connection, select: Select, columns: Sequence[ResultColumn]
    ) -> Iterator[pyarrow.Table]:
        """Like `fetch`, but yield the pieces."""
        raise NotImplementedError

    def _to_table(self, rows: Sequence[Any], columns: Sequence[ResultColumn]) -> pyarrow.Table:
        by_column = zip(*rows, strict=True) if rows else [()] * len(columns)
        arrays = []
        for column, values in zip(columns, by_column, strict=True):
            try:
                arrays.append(self.to_array(column, values))
            except _UNFIT as error:
                arrays.append(self._to_mixed_array(column, values, error))
        return table_of(arrays, schema_of(columns))

    def _to_mixed_array(
        self, column: ResultColumn, values: Sequence[Any], error: Exception
    ) -> pyarrow.Array:
        """Keep the text of each value that `to_array` refuses."""

        def text(value: Any) -> bytes | None:
            try:
                self.to_array(column, [value])
            except _UNFIT:
                return str(value).encode(errors="backslashreplace")
            return None

        texts = list(map(text, values))
        fitting = [
            value if unfit_text is None else None
            for value, unfit_text in zip(values, texts, strict=True)
        ]
        try:
            return mixed(self.to_array(column, fitting), pyarrow.array(texts, pyarrow.binary()))
        except _UNFIT:
            raise self._errors.unsupported(column, error) from None

    def to_array(self, column: ResultColumn, values: Sequence[Any]) -> pyarrow.Array:
        """Convert the driver's values of one column."""
        return pyarrow.array(values, column.type)

    def open_result(
        self, connection: sql.Connection, select: Select
    ) -> AbstractContextManager[Any]:
        """Return the result from which `fetch` takes its rows."""
        return execute_streaming(connection, select)
