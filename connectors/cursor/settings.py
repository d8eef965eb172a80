"""Checks the attributes of a CursorInput, and converts its positions to their stored form."""

from __future__ import annotations

import os
from contextlib import suppress
from datetime import date
from difflib import get_close_matches
from typing import Any

import pyarrow

from windowed_base.arguments import check_count
from windowed_base.clients.urls import shown_place
from windowed_base.contracts.base import is_from_kit
from windowed_base.messages.errors import BadArgument
from windowed_base.model.values import Json
from windowed_base.model.wiring import InputIdentity
from windowed_base.rows.conversion import leaves
from windowed_base.rows.schema import arrow_schema, schema_of

from ..decoding.json_values import Unfit
from .errors import BadSubclass
from .rows import RowConverter

_EXAMPLE_BY_ATTRIBUTE = {
    "source": "https://shop.example.com/orders",
    "cursor": "id",
    "schema": "id bigint, item string",
}
_OTHER_NAMES = {"source": ("url",), "schema": ("columns", "fields")}
# Other inputs accept this spelling as an argument, so a user may expect it to work here.
_UNREAD_LIMIT = "max_rows_per_window"
# The types that a cursor may have, each with its order. A position stays valid within one order.
_ORDER_BY_TYPE = {
    "byte": "integer",
    "short": "integer",
    "integer": "integer",
    "long": "integer",
    "string": "string",
    "date": "date",
    "timestamp": "timestamp",
    "timestamp_ntz": "timestamp_ntz",
}


class Settings:
    """What a subclass of CursorInput has declared. The constructor checks it.

    A cursor's value is an int, a str, a date or a datetime, and None stands for the beginning. The
    log stores it as a position such as {"id": 42}.
    """

    def __init__(self, declared: Any) -> None:
        _check_attribute_names(declared)
        self.source = _checked_source(declared)
        self.cursor: str = declared.cursor
        self.max_records = check_count("max_records_per_window", declared.max_records_per_window)
        self.columns = arrow_schema(declared.schema)
        _refuse_single_precision(self.columns)
        schema = schema_of(declared.schema)
        self.rows = RowConverter(schema)
        cursor_field = _find_cursor_field(schema, self.cursor)
        self._positions = RowConverter({"type": "struct", "fields": [cursor_field]})
        self._order = _ORDER_BY_TYPE[cursor_field["type"]]

    def identity(self) -> InputIdentity:
        """Include the cursor, because a stored position means nothing for another one."""
        return InputIdentity(f"cursor/{self._order}", f"{self.source} by {self.cursor}")

    def position_of(self, value: Any) -> Json:
        """Return the stored form of a cursor's value."""
        return {self.cursor: value.isoformat() if isinstance(value, date) else value}

    def value_at(self, position: Json) -> Any:
        """Undo `position_of`, or raise BadArgument for the position of another cursor."""
        if position is None or position == {self.cursor: None}:
            return None
        if isinstance(position, dict) and position.keys() == {self.cursor}:
            stored = position[self.cursor]
            value = self.parse(stored)
            # Numbers and texts convert to each other, but their orders differ.
            if value is not None and self.position_of(value) == position:
                return value
        allowed = (
            f"The input's position {position} belongs to another column or type. Restore the"
            " cursor, or give the input a new position with `windowed reset`"
        )
        raise BadArgument(argument="cursor", value=self.cursor, allowed=allowed)

    def parse(self, given: Json) -> Any:
        """Return a text or number as a value of the cursor, or None if it is no such value."""
        with suppress(Unfit):
            return self._positions.convert({self.cursor: given})[self.cursor]
        return None


def _check_attribute_names(declared: object) -> None:
    class_name = type(declared).__name__
    for name, example in _EXAMPLE_BY_ATTRIBUTE.items():
        if hasattr(declared, name):
            continue
        remedy = f'Set it, as in {name} = "{example}".'
        if misnamed := _find_misnamed(declared, name):
            remedy += f" If {misnamed} is meant as {name}, rename it."
        raise BadSubclass(name=class_name, problem=f"lacks the attribute {name}", remedy=remedy)
    if hasattr(declared, _UNREAD_LIMIT):
        problem = f"sets {_UNREAD_LIMIT}, which CursorInput does not read"
        remedy = "Rename it to max_records_per_window."
        raise BadSubclass(name=class_name, problem=problem, remedy=remedy)


def _find_misnamed(declared: object, wanted: str) -> str | None:
    """Return the user's own attribute that is probably meant as `wanted`."""
    kit_classes = filter(is_from_kit, type(declared).__mro__)
    known = {name for base in kit_classes for name in vars(base)}
    own = [name for name in dir(declared) if name not in known]
    likely = [name for name in _OTHER_NAMES.get(wanted, ()) if name in own]
    likely += get_close_matches(wanted, own, 1, cutoff=0.7)
    return likely[0] if likely else None


def _checked_source(declared: Any) -> str:
    """Refuse what may be a secret. Hiding it could give two sources the same identity."""
    given = declared.source
    source = os.fspath(given) if isinstance(given, os.PathLike) else given
    if not isinstance(source, str) or not source:
        problem = f"has a source of type {type(given).__name__}" if given else "has no source"
        remedy = "Set it to a text that names the source, such as its URL."
        raise BadSubclass(name=type(declared).__name__, problem=problem, remedy=remedy)
    if shown_place(source) != source:
        allowed = (
            "The log stores this name, so it must not have a login or parameters, which may be"
            " secret. Leave them out here, and add them to the request in fetch()"
        )
        raise BadArgument(argument="source", value=shown_place(source), allowed=allowed)
    return source


def _refuse_single_precision(columns: pyarrow.Schema) -> None:
    for column in columns:
        if pyarrow.float32() in leaves(column.type):
            allowed = "The type float would round Python's numbers. Declare it as double"
            raise BadArgument(argument="column", value=column.name, allowed=allowed)


def _find_cursor_field(schema: dict[str, Any], cursor: object) -> dict[str, Any]:
    fields: list[dict[str, Any]] = schema["fields"]
    suitable = [field for field in fields if str(field["type"]) in _ORDER_BY_TYPE]
    for field in suitable:
        if field["name"] == cursor:
            return field
    names = ", ".join(field["name"] for field in suitable) or "none"
    allowed = (
        "Name a column of the schema that is an integer, a string, a date or a timestamp."
        f" Such columns: {names}"
    )
    raise BadArgument(argument="cursor", value=cursor, allowed=allowed)
