"""Any other database that has a SQLAlchemy dialect."""

from __future__ import annotations

import json
from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import pyarrow
import sqlalchemy as sql

from windowed_base.clients.sql.databases.types import TEXT, ResultColumn
from windowed_base.rows.conversion import Changed, convert

from ..settings import Value
from .base import Source
from .parts.columns import Columns
from .parts.fetcher import Fetcher
from .parts.statements import Expression, Statements


class GenericStatements(Statements):
    """Leaves quoting to the dialect."""

    # Some databases fold names to upper case, which SQLAlchemy reports in lower case.
    quotes = None

    def parameter(self, column: ResultColumn, value: Value) -> Expression:
        """Pass a decimal as a number, even if it arrives as text."""
        if column.native == Decimal.__name__:
            return sql.bindparam(None, Decimal(value), type_=sql.types.NullType())
        return super().parameter(column, value)


class GenericColumns(Columns):
    """Accepts a change of type, since the fetcher refuses each value that it would change."""

    may_round = False


class GenericFetcher(Fetcher):
    """Converts whichever Python values the driver returns."""

    def to_array(self, column: ResultColumn, values: Sequence[Any]) -> pyarrow.Array:
        """Let Arrow find the type first, so that the cast refuses to change a value."""
        if column.type == TEXT:
            return pyarrow.array(map(_to_text, values), TEXT)
        try:
            inferred = pyarrow.array(values)
            if pyarrow.types.is_decimal(inferred.type) and pyarrow.types.is_decimal(column.type):
                # Arrow's own cast can overflow without an error.
                return convert(pyarrow.chunked_array([inferred]), column.type).chunk(0)
            return inferred.cast(column.type)
        except Changed as value:
            raise ValueError(f"{value} does not fit {column.type}") from None
        except pyarrow.ArrowNotImplementedError as error:
            raise ValueError(error) from None


class Generic(Source):
    """A table, whose types SQLAlchemy reflects, or a query, whose first rows show its types."""

    statements_class = GenericStatements
    columns_class = GenericColumns
    fetcher_class = GenericFetcher


def _to_text(value: Any) -> str | None:
    if isinstance(value, dict | list):
        return json.dumps(value, default=str)
    if isinstance(value, Decimal):
        return format(value, "f")
    return None if value is None else str(value)
