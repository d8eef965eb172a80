"""The options that say how a file writes numbers, dates and missing values."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, tzinfo
from zoneinfo import ZoneInfo

from connectors.files.formats._date_patterns import DatePattern

VALUE_OPTIONS = (
    "decimal", "dateFormat", "timestampFormat", "timestampNTZFormat", "timeZone", "nullValue",
)  # fmt: skip


class BadValue(Exception):
    """A text is no value of its column's type. The message completes "The text ..."."""


class AmbiguousValue(Exception):
    """A text has several meanings, and neither the options nor the file decide between them.

    Attributes:
        reason: Completes the sentence "The text ...".
        remedy: A sentence that names the option that decides.
        value: The text.
        row: Its first position in the column.
    """

    def __init__(self, reason: str, remedy: str, value: str = "", row: int = 0) -> None:
        super().__init__(reason, remedy, value, row)
        self.reason, self.remedy, self.value, self.row = reason, remedy, value, row

    def __str__(self) -> str:
        return f"{self.value!r} {self.reason}. {self.remedy}"


@dataclass(frozen=True)
class Notation:
    """What the user has stated. What is None is found from each file's values."""

    decimal: str | None = None
    date_format: DatePattern | None = None
    timestamp_format: DatePattern | None = None
    timestamp_ntz_format: DatePattern | None = None
    time_zone: tzinfo | None = None
    null_values: tuple[str, ...] = ()

    @classmethod
    def from_options(cls, options: Mapping[str, object]) -> Notation:
        """Read the VALUE_OPTIONS, in any case, and ignore other keys. Raises ValueError."""
        given = {name.lower(): value for name, value in options.items()}
        return cls(
            _decimal_mark(given.get("decimal")),
            _pattern("dateFormat", given.get("dateformat")),
            _pattern("timestampFormat", given.get("timestampformat")),
            _pattern("timestampNTZFormat", given.get("timestampntzformat")),
            _time_zone(given.get("timezone")),
            _null_values(given.get("nullvalue")),
        )


def _unsupported(option: str, value: object, remedy: str) -> ValueError:
    return ValueError(f"The option {option}={value!r} is not supported. {remedy}.")


def _decimal_mark(value: object) -> str | None:
    if value is None:
        return None
    if value not in (".", ","):
        raise _unsupported("decimal", value, "Use '.' for 1,234.56 or ',' for 1.234,56")
    return str(value)


def _pattern(option: str, value: object) -> DatePattern | None:
    if value is None:
        return None
    try:
        return DatePattern(str(value))
    except ValueError as error:
        example = "dd/MM/yyyy" if option == "dateFormat" else "dd/MM/yyyy HH:mm:ss"
        remedy = f"{error}. Use a pattern as in Spark, such as {example!r}"
        raise _unsupported(option, value, remedy) from None


def _time_zone(value: object) -> tzinfo | None:
    if value is None:
        return None
    name = str(value)
    try:
        if re.fullmatch(r"UTC|[+-]\d\d:\d\d", name):
            return datetime.strptime(name.replace("UTC", "Z"), "%z").tzinfo
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        remedy = "Use a zone such as 'Europe/Berlin', 'UTC' or '+01:00'"
        raise _unsupported("timeZone", value, remedy) from None


def _null_values(value: object) -> tuple[str, ...]:
    if value is None:
        return ()
    texts = tuple(value) if isinstance(value, list | tuple) else (value,)
    if not all(isinstance(text, str) for text in texts):
        raise _unsupported("nullValue", value, "Use a string, or a list such as ['NULL', 'n/a']")
    return tuple(map(str, texts))
